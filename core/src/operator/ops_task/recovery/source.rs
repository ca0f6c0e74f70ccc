//! From whose data, or from what backup, a cluster begins again.

use std::collections::{BTreeMap, BTreeSet};

use super::{Backup, MemberResources};
use crate::etcd::member::MemberName;
use crate::operator::ops_task::recovery_blocker::RecoveryBlocker;
use crate::sidecar::recovery::{MemberData, Memory, Order};

/// A member that still has its data.
#[derive(Clone, Copy)]
struct Survivor<'a> {
    name: &'a MemberName,
    cluster: &'a str,
    /// Raft's own order: whoever is first in it has every entry that was ever committed, as far as any of
    /// them has it.
    log_position: (u64, u64),
    revision: i64,
    recovered_by: Option<&'a Memory>,
}

/// Who becomes the seed, and with what.
pub(super) fn source(
    task: &str,
    resources: &BTreeMap<MemberName, MemberResources>,
    backup: &Backup,
) -> Result<(MemberName, Order), RecoveryBlocker> {
    let answered: Vec<_> = resources
        .iter()
        .filter_map(|(name, objects)| survivor(name, objects.holding(task)?))
        .collect();
    let answered = of_one_history(&answered)?;
    // Of equals the first.
    let best = answered.iter().rev().max_by_key(|it| it.log_position);
    match (best, backup.restorable()) {
        (Some(best), Some((revision, _))) if best.revision < revision => {
            Ok((restorer(task, resources)?, Order::Restore))
        }
        (Some(best), _) => Ok((best.name.clone(), Order::Alone)),
        (None, Some(_)) => Ok((restorer(task, resources)?, Order::Restore)),
        (None, None) => Err(RecoveryBlocker::NothingLeft),
    }
}

fn survivor<'a>(name: &'a MemberName, holding: &'a MemberData) -> Option<Survivor<'a>> {
    match holding {
        MemberData::Data {
            cluster,
            term,
            index,
            revision,
            recovered_by,
        } => Some(Survivor {
            name,
            cluster,
            log_position: (*term, *index),
            revision: *revision,
            recovered_by: recovered_by.as_ref(),
        }),
        MemberData::Nothing | MemberData::Broken { .. } => None,
    }
}

/// Those that belong together. What an earlier recovery restored has replaced what was before it, and may
/// have been written to since; what it had only begun to restore was never started.
fn of_one_history<'a>(answered: &[Survivor<'a>]) -> Result<Vec<Survivor<'a>>, RecoveryBlocker> {
    let of = |which: &dyn Fn(&Survivor<'a>) -> bool| -> Vec<Survivor<'a>> {
        answered.iter().copied().filter(|it| which(it)).collect()
    };
    let replaced: BTreeSet<_> = of(&Survivor::was_restored)
        .iter()
        .map(|it| it.cluster)
        .collect();
    let newer = of(&|it| replaced.contains(it.cluster));
    let started = of(&|it| it.restored().is_none());
    let counts = if !newer.is_empty() {
        newer
    } else if are_one(answered) || started.is_empty() {
        answered.to_vec()
    } else {
        started
    };
    let first = counts.first();
    let other = counts
        .iter()
        .find(|it| first.is_some_and(|first| first.cluster != it.cluster));
    match (first, other) {
        (Some(first), Some(other)) => Err(RecoveryBlocker::TwoClusters(
            first.name.clone(),
            other.name.clone(),
        )),
        (Some(_) | None, _) => Ok(counts),
    }
}

fn are_one(answered: &[Survivor<'_>]) -> bool {
    let clusters: BTreeSet<_> = answered.iter().map(|it| it.cluster).collect();
    clusters.len() <= 1
}

impl<'a> Survivor<'a> {
    /// What an earlier recovery restored here, or began to.
    fn restored(&self) -> Option<&'a Memory> {
        self.recovered_by
            .filter(|recovered_by| recovered_by.order == Order::Restore)
    }

    fn was_restored(&self) -> bool {
        self.restored()
            .is_some_and(|recovered_by| !recovered_by.begun)
    }
}

/// Who restores: one that has nothing to put aside, if there is one.
fn restorer(
    task: &str,
    resources: &BTreeMap<MemberName, MemberResources>,
) -> Result<MemberName, RecoveryBlocker> {
    let answered: Vec<_> = resources
        .iter()
        .filter_map(|(name, objects)| Some((name, objects.holding(task)?)))
        .collect();
    let empty = answered
        .iter()
        .find(|(_, held)| **held == MemberData::Nothing);
    if let Some((name, _)) = empty.or(answered.first()) {
        return Ok((*name).clone());
    }
    let all: Vec<_> = resources.keys().map(|it| it.0.as_str()).collect();
    Err(RecoveryBlocker::Unheard(all.join(", ")))
}
