//! Derives the sequence of faults, cluster changes and tasks from a seed.

use std::fmt;

use serde::{Deserialize, Serialize};

use druid_rehearse::logic::oracle::next_random;

/// A fault to inject. `member` is taken modulo the cluster size at injection time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Fault {
    /// Sends SIGKILL to etcd.
    KillMember { member: u32 },
    /// Sends SIGSTOP to etcd.
    HangMember { member: u32, seconds: u32 },
    /// Sends SIGKILL to `druid start-etcd`, which terminates the container.
    KillStarter { member: u32 },
    /// Sends SIGKILL to the sidecar.
    KillSidecar { member: u32 },
    /// Deletes the pod, as an eviction does.
    DeletePod { member: u32 },
    /// Deletes the pod and its PVC, which destroys the member's data.
    LoseVolume { member: u32 },
    /// Partitions the member from all other members.
    Isolate { member: u32, seconds: u32 },
    /// Partitions the member from the next member.
    Part { member: u32, seconds: u32 },
    /// Sends SIGKILL to the operator.
    KillOperator,
    /// Skews the operator's clock.
    SkewOperator {
        /// The offset in seconds. Positive values are ahead.
        by: i32,
        seconds: u32,
    },
    /// Kills the API server and restarts it after `seconds`.
    RestartApiServer { seconds: u32 },
    /// Sends SIGSTOP to the API server.
    HangApiServer { seconds: u32 },
    /// The object store returns 503.
    StoreBusy { seconds: u32 },
    /// The object store accepts connections but never responds.
    StoreMute { seconds: u32 },
    /// The file system of all volumes is full.
    FullDisk { seconds: u32 },
    /// Disrupts the node that the member runs on.
    Node {
        member: u32,
        fault: NodeFault,
        seconds: u32,
    },
    /// Changes the Etcd and reverts the change after `seconds`, as a revert in Git does.
    Revert { change: Change, seconds: u32 },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum NodeFault {
    PowerOff,
    /// Destroys the node and its volumes. A task replaces the member, and a new machine arrives when the fault ends.
    Lose,
    Drain,
    /// Drops all packets of the node.
    Isolate,
    /// Drops the packets to and from other nodes. Clients and the API server still reach the node.
    Partition,
}

/// A change of the Etcd that is reverted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Change {
    /// Requests the other etcd version.
    Version,
    /// Adds two members, for which there are no nodes.
    Replicas,
    /// Requests more CPUs than any node has.
    Resources,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Nodes {
    /// All members share a node
    #[value(name = "1")]
    One,
    /// Each member has its own node and zone
    #[value(name = "3")]
    Three,
}

impl Fault {
    /// Returns the targeted member, if any.
    pub(crate) fn member(self) -> Option<u32> {
        match self {
            Self::KillMember { member }
            | Self::HangMember { member, .. }
            | Self::KillStarter { member }
            | Self::KillSidecar { member }
            | Self::DeletePod { member }
            | Self::LoseVolume { member }
            | Self::Isolate { member, .. }
            | Self::Node { member, .. }
            | Self::Part { member, .. } => Some(member),
            Self::KillOperator
            | Self::SkewOperator { .. }
            | Self::RestartApiServer { .. }
            | Self::HangApiServer { .. }
            | Self::StoreBusy { .. }
            | Self::StoreMute { .. }
            | Self::Revert { .. }
            | Self::FullDisk { .. } => None,
        }
    }

    /// Returns whether the fault destroys a member's data.
    pub(crate) fn destroys(self) -> bool {
        matches!(
            self,
            Self::LoseVolume { .. }
                | Self::Node {
                    fault: NodeFault::Lose,
                    ..
                }
        )
    }

    /// Returns the duration in seconds, or `None` for an instantaneous fault.
    pub(crate) fn seconds(self) -> Option<u32> {
        match self {
            Self::HangMember { seconds, .. }
            | Self::Isolate { seconds, .. }
            | Self::Part { seconds, .. }
            | Self::SkewOperator { seconds, .. }
            | Self::RestartApiServer { seconds }
            | Self::HangApiServer { seconds }
            | Self::StoreBusy { seconds }
            | Self::StoreMute { seconds }
            | Self::Node { seconds, .. }
            | Self::Revert { seconds, .. }
            | Self::FullDisk { seconds } => Some(seconds),
            Self::KillMember { .. }
            | Self::KillStarter { .. }
            | Self::KillSidecar { .. }
            | Self::DeletePod { .. }
            | Self::LoseVolume { .. }
            | Self::KillOperator => None,
        }
    }

    /// Describes the fault without its member and duration.
    pub(crate) fn kind(self) -> &'static str {
        match self {
            Self::KillMember { .. } => "etcd is killed",
            Self::HangMember { .. } => "etcd hangs",
            Self::KillStarter { .. } => "start-etcd is killed",
            Self::KillSidecar { .. } => "a sidecar is killed",
            Self::DeletePod { .. } => "a pod is deleted",
            Self::LoseVolume { .. } => "a volume is lost",
            Self::Isolate { .. } => "a member is isolated",
            Self::Part { .. } => "two members are partitioned",
            Self::KillOperator => "the operator is killed",
            Self::SkewOperator { .. } => "the operator's clock is skewed",
            Self::RestartApiServer { .. } => "the API server is killed",
            Self::HangApiServer { .. } => "the API server hangs",
            Self::StoreBusy { .. } => "the object store returns 503",
            Self::StoreMute { .. } => "the object store does not respond",
            Self::FullDisk { .. } => "the volumes are full",
            Self::Node { fault, .. } => match fault {
                NodeFault::PowerOff => "a node is powered off",
                NodeFault::Lose => "a node is lost",
                NodeFault::Drain => "a node is drained",
                NodeFault::Isolate => "a node is isolated",
                NodeFault::Partition => "a node is partitioned from the other nodes",
            },
            Self::Revert { change, .. } => match change {
                Change::Version => "a version change is reverted",
                Change::Replicas => "an unschedulable scale-out is reverted",
                Change::Resources => "an unschedulable CPU request is reverted",
            },
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::KillMember { member } => write!(f, "etcd of member {member} is killed"),
            Self::HangMember { member, seconds } => {
                write!(f, "etcd of member {member} hangs for {seconds} s")
            }
            Self::KillStarter { member } => {
                write!(f, "start-etcd of member {member} is killed")
            }
            Self::KillSidecar { member } => write!(f, "the sidecar of member {member} is killed"),
            Self::DeletePod { member } => write!(f, "the pod of member {member} is deleted"),
            Self::LoseVolume { member } => write!(f, "the volume of member {member} is lost"),
            Self::Isolate { member, seconds } => {
                write!(f, "member {member} is isolated for {seconds} s")
            }
            Self::Part { member, seconds } => write!(
                f,
                "member {member} is partitioned from the next member for {seconds} s"
            ),
            Self::KillOperator => f.write_str("the operator is killed"),
            Self::SkewOperator { by, seconds } => {
                write!(
                    f,
                    "the operator's clock is skewed by {by:+} s for {seconds} s"
                )
            }
            Self::RestartApiServer { seconds } => write!(
                f,
                "the API server is killed and restarted after {seconds} s"
            ),
            Self::HangApiServer { seconds } => {
                write!(f, "the API server hangs for {seconds} s")
            }
            Self::StoreBusy { seconds } => {
                write!(f, "the object store returns 503 for {seconds} s")
            }
            Self::StoreMute { seconds } => {
                write!(f, "the object store does not respond for {seconds} s")
            }
            Self::FullDisk { seconds } => write!(f, "the volumes are full for {seconds} s"),
            Self::Node {
                member, seconds, ..
            } => write!(f, "{} for {seconds} s, with member {member}", self.kind()),
            Self::Revert { seconds, .. } => write!(f, "{} after {seconds} s", self.kind()),
        }
    }
}

/// A requested change that affects all members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Roll {
    Upgrade,
    Rollback,
    /// Scales to this number of members.
    Scale(u32),
}

impl fmt::Display for Roll {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Upgrade => f.write_str("upgrade"),
            Self::Rollback => f.write_str("rollback"),
            Self::Scale(members) => write!(f, "scale to {members} members"),
        }
    }
}

/// An `EtcdOpsTask` to create.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Task {
    FullSnapshot,
    DeltaSnapshot,
    Defragment,
    /// Compacts all but the last 30 seconds of history, then defragments every member.
    CompactAndDefragment,
    /// The snapshots are compacted by a Job.
    CompactSnapshots,
    RestoreTest,
}

impl fmt::Display for Task {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::FullSnapshot => "full snapshot",
            Self::DeltaSnapshot => "delta snapshot",
            Self::Defragment => "defragmentation",
            Self::RestoreTest => "restore test",
            Self::CompactAndDefragment => "compaction and defragmentation",
            Self::CompactSnapshots => "snapshot compaction",
        })
    }
}

/// A step that follows a pause.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Turn<T> {
    /// The pause after the previous step, in seconds.
    pub rest: u32,
    pub what: T,
}

/// Three independent lanes of steps.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Plan {
    pub seed: u64,
    pub minutes: u32,
    pub nodes: Nodes,
    pub faults: Vec<Turn<Fault>>,
    pub rolls: Vec<Turn<Roll>>,
    pub tasks: Vec<Turn<Task>>,
}

/// The cluster size after scaling out. Plans never scale in, and scale out only on a single node.
const MEMBERS: u32 = 5;
/// Every kind of fault occurs once before any kind repeats.
const KINDS: usize = 16;
/// The additional kinds on three nodes.
const MULTI_NODE_KINDS: usize = 8;

impl Plan {
    /// Returns a plan without steps, for a scenario that acts on its own.
    pub(crate) fn empty(seed: u64) -> Self {
        Self {
            seed,
            minutes: 0,
            nodes: Nodes::Three,
            faults: Vec::new(),
            rolls: Vec::new(),
            tasks: Vec::new(),
        }
    }

    /// Generates slightly more steps than fit into `minutes`.
    pub(crate) fn new(seed: u64, minutes: u32, nodes: Nodes) -> Self {
        let kinds = match nodes {
            Nodes::One => KINDS,
            Nodes::Three => KINDS + MULTI_NODE_KINDS,
        };
        let seconds = minutes.max(1) * 60;
        let mut random = Random(seed ^ 0xfa01);
        let mut faults = Vec::new();
        let mut planned = 0;
        while planned < seconds {
            for kind in random.shuffled(kinds) {
                let (rest, what) = (random.between(3, 12), fault(kind, &mut random));
                planned += rest + what.seconds().unwrap_or(0);
                faults.push(Turn { rest, what });
            }
        }
        let mut random = Random(seed ^ 0x2011);
        let scaled = random.between(1, 3);
        let mut upgraded = false;
        let rolls = (0..2 + seconds / 30).map(|number| {
            let what = if number == scaled && nodes == Nodes::One {
                Roll::Scale(MEMBERS)
            } else {
                upgraded = !upgraded;
                if upgraded {
                    Roll::Upgrade
                } else {
                    Roll::Rollback
                }
            };
            let rest = random.between(2, 20);
            Turn { rest, what }
        });
        let rolls = rolls.collect();
        let mut random = Random(seed ^ 0x7a5c);
        let mut tasks = Vec::new();
        while tasks.len() < (seconds / 5) as usize {
            for kind in random.shuffled(ALL_TASKS.len()) {
                let rest = random.between(2, 25);
                tasks.extend(ALL_TASKS.get(kind).map(|&what| Turn { rest, what }));
            }
        }
        Self {
            seed,
            minutes,
            nodes,
            faults,
            rolls,
            tasks,
        }
    }
}

const ALL_TASKS: [Task; 6] = [
    Task::RestoreTest,
    Task::FullSnapshot,
    Task::DeltaSnapshot,
    Task::Defragment,
    Task::CompactAndDefragment,
    Task::CompactSnapshots,
];

/// Generates a fault of one of the [`KINDS`] or [`MULTI_NODE_KINDS`].
fn fault(kind: usize, random: &mut Random) -> Fault {
    let member = random.between(0, 14);
    let seconds = random.between(2, 15);
    // The longer node faults outlast the toleration, so that Kubernetes evicts the node's pods.
    let node = |fault| Fault::Node {
        member,
        fault,
        seconds: seconds * 3,
    };
    let revert = |change| Fault::Revert {
        change,
        seconds: seconds * 2,
    };
    match kind {
        0 => Fault::HangMember { member, seconds },
        1 => Fault::KillSidecar { member },
        2 => Fault::DeletePod { member },
        3 => Fault::LoseVolume { member },
        4 => Fault::Isolate { member, seconds },
        5 => Fault::Part { member, seconds },
        6 | 7 => Fault::KillOperator,
        8 => {
            let ahead = random.between(1, 2) == 1;
            let by = i32::try_from(random.between(20, 90)).unwrap_or(20);
            let by = if ahead { by } else { -by };
            Fault::SkewOperator { by, seconds }
        }
        9 => Fault::RestartApiServer { seconds },
        10 => Fault::HangApiServer { seconds },
        // Long enough to exceed both the response timeout and the attempt timeout.
        11 => Fault::StoreBusy {
            seconds: seconds * 3,
        },
        12 => Fault::StoreMute {
            seconds: seconds * 3,
        },
        13 => Fault::FullDisk { seconds },
        14 => Fault::KillStarter { member },
        15 => Fault::KillMember { member },
        16 => node(NodeFault::PowerOff),
        17 => node(NodeFault::Lose),
        18 => node(NodeFault::Drain),
        19 => node(NodeFault::Isolate),
        20 => node(NodeFault::Partition),
        21 => revert(Change::Version),
        22 => revert(Change::Replicas),
        _ => revert(Change::Resources),
    }
}

struct Random(u64);

impl Random {
    /// Returns a random number between the inclusive bounds.
    fn between(&mut self, least: u32, most: u32) -> u32 {
        let faces = u64::from(most - least) + 1;
        let roll = next_random(&mut self.0) % faces;
        least + u32::try_from(roll).unwrap_or(0)
    }

    /// Returns a permutation of `0..count`.
    fn shuffled(&mut self, count: usize) -> Vec<usize> {
        let mut all: Vec<_> = (0..count).collect();
        all.sort_by_cached_key(|_| next_random(&mut self.0));
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn a_seed_is_one_plan_and_another_seed_another() {
        assert_eq!(Plan::new(7, 20, Nodes::One), Plan::new(7, 20, Nodes::One));
        assert_ne!(
            Plan::new(7, 20, Nodes::One).faults,
            Plan::new(8, 20, Nodes::One).faults
        );
        // A shorter plan is a prefix of a longer plan.
        let (long, short) = (Plan::new(7, 20, Nodes::One), Plan::new(7, 5, Nodes::One));
        assert!(long.faults.starts_with(&short.faults));
        assert!(long.rolls.starts_with(&short.rolls));
        assert!(long.tasks.starts_with(&short.tasks));
    }

    #[test]
    fn everything_comes_up_and_lasts_long_enough() {
        for seed in 0..50 {
            let plan = Plan::new(seed, 20, Nodes::One);
            let kinds: Vec<_> = plan.faults.iter().map(|it| it.what.kind()).collect();
            for deck in kinds.chunks(KINDS) {
                let different: BTreeSet<_> = deck.iter().collect();
                // The operator is in it twice.
                assert_eq!(different.len(), KINDS - 1, "{seed}");
            }
            let planned = plan.faults.iter();
            let planned: u32 = planned
                .map(|it| it.rest + it.what.seconds().unwrap_or(0))
                .sum();
            assert!(planned >= 20 * 60, "{seed}: {planned}");
            let tasks: BTreeSet<_> = plan.tasks.iter().map(|it| it.what).collect();
            assert_eq!(tasks.len(), ALL_TASKS.len());
        }
    }

    #[test]
    fn up_and_down_take_turns_and_once_it_is_scaled() {
        for seed in 0..50 {
            let plan = Plan::new(seed, 20, Nodes::One);
            let rolls: Vec<_> = plan.rolls.iter().map(|it| it.what).collect();
            let early = rolls.iter().take(4);
            let scaled = early.filter(|it| **it == Roll::Scale(MEMBERS)).count();
            assert_eq!(scaled, 1, "{seed}");
            let others: Vec<_> = rolls
                .into_iter()
                .filter(|it| !matches!(it, Roll::Scale(_)))
                .collect();
            for pair in others.as_chunks::<2>().0 {
                assert_eq!(*pair, [Roll::Upgrade, Roll::Rollback]);
            }
        }
    }

    #[test]
    fn three_nodes_add_node_faults_and_reverts_and_keep_three_members() {
        let plan = Plan::new(1, 20, Nodes::Three);
        let kinds: BTreeSet<_> = plan.faults.iter().map(|it| it.what.kind()).collect();
        assert_eq!(kinds.len(), KINDS - 1 + MULTI_NODE_KINDS);
        assert!(plan.rolls.iter().all(|it| it.what != Roll::Scale(MEMBERS)));
    }

    #[test]
    fn a_plan_survives_a_file() {
        let plan = Plan::new(3, 1, Nodes::One);
        let text = serde_json::to_string(&plan).unwrap();
        assert_eq!(serde_json::from_str::<Plan>(&text).unwrap(), plan);
    }
}
