//! Checks whether an existing object belongs to an Etcd. The operator does not modify foreign objects.

use druid_api::names;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use thiserror::Error;

use super::meta;
use super::spec::Identity;

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum NotOwned {
    #[error("it belongs to {owner}: delete it, or create the Etcd under another name")]
    Owned { owner: String },
    /// The object has no controller and lacks the Etcd's labels.
    #[error(
        "it was not created for this Etcd: delete it, create the Etcd under another name, or label it \
         {}={},{}={etcd} to let the Etcd adopt it",
        names::MANAGED_BY,
        names::MANAGER,
        names::PART_OF
    )]
    Unlabelled { etcd: String },
}

/// Checks ownership by owner reference, or by labels if the object has no controller, as after an Etcd was deleted with
/// orphaning.
pub fn check_ownership(existing: &ObjectMeta, etcd: &Identity) -> Result<(), NotOwned> {
    let owners = existing.owner_references.as_deref().unwrap_or_default();
    if let Some(owner) = owners.iter().find(|it| it.controller == Some(true)) {
        return if owner.uid == etcd.uid {
            Ok(())
        } else {
            let owner = format!("{} {}", owner.kind, owner.name);
            Err(NotOwned::Owned { owner })
        };
    }
    let labels = existing.labels.as_ref();
    let labelled = |(name, value)| labels.and_then(|it| it.get(name)) == Some(value);
    let its = owners.iter().any(|it| it.uid == etcd.uid)
        || meta::owner_labels(&etcd.name).iter().all(labelled);
    if its {
        Ok(())
    } else {
        let etcd = etcd.name.clone();
        Err(NotOwned::Unlabelled { etcd })
    }
}

/// Replaces the owner reference of a rendered object by an annotation. The garbage collector then leaves the object to
/// the operator, whereas foreground deletion would delete it before the Etcd's finalizer has run.
pub fn detach(rendered: &mut ObjectMeta) {
    for owner in rendered.owner_references.take().unwrap_or_default() {
        rendered
            .annotations
            .get_or_insert_default()
            .insert(names::OWNER_UID.to_owned(), owner.uid);
    }
}

/// Returns whether an object is to be deleted together with the Etcd that has this UID.
pub fn is_owned_by(object: &ObjectMeta, uid: &str) -> bool {
    let detached_from = object
        .annotations
        .as_ref()
        .and_then(|it| it.get(names::OWNER_UID));
    detached_from.is_some_and(|it| it == uid)
        || object
            .owner_references
            .iter()
            .flatten()
            .any(|it| it.uid == uid)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn object(metadata: Value) -> ObjectMeta {
        serde_json::from_value(metadata).unwrap()
    }

    fn judged(metadata: Value) -> Result<(), NotOwned> {
        let etcd = Identity {
            name: "main".to_owned(),
            namespace: "n".to_owned(),
            uid: "7".to_owned(),
        };
        check_ownership(&object(metadata), &etcd)
    }

    #[test]
    fn ownership_uses_controller_reference_then_both_labels() {
        let labels = |manager: &str, of: &str| json!({ "app.kubernetes.io/managed-by": manager, "app.kubernetes.io/part-of": of });
        let owner = |uid: &str, controls: bool| json!([{ "apiVersion": "v", "kind": "Etcd", "name": "other", "uid": uid, "controller": controls }]);
        let ours = labels("etcd-druid", "main");
        for metadata in [
            json!({ "ownerReferences": owner("7", true) }),
            json!({ "ownerReferences": owner("7", false) }),
            json!({ "labels": ours }),
            json!({ "labels": ours, "ownerReferences": owner("8", false) }),
        ] {
            assert_eq!(judged(metadata.clone()), Ok(()), "{metadata}");
        }
        let owned = NotOwned::Owned {
            owner: "Etcd other".to_owned(),
        };
        let metadata = json!({ "labels": ours, "ownerReferences": owner("8", true) });
        assert_eq!(judged(metadata), Err(owned));
        for metadata in [
            json!({}),
            json!({ "labels": labels("Helm", "main") }),
            json!({ "labels": labels("etcd-druid", "other") }),
            json!({ "ownerReferences": owner("8", false) }),
        ] {
            let why = judged(metadata.clone()).unwrap_err();
            assert!(matches!(why, NotOwned::Unlabelled { .. }), "{metadata}");
            let remedy = "managed-by=etcd-druid,app.kubernetes.io/part-of=main";
            assert!(why.to_string().contains(remedy), "{why}");
        }
    }
}
