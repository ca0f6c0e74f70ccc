//! What the leases of the Kubernetes API say: the operator learns from them who leads, and up to
//! which revisions there are snapshots. All are merge patches; the leases are made by the operator.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde_json::{Value, json};

use super::relay;
use crate::etcd::Revision;
use crate::etcd::member::MemberId;
use crate::lines::excerpt;

/// The annotation that says whether every peer address of a member is `https`.
pub const TLS_ENABLED: &str = "member.etcd.gardener.cloud/tls-enabled";

/// The annotation that says why the member's etcd does not start, or what has to be known of its start.
pub const START: &str = "druid.gardener.cloud/start";
/// The annotation that says that the member leaves a cluster that is to have fewer, and is not to join again.
pub const LEAVES: &str = "druid.gardener.cloud/leaves";
/// No longer text is written there, characters.
const LONGEST: usize = 1000;

/// A member, as its lease tells it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Heartbeat {
    /// The member.
    pub member: MemberId,
    /// The cluster's number.
    pub cluster: u64,
    /// Whether it leads.
    pub leads: bool,
    /// Where its peers reach it.
    pub peer_urls: Vec<String>,
}

/// A lease as it is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaseState {
    /// `spec.holderIdentity`, if there is any.
    pub holder: Option<String>,
    /// `metadata.resourceVersion`.
    pub version: Option<String>,
}

impl LeaseState {
    /// Reads a lease. What is not there is `None`.
    pub fn of(lease: &Value) -> Self {
        let text = |pointer: &str| {
            let text = lease.pointer(pointer).and_then(Value::as_str);
            text.filter(|text| !text.is_empty()).map(str::to_owned)
        };
        Self {
            holder: text("/spec/holderIdentity"),
            version: text("/metadata/resourceVersion"),
        }
    }

    /// Whether the member whose lease it is ever ran.
    pub fn ran(&self) -> RunHistory {
        match self.holder {
            Some(_) => RunHistory::Before,
            None => RunHistory::Never,
        }
    }
}

/// Whether the member is not to join again.
pub fn leaves(lease: &Value) -> bool {
    let annotations = lease.pointer("/metadata/annotations");
    annotations.is_some_and(|it| it.get(LEAVES).is_some_and(|it| !it.is_null()))
}

/// Whether a member stays in its cluster, by [`LEAVES`]. To a sidecar, every value of that is the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Membership {
    /// It is a member, or may join.
    Stays,
    /// It does not join again, and may still be a member.
    Leaves,
    /// The cluster has said that it is no member any more.
    Left,
}

impl Membership {
    const LEFT: &str = "done";

    /// What the annotations of a lease say.
    pub fn of(annotations: &BTreeMap<String, String>) -> Self {
        match annotations.get(LEAVES) {
            None => Self::Stays,
            Some(says) if says == Self::LEFT => Self::Left,
            Some(_) => Self::Leaves,
        }
    }

    /// The patch that makes a lease say it. `version`: the resource version at which the lease was looked at.
    pub fn patch(self, version: Option<&str>) -> Value {
        let says = match self {
            Self::Stays => None,
            Self::Leaves => Some("true"),
            Self::Left => Some(Self::LEFT),
        };
        json!({"metadata": {"resourceVersion": version, "annotations": {LEAVES: says}}})
    }
}

/// The patch of the lease of a member that does not run.
pub fn start(says: &str) -> Value {
    let says = excerpt(says, LONGEST);
    json!({"metadata": {"annotations": {START: says}}})
}

/// The patch of the lease of one that does.
pub fn heartbeat(beat: &Heartbeat, now: Timestamp) -> Value {
    let role = if beat.leads { "Leader" } else { "Member" };
    let tls =
        !beat.peer_urls.is_empty() && beat.peer_urls.iter().all(|url| url.starts_with("https://"));
    let renewed = micro_time(now);
    json!({
        "metadata": {"annotations": {TLS_ENABLED: tls.to_string(), START: null, relay::PREFIX: renewed}},
        "spec": {
            "holderIdentity": format!("{}:{:x}:{role}", beat.member, beat.cluster),
            "renewTime": renewed,
        },
    })
}

/// The patch of the full snapshots' lease; `None` if it speaks of a newer one already. It fails if
/// another writes the lease at the same time.
pub fn full(held: &LeaseState, last: Revision, created: Timestamp) -> Option<Value> {
    let holder = held
        .holder
        .as_deref()
        .and_then(|text| text.parse::<i64>().ok());
    if holder.is_some_and(|holder| holder > last.get()) {
        return None;
    }
    let mut patch = json!({
        "spec": {"holderIdentity": last.to_string(), "renewTime": micro_time(created)},
    });
    if let Some(version) = &held.version {
        patch["metadata"] = json!({"resourceVersion": version});
    }
    Some(patch)
}

/// The patch of the deltas' lease. `newest`: the last revision of the newest delta in the store.
pub fn delta(held: &LeaseState, newest: Option<Revision>, now: Timestamp) -> Value {
    let mut spec = json!({"renewTime": micro_time(now)});
    match (newest, &held.holder) {
        (Some(revision), _) => spec["holderIdentity"] = revision.to_string().into(),
        (None, None) => spec["holderIdentity"] = "0".into(),
        (None, Some(_)) => {}
    }
    json!({ "spec": spec })
}

/// Kubernetes' `MicroTime`.
fn micro_time(time: Timestamp) -> String {
    time.strftime("%Y-%m-%dT%H:%M:%S%.6fZ").to_string()
}

/// Whether a member ever ran, by its Lease.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RunHistory {
    /// It did.
    Before,
    /// Its Lease was read, and nobody ever held it.
    Never,
    /// The Lease cannot be read.
    Unknown(String),
    /// There is no API server.
    NotKept,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn now() -> Timestamp {
        "2026-11-24T06:07:08.123456789Z".parse().unwrap()
    }

    fn revision(number: i64) -> Revision {
        Revision::new(number).unwrap()
    }

    fn holds(text: &str) -> LeaseState {
        LeaseState {
            holder: Some(text.to_owned()),
            version: Some("7".to_owned()),
        }
    }

    #[test]
    fn a_member_tells_its_numbers_in_hexadecimal_and_its_role() {
        let mut beat = Heartbeat {
            member: MemberId(0x8e9e_05c5_2164_694d),
            cluster: 0xcdf8_1819_4e3a_8c32,
            leads: true,
            peer_urls: vec!["https://a:2380".to_owned(), "https://b:2380".to_owned()],
        };
        let expected = json!({
            "metadata": {"annotations": {
                "member.etcd.gardener.cloud/tls-enabled": "true",
                "druid.gardener.cloud/start": null,
                "druid.gardener.cloud/relay": "2026-11-24T06:07:08.123456Z",
            }},
            "spec": {
                "holderIdentity": "8e9e05c52164694d:cdf818194e3a8c32:Leader",
                "renewTime": "2026-11-24T06:07:08.123456Z",
            },
        });
        assert_eq!(heartbeat(&beat, now()), expected);
        beat.leads = false;
        beat.peer_urls.push("http://c:2380".to_owned());
        let patch = heartbeat(&beat, now());
        let holder = patch["spec"]["holderIdentity"].as_str().unwrap();
        assert!(holder.ends_with(":Member"), "{holder}");
        assert_eq!(patch["metadata"]["annotations"][TLS_ENABLED], "false");
        beat.peer_urls.clear();
        assert_eq!(
            heartbeat(&beat, now())["metadata"]["annotations"][TLS_ENABLED],
            "false"
        );
    }

    #[test]
    fn a_newer_full_snapshot_is_not_taken_back() {
        let patch = full(&holds("100"), revision(101), now()).unwrap();
        assert_eq!(patch["spec"]["holderIdentity"], "101");
        assert_eq!(patch["metadata"]["resourceVersion"], "7");
        assert!(full(&holds("100"), revision(100), now()).is_some());
        assert_eq!(full(&holds("101"), revision(100), now()), None);
        assert!(full(&holds("nonsense"), revision(1), now()).is_some());
        let fresh = full(&LeaseState::default(), revision(1), now()).unwrap();
        assert!(fresh.get("metadata").is_none());
    }

    #[test]
    fn no_delta_yet_is_zero_only_where_nothing_was_said() {
        let holder = |patch: Value| patch["spec"].get("holderIdentity").cloned();
        let newest = Some(revision(9));
        assert_eq!(holder(delta(&holds("5"), newest, now())), Some(json!("9")));
        assert_eq!(
            holder(delta(&LeaseState::default(), None, now())),
            Some(json!("0"))
        );
        assert_eq!(holder(delta(&holds("5"), None, now())), None);
    }

    #[test]
    fn a_lease_that_nobody_held_is_of_a_member_that_never_ran() {
        for (lease, ran) in [
            (
                json!({"spec": {"holderIdentity": "1:2:Member"}}),
                RunHistory::Before,
            ),
            (json!({"spec": {"holderIdentity": ""}}), RunHistory::Never),
            (json!({"spec": {}}), RunHistory::Never),
            (json!({}), RunHistory::Never),
        ] {
            assert_eq!(LeaseState::of(&lease).ran(), ran, "{lease}");
        }
    }
}
