//! Metadata common to all rendered objects.

use std::collections::BTreeMap;

use druid_api::names;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};

use super::spec::Identity;

/// The component label of the ConfigMap with the operator's state.
pub(crate) const STATE_COMPONENT: &str = "etcd-operator-state";

pub(super) type Labels = BTreeMap<String, String>;

/// Returns the labels that select all objects of an owner.
pub fn owner_labels(owner: &str) -> Labels {
    [(names::MANAGED_BY, names::MANAGER), (names::PART_OF, owner)]
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .into()
}

/// Returns an object's labels. A label value cannot contain the `:` in a Role's name.
pub(super) fn labels(owner: &str, name: &str, component: &str) -> Labels {
    let mut labels = owner_labels(owner);
    labels.insert(names::NAME.to_owned(), name.replace(':', "-"));
    labels.insert(names::COMPONENT.to_owned(), component.to_owned());
    labels
}

/// Drops the labels from a spec that would take an object out of the operator's watches and lists, and out of the
/// webhook's protection. A chart's common labels often include `app.kubernetes.io/managed-by`.
pub(super) fn without_reserved_labels(mut labels: Labels) -> Labels {
    labels.retain(|key, value| match key.as_str() {
        names::MANAGED_BY | names::PART_OF => false,
        names::COMPONENT => value != STATE_COMPONENT,
        _ => true,
    });
    labels
}

/// Drops the annotations from a spec in which the operator records its own state on an object.
pub(super) fn without_reserved_annotations(
    mut annotations: BTreeMap<String, String>,
) -> BTreeMap<String, String> {
    for key in [
        names::OWNER_UID,
        names::RETIRED,
        names::PATCHED,
        names::CONFIG_REFRESH,
    ] {
        annotations.remove(key);
    }
    annotations
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Owner {
    Etcd,
    CopyTask,
}

impl Owner {
    fn kind(self) -> &'static str {
        match self {
            Self::Etcd => "Etcd",
            Self::CopyTask => "EtcdCopyBackupsTask",
        }
    }
}

pub(crate) fn of_etcd(identity: &Identity, name: String, component: &str) -> ObjectMeta {
    metadata(Owner::Etcd, identity, name, component)
}

pub(super) fn metadata(
    owner: Owner,
    identity: &Identity,
    name: String,
    component: &str,
) -> ObjectMeta {
    ObjectMeta {
        labels: Some(labels(&identity.name, &name, component)),
        name: Some(name),
        namespace: Some(identity.namespace.clone()),
        owner_references: Some(vec![OwnerReference {
            api_version: names::API_VERSION.to_owned(),
            block_owner_deletion: Some(true),
            controller: Some(true),
            kind: owner.kind().to_owned(),
            name: identity.name.clone(),
            uid: identity.uid.clone(),
        }]),
        ..ObjectMeta::default()
    }
}
