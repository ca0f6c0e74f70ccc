//! `decide`, asked once for each input. It is pure, and most worlds differ only in what it does not see: the faults that
//! are left, and what is kept to judge by.

use std::cell::RefCell;
use std::rc::Rc;

use druid_upgrade::{DesiredState, Needs, Record, Step};

use super::NOW;
use super::cluster::Cluster;
use crate::key::{KeyMap, Shared, key};

/// So many are remembered.
const CAPACITY: usize = 100_000;

/// What was decided, cheap to copy.
#[derive(Clone)]
pub(super) struct Decision {
    pub(super) record: Shared<Record>,
    pub(super) step: Rc<Step>,
}

thread_local! {
    static KNOWN: RefCell<KeyMap<Decision>> = RefCell::default();
}

/// `snapshot`: which was looked for, if not the record's.
pub(super) fn decide(
    want: &DesiredState,
    record: &Shared<Record>,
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
            let observation = cluster.observe(want.target.version, snapshot, needs);
            let decided = druid_upgrade::decide(want, record, &observation, NOW);
            Decision {
                record: decided.record.into(),
                step: Rc::new(decided.step),
            }
        });
        decision.clone()
    })
}
