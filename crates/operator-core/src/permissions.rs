//! The RBAC permissions that the operator requires in a watched namespace, and those without which a
//! feature is reduced. Gardener's `ClusterRole` has all required permissions and few optional ones.

use std::collections::{BTreeMap, BTreeSet};

use super::Config;
use crate::render::NetworkPolicies;

const DRUID: &str = "druid.gardener.cloud";
const RBAC: &str = "rbac.authorization.k8s.io";
/// The verbs for the objects that the operator creates.
const MANAGE: &[&str] = &["get", "list", "watch", "create", "patch", "delete"];
const RECONCILE: &[&str] = &["get", "list", "watch", "patch"];

/// API group, resource and verbs.
type Rule = (&'static str, &'static str, &'static [&'static str]);

const REQUIRED: [Rule; 15] = [
    (DRUID, "etcds", RECONCILE),
    (DRUID, "etcds/status", &["patch"]),
    (DRUID, "etcdopstasks", MANAGE),
    (DRUID, "etcdopstasks/status", &["patch"]),
    ("", "configmaps", MANAGE),
    ("", "persistentvolumeclaims", &["get", "list", "watch"]),
    ("", "pods", &["get", "list", "watch", "delete"]),
    ("", "secrets", RECONCILE),
    ("", "serviceaccounts", MANAGE),
    ("", "services", MANAGE),
    ("apps", "statefulsets", MANAGE),
    ("coordination.k8s.io", "leases", MANAGE),
    ("policy", "poddisruptionbudgets", MANAGE),
    (RBAC, "rolebindings", MANAGE),
    (RBAC, "roles", MANAGE),
];
const REQUIRED_FOR_COPIES: [Rule; 2] = [
    (DRUID, "etcdcopybackupstasks", RECONCILE),
    (DRUID, "etcdcopybackupstasks/status", &["patch"]),
];
const JOBS: Rule = ("batch", "jobs", MANAGE);
const NETWORK_POLICIES: Rule = ("networking.k8s.io", "networkpolicies", MANAGE);

const NO_RESTART_IN_PLACE: &str = "pods are replaced instead of restarted in place";

/// Each rule with the consequence of lacking it.
const OPTIONAL: [(Rule, &str); 5] = [
    (
        ("discovery.k8s.io", "endpointslices", &["list"]),
        "Service addresses are read from Endpoints, or else from pod readiness",
    ),
    (("", "pods", &["patch"]), NO_RESTART_IN_PLACE),
    (
        ("apps", "controllerrevisions", &["get"]),
        NO_RESTART_IN_PLACE,
    ),
    (
        ("", "persistentvolumeclaims", &["patch"]),
        "volumes are not expanded",
    ),
    (
        ("", "events", &["create", "patch"]),
        "Events are not recorded",
    ),
];

/// One verb on one resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Permission {
    /// The API group; empty for the core group.
    pub group: &'static str,
    /// `RESOURCE` or `RESOURCE/SUBRESOURCE`, as in an RBAC rule.
    pub resource: &'static str,
    pub verb: &'static str,
    /// The consequence of lacking an optional permission; `None` for a required one.
    pub reduces: Option<&'static str>,
}

/// Without this permission, a recovery requires manual deletion of PVCs.
pub const DELETE_PVCS: Permission = Permission {
    group: "",
    resource: "persistentvolumeclaims",
    verb: "delete",
    reduces: Some("volumes are not removed"),
};

impl std::fmt::Display for Permission {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {}", self.verb, self.resource)?;
        if self.group.is_empty() {
            return Ok(());
        }
        write!(f, " in API group {}", self.group)
    }
}

/// All permissions that the operator uses with this configuration.
pub fn used(config: &Config) -> Vec<Permission> {
    let copies = config.copy_task_workers.is_some();
    let manages_policies = config.network_policies != NetworkPolicies::Unmanaged;
    let required = REQUIRED
        .into_iter()
        .chain(REQUIRED_FOR_COPIES.into_iter().filter(|_| copies))
        .chain((copies || config.compaction.is_some()).then_some(JOBS))
        .chain(manages_policies.then_some(NETWORK_POLICIES));
    let optional = OPTIONAL.map(|(rule, reduces)| (rule, Some(reduces)));
    let rules = required.map(|rule| (rule, None)).chain(optional);
    rules
        .flat_map(|((group, resource, verbs), reduces)| {
            verbs.iter().map(move |verb| Permission {
                group,
                resource,
                verb,
                reduces,
            })
        })
        .chain([DELETE_PVCS])
        .collect()
}

/// One sentence, with its remedy, for each required permission among `denied`.
pub fn missing(denied: &BTreeSet<Permission>) -> Vec<String> {
    let required = denied.iter().filter(|it| it.reduces.is_none());
    required
        .map(|it| format!("the operator lacks the RBAC permission to {it}; grant it to the operator's ServiceAccount"))
        .collect()
}

/// One sentence for each feature that `denied` reduces.
pub fn reduced(denied: &BTreeSet<Permission>) -> Vec<String> {
    let mut features: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for permission in denied {
        if let Some(feature) = permission.reduces {
            features
                .entry(feature)
                .or_default()
                .push(permission.to_string());
        }
    }
    let sentence = |(feature, lacks): (&str, Vec<String>)| {
        format!("{feature}: the operator may not {}", lacks.join(" or "))
    };
    features.into_iter().map(sentence).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::DeprecatedFlags;

    fn used_with_copies(enabled: bool) -> Vec<Permission> {
        let flags = DeprecatedFlags {
            enable_etcd_copy_backups_task: Some(enabled),
            ..DeprecatedFlags::default()
        };
        used(&flags.config().unwrap().config)
    }

    #[test]
    fn a_disabled_controller_requires_no_permission() {
        let is_for_copies = |it: &Permission| it.resource == "jobs" || it.resource.contains("copy");
        assert!(used_with_copies(true).iter().any(is_for_copies));
        assert!(!used_with_copies(false).iter().any(is_for_copies));
    }

    #[test]
    fn denied_permissions_are_reported_as_missing_or_by_reduced_feature() {
        let is_denied = |it: &Permission| {
            it.resource == "controllerrevisions"
                || it.resource == "pods" && ["patch", "delete"].contains(&it.verb)
        };
        let denied = used_with_copies(true)
            .into_iter()
            .filter(is_denied)
            .collect();
        assert_eq!(
            missing(&denied),
            [
                "the operator lacks the RBAC permission to delete pods; grant it to the operator's ServiceAccount"
            ]
        );
        assert_eq!(
            reduced(&denied),
            [
                "pods are replaced instead of restarted in place: the operator may not patch pods or get \
              controllerrevisions in API group apps"
            ]
        );
    }
}
