//! The service account and RBAC permissions of the pods.

use druid_api::MAX_MEMBERS;
use k8s_openapi::api::core::v1::ServiceAccount;
use k8s_openapi::api::rbac::v1::{PolicyRule, Role, RoleBinding, RoleRef, Subject};

use super::inputs::Settings;
use super::meta;
use super::spec::Spec;

pub fn service_account(spec: &Spec, settings: &Settings) -> ServiceAccount {
    let identity = &spec.identity;
    ServiceAccount {
        metadata: meta::of_etcd(identity, identity.name.clone(), "etcd-service-account"),
        automount_service_account_token: Some(settings.automount_service_account_token),
        ..ServiceAccount::default()
    }
}

/// Renders the Role, restricted to the Etcd's own Leases, pods and StatefulSet. Pods must not write the Leases of
/// another Etcd in the namespace, because its members follow the recovery instructions there.
pub fn role(spec: &Spec) -> Role {
    let mut rules = role_rules();
    for rule in &mut rules {
        let of = rule.resources.iter().flatten().next();
        rule.resource_names = Some(resource_names(spec, of.map_or("", String::as_str)));
    }
    Role {
        metadata: meta::of_etcd(&spec.identity, spec.identity.role(), "etcd-role"),
        rules: Some(rules),
    }
}

/// Lists the names of all possible members, so that hibernation and scaling do not change the Role. An empty list would
/// grant access to every name.
fn resource_names(spec: &Spec, resource: &str) -> Vec<String> {
    let identity = &spec.identity;
    // Externally managed members can be more while they replace each other.
    let members = 0..MAX_MEMBERS.max(spec.replicas);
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

/// Returns the Role's rules without resource names. Kubernetes lets the operator create the Role only if it has these
/// permissions itself. etcd-backup-restore up to v0.43 reads the StatefulSet and the pods.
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
