//! The content of the member and snapshot Leases. They show the operator which member is the leader and which revisions
//! the snapshots reach. The operator creates the Leases, and the sidecar updates them with merge patches.

use std::collections::BTreeMap;

use druid_etcd_format::Revision;
use druid_etcd_format::data_dir::ClusterId;
use druid_upgrade::etcd::member::MemberId;
use druid_util::lines::{MAX_ERROR_CHARS, excerpt};
use jiff::Timestamp;
use serde_json::{Value, json};

use super::{hibernation, relay};

/// The annotation that shows whether all peer URLs of a member use `https`.
pub const TLS_ENABLED: &str = "member.etcd.gardener.cloud/tls-enabled";

/// The annotation that explains why etcd does not start, or carries a warning about its start.
pub const START: &str = "druid.gardener.cloud/start";
/// The annotation that marks a member for scale-in. The member must not rejoin.
pub const LEAVES: &str = "druid.gardener.cloud/leaves";
/// The annotation with which a user starts members whose volumes are older than the backup store. Its value is the
/// store's revision, and the first heartbeat removes it, so the choice applies once.
pub const KEEP_VOLUMES: &str = "druid.gardener.cloud/keep-volumes";

/// The member state that a Lease renewal publishes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Heartbeat {
    pub member: MemberId,
    /// The cluster ID.
    pub cluster: u64,
    pub leads: bool,
    pub peer_urls: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaseState {
    /// `spec.holderIdentity`, if there is any.
    pub holder: Option<String>,
    /// `metadata.resourceVersion`.
    pub version: Option<String>,
    /// `spec.renewTime`.
    pub renewed: Option<Timestamp>,
}

impl LeaseState {
    /// Reads a Lease object. Missing and empty fields become `None`.
    pub fn of(lease: &Value) -> Self {
        let text = |pointer: &str| {
            let text = lease.pointer(pointer).and_then(Value::as_str);
            text.filter(|text| !text.is_empty()).map(str::to_owned)
        };
        Self {
            holder: text("/spec/holderIdentity"),
            version: text("/metadata/resourceVersion"),
            renewed: text("/spec/renewTime").and_then(|it| it.parse().ok()),
        }
    }

    /// Returns the ID with which the member of a member Lease ran last.
    pub fn member(&self) -> Option<MemberId> {
        let (id, _) = self.holder.as_deref()?.split_once(':')?;
        MemberId::from_hex(id)
    }

    /// Returns the cluster in which the member of a member Lease ran last.
    pub fn cluster(&self) -> Option<ClusterId> {
        let id = self.holder.as_deref()?.split(':').nth(1)?;
        u64::from_str_radix(id, 16).ok().map(ClusterId)
    }

    /// Returns the revision of a snapshot Lease.
    pub fn revision(&self) -> Option<Revision> {
        Revision::new(self.holder.as_deref()?.parse().ok()?)
    }

    /// Returns whether the Lease's member has ever run.
    pub fn ran(&self) -> RunHistory {
        match self.holder {
            Some(_) => RunHistory::Before,
            None => RunHistory::Never,
        }
    }
}

/// Returns the last backed-up revision of `cluster`, if the Leases know it. They do not if they were recreated, or if
/// a restore has replaced that cluster.
pub fn backed_up(
    cluster: ClusterId,
    member: &LeaseState,
    full: &LeaseState,
    delta: &LeaseState,
) -> Option<Revision> {
    let revision = |lease: &LeaseState| lease.holder.as_deref()?.parse::<i64>().ok();
    Revision::new(revision(full)?.max(revision(delta)?))
        .filter(|_| member.cluster() == Some(cluster))
}

/// Returns whether the Lease forbids the member to rejoin.
pub fn leaves(lease: &Value) -> bool {
    let annotations = lease.pointer("/metadata/annotations");
    annotations.is_some_and(|it| it.get(LEAVES).is_some_and(|it| !it.is_null()))
}

/// Returns the revision in the [`KEEP_VOLUMES`] annotation.
pub fn keep_volumes(lease: &Value) -> Option<Revision> {
    let value = lease.pointer("/metadata/annotations")?.get(KEEP_VOLUMES)?;
    Revision::new(value.as_str()?.trim().parse().ok()?)
}

/// The scale-in state in the [`LEAVES`] annotation. The sidecar only checks whether the annotation exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Membership {
    /// The member is in the cluster or may join it.
    Stays,
    /// The member must not rejoin, but may still be in the member list.
    Leaves,
    /// The cluster has confirmed that the member was removed.
    Left,
}

impl Membership {
    const LEFT: &str = "done";

    /// Reads the state from the annotations of a Lease.
    pub fn of(annotations: &BTreeMap<String, String>) -> Self {
        match annotations.get(LEAVES) {
            None => Self::Stays,
            Some(value) if value == Self::LEFT => Self::Left,
            Some(_) => Self::Leaves,
        }
    }

    /// Returns the patch that records this state. `version` is the resource version at which the Lease was read.
    pub fn patch(self, version: Option<&str>) -> Value {
        let value = match self {
            Self::Stays => None,
            Self::Leaves => Some("true"),
            Self::Left => Some(Self::LEFT),
        };
        json!({"metadata": {"resourceVersion": version, "annotations": {LEAVES: value}}})
    }
}

/// Returns the patch that sets the [`START`] annotation of a member that is not running.
pub fn start(value: &str) -> Value {
    let value = excerpt(value, MAX_ERROR_CHARS);
    json!({"metadata": {"annotations": {START: value}}})
}

/// Returns the patch that removes the [`START`] annotation, or `None` if the Lease has none. The patch conflicts with a
/// later message.
pub fn withdraw_start(lease: &Value) -> Option<Value> {
    let metadata = &lease["metadata"];
    metadata["annotations"][START].as_str()?;

    let version = &metadata["resourceVersion"];
    Some(json!({"metadata": {"resourceVersion": version, "annotations": {START: null}}}))
}

/// Returns the patch that renews the Lease of a running member.
pub fn heartbeat(beat: &Heartbeat, now: Timestamp) -> Value {
    let role = if beat.leads { "Leader" } else { "Member" };
    let tls =
        !beat.peer_urls.is_empty() && beat.peer_urls.iter().all(|url| url.starts_with("https://"));
    let renewed = micro_time(now);
    json!({
        "metadata": {"annotations": {
            TLS_ENABLED: tls.to_string(), START: null, KEEP_VOLUMES: null, relay::PREFIX: renewed,
            hibernation::LAST_REVISION: null,
        }},
        "spec": {
            "holderIdentity": format!("{}:{:x}:{role}", beat.member, beat.cluster),
            "renewTime": renewed,
        },
    })
}

/// Adds the annotations of another patch to a heartbeat.
pub fn annotate(heartbeat: &mut Value, patch: &Value) {
    for (name, value) in patch["metadata"]["annotations"]
        .as_object()
        .into_iter()
        .flatten()
    {
        heartbeat["metadata"]["annotations"][name] = value.clone();
    }
}

/// Returns the patch that lowers a snapshot Lease to `last`, if it still has the revision of an abandoned timeline.
pub fn rewind(held: &LeaseState, last: Revision) -> Option<Value> {
    let holder: i64 = held.holder.as_deref()?.parse().ok()?;
    (holder > last.get()).then(|| json!({"spec": {"holderIdentity": last.to_string()}}))
}

/// Returns whether the full snapshot Lease has an earlier snapshot with a higher revision, which is of another history.
pub fn is_abandoned(held: &LeaseState, last: Revision, created: Timestamp) -> bool {
    rewind(held, last).is_some() && held.renewed.is_some_and(|it| it < created)
}

/// Returns the patch for the full snapshot Lease, or `None` if the Lease already records a later revision. A concurrent
/// update makes the patch fail.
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

/// Returns the patch for the delta snapshot Lease. `newest` is the last revision of the latest delta snapshot.
pub fn delta(held: &LeaseState, newest: Option<Revision>, now: Timestamp) -> Value {
    let mut spec = json!({"renewTime": micro_time(now)});
    match (newest, &held.holder) {
        (Some(revision), _) => spec["holderIdentity"] = revision.to_string().into(),
        (None, None) => spec["holderIdentity"] = "0".into(),
        (None, Some(_)) => {}
    }
    json!({ "spec": spec })
}

/// Formats a timestamp as a Kubernetes `MicroTime`.
fn micro_time(time: Timestamp) -> String {
    time.strftime("%Y-%m-%dT%H:%M:%S%.6fZ").to_string()
}

/// Whether a member has ever run, according to its Lease.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RunHistory {
    Before,
    /// The Lease has never had a holder.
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
            renewed: None,
        }
    }

    #[test]
    fn heartbeat_has_hexadecimal_ids_and_the_role() {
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
                "druid.gardener.cloud/keep-volumes": null,
                "druid.gardener.cloud/hibernated-at-revision": null,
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
    fn backed_up_revision_requires_all_leases_and_the_same_cluster() {
        let of = |member, full, delta| {
            backed_up(ClusterId(0xab), &holds(member), &holds(full), &holds(delta))
        };
        assert_eq!(of("1:ab:Leader", "5", "9"), Some(revision(9)));
        assert_eq!(of("1:ab:Leader", "5", "0"), Some(revision(5)));
        assert_eq!(of("1:ab:Leader", "5", ""), None);
        assert_eq!(of("1:ab:Leader", "", "9"), None);
        assert_eq!(of("1:cd:Leader", "5", "9"), None);
        assert_eq!(of("1:Leader", "5", "9"), None);
    }

    #[test]
    fn full_snapshot_revision_never_decreases() {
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
    fn delta_revision_defaults_to_zero_only_without_a_holder() {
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
    fn lease_without_a_holder_means_the_member_never_ran() {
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
