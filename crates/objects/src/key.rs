//! Parses the etcd key of an object: `PREFIX/[GROUP/]RESOURCE/[NAMESPACE/]NAME`.

use std::cmp::Reverse;
use std::fmt;

/// The resources that are stored under another name.
const RENAMED: [(&str, &str); 6] = [
    ("controllers/", "replicationcontrollers"),
    ("ingress/", "ingresses"),
    ("minions/", "nodes"),
    ("podsecuritypolicy/", "podsecuritypolicies"),
    ("services/endpoints/", "endpoints"),
    ("services/specs/", "services"),
];

/// The API server's own state, which it does not serve.
pub(crate) const INTERNAL: [&str; 3] = ["masterleases", "peerserverleases", "ranges"];

pub(crate) const CRDS: &str = "apiextensions.k8s.io/customresourcedefinitions";
pub(crate) const API_SERVICES: &str = "apiregistration.k8s.io/apiservices";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ObjectKey<'a> {
    /// `[GROUP/]PLURAL`. Of the built-in resources, only CRDs and `APIServices` have a group in their keys.
    pub resource: &'a str,
    pub namespace: Option<&'a str>,
    pub name: &'a str,
}

impl<'a> ObjectKey<'a> {
    /// Returns `None` for a key that holds no object.
    pub fn parse(prefix: &str, key: &'a [u8]) -> Option<Self> {
        let path = str::from_utf8(key).ok()?.strip_prefix('/')?;
        let path = match prefix.trim_matches('/') {
            "" => path,
            prefix => path.strip_prefix(prefix)?.strip_prefix('/')?,
        };
        let renamed = RENAMED
            .iter()
            .find_map(|(stored, it)| Some((*it, path.strip_prefix(stored)?)));
        let (resource, rest) = renamed.or_else(|| {
            // The group of a custom resource must contain a dot.
            let has_group = path.split_once('/')?.0.contains('.');
            let (end, _) = path.match_indices('/').nth(has_group.into())?;
            Some((&path[..end], &path[end + 1..]))
        })?;
        let (namespace, name) = rest
            .split_once('/')
            .map_or((None, rest), |(namespace, name)| (Some(namespace), name));
        (!INTERNAL.contains(&resource)).then_some(Self {
            resource,
            namespace,
            name,
        })
    }

    /// Appends bytes that sort by resource, namespace and name, which etcd's keys do not.
    pub fn write_sort_key(&self, out: &mut Vec<u8>) {
        for part in [self.resource, self.namespace.unwrap_or_default(), self.name] {
            out.extend_from_slice(part.as_bytes());
            out.push(0);
        }
    }

    pub fn is_crd(&self) -> bool {
        self.resource == CRDS
    }

    /// Returns whether the deletion of this object also deletes its content: the objects in a namespace, or the
    /// resources of a CRD.
    pub fn has_content(&self) -> bool {
        self.is_crd() || self.resource == "namespaces"
    }

    /// The Namespace `kube-system` cannot be deleted, so its UID is the customary identity of a cluster.
    pub fn identifies_cluster(&self) -> bool {
        self.resource == "namespaces" && self.name == "kube-system"
    }

    /// No name contains a slash, so the parts of such a key are not what they appear to be.
    pub(crate) fn has_extra_segments(&self) -> bool {
        self.name.contains('/')
    }

    /// Returns the type as kubectl accepts it.
    pub fn type_name(&self) -> String {
        match self.resource.split_once('/') {
            Some((group, plural)) => format!("{plural}.{group}"),
            None => self.resource.to_owned(),
        }
    }
}

/// The `--etcd-prefix` of each API server that is queried.
#[derive(Clone, Debug)]
pub struct Prefixes(Vec<String>);

impl Prefixes {
    pub fn new(prefixes: &[String]) -> Self {
        let mut prefixes: Vec<_> = prefixes
            .iter()
            .map(|prefix| format!("/{}", prefix.trim_matches('/')))
            .collect();

        // One prefix can lie below another, and the longer one then applies.
        prefixes.sort_by_key(|prefix| Reverse(prefix.len()));
        Self(prefixes)
    }

    pub fn parse<'a>(&self, key: &'a [u8]) -> Option<ObjectKey<'a>> {
        self.0
            .iter()
            .find_map(|prefix| ObjectKey::parse(prefix, key))
    }

    /// Returns the keys that the Namespace and the CRD of an object would have.
    pub fn parent_keys(&self, object: &ObjectKey<'_>) -> Vec<String> {
        let mut keys = Vec::new();
        for prefix in &self.0 {
            let prefix = prefix.trim_end_matches('/');
            keys.push(format!("{prefix}/{CRDS}/{}", object.type_name()));
            keys.extend(
                object
                    .namespace
                    .map(|name| format!("{prefix}/namespaces/{name}")),
            );
        }
        keys
    }
}

impl fmt::Display for Prefixes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.join(", "))
    }
}
