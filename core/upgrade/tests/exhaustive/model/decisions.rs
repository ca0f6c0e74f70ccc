//! `decide`, asked once for each input. It is pure, and most worlds differ only in what it does not see: the faults that
//! are left, and what is kept to judge by.

use std::cell::RefCell;
use std::collections::HashMap;

use druid_upgrade::upgrade::{Decision, DesiredState, Needs, Record};

use super::NOW;
use super::cluster::Cluster;
use crate::key::{Key, key};

/// So many are remembered.
const CAPACITY: usize = 100_000;

thread_local! {
    static KNOWN: RefCell<HashMap<Key, Decision>> = RefCell::default();
}

/// `snapshot`: which was looked for, if not the record's.
pub(super) fn decide(
    want: &DesiredState,
    record: &Record,
    cluster: &Cluster,
    snapshot: Option<&String>,
    needs: &Needs,
) -> Decision {
    KNOWN.with_borrow_mut(|known| {
        if known.len() == CAPACITY {
            known.clear();
        }
        let entry = known.entry(key(&(want, record, cluster, snapshot, needs)));
        let decision = entry.or_insert_with(|| {
            let snapshot = snapshot.map_or_else(|| record.snapshot_name(), Clone::clone);
            druid_upgrade::upgrade::decide(want, record, &cluster.observe(snapshot, needs), NOW)
        });
        decision.clone()
    })
}
