//! Finds the objects that a query would overlook, because their keys have another prefix or an unknown layout.
//!
//! Only the value distinguishes such an object from the key of another application. The value also shows where the
//! prefix ends, because it names the object's group, kind and namespace.

use serde_json::Value;

use crate::budget::SizeLimit;
use crate::decode::{decode, has_signature, metadata};
use crate::encryption::EncryptionKeys;
use crate::key::{INTERNAL, ObjectKey, Prefixes};
use crate::query::Query;
use crate::shortfall::Shortfall;

/// A record that looks like an object, and whose key the prefixes do not explain.
#[derive(Clone, Copy, Debug)]
pub struct Stray<'a> {
    key: &'a str,
    value: &'a [u8],
    name: &'a str,
    /// The segment before the name, which is the namespace if the object has one.
    parent: &'a str,
    /// Whether the key is below one of the prefixes.
    has_known_prefix: bool,
}

impl<'a> Stray<'a> {
    pub fn detect(prefixes: &Prefixes, key: &'a [u8], value: &'a [u8]) -> Option<Self> {
        let parsed = prefixes.parse(key);
        if parsed.is_some_and(|object| !object.has_extra_segments()) {
            return None;
        }

        let is_object = has_signature(value)
            || value.starts_with(b"{") && metadata(key, value, &EncryptionKeys::default()).is_ok();
        if !is_object {
            return None;
        }

        let key = str::from_utf8(key).ok()?;
        let mut segments = key.rsplit('/');
        let stray = Self {
            key,
            value,
            name: segments.next()?,
            parent: segments.next()?,
            has_known_prefix: parsed.is_some(),
        };
        (!INTERNAL.contains(&stray.parent)).then_some(stray)
    }

    /// Returns whether a query may match, without decoding the value.
    pub fn is_needed(&self, query: &Query) -> bool {
        self.readings(None)
            .chain(self.readings(Some(self.parent)))
            .any(|object| query.needs(&object))
    }

    /// Returns why a query misses this object, or `None` if the object does not match the query.
    pub fn shortfall(&self, query: &Query, keys: &EncryptionKeys) -> Option<Shortfall> {
        let decoded = decode(self.key.as_bytes(), self.value, keys, SizeLimit::Enforced);
        let object = decoded.ok().map(|decoded| decoded.object);

        // An application may store a manifest under any key, but an API server's key ends with the name.
        if object
            .as_ref()
            .is_some_and(|object| object["metadata"]["name"] != self.name)
        {
            return None;
        }

        if let Some((prefix, key)) = self.split(object.as_ref()) {
            let prefix = prefix.to_owned();
            return query
                .selects(&key)
                .then_some(Shortfall::OtherPrefix { prefix });
        }

        let is_cluster_scoped =
            object.is_some_and(|object| object["metadata"]["namespace"].is_null());
        let namespace = (!is_cluster_scoped).then_some(self.parent);
        let matches = self.readings(namespace).any(|key| query.selects(&key));
        matches.then_some(Shortfall::UnknownKeyLayout)
    }

    /// Returns the shortest prefix below which the key has the usual layout, and the rest of the key.
    fn split(&self, object: Option<&Value>) -> Option<(&'a str, ObjectKey<'a>)> {
        let mut candidates = self.key.match_indices('/').filter_map(|(end, _)| {
            let prefix = if end == 0 { "/" } else { &self.key[..end] };
            let key = ObjectKey::parse(prefix, self.key.as_bytes())?;
            (!key.has_extra_segments()).then_some((prefix, key))
        });

        match object {
            Some(object) => candidates.find(|(_, key)| describes(key, object)),
            // Nothing shows whether the extra segments belong to a longer prefix.
            None if self.has_known_prefix => None,
            // A first segment such as `openshift.io` is more likely a prefix than a group.
            None => candidates.find(|(prefix, _)| *prefix != "/"),
        }
    }

    /// Returns a key for each part of the path that could be the resource.
    fn readings(&self, namespace: Option<&'a str>) -> impl Iterator<Item = ObjectKey<'a>> {
        self.key.match_indices('/').filter_map(move |(start, _)| {
            let rest = ObjectKey::parse("/", &self.key.as_bytes()[start..])?;
            Some(ObjectKey {
                resource: rest.resource,
                namespace,
                name: self.name,
            })
        })
    }
}

/// Returns whether a key has the namespace, the group and the resource of an object.
fn describes(key: &ObjectKey<'_>, object: &Value) -> bool {
    let api_version = object["apiVersion"].as_str().unwrap_or_default();
    let (group, plural) = key.resource.split_once('/').unwrap_or(("", key.resource));

    // A plural can change the last letter of the kind, as in `policies`.
    let mut stem = object["kind"].as_str().unwrap_or_default().to_lowercase();
    stem.pop();

    key.namespace == object["metadata"]["namespace"].as_str()
        && api_version.starts_with(group)
        && plural.starts_with(&stem)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn object(api_version: &str, kind: &str, namespace: Option<&str>, name: &str) -> String {
        let metadata = json!({ "namespace": namespace, "name": name });
        json!({ "apiVersion": api_version, "kind": kind, "metadata": metadata }).to_string()
    }

    fn shortfall(
        types: &[&str],
        namespace: Option<&str>,
        key: &str,
        value: &str,
    ) -> Option<Shortfall> {
        let prefixes = Prefixes::new(&["/registry".to_owned()]);
        let query = Query::parse(types, namespace).unwrap();

        let stray = Stray::detect(&prefixes, key.as_bytes(), value.as_bytes())?;
        let found = stray.shortfall(&query, &EncryptionKeys::default())?;
        assert!(stray.is_needed(&query), "{key}");
        Some(found)
    }

    #[test]
    fn prefix_is_derived_from_the_key_and_the_value() {
        let shop = Some("shop");
        for (prefix, path, value) in [
            (
                "/registry-gardener",
                "a.io/shoots/shop/a",
                object("a.io/v1", "Shoot", shop, "a"),
            ),
            (
                "/registry/a.io",
                "a.io/policies/shop/a",
                object("a.io/v1", "Policy", shop, "a"),
            ),
            (
                "/kubernetes.io",
                "services/specs/shop/a",
                object("v1", "Service", shop, "a"),
            ),
            (
                "/tenants/one",
                "namespaces/shop",
                object("v1", "Namespace", None, "shop"),
            ),
            (
                "/tenants/one",
                "secrets/shop/a",
                "k8s:enc:kms:v2:a:".to_owned(),
            ),
            ("/openshift.io", "routes/shop/a", "k8s\0".to_owned()),
        ] {
            let key = format!("{prefix}/{path}");
            let expected = Shortfall::OtherPrefix {
                prefix: prefix.to_owned(),
            };

            assert_eq!(shortfall(&[], shop, &key, &value), Some(expected));
            assert_eq!(shortfall(&[], Some("other"), &key, &value), None);
            assert_eq!(shortfall(&["pods"], shop, &key, &value), None);
        }
    }

    #[test]
    fn extra_segment_is_an_unknown_layout() {
        let key = "/registry/core/secrets/root/shop/a";
        for value in [
            &object("v1", "Secret", Some("shop"), "a"),
            "k8s:enc:kms:v2:a:",
        ] {
            assert_eq!(
                shortfall(&["secret"], Some("shop"), key, value),
                Some(Shortfall::UnknownKeyLayout)
            );
            assert_eq!(shortfall(&["secret"], Some("other"), key, value), None);
        }
    }

    #[test]
    fn internal_state_and_other_applications_are_no_objects() {
        for (key, value) in [
            ("compact_rev_key", "7"),
            ("/registry/health", "{}"),
            ("/registry/masterleases/10.0.0.1", "k8s\0"),
            ("/registry/ranges/serviceips", "k8s\0"),
            ("/coreos.com/network/config", r#"{"Network":"10.0.0.0/8"}"#),
            ("/app/pods/template", &object("v1", "Pod", None, "a")),
        ] {
            assert_eq!(shortfall(&[], None, key, value), None, "{key}");
        }
    }
}
