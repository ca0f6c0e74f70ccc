//! Checks that all members are healthy, run the expected version and hold the same data.

use std::time::{Duration, Instant};

use druid_etcd::compare;
use druid_etcd::observe::{self, Members};
use druid_upgrade::etcd::cluster::{Answer, ClusterState, Hashes};
use druid_upgrade::etcd::version::Version;

use crate::logic::report::HashKv;

/// The timeout for one request.
const DEADLINE: Duration = Duration::from_secs(5);
/// The retry interval for a member that does not respond.
const AGAIN: Duration = Duration::from_millis(200);

#[derive(Clone, Debug)]
pub(crate) struct CheckResult {
    /// The result of comparing the members' hashes.
    pub(crate) hash_kv: HashKv,
    /// A description of each violation. Empty if the check passed.
    pub(crate) broken: Vec<String>,
}

/// Checks the cluster, which may be under load. `version` is the expected server and cluster version, if known.
/// Unresponsive members are retried until `timeout`, because DNS can take time to reflect a member's new address.
pub(crate) async fn check(
    members: &Members,
    version: Option<Version>,
    timeout: Duration,
) -> CheckResult {
    let etcd = answered(members, timeout).await;
    let mut broken = Vec::new();
    for (name, answer) in &etcd.members {
        let status = match answer {
            Answer::Status(status) => status,
            Answer::Silent(why) => {
                broken.push(format!("{name} does not respond: {why}"));
                continue;
            }
        };
        if let Err(why) = &status.ready {
            broken.push(format!("{name} is not ready: {why}"));
        }
        if let Some(version) = version.filter(|version| *version != status.version) {
            broken.push(format!("{name} runs {}, not {version}", status.version));
        }
        let agreed = status.cluster_version;
        if let Some(version) = version.filter(|version| agreed != Some(version.minor)) {
            let agreed = agreed.map_or("none".to_owned(), |minor| minor.to_string());
            let expected = version.minor;
            broken.push(format!(
                "{name} reports cluster version {agreed}, not {expected}"
            ));
        }
    }
    let (revision, equal) = match compare::hashes(members, &etcd, None, &drop).await {
        Hashes::Equal { revision } => (Some(revision), Some(true)),
        Hashes::Different { revision, .. } => {
            broken.push(format!("HashKV at revision {revision} differs"));
            (Some(revision), Some(false))
        }
        Hashes::Unknown(why) => {
            broken.push(format!("HashKV could not be compared: {why}"));
            (None, None)
        }
    };
    CheckResult {
        hash_kv: HashKv { revision, equal },
        broken,
    }
}

/// Observes the cluster until all members respond or the timeout expires.
async fn answered(members: &Members, timeout: Duration) -> ClusterState {
    let began = Instant::now();
    loop {
        let etcd = observe::etcd(members, DEADLINE).await;
        let silent = etcd.members.values().any(|it| it.status().is_none());
        if !silent || began.elapsed() >= timeout {
            return etcd;
        }
        tokio::time::sleep(AGAIN).await;
    }
}
