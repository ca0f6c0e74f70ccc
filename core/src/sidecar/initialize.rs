//! What a member does with its data before etcd starts: [`decide`] looks at what is on its volume, in the
//! store, in its Lease and among the other members, and says whether it goes on, restores, joins, begins,
//! waits, or asks a person. `RULES` is the whole decision, the most cautious first; `model` searches what
//! can happen to a cluster that follows it.
//!
//! Data is moved aside and never deleted. What is not known is waited for: a store that does not answer is
//! not an empty one, and a Lease that cannot be read is not that of a member which never ran. A new
//! cluster begins only where it is proven that there was none.

#![allow(clippy::unnecessary_wraps, reason = "every rule has the same form")]

use std::time::Duration;

use serde_json::Value;
use thiserror::Error;

use super::history::PeerHistory;
use super::lease;
use super::lease::RunHistory;
use super::recovery::{Instruction, InstructionAction, Memory, Order, OrderProgress};
use crate::backup::history::History;
use crate::etcd::Revision;
use crate::etcd::member::MemberName;

/// What is known. What a [`Probe`] asks for is filled in, and [`decide`] asked again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StartInputs {
    /// Whose volume it is, by `safe_guard` beside the data directory.
    pub volume: Volume,
    /// The data directory.
    pub data: Data,
    /// The newest revision of a member that is rebuilt from its database and what can be read of its log.
    pub rebuilt: OnDemand<Revision>,
    /// What a recovery has begun or done to this volume.
    pub memory: Option<Memory>,
    /// Whether the volume remembers that its member was told to wait.
    pub held: bool,
    /// Whether this member ever ran, by its Lease.
    pub ran: RunHistory,
    /// What its Lease tells it to do.
    pub instruction: LeaseInstruction,
    /// The store.
    pub store: Store,
    /// Whether the store, where it reaches further than the data, has the same history.
    pub continued: OnDemand<History>,
    /// What the cluster says of this member.
    pub cluster: Cluster,
    /// Whether the other members ever ran.
    pub others: PeerHistory,
    /// Whether this is one of several members, by `initial-cluster`.
    pub several: bool,
    /// Where its cluster comes from, by `initial-cluster-state`.
    pub origin: Origin,
    /// A member of the cluster that answers, which `initial-cluster` does not name.
    pub unknown_member: Option<MemberName>,
    /// Whether every page and the whole log are to be checked.
    pub mode: Mode,
    /// `--accept-empty-store`: a person wants a member that lost its data to begin anew.
    pub accept_empty_store: bool,
}

/// Where a cluster comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// These members begin it.
    New,
    /// It runs elsewhere, and these members join it.
    Existing,
}

/// Whose volume it is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Volume {
    /// Ours, new, or it is not known who we are.
    Ours,
    /// Another namespace's.
    Foreign(String),
}

/// The data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Data {
    /// There is none.
    Absent,
    /// `member/snap` or `member/wal` is missing: nothing was ever committed.
    Incomplete,
    /// Another process holds the database.
    Locked,
    /// It cannot be read.
    Broken(String),
    /// It can be read.
    Readable {
        /// The newest revision in the database.
        database: Revision,
        /// The newest one with the write-ahead log.
        log: OnDemand<Revision>,
        /// The check of every page and the whole log.
        deep: OnDemand<()>,
    },
}

/// The answer to a question that costs something.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OnDemand<T> {
    /// Not asked.
    NotYet,
    /// The answer.
    Found(T),
    /// The data is broken there.
    Broken(String),
}

/// What a member's Lease tells it to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LeaseInstruction {
    /// Nothing.
    Nothing,
    /// This.
    Order(Instruction),
    /// Not to join again: it has left, or is about to.
    Leave,
    /// It was read, and has an order that makes no sense.
    Malformed {
        /// What is wrong with that.
        why: String,
        /// Whether it also says not to join again.
        leaves: bool,
    },
    /// It cannot be read.
    Unknown(String),
}

impl LeaseInstruction {
    /// By the lease.
    pub fn of(lease: &Value) -> Self {
        match Instruction::of(lease) {
            Ok(None) if lease::leaves(lease) => Self::Leave,
            Ok(None) => Self::Nothing,
            Ok(Some(instruction)) => Self::Order(instruction),
            Err(error) => Self::Malformed {
                why: error.to_string(),
                leaves: lease::leaves(lease),
            },
        }
    }
}

/// The store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Store {
    /// None is configured.
    None,
    /// Not asked.
    NotYet,
    /// It does not answer.
    Unknown(String),
    /// It lists no snapshot.
    Empty,
    /// The revision up to which it says it can restore.
    Holds(Revision),
}

/// What the cluster says of this member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cluster {
    /// Not asked.
    NotYet,
    /// It is a member, and has run.
    Listed,
    /// It was added and never ran.
    Added,
    /// It is not a member.
    NotListed,
    /// Another one that runs has this member's name.
    Taken,
    /// It has a member of this name, whose data this is not.
    OtherData,
    /// It has this member as a learner at other addresses.
    Elsewhere,
    /// No other member answers.
    Silent,
}

/// How thoroughly to look: `mode` of `/initialization/start`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// After etcd was stopped in good order.
    Sanity,
    /// After it was not.
    Full,
}

/// What has to be found out first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Probe {
    /// The newest revision in the write-ahead log.
    Log,
    /// Every page and the whole log.
    Deep,
    /// How far the member gets if it is rebuilt.
    Rebuilt,
    /// How far the store reaches.
    Store,
    /// Whether it goes on from the data.
    History,
    /// What the cluster says.
    Cluster,
    /// Whether the other members ever ran.
    Others,
}

/// What comes next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// Do this; then etcd may start.
    Do(Action),
    /// The same, because a recovery orders it.
    Obey(Order, Action),
    /// Change nothing, and look again in a moment.
    Wait(Wait),
    /// Change nothing, and say why. It is looked at again when etcd is to start again.
    Ask(Refusal),
}

/// What to do. Whatever is in the data directory is moved aside first, except by [`Action::Keep`] and
/// [`Action::Alone`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Start with the data as it is.
    Keep,
    /// The same, as a cluster of its own.
    Alone,
    /// Make a new log for the database, from what can be read of the old one.
    Rebuild,
    /// Restore the newest chain.
    Restore,
    /// Start without data, as a new cluster.
    Begin,
    /// Start without data: the cluster has this member already.
    Follow,
    /// Add this member as a learner and start without data.
    Join,
    /// Remove this member, then the same.
    Rejoin,
}

/// What is waited for. It ends by itself.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Wait {
    /// A recovery.
    #[error("the cluster is being recovered, and this member is told to wait (task {task})")]
    Held { task: String },
    /// A recovery, of which nothing is to be heard.
    #[error(
        "this member was told to wait for a recovery, and its Lease, which would say for how long, cannot be \
         read: {why}"
    )]
    HeldBefore { why: String },
    /// Its pod is about to go.
    #[error("this member has left the cluster, which is to have fewer (spec.replicas)")]
    Left,
    #[error(
        "this member is to join a running cluster, and no member of that answers: see that its clientEndpoints are \
         reached from here, and that both sides trust each other's certificates"
    )]
    Source,
    #[error(
        "the cluster has the member {member}, which the configuration of this one does not name: the cluster has \
         moved, or is moving, and this member does not join it"
    )]
    UnknownMember { member: MemberName },
    #[error(
        "there is no data here, and whether there ever was is in this member's Lease, which cannot be read: {why}"
    )]
    Lease { why: String },
    #[error(
        "the cluster does not have this member, and whether it may join is in its Lease, which cannot be read: {why}"
    )]
    Unlisted { why: String },
    #[error(
        "there is no data here, and member {member} ran before: it is waited for; if its data is lost too, \
         recover the cluster: kubectl druid recover"
    )]
    Member { member: String },
    #[error("there is no data here, and it is not known whether member {member} has any: {why}")]
    Unheard { member: String, why: String },
}

/// Why nothing is done.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Refusal {
    /// A wrong volume.
    #[error("the volume belongs to {owner}: mount this member's own, or remove its safe_guard")]
    ForeignVolume {
        /// What its `safe_guard` says.
        owner: String,
    },
    /// An etcd still runs, or hangs.
    #[error("another process holds the database: stop it")]
    Locked,
    /// Two members with one name.
    #[error(
        "another member with the name of this one runs in its cluster: give each its own (POD_NAME, \
         member-name-prefix)"
    )]
    NameTaken,
    /// A volume of another member, or of another cluster.
    #[error(
        "the data is not that of this member of the cluster that answers: mount the member's own volume, or \
         move the data directory aside, so that it joins again"
    )]
    OtherData,
    /// It is not known whether there is anything to restore.
    #[error("the store does not answer: {why}; check its credentials and endpoint")]
    StoreUnknown { why: String },
    /// Whole data, and more in the store, which may be of another cluster.
    #[error(
        "the data reaches revision {reached} and the store {newest}, and neither says whether the store goes \
         on from the data: to restore the store, move the data directory aside; to go on with the data, give \
         another --store-prefix"
    )]
    Unproven {
        /// How far the data reaches.
        reached: Revision,
        /// How far the store does.
        newest: Revision,
    },
    /// Broken data and no backup, though one is configured.
    #[error(
        "the data is broken ({broken}) and the store lists no snapshot: check --store-container \
         and --store-prefix; to begin without data, accept the empty store explicitly"
    )]
    StoreEmpty { broken: String },
    /// Broken data and no store.
    #[error(
        "the data is broken ({broken}) and there is no backup; it is left as it is: repair it, or, to begin \
         without data, give --accept-empty-store or a new volume"
    )]
    NoBackup { broken: String },
    /// A volume that is empty and was not.
    #[error(
        "this member ran before, by its Lease, and now there is neither data nor a backup: mount the volume \
         that it had; to begin without data, delete this member's Lease, which is made anew"
    )]
    Gone,
    /// One of several members, without data, and nobody to join.
    #[error(
        "this member of several has no usable data ({why}) and no other member answers: start a \
         majority of the others; if they are lost, recover the cluster: kubectl druid recover"
    )]
    NoQuorum {
        /// What is wrong with the data.
        why: String,
    },
    /// Told to join.
    #[error("no answer of the cluster while its member list was to be changed; it is tried again")]
    NobodyToJoin,
    /// An order that was begun and must not be ended.
    #[error(
        "this member was about to be made a cluster of its own, and its cluster answers by now: move its data \
         directory aside, so that it joins"
    )]
    Halfway,
}

impl Wait {
    /// Before it is looked at again. `waited`: for how long it has been waited already.
    pub fn pause(&self, waited: Duration) -> Duration {
        match self {
            Self::Held { .. } | Self::HeldBefore { .. } | Self::Left => Duration::from_secs(1),
            Self::Lease { .. }
            | Self::Source
            | Self::UnknownMember { .. }
            | Self::Unlisted { .. }
            | Self::Member { .. }
            | Self::Unheard { .. } => {
                (waited / 8).clamp(Duration::from_millis(100), Duration::from_secs(5))
            }
        }
    }
}

/// A rule decides, leaves it to the next one, or has to know more.
type Rule = fn(&StartInputs) -> Result<Option<Decision>, Probe>;

/// Every rule, the most cautious first.
const RULES: [Rule; 11] = [
    foreign, ordered, locked, listed, whole, rejoined, existing, rebuilt, restored, lost, unproven,
];

/// Decides. The same values always give the same decision.
///
/// # Errors
/// What has to be known first.
pub fn decide(inputs: &StartInputs) -> Result<Decision, Probe> {
    for rule in RULES {
        if let Some(decision) = rule(inputs)? {
            return Ok(decision);
        }
    }
    Ok(Decision::Do(Action::Begin))
}

/// The files of another Etcd are not touched.
fn foreign(inputs: &StartInputs) -> Result<Option<Decision>, Probe> {
    Ok(match &inputs.volume {
        Volume::Ours => None,
        Volume::Foreign(owner) => ask(Refusal::ForeignVolume {
            owner: owner.clone(),
        }),
    })
}

/// A recovery goes before everything else: the member waits, or does what it is told.
///
/// A member that has data, and was never told to wait, does not wait for an API server that does not answer:
/// it may be what that is waiting for.
fn ordered(inputs: &StartInputs) -> Result<Option<Decision>, Probe> {
    let instruction = match &inputs.instruction {
        // Until it has left, it is needed as every other.
        LeaseInstruction::Nothing | LeaseInstruction::Leave => return Ok(None),
        LeaseInstruction::Order(instruction) => instruction,
        LeaseInstruction::Unknown(why) | LeaseInstruction::Malformed { why, .. } => {
            let begun = inputs.memory.as_ref().is_some_and(|it| it.begun);
            let why = why.clone();
            return Ok((inputs.held || begun).then_some(Decision::Wait(Wait::HeldBefore { why })));
        }
    };
    let (order, ends) = match instruction.follow(inputs.memory.as_ref()) {
        InstructionAction::Done => return Ok(None),
        InstructionAction::Hold => return Ok(Some(hold(instruction))),
        InstructionAction::Obey(order) => (order, false),
        InstructionAction::End(order) => (order, true),
    };
    let obey = |action| Some(Decision::Obey(order, action));
    Ok(match (order, inputs.cluster) {
        (Order::Hold, _) => Some(hold(instruction)),
        (_, Cluster::NotYet) => return Err(Probe::Cluster),
        (Order::Alone, Cluster::Silent) => obey(Action::Alone),
        (Order::Restore, Cluster::Silent) => obey(Action::Restore),
        // Its cluster answers: another one must not begin beside it.
        (Order::Alone | Order::Restore, _) if ends => ask(Refusal::Halfway),
        (Order::Alone | Order::Restore, _) => None,
        (Order::Join, Cluster::Taken) => ask(Refusal::NameTaken),
        (Order::Join, Cluster::Listed | Cluster::OtherData | Cluster::Elsewhere) => {
            obey(Action::Rejoin)
        }
        (Order::Join, Cluster::Added) => obey(Action::Follow),
        (Order::Join, Cluster::NotListed) => obey(Action::Join),
        (Order::Join, Cluster::Silent) => ask(Refusal::NobodyToJoin),
    })
}

fn hold(instruction: &Instruction) -> Decision {
    let task = instruction.task.clone();
    Decision::Wait(Wait::Held { task })
}

/// Nothing is decided over data that an etcd has open.
fn locked(inputs: &StartInputs) -> Result<Option<Decision>, Probe> {
    let locked = inputs.data == Data::Locked;
    Ok(locked.then_some(Decision::Ask(Refusal::Locked)))
}

/// One of several that its cluster does not have yet, or has and never saw.
fn listed(inputs: &StartInputs) -> Result<Option<Decision>, Probe> {
    if !inputs.several {
        return Ok(None);
    }
    Ok(match (inputs.cluster, &inputs.data) {
        (Cluster::NotYet, _) => return Err(Probe::Cluster),
        (Cluster::Taken, _) => ask(Refusal::NameTaken),
        (Cluster::OtherData, _) => ask(Refusal::OtherData),
        // It may have been removed. The cluster serves, so nobody waits for this member.
        (Cluster::NotListed, _) => match &inputs.instruction {
            LeaseInstruction::Unknown(why) => {
                let why = why.clone();
                Some(Decision::Wait(Wait::Unlisted { why }))
            }
            LeaseInstruction::Leave | LeaseInstruction::Malformed { leaves: true, .. } => {
                Some(Decision::Wait(Wait::Left))
            }
            LeaseInstruction::Nothing
            | LeaseInstruction::Order(_)
            | LeaseInstruction::Malformed { leaves: false, .. } => Some(join(inputs, Action::Join)),
        },
        // The others may have to reach it before it can vote, and before etcd 3.5.31 and 3.6.12 a learner
        // whose addresses are changed never votes.
        (Cluster::Elsewhere, _) => Some(join(inputs, Action::Rejoin)),
        (Cluster::Added, Data::Absent | Data::Incomplete) => Some(Decision::Do(Action::Follow)),
        (Cluster::Added | Cluster::Listed | Cluster::Silent, _) => None,
    })
}

/// Whole data that reaches as far as the backups is kept.
fn whole(inputs: &StartInputs) -> Result<Option<Decision>, Probe> {
    Ok(match worth(inputs)? {
        DataCondition::Good => Some(Decision::Do(Action::Keep)),
        DataCondition::Nothing(_) | DataCondition::Behind(_) | DataCondition::Broken(_) => None,
        DataCondition::Unknown(why) => ask(why),
    })
}

/// The others have what this member lacks.
fn rejoined(inputs: &StartInputs) -> Result<Option<Decision>, Probe> {
    let answers = matches!(inputs.cluster, Cluster::Listed | Cluster::Added);
    Ok((inputs.several && answers).then(|| join(inputs, Action::Rejoin)))
}

/// etcd does not start in a cluster of which it is not told every member, and would stay a learner that is in the
/// way. That also keeps a member out that the Etcd which its cluster has moved to has removed.
fn join(inputs: &StartInputs, how: Action) -> Decision {
    match inputs.unknown_member.clone() {
        Some(member) => Decision::Wait(Wait::UnknownMember { member }),
        None => Decision::Do(how),
    }
}

/// Data comes from the cluster that is joined and from nowhere else, however long that is silent.
fn existing(inputs: &StartInputs) -> Result<Option<Decision>, Probe> {
    let joins = inputs.several && inputs.origin == Origin::Existing;
    Ok(joins.then_some(Decision::Wait(Wait::Source)))
}

/// A damaged log does not make the database beside it worthless. What it takes is a cluster of this member
/// alone: with others it would forget what it has promised them.
fn rebuilt(inputs: &StartInputs) -> Result<Option<Decision>, Probe> {
    let DataCondition::Broken(_) = worth(inputs)? else {
        return Ok(None);
    };
    let reaches = match &inputs.rebuilt {
        OnDemand::NotYet => return Err(Probe::Rebuilt),
        OnDemand::Broken(_) => return Ok(None),
        OnDemand::Found(reaches) => reaches,
    };
    Ok(match &inputs.store {
        Store::Holds(newest) if newest > reaches => None,
        Store::NotYet => return Err(Probe::Store),
        Store::Unknown(why) => ask(Refusal::StoreUnknown { why: why.clone() }),
        Store::None | Store::Empty | Store::Holds(_) => Some(Decision::Do(Action::Rebuild)),
    })
}

/// A single member has its backups. Of several, one that restored would be a cluster beside the others.
fn restored(inputs: &StartInputs) -> Result<Option<Decision>, Probe> {
    let why = match worth(inputs)? {
        DataCondition::Nothing(why) => why.to_owned(),
        DataCondition::Good | DataCondition::Unknown(_) => String::new(),
        DataCondition::Behind(why) | DataCondition::Broken(why) => why,
    };
    Ok(match &inputs.store {
        Store::NotYet => return Err(Probe::Store),
        Store::None | Store::Empty => None,
        Store::Unknown(why) => ask(Refusal::StoreUnknown { why: why.clone() }),
        Store::Holds(_) if inputs.several => ask(Refusal::NoQuorum { why }),
        Store::Holds(_) => Some(Decision::Do(Action::Restore)),
    })
}

/// There was data, and nobody has it any more: only a person can say that it may go.
fn lost(inputs: &StartInputs) -> Result<Option<Decision>, Probe> {
    let (why, broken) = match worth(inputs)? {
        DataCondition::Nothing(why) => (why.to_owned(), false),
        DataCondition::Good | DataCondition::Unknown(_) => return Ok(None),
        DataCondition::Behind(why) | DataCondition::Broken(why) => (why, true),
    };
    if !broken && inputs.ran != RunHistory::Before {
        return Ok(None);
    }
    Ok(if inputs.several {
        ask(Refusal::NoQuorum { why })
    } else if inputs.accept_empty_store {
        Some(Decision::Do(Action::Begin))
    } else if !broken {
        ask(Refusal::Gone)
    } else if inputs.store == Store::Empty {
        ask(Refusal::StoreEmpty { broken: why })
    } else {
        ask(Refusal::NoBackup { broken: why })
    })
}

/// A new cluster begins where it is proven that no member of it ever ran.
fn unproven(inputs: &StartInputs) -> Result<Option<Decision>, Probe> {
    // A single member that takes backups begins with one: where there is none, it never ran.
    let proven = !inputs.several && inputs.store == Store::Empty;
    if let RunHistory::Unknown(why) = &inputs.ran
        && !proven
    {
        let why = why.clone();
        return Ok(Some(Decision::Wait(Wait::Lease { why })));
    }
    if !inputs.several {
        return Ok(None);
    }
    Ok(match &inputs.others {
        PeerHistory::NotYet => return Err(Probe::Others),
        PeerHistory::NeverRan => None,
        PeerHistory::Ran(member) => Some(Decision::Wait(Wait::Member {
            member: member.to_string(),
        })),
        PeerHistory::Unknown(member, why) => Some(Decision::Wait(Wait::Unheard {
            member: member.to_string(),
            why: why.clone(),
        })),
    })
}

fn ask(why: Refusal) -> Option<Decision> {
    Some(Decision::Ask(why))
}

/// What the data is worth.
enum DataCondition {
    Good,
    /// Nothing was ever in it.
    Nothing(&'static str),
    /// It is whole, and the backups go on from it.
    Behind(String),
    Broken(String),
    /// The store does not say whether it has more of it.
    Unknown(Refusal),
}

/// Looks at the data, and of a single member at how far the store reaches: of several, the others hold what
/// this one lacks, and the store may lag behind or be ahead of all.
fn worth(inputs: &StartInputs) -> Result<DataCondition, Probe> {
    let (database, log, deep) = match &inputs.data {
        Data::Absent => return Ok(DataCondition::Nothing("there is no data directory")),
        Data::Incomplete => return Ok(DataCondition::Nothing("the data directory is incomplete")),
        Data::Locked => return Ok(DataCondition::Broken("another process holds it".to_owned())),
        Data::Broken(why) => return Ok(DataCondition::Broken(why.clone())),
        Data::Readable {
            database,
            log,
            deep,
        } => (*database, log, deep),
    };
    if !inputs.several {
        match &inputs.store {
            Store::NotYet => return Err(Probe::Store),
            Store::None | Store::Empty => {}
            Store::Unknown(why) => return Ok(silent(why)),
            Store::Holds(newest) if database >= *newest => {}
            Store::Holds(newest) => match log {
                OnDemand::NotYet => return Err(Probe::Log),
                OnDemand::Broken(why) => return Ok(DataCondition::Broken(why.clone())),
                OnDemand::Found(reached) if reached < newest => match &inputs.continued {
                    OnDemand::NotYet => return Err(Probe::History),
                    OnDemand::Broken(why) => return Ok(silent(why)),
                    OnDemand::Found(History::Same) => {
                        let why = format!("it reaches revision {reached}, the store {newest}");
                        return Ok(DataCondition::Behind(why));
                    }
                    OnDemand::Found(History::Unknown) => {
                        let (reached, newest) = (*reached, *newest);
                        return Ok(DataCondition::Unknown(Refusal::Unproven {
                            reached,
                            newest,
                        }));
                    }
                    // What the store has is somebody else's.
                    OnDemand::Found(History::Other) => {}
                },
                OnDemand::Found(_) => {}
            },
        }
    }
    // etcd-backup-restore lets a member of several with a store pass without it.
    let wanted = inputs.mode == Mode::Full && (!inputs.several || inputs.store == Store::None);
    match deep {
        OnDemand::NotYet if wanted => Err(Probe::Deep),
        OnDemand::NotYet | OnDemand::Found(()) => Ok(DataCondition::Good),
        OnDemand::Broken(why) => Ok(DataCondition::Broken(why.clone())),
    }
}

fn silent(why: &str) -> DataCondition {
    let why = why.to_owned();
    DataCondition::Unknown(Refusal::StoreUnknown { why })
}

impl StartInputs {
    /// What the operator is told of an order that is not carried out: it was done before, or must not be
    /// done any more. Of a member that waits it wants to know what that holds.
    pub fn course(&self, decision: &Decision) -> Option<OrderProgress> {
        let LeaseInstruction::Order(instruction) = &self.instruction else {
            return None;
        };
        if let Decision::Ask(why @ (Refusal::Halfway | Refusal::NobodyToJoin)) = decision {
            let why = why.to_string();
            return Some(OrderProgress::Failed { why });
        }
        match (instruction.follow(self.memory.as_ref()), decision) {
            (InstructionAction::Done, _) => Some(OrderProgress::Done),
            (InstructionAction::Obey(_), Decision::Do(_)) => {
                let why = "its cluster answers, so it goes on as a member of that".to_owned();
                Some(OrderProgress::Failed { why })
            }
            (
                InstructionAction::Hold | InstructionAction::Obey(_) | InstructionAction::End(_),
                _,
            ) => None,
        }
    }
}

#[cfg(test)]
mod model;
#[cfg(test)]
mod tests;
