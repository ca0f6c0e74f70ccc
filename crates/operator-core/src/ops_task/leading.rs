//! Selects the leader's sidecar, which receives all snapshot requests. Any other sidecar would have to forward the
//! request, and may not trust the leader's certificate during a renewal.

use std::collections::BTreeMap;
use std::net::IpAddr;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use serde_json::Value;

use super::failure::TaskFailure;
use super::inputs::Sidecar;

/// The role that a sidecar reports for its member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SidecarRole {
    Leads,
    Follows,
    /// The sidecar did not respond as expected. Contains the error.
    Unknown(String),
}

impl SidecarRole {
    /// Maps the status of `/healthz`: 200 on the leader and 503 on other members, as in etcd-backup-restore.
    pub fn of(status: u16) -> Self {
        match status {
            200 => Self::Leads,
            503 => Self::Follows,
            other => Self::Unknown(format!("/healthz returned status {other}")),
        }
    }

    /// Maps a `/healthz` response that the API server has proxied. The API server itself returns 503 if it cannot reach
    /// the pod, so only a body with the field `health` counts as the sidecar's.
    pub fn through(status: u16, body: &[u8]) -> Self {
        let json = serde_json::from_slice::<Value>(body).unwrap_or_default();
        if json["health"].is_boolean() {
            return Self::of(status);
        }
        let text = String::from_utf8_lossy(body);
        let message = json["message"].as_str().unwrap_or(text.trim());
        Self::Unknown(format!("{status}: {message}"))
    }
}

impl Sidecar {
    /// Returns the TLS server name of every sidecar: the name of the client Service, which etcd-druid connects to.
    pub fn server_name(&self) -> String {
        format!("{}-client.{}", self.etcd, self.namespace)
    }

    /// Returns the name that a sidecar's certificate may have instead. The etcd container verifies this name, and kcp's
    /// certificates have no other.
    pub fn local_name(&self) -> String {
        format!("{}-local", self.etcd)
    }
}

/// Returns the IP address of each pod that the StatefulSet owns, or `None` for a pod that has no address yet. Matching
/// labels alone are not enough.
pub fn pod_addresses(set: &StatefulSet, pods: &[Pod]) -> BTreeMap<String, Option<IpAddr>> {
    let uid = set.metadata.uid.as_deref().unwrap_or_default();
    let owned = |pod: &&Pod| {
        let owners = pod.metadata.owner_references.as_deref();
        owners.unwrap_or_default().iter().any(|it| it.uid == uid)
    };
    let place = |pod: &Pod| {
        let name = pod.metadata.name.clone()?;
        let status = pod.status.as_ref();
        let address = status.and_then(|it| it.pod_ip.as_deref()?.parse().ok());
        Some((name, address))
    };
    pods.iter().filter(owned).filter_map(place).collect()
}

/// Returns the name of the leader's pod, given the role of each pod.
///
/// # Errors
/// Fails unless exactly one sidecar reports leadership. The leader may have just changed, or may be unreachable.
pub fn leading(roles: &BTreeMap<String, SidecarRole>) -> Result<&str, TaskFailure> {
    let mut leaders = roles.iter().filter(|(_, it)| **it == SidecarRole::Leads);
    match (leaders.next(), leaders.next()) {
        (Some((pod, _)), None) => Ok(pod),
        (None, _) | (Some(_), Some(_)) => Err(TaskFailure::LeaderUnknown(describe_roles(roles))),
    }
}

/// Returns the pods whose sidecars respond. Any of them can run a test restore.
pub fn answering(roles: &BTreeMap<String, SidecarRole>) -> Vec<&str> {
    let answers = |role: &SidecarRole| match role {
        SidecarRole::Leads | SidecarRole::Follows => true,
        SidecarRole::Unknown(_) => false,
    };
    let answering = roles.iter().filter(|(_, role)| answers(role));
    answering.map(|(pod, _)| pod.as_str()).collect()
}

fn describe_roles(roles: &BTreeMap<String, SidecarRole>) -> String {
    let describe = |(pod, role): (&String, &SidecarRole)| match role {
        SidecarRole::Leads => format!("{pod} reports that it is the leader"),
        SidecarRole::Follows => format!("{pod} is not the leader"),
        SidecarRole::Unknown(why) => format!("{pod}: {why}"),
    };
    let parts: Vec<_> = roles.iter().map(describe).collect();
    if parts.is_empty() {
        "no pod exists".to_owned()
    } else {
        parts.join(", ")
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn roles(all: &[SidecarRole]) -> BTreeMap<String, SidecarRole> {
        let named = |(at, it): (usize, &SidecarRole)| (format!("main-{at}"), it.clone());
        all.iter().enumerate().map(named).collect()
    }

    #[test]
    fn the_only_leader_is_selected() {
        let silent = || SidecarRole::Unknown("refused".to_owned());
        for (all, leader) in [
            (
                vec![SidecarRole::of(503), SidecarRole::of(200)],
                Some("main-1"),
            ),
            (
                vec![silent(), SidecarRole::Follows, SidecarRole::Leads],
                Some("main-2"),
            ),
            (vec![SidecarRole::Leads], Some("main-0")),
            (vec![SidecarRole::Follows, silent()], None),
            (vec![SidecarRole::of(404)], None),
            (vec![], None),
            // Both sidecars report leadership.
            (
                vec![SidecarRole::Leads, SidecarRole::Leads, SidecarRole::Follows],
                None,
            ),
        ] {
            let all = roles(&all);
            assert_eq!(leading(&all).ok(), leader, "{all:?}");
        }
    }

    #[test]
    fn any_responding_sidecar_can_run_a_test_restore() {
        let silent = SidecarRole::Unknown("refused".to_owned());
        let all = roles(&[SidecarRole::Follows, silent, SidecarRole::Leads]);
        assert_eq!(answering(&all), ["main-0", "main-2"]);
    }

    #[test]
    fn proxy_errors_are_not_mistaken_for_roles() {
        let leads = SidecarRole::through(200, b"{\"health\":true}");
        assert_eq!(leads, SidecarRole::Leads);
        assert_eq!(
            SidecarRole::through(503, b"{\"health\":false}"),
            SidecarRole::Follows
        );
        let unreached =
            br#"{"kind":"Status","code":503,"message":"error trying to reach service"}"#;
        for (status, body, message) in [
            (503, &unreached[..], "503: error trying to reach service"),
            (503, b"no\n", "503: no"),
            (200, b"", "200: "),
        ] {
            assert_eq!(
                SidecarRole::through(status, body),
                SidecarRole::Unknown(message.to_owned())
            );
        }
    }

    #[test]
    fn missing_leader_is_transient_and_lists_all_pods() {
        let all = roles(&[
            SidecarRole::Follows,
            SidecarRole::Unknown("refused".to_owned()),
        ]);
        let problem = leading(&all).unwrap_err();
        assert!(problem.is_transient());
        let text = problem.to_string();
        assert!(text.contains("main-0 is not the leader"), "{text}");
        assert!(text.contains("main-1: refused"), "{text}");
        let none = leading(&roles(&[])).unwrap_err().to_string();
        assert!(none.contains("no pod exists"), "{none}");
    }

    #[test]
    fn pods_of_other_owners_are_ignored() {
        let set = serde_json::from_value(json!({ "metadata": { "uid": "u" } })).unwrap();
        let pod = |name: &str, uid: &str, ip: Option<&str>| -> Pod {
            let owner = json!({
                "apiVersion": "apps/v1", "kind": "StatefulSet", "name": "main", "uid": uid,
            });
            let object = json!({
                "metadata": { "name": name, "ownerReferences": [owner] },
                "status": { "podIP": ip },
            });
            serde_json::from_value(object).unwrap()
        };
        let pods = [
            pod("main-0", "u", Some("10.0.0.1")),
            pod("main-1", "u", None),
            pod("main-2", "u", Some("fd00::2")),
            pod("main-9", "other", Some("10.0.0.9")),
        ];
        let found: Vec<_> = pod_addresses(&set, &pods).into_iter().collect();
        let address = |text: &str| Some(text.parse().unwrap());
        assert_eq!(
            found,
            [
                ("main-0".to_owned(), address("10.0.0.1")),
                ("main-1".to_owned(), None),
                ("main-2".to_owned(), address("fd00::2")),
            ]
        );
    }
}
