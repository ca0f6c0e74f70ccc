//! Decides which Secrets have the operator's finalizer. It protects every Secret that an Etcd refers to from deletion.
//!
//! Unlike in etcd-druid, a Secret is released as soon as its last reference is removed, not at its own next watch
//! event. No Secret is released while an Etcd in the namespace is unreadable.

use std::collections::BTreeSet;

use druid_api::{Etcd, ManagedSecret, names};

use crate::render::secret_references;

/// The metadata of a Secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Secret {
    pub name: String,
    pub finalizers: Vec<String>,
    pub deleting: bool,
}

/// An update of a Secret's finalizers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    pub name: String,
    /// The complete new list.
    pub finalizers: Vec<String>,
}

/// Returns the names of the Secrets that an Etcd depends on.
pub fn used_secrets(etcd: &Etcd) -> BTreeSet<String> {
    let managed = etcd
        .metadata
        .name
        .as_deref()
        .filter(|_| etcd.spec.has_managed_tls());
    let referenced = secret_references(etcd).into_iter().map(|it| it.name);
    let gateway = managed.filter(|_| etcd.spec.etcd.enable_grpc_gateway == Some(true));
    referenced
        .chain(managed.map(ManagedSecret::ca_name))
        .chain(gateway.map(|it| ManagedSecret::Gateway.name(it)))
        .collect()
}

/// Returns the finalizer updates for a namespace. `etcds` must contain all of its Etcds, with `None` for each
/// unreadable object.
pub fn changes<'a>(
    etcds: impl IntoIterator<Item = Option<&'a Etcd>>,
    secrets: &[Secret],
) -> Vec<Change> {
    let mut needed = BTreeSet::new();
    let mut all_known = true;
    for etcd in etcds {
        match etcd {
            Some(etcd) => needed.extend(used_secrets(etcd)),
            None => all_known = false,
        }
    }
    let change = |secret: &Secret| {
        let has = secret.is_held();
        let mut finalizers = secret.finalizers.clone();
        match (has, needed.contains(&secret.name)) {
            // Kubernetes rejects new finalizers on an object that is being deleted.
            (false, true) if !secret.deleting => finalizers.push(names::FINALIZER.to_owned()),
            (true, false) if all_known => finalizers.retain(|it| it != names::FINALIZER),
            (false | true, true | false) => return None,
        }
        let name = secret.name.clone();
        Some(Change { name, finalizers })
    };
    secrets.iter().filter_map(change).collect()
}

impl Secret {
    /// Returns whether the Secret has the operator's finalizer.
    pub fn is_held(&self) -> bool {
        self.finalizers.iter().any(|it| it == names::FINALIZER)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const OURS: &str = "druid.gardener.cloud/etcd-druid";

    fn etcd(backup: &Value) -> Etcd {
        serde_json::from_value(json!({
            "apiVersion": "druid.gardener.cloud/v1alpha1", "kind": "Etcd",
            "metadata": { "name": "main", "namespace": "n" },
            "spec": { "labels": {}, "etcd": {}, "replicas": 1, "backup": backup,
                "selector": { "matchLabels": {} } },
        }))
        .unwrap()
    }

    fn needs(name: &str) -> Etcd {
        etcd(&json!({ "store": {
            "provider": "S3", "container": "c", "prefix": "p", "secretRef": { "name": name },
        } }))
    }

    fn secret(name: &str, finalizers: &[&str], deleting: bool) -> Secret {
        Secret {
            name: name.to_owned(),
            finalizers: finalizers.iter().map(|it| (*it).to_owned()).collect(),
            deleting,
        }
    }

    fn written(etcds: &[Option<&Etcd>], secrets: &[Secret]) -> Vec<(String, String)> {
        let all = changes(etcds.iter().copied(), secrets).into_iter();
        all.map(|it| (it.name, it.finalizers.join(" "))).collect()
    }

    #[test]
    fn only_referenced_secrets_keep_the_finalizer() {
        let (one, other) = (needs("a"), needs("b"));
        let secrets = [
            secret("a", &["x"], false),
            secret("b", &[OURS, "x"], false),
            secret("c", &["x", OURS], true),
            secret("d", &["x"], false),
        ];
        let of = |name: &str, finalizers: &str| (name.to_owned(), finalizers.to_owned());
        let both = [Some(&one), Some(&other)];
        let expected = [of("a", &format!("x {OURS}")), of("c", "x")];
        assert_eq!(written(&both, &secrets), expected);
        assert_eq!(written(&[], &secrets), [of("b", "x"), of("c", "x")]);
        // Several Etcds can share a Secret.
        assert_eq!(
            written(&[Some(&one), Some(&one)], &[secret("a", &[OURS], false)]),
            []
        );
    }

    #[test]
    fn nothing_is_released_while_an_etcd_cannot_be_read() {
        let one = needs("a");
        let secrets = [secret("a", &[], false), secret("b", &[OURS], true)];
        let expected = [("a".to_owned(), OURS.to_owned())];
        assert_eq!(written(&[Some(&one), None], &secrets), expected);
    }

    #[test]
    fn terminating_secret_gets_no_finalizer() {
        let one = needs("a");
        assert_eq!(written(&[Some(&one)], &[secret("a", &["x"], true)]), []);
        assert_eq!(written(&[Some(&one)], &[secret("a", &[OURS], true)]), []);
    }

    #[test]
    fn an_etcd_without_secrets_needs_none() {
        let bare = etcd(&json!({}));
        assert_eq!(written(&[Some(&bare)], &[secret("a", &[], false)]), []);
    }
}
