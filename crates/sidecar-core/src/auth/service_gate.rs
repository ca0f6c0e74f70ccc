//! Keeps a member with `spec.auth` out of the client Service until authentication is enabled.
//!
//! etcd accepts users only through its client API, so a new cluster, or one that is restored from a backup without users,
//! starts with anonymous access. `start-etcd` fails its readiness probe until the sidecar opens this gate.
//!
//! A running cluster gets `spec.auth` in a rolling update, and [`AuthReport::permits`] enables authentication only after
//! the last member. The update waits for each member to become ready, so a closed gate would block it forever. The gate
//! is therefore open while another member still has to be updated. That member serves anonymous clients anyway.

use druid_upgrade::auth::changes_password_format;
use serde_json::{Value, json};

use super::AuthReport;
use crate::lease::{LeaseState, RunHistory};

/// The annotation of a member Lease that shows that the pod requires authentication.
///
/// The [`AuthReport`] has the same information, but can be published after the first heartbeat. A member of a new cluster
/// would look like one without `spec.auth` until then. This annotation is part of the heartbeat.
const REQUIRED: &str = "druid.gardener.cloud/auth-required";

/// Returns the patch to add to each heartbeat.
pub fn heartbeat_patch(is_required: bool) -> Value {
    json!({ "metadata": { "annotations": { REQUIRED: is_required.then_some("true") } } })
}

/// Returns whether authentication cannot be enabled before another member is updated. `own` and `others` are the member
/// Leases.
pub fn awaits_rolling_update(own: &Value, others: &[Value]) -> bool {
    let have_run = || others.iter().filter(|lease| has_run(lease));
    let other_versions = || have_run().filter_map(AuthReport::from_lease);
    let has_other_password_format = AuthReport::from_lease(own).is_some_and(|own| {
        other_versions().any(|other| changes_password_format(other.version, own.version))
    });
    has_other_password_format || have_run().any(|lease| !requires_authentication(lease))
}

fn has_run(lease: &Value) -> bool {
    LeaseState::of(lease).ran() == RunHistory::Before
}

/// Earlier sidecars publish only the report.
fn requires_authentication(lease: &Value) -> bool {
    lease["metadata"]["annotations"][REQUIRED] == "true"
        || AuthReport::from_lease(lease).is_some_and(|report| report.desired == Some(true))
}

#[cfg(test)]
mod tests {
    use druid_upgrade::etcd::version::Version;

    use super::super::{AuthProgress, REPORT};
    use super::*;

    fn after_heartbeat(is_required: bool) -> Value {
        let mut lease = heartbeat_patch(is_required);
        lease["spec"] = json!({ "holderIdentity": "a:c:Member" });
        lease
    }

    fn with_report(mut lease: Value, desired: bool, minor: u8) -> Value {
        let report = AuthReport {
            desired: Some(desired),
            version: Version::new(3, minor.into(), 27),
            has_users: false,
            empty_passwords: None,
            progress: AuthProgress::Pending,
        };
        lease["metadata"]["annotations"][REPORT] = json!(json!(report).to_string());
        lease
    }

    #[test]
    fn the_gate_of_a_new_cluster_stays_closed_at_every_step_of_a_peer() {
        let steps = [
            json!({}),
            after_heartbeat(true),
            with_report(after_heartbeat(true), true, 5),
        ];
        for own in &steps {
            assert!(!awaits_rolling_update(own, &[]));
            assert!(!awaits_rolling_update(own, &steps));
        }
    }

    #[test]
    fn the_gate_is_open_while_a_peer_must_be_updated() {
        let updated = with_report(after_heartbeat(true), true, 5);
        for outdated in [
            after_heartbeat(false),
            with_report(after_heartbeat(false), false, 5),
            with_report(after_heartbeat(true), true, 4),
        ] {
            assert!(awaits_rolling_update(
                &updated,
                &[updated.clone(), outdated]
            ));
        }
    }

    #[test]
    fn the_report_of_an_earlier_sidecar_keeps_the_gate_closed() {
        let earlier = with_report(after_heartbeat(false), true, 5);
        assert!(!awaits_rolling_update(&json!({}), &[earlier]));
    }
}
