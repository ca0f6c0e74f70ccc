//! The arguments with which `druid objects`, `druid history` and `druid diff` select objects and keys.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::OsStrExt as _;

use clap::builder::Resettable;
use druid_backup_core::changes::{Escaped, unescape};
use druid_objects::{EncryptionKeys, ObjectKey, Prefixes, Query, QueryError, SizeLimit, decode};
use druid_store::selection::StoreSelection;
use serde_json::Value;
use thiserror::Error;

use super::key_reader::KeyReadError;
use crate::restore::keyspace::{KeyState, Keyspace};

/// With the store flags, clap assigns the command's first own argument to `STORE`, so the two must not conflict.
pub(super) fn allow_argument_after_store_flags(argument: clap::Arg) -> clap::Arg {
    if argument.get_id() == "store" {
        argument.conflicts_with(Resettable::Reset)
    } else {
        argument
    }
}

#[derive(Clone, Debug, clap::Args)]
pub(super) struct ObjectArgs {
    /// Kubernetes resource types, separated by commas, or TYPE/NAME. Default: every type, and the Namespace itself.
    #[arg(value_name = "TYPE")]
    types: Option<String>,
    /// The names of the objects. Default: all.
    #[arg(value_name = "NAME")]
    names: Vec<String>,
    /// The namespace of the objects. Default: the namespace `default`.
    #[arg(long, short)]
    namespace: Option<String>,
    /// Select all namespaces. Without a TYPE, also select the cluster-scoped objects.
    #[arg(long, short = 'A')]
    all_namespaces: bool,
    /// The API server's --etcd-prefix. Repeat the flag if the cluster has several API servers in one etcd.
    #[arg(long, value_name = "PREFIX", default_value = "/registry")]
    etcd_prefix: Vec<String>,
}

impl ObjectArgs {
    /// Returns the positional arguments that follow the store.
    pub(super) fn words(&self, store: &mut StoreSelection) -> Vec<String> {
        let first = store.take_other_argument();
        first
            .iter()
            .chain(&self.types)
            .chain(&self.names)
            .cloned()
            .collect()
    }

    pub(super) fn is_all_namespaces(&self) -> bool {
        self.all_namespaces
    }

    pub(super) fn parse(&self, words: &[String]) -> Result<ObjectSelection, QueryError> {
        let words: Vec<_> = words.iter().map(String::as_str).collect();
        let namespace = self.namespace.as_deref().unwrap_or("default");

        Ok(ObjectSelection {
            prefixes: Prefixes::new(&self.etcd_prefix),
            query: Query::parse(&words, (!self.all_namespaces).then_some(namespace))?,
        })
    }
}

#[derive(Debug, Error)]
pub(super) enum ResolveError {
    #[error(transparent)]
    Query(#[from] QueryError),
    #[error(transparent)]
    Read(#[from] KeyReadError),
}

#[derive(Debug)]
pub(super) struct ObjectSelection {
    pub(super) prefixes: Prefixes,
    pub(super) query: Query,
}

impl ObjectSelection {
    pub(super) fn needs(&self, key: &[u8]) -> bool {
        self.prefixes
            .parse(key)
            .is_some_and(|object| self.query.needs(&object))
    }

    /// Returns whether [`Self::resolve`] may read the value of a key.
    pub(super) fn may_define_type(&self, key: &[u8]) -> bool {
        let is_crd = || self.prefixes.parse(key).is_some_and(|it| it.is_crd());
        self.query.has_types() && is_crd()
    }

    pub(super) fn select<'a>(&self, key: &'a [u8]) -> Option<ObjectKey<'a>> {
        self.prefixes
            .parse(key)
            .filter(|object| self.query.selects(object))
    }

    /// Resolves the types with the [needed](Self::needs) keys of some states. Deleted CRDs count too.
    pub(super) fn resolve(
        &mut self,
        states: &[&Keyspace],
        keys: &EncryptionKeys,
    ) -> Result<(), ResolveError> {
        if !self.query.has_types() {
            return Ok(());
        }
        let stored = StoredTypes::find(states, &self.prefixes).map_err(KeyReadError::from)?;

        // CRDs are large, so the query decodes them one at a time, and only if it needs them.
        let mut failure = None;
        let crds = stored.crds.iter().filter_map(|(keyspace, crd)| {
            read_crd(keyspace, crd, keys).unwrap_or_else(|error| {
                failure = Some(error);
                None
            })
        });
        let examples = stored.example_keys.values();
        let resolved = self
            .query
            .resolve(examples.filter_map(|key| self.prefixes.parse(key)), crds);

        match failure {
            Some(error) => Err(KeyReadError::from(error).into()),
            None => Ok(resolved?),
        }
    }
}

/// What some keyspaces show about the types of their objects.
#[derive(Default)]
struct StoredTypes<'a> {
    /// One key of each resource.
    example_keys: BTreeMap<String, Vec<u8>>,
    crds: Vec<(&'a Keyspace, KeyState)>,
}

impl<'a> StoredTypes<'a> {
    fn find(keyspaces: &[&'a Keyspace], prefixes: &Prefixes) -> io::Result<Self> {
        let mut found = Self::default();
        for keyspace in keyspaces {
            for entry in keyspace.entries() {
                let (key, state) = entry?;
                let Some(object) = prefixes.parse(&key) else {
                    continue;
                };

                if object.is_crd() {
                    found.crds.push((keyspace, state));
                }
                if !found.example_keys.contains_key(object.resource) {
                    let resource = object.resource.to_owned();
                    found.example_keys.insert(resource, key);
                }
            }
        }
        Ok(found)
    }
}

/// Returns `None` for an undecodable CRD, whose objects still match by their plural name.
fn read_crd(
    keyspace: &Keyspace,
    crd: &KeyState,
    keys: &EncryptionKeys,
) -> io::Result<Option<Value>> {
    let mut buffer = Vec::new();
    let Some(record) = keyspace.kept_version(crd, &mut buffer)? else {
        return Ok(None);
    };

    let decoded = decode(record.key, record.value, keys, SizeLimit::Enforced);
    Ok(decoded.ok().map(|crd| crd.object))
}

#[derive(Clone, Debug, clap::Args)]
pub(super) struct KeyArgs {
    #[command(flatten)]
    pub(super) objects: ObjectArgs,
    /// Select only keys that start with this prefix. Without a prefix, a TYPE, -n and -A, all keys are selected.
    #[arg(long, value_name = "PREFIX")]
    prefix: Option<OsString>,
}

impl KeyArgs {
    pub(super) fn parse(&self, words: &[String]) -> Result<KeySelection, QueryError> {
        let objects = &self.objects;

        Ok(KeySelection {
            prefix: unescape(self.prefix.as_deref().unwrap_or_default().as_bytes()),
            objects: objects.parse(words)?,
            only_objects: !words.is_empty()
                || objects.namespace.is_some()
                || objects.all_namespaces,
        })
    }
}

/// The keys with a prefix, which are limited to objects if the user has specified any.
#[derive(Debug)]
pub(super) struct KeySelection {
    prefix: Vec<u8>,
    pub(super) objects: ObjectSelection,
    only_objects: bool,
}

impl KeySelection {
    pub(super) fn needs(&self, key: &[u8]) -> bool {
        if self.only_objects {
            self.objects.needs(key)
        } else {
            self.selects(key)
        }
    }

    pub(super) fn selects(&self, key: &[u8]) -> bool {
        key.starts_with(&self.prefix) && (!self.only_objects || self.objects.select(key).is_some())
    }

    /// Returns the warning for a selection that has matched no key in `place`, unless all keys were selected.
    pub(super) fn mismatch_warning(&self, place: &str) -> Option<String> {
        if self.only_objects {
            let ObjectSelection { prefixes, query } = &self.objects;
            let scope = query.scope();
            return Some(format!(
                "warning: no object below {prefixes} matches ({scope}) {place}; -n and resource types select Kubernetes objects, so omit them to include all keys"
            ));
        }
        if self.prefix.is_empty() {
            return None;
        }

        let prefix = Escaped(self.prefix.clone());
        Some(format!(
            "warning: no key starts with {prefix} {place}; check --prefix, or select Kubernetes objects by type and -n"
        ))
    }
}
