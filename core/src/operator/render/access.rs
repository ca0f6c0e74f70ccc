//! Who the pods are, and what they may do.

use k8s_openapi::api::core::v1::ServiceAccount;
use k8s_openapi::api::rbac::v1::{PolicyRule, Role, RoleBinding, RoleRef, Subject};

use super::inputs::Settings;
use super::meta;
use super::spec::Spec;
use crate::api::MOST_MEMBERS;

/// Who the pods are.
pub fn service_account(spec: &Spec, settings: &Settings) -> ServiceAccount {
    let identity = &spec.identity;
    ServiceAccount {
        metadata: meta::of_etcd(identity, identity.name.clone(), "etcd-service-account"),
        automount_service_account_token: Some(settings.automount_service_account_token),
        ..ServiceAccount::default()
    }
}

/// What they may do: read, watch and renew the Leases of their Etcd, and see what they are part of. Not those of
/// another one in their namespace: its members obey what a recovery writes there.
pub fn role(spec: &Spec) -> Role {
    let mut rules = role_rules();
    for rule in &mut rules {
        let of = rule.resources.iter().flatten().next();
        rule.resource_names = Some(own(spec, of.map_or("", String::as_str)));
    }
    Role {
        metadata: meta::of_etcd(&spec.identity, spec.identity.role(), "etcd-role"),
        rules: Some(rules),
    }
}

/// By their names, the same for one that sleeps or grows: no names would be all names.
fn own(spec: &Spec, resource: &str) -> Vec<String> {
    let identity = &spec.identity;
    let members = 0..MOST_MEMBERS;
    match resource {
        "leases" => {
            let snapshots = [
                identity.delta_snapshot_lease(),
                identity.full_snapshot_lease(),
            ];
            members.map(|it| spec.member(it)).chain(snapshots).collect()
        }
        "pods" => members.map(|it| spec.pod(it)).collect(),
        _ => vec![identity.name.clone()],
    }
}

/// The rules of each such role, but for the names. Whoever makes it must have these rights too, or Kubernetes
/// refuses. The sidecars of etcd-druid look at StatefulSet and pods, up to etcd-backup-restore v0.43.
pub fn role_rules() -> Vec<PolicyRule> {
    let rule = |group: &str, resource: &str, verbs: &[&str]| PolicyRule {
        api_groups: Some(vec![group.to_owned()]),
        resources: Some(vec![resource.to_owned()]),
        verbs: verbs.iter().map(|&verb| verb.to_owned()).collect(),
        ..PolicyRule::default()
    };
    vec![
        rule("coordination.k8s.io", "leases", &["get", "patch", "watch"]),
        rule("apps", "statefulsets", &["get"]),
        rule("", "pods", &["get"]),
    ]
}

/// That they may.
pub fn role_binding(spec: &Spec) -> RoleBinding {
    let identity = &spec.identity;
    RoleBinding {
        metadata: meta::of_etcd(identity, identity.role(), "etcd-role-binding"),
        role_ref: RoleRef {
            api_group: "rbac.authorization.k8s.io".to_owned(),
            kind: "Role".to_owned(),
            name: identity.role(),
        },
        subjects: Some(vec![Subject {
            kind: "ServiceAccount".to_owned(),
            name: identity.name.clone(),
            namespace: Some(identity.namespace.clone()),
            ..Subject::default()
        }]),
    }
}
