//! What a replacement observes: the member list, the data hashes, and the member's pod and PVC.

use std::collections::{BTreeMap, BTreeSet};

use druid_upgrade::etcd::cluster::{Answer, Answered, Hashes, Status};
use druid_upgrade::etcd::member::{MemberId, MemberName};
use druid_upgrade::etcd::version::{Minor, Version, can_join};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};

/// After the grace period, a running kubelet removes a pod within this time.
const TERMINATION_MARGIN: SignedDuration = SignedDuration::from_secs(10);

/// One observation, which must be read in the order `peers`, `pod`, `pvc`.
///
/// The new PVC, pod and member can appear between two reads. If the PVC were read first, the observation could combine the
/// old PVC with the new member, and the task would remove that member. If the old PVC still exists at the last read, then
/// neither the listed member nor a scheduled pod can be on the new volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observed {
    /// The member to replace.
    pub member: MemberName,
    /// The member list, including that member.
    pub peers: Answered<Vec<Peer>>,
    /// The members that the active CORRUPT alarms name.
    pub corrupt: Vec<MemberId>,
    pub pod: Option<MemberPod>,
    pub pvc: Option<MemberPvc>,
    pub version_limit: Option<VersionLimit>,
}

/// The other members run a version whose cluster a new pod cannot join.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VersionLimit {
    /// Only this member keeps the cluster version this low, and the user has held or paused the upgrade.
    Held(Minor),
    /// The cluster version has risen. The upgrade engine changes the version of new pods once the task has ended.
    Exceeded,
}

/// An entry of the member list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    pub id: MemberId,
    /// The name, also of a member that has never started.
    pub name: MemberName,
    pub learner: bool,
    /// Whether this Etcd's configuration lists the member, as its own or as one of the Etcd that it has joined.
    pub is_configured: bool,
    pub health: Health,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Health {
    /// The member does not respond, for this reason.
    Silent(String),
    /// The member responds, but is a learner, has no leader, or its pod is not ready.
    Unready,
    Follower,
    Leader,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberPod {
    pub name: String,
    pub uid: String,
    pub phase: PodPhase,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum PodPhase {
    Unscheduled,
    Scheduled,
    Terminating,
    /// The grace period has ended, and no kubelet has confirmed the deletion.
    Stuck,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberPvc {
    pub name: String,
    pub uid: String,
    pub deleting: bool,
    pub is_newer_than_task: bool,
}

/// The result of comparing the data of some members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Comparison {
    /// The members whose comparison was requested.
    pub compared: BTreeSet<MemberId>,
    /// The largest group that is known to have identical data. A result that shows a difference may omit members.
    pub agreeing: Answered<BTreeSet<MemberId>>,
    /// The first member that such a result omits, for example because its hash timed out.
    pub(super) omitted: Option<MemberName>,
    /// The members that CORRUPT alarms named before the comparison started.
    alarms: BTreeSet<MemberId>,
}

impl Observed {
    /// Applies a removal that etcd has confirmed. During another observation, the old pod would have time to rejoin.
    pub fn note_removed(&mut self, id: MemberId) {
        if let Answered::Known(peers) = &mut self.peers {
            peers.retain(|it| it.id != id);
        }
    }
}

impl Peer {
    pub(super) fn serves(&self) -> bool {
        !self.learner && matches!(self.health, Health::Follower | Health::Leader)
    }

    pub(super) fn responds(&self) -> bool {
        !matches!(self.health, Health::Silent(_))
    }

    /// Describes a member that does not serve.
    pub(super) fn problem(&self) -> String {
        match &self.health {
            Health::Silent(why) => format!("{} does not respond: {why}", self.name),
            Health::Unready | Health::Follower | Health::Leader => {
                format!("{} is not ready", self.name)
            }
        }
    }
}

impl Health {
    /// Judges the member `id`. etcd's `/readyz` is ignored, because a CORRUPT alarm fails it on every member.
    pub fn from_answer(id: MemberId, answer: Option<&Answer>, is_pod_ready: bool) -> Self {
        let status = match answer {
            None => return Self::Silent("it has no address".to_owned()),
            Some(Answer::Silent(why)) => return Self::Silent(why.clone()),
            Some(Answer::Status(status)) => status,
        };

        if status.id != id {
            Self::Silent(format!("member {} responds at its address", status.id))
        } else if status.learner || status.leader == MemberId::NONE || !is_pod_ready {
            Self::Unready
        } else if status.leader == id {
            Self::Leader
        } else {
            Self::Follower
        }
    }
}

impl MemberPod {
    pub fn from_pod(pod: &Pod, now: Timestamp) -> Self {
        let metadata = &pod.metadata;
        let is_scheduled = pod.spec.as_ref().is_some_and(|it| it.node_name.is_some());

        // Without a grace period, only a finalizer keeps the pod.
        let awaits_kubelet = metadata.deletion_grace_period_seconds != Some(0);
        let phase = match &metadata.deletion_timestamp {
            Some(due) if awaits_kubelet && now.duration_since(due.0) > TERMINATION_MARGIN => {
                PodPhase::Stuck
            }
            Some(_) => PodPhase::Terminating,
            None if is_scheduled => PodPhase::Scheduled,
            None => PodPhase::Unscheduled,
        };

        Self {
            name: metadata.name.clone().unwrap_or_default(),
            uid: metadata.uid.clone().unwrap_or_default(),
            phase,
        }
    }
}

impl MemberPvc {
    pub fn from_pvc(pvc: &PersistentVolumeClaim, task_created: Timestamp) -> Self {
        let metadata = &pvc.metadata;
        let created = metadata.creation_timestamp.as_ref();
        Self {
            name: metadata.name.clone().unwrap_or_default(),
            uid: metadata.uid.clone().unwrap_or_default(),
            deleting: metadata.deletion_timestamp.is_some(),
            is_newer_than_task: created.is_some_and(|it| it.0 > task_created),
        }
    }
}

impl Comparison {
    pub fn from_hashes(members: &BTreeMap<MemberName, MemberId>, hashes: Hashes) -> Self {
        let compared: BTreeSet<_> = members.values().copied().collect();
        let omitted = match &hashes {
            Hashes::Different { hashes, .. } => members
                .keys()
                .find(|name| !hashes.contains_key(*name))
                .cloned(),
            Hashes::Equal { .. } | Hashes::Unknown(_) => None,
        };

        let agreeing = match hashes {
            Hashes::Equal { .. } => Answered::Known(compared.clone()),
            Hashes::Different { hashes, .. } => {
                let mut groups: BTreeMap<u32, BTreeSet<MemberId>> = BTreeMap::new();
                for (name, hash) in hashes {
                    groups.entry(hash).or_default().extend(members.get(&name));
                }
                let largest = groups.into_values().max_by_key(BTreeSet::len);
                Answered::Known(largest.unwrap_or_default())
            }
            Hashes::Unknown(why) => Answered::Unknown(why),
        };
        Self {
            compared,
            agreeing,
            omitted,
            alarms: BTreeSet::new(),
        }
    }

    /// Records the alarms of the observation that preceded the comparison.
    #[must_use]
    pub fn with_alarms_of(mut self, observed: &Observed) -> Self {
        self.alarms = observed.corrupt.iter().copied().collect();
        self
    }

    /// After a comparison, a member can stop, start or rejoin with another ID, and etcd can detect new corruption. The
    /// result therefore counts only for the same member IDs and the same CORRUPT alarms.
    pub(super) fn applies_to(&self, members: &BTreeSet<MemberId>, observed: &Observed) -> bool {
        let alarms: BTreeSet<_> = observed.corrupt.iter().copied().collect();
        self.compared == *members && self.alarms == alarms
    }
}

impl VersionLimit {
    /// `template` is the version of new pods, and `others` are the members that stay.
    pub fn from_versions(template: Version, others: &[&Status], is_held: bool) -> Option<Self> {
        // The cluster version is that of the oldest member, so one member that is old enough keeps the cluster open to
        // new pods. So does a downgrade.
        let new_pod_can_join = others
            .iter()
            .any(|other| can_join(template, other.version) || other.downgrade.is_some());
        if new_pod_can_join {
            return None;
        }

        let has_cluster_version_risen = others
            .iter()
            .filter_map(|other| other.cluster_version)
            .any(|cluster_version| cluster_version > template.minor);
        if has_cluster_version_risen {
            Some(Self::Exceeded)
        } else if is_held {
            Some(Self::Held(template.minor))
        } else {
            None
        }
    }
}
