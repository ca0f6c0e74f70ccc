//! Metadata common to all rendered objects.

use std::collections::BTreeMap;

use druid_api::names;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};

use super::spec::Identity;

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
