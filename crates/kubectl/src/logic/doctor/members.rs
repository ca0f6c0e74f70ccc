//! Member health from live responses, with the Etcd status and the Leases as a fallback.

use druid_api::{Etcd, EtcdMember, EtcdStatus};
use druid_operator_core::leases::renew_time;
use druid_operator_core::status::{Lookup, Thresholds};
use druid_upgrade::etcd::cluster::{Answer, Answered, ClusterState, Status};
use druid_upgrade::etcd::health::Unhealthy;
use druid_upgrade::etcd::member::MemberName;
use druid_upgrade::etcd::version::Version;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;
use serde::Serialize;

use super::DoctorInputs;
use super::pod::{self, PodState};
use crate::logic::age::age;
use crate::logic::image;
use crate::logic::role::Role;

/// A member that an upgrade restarted this long ago counts as down. Its node may be lost.
const MAX_RESTART_TIME: SignedDuration = SignedDuration::from_mins(5);

#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Member {
    pub name: MemberName,
    pub pod: String,
    pub pod_state: Answered<String>,
    pub role: Answered<Role>,
    pub version: Answered<Version>,
    pub serves: Answered<bool>,
    /// Why the member is not serving.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
    /// Whether the member is running, even if it is not serving.
    #[serde(skip)]
    pub(super) up: bool,
    /// Whether an upgrade is restarting the member.
    #[serde(skip)]
    pub(super) is_replacing: bool,
    #[serde(skip)]
    pub(super) pod_ready: Option<bool>,
}

struct Sources<'a> {
    etcd: &'a Etcd,
    status: &'a EtcdStatus,
    observed: &'a DoctorInputs,
    live: Option<&'a ClusterState>,
    now: Timestamp,
}

/// Returns the live state if any member responded. If none did, the cause may be the network path to them.
pub(super) fn live_state(observed: &DoctorInputs) -> Option<&ClusterState> {
    let live = observed.live.as_ref();
    live.filter(|it| it.answers().next().is_some())
}

/// Returns one entry for each desired replica.
pub(super) fn members(
    observed: &DoctorInputs,
    etcd: &Etcd,
    status: &EtcdStatus,
    now: Timestamp,
) -> Vec<Member> {
    let sources = Sources {
        etcd,
        status,
        observed,
        live: live_state(observed),
        now,
    };
    (0..etcd.spec.replicas.0)
        .map(|at| sources.member(at))
        .collect()
}

impl Member {
    /// Corrects stale status: without a quorum, there is no leader and no member is serving.
    pub(super) fn apply_quorum_loss(&mut self) {
        if self.role == Answered::Known(Role::Leader) {
            self.role = Answered::Known(Role::Voter);
        }
        if self.serves == Answered::Known(true) {
            self.serves = Answered::Known(false);
            self.why = Some("the cluster has no quorum".to_owned());
        }
    }
}

impl Sources<'_> {
    fn member(&self, ordinal: i64) -> Member {
        let etcd = self.etcd.metadata.name.as_deref().unwrap_or_default();
        let addresses = self
            .etcd
            .spec
            .externally_managed_member_addresses
            .iter()
            .flatten();
        let address = (0..)
            .zip(addresses)
            .find_map(|(at, it)| (at == ordinal).then_some(it));
        let pod_name = format!("{etcd}-{}", address.unwrap_or(&ordinal.to_string()));
        let prefix = self.etcd.spec.member_name_prefix.as_deref();
        let name = match prefix.filter(|it| !it.is_empty()) {
            Some(prefix) => format!("{prefix}-{pod_name}"),
            None => pod_name.clone(),
        };
        let name = MemberName(name);
        let pod = match address {
            Some(_) => Lookup::Unknown("externally managed".to_owned()),
            None => self.pod(&pod_name),
        };
        let known = self.status.members.iter().flatten();
        let known = known.into_iter().find(|it| it.name == name.0);
        let answer = self.live.and_then(|it| it.members.get(&name));
        let upgrade = self.status.upgrade.as_ref();
        let mut upgraded = upgrade.iter().flat_map(|it| it.members.iter().flatten());
        let upgraded = upgraded.find(|it| it.name == name.0);
        let (serves, why) = match answer {
            Some(Answer::Status(status)) => self.answers(status),
            Some(Answer::Silent(why)) => {
                (Answered::Known(false), Some(format!("no response: {why}")))
            }
            None => self.health_from_status(&name, known),
        };
        let status = answer.and_then(Answer::status);
        Member {
            up: status.is_some() || serves == Answered::Known(true),
            pod_ready: match &pod {
                Lookup::Found(pod) => Some(pod::state(pod) == PodState::Ready),
                Lookup::Missing => Some(false),
                Lookup::Unknown(_) => None,
            },
            pod_state: match &pod {
                Lookup::Found(pod) => Answered::Known(pod::state(pod).describe().to_owned()),
                Lookup::Missing => Answered::Known("missing".to_owned()),
                Lookup::Unknown(why) => Answered::Unknown(why.clone()),
            },
            role: self.role(&name, status, known),
            version: version(status, upgraded.and_then(|it| it.version.as_deref()), &pod),
            is_replacing: upgraded.and_then(|it| it.phase.as_deref()) == Some("Replacing")
                && !self.is_restart_overdue(),
            pod: pod_name,
            name,
            serves,
            why,
        }
    }

    fn is_restart_overdue(&self) -> bool {
        let upgrade = self.status.upgrade.as_ref();
        let since = upgrade.and_then(|it| it.record.as_ref()?.current.as_ref()?.since.at());
        since.is_some_and(|it| self.now.duration_since(it) > MAX_RESTART_TIME)
    }

    fn pod(&self, name: &str) -> Lookup<&Pod> {
        match &self.observed.pods {
            Lookup::Found(all) => {
                let named = |it: &&Pod| it.metadata.name.as_deref() == Some(name);
                all.iter()
                    .find(named)
                    .map_or(Lookup::Missing, Lookup::Found)
            }
            Lookup::Missing => Lookup::Missing,
            Lookup::Unknown(why) => Lookup::Unknown(why.clone()),
        }
    }

    fn answers(&self, status: &Status) -> (Answered<bool>, Option<String>) {
        let why = match (self.live.and_then(|it| it.unhealthy(status)), &status.ready) {
            (None | Some(Unhealthy::Behind(_)), _) => return (Answered::Known(true), None),
            (Some(Unhealthy::NotListed), _) => "no longer in the member list".to_owned(),
            (Some(Unhealthy::Learner), _) => "still a learner".to_owned(),
            (Some(_), Err(why)) => format!("not ready: {why}"),
            (Some(_), Ok(())) => "no leader".to_owned(),
        };
        (Answered::Known(false), Some(why))
    }

    /// Uses the Etcd status for a member that was not queried. `Ready` is stale once the member's Lease has expired.
    fn health_from_status(
        &self,
        name: &MemberName,
        known: Option<&EtcdMember>,
    ) -> (Answered<bool>, Option<String>) {
        let Some(known) = known else {
            let why = "not listed in status.members";
            return (Answered::Unknown(why.to_owned()), None);
        };
        let word = known.status.as_str();
        if word == "NotReady" {
            return (Answered::Known(false), Some(reason(&known.reason)));
        }
        if word != "Ready" {
            return (Answered::Unknown(reason(&known.reason)), None);
        }
        let since = self.lease_renewed_at(name);
        let old = Thresholds::default().unknown;
        match since {
            Some(since)
                if self.now.duration_since(since) > old && known.reason != "AccessDenied" =>
            {
                let ago = age(Some(since), self.now);
                let why = format!(
                    "its Lease was last renewed {ago} ago, but the status still reports Ready"
                );
                (Answered::Unknown(why), None)
            }
            Some(_) | None => (Answered::Known(true), None),
        }
    }

    fn lease_renewed_at(&self, name: &MemberName) -> Option<Timestamp> {
        let Lookup::Found(leases) = &self.observed.leases else {
            return None;
        };
        let named = leases
            .iter()
            .find(|it| it.metadata.name.as_ref() == Some(&name.0));
        renew_time(named?)
    }

    fn role(
        &self,
        name: &MemberName,
        status: Option<&Status>,
        known: Option<&EtcdMember>,
    ) -> Answered<Role> {
        if status.is_some_and(|it| it.learner) {
            return Answered::Known(Role::Learner);
        }
        if let (Some(_), Some(leader)) = (status, self.live.and_then(ClusterState::leader)) {
            let leads = leader == name;
            return Answered::Known(if leads { Role::Leader } else { Role::Voter });
        }
        match known.and_then(Role::from_status) {
            Some(role) => Answered::Known(role),
            None => Answered::Unknown("not reported by the operator".to_owned()),
        }
    }
}

/// Describes a reason in `status.members`.
fn reason(word: &str) -> String {
    match word {
        "LeaseExpired" => "its Lease has expired".to_owned(),
        "ContainersNotReady" => "its containers are not ready and its Lease has expired".to_owned(),
        "UnknownGracePeriodExceeded" => {
            "its Lease has expired and the grace period has ended".to_owned()
        }
        "NotAnswering" => "no response to the operator".to_owned(),
        "NotServing" => "reported to the operator as not serving".to_owned(),
        "Learner" => "still a learner".to_owned(),
        other => other.to_owned(),
    }
}

fn version(
    status: Option<&Status>,
    upgraded: Option<&str>,
    pod: &Lookup<&Pod>,
) -> Answered<Version> {
    if let Some(status) = status {
        return Answered::Known(status.version);
    }
    if let Some(version) = upgraded.and_then(|it| it.parse().ok()) {
        return Answered::Known(version);
    }
    match pod {
        Lookup::Unknown(why) => Answered::Unknown(why.clone()),
        Lookup::Missing => Answered::Unknown("the pod does not exist".to_owned()),
        Lookup::Found(pod) => {
            let tag = pod
                .spec
                .as_ref()
                .and_then(image::version)
                .unwrap_or_default();
            let version = tag.parse().ok();
            version.map_or_else(
                || Answered::Unknown(format!("image tag {tag} is not a version")),
                Answered::Known,
            )
        }
    }
}
