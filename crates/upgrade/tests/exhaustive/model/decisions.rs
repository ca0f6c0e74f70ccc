//! Memoizes `decide`. The function is pure, and most states differ only in the budget and the audit history, which are
//! not among its inputs.

use std::cell::RefCell;
use std::rc::Rc;

use druid_upgrade::{DesiredState, Needs, Record, Step};

use super::NOW;
use super::cluster::Cluster;
use crate::key::{KeyMap, Shared, key};

/// The cache is cleared when it reaches this size.
const CAPACITY: usize = 100_000;

/// A decision that is cheap to clone.
#[derive(Clone)]
pub(super) struct Decision {
    pub(super) record: Shared<Record>,
    pub(super) step: Rc<Step>,
}

thread_local! {
    static CACHE: RefCell<KeyMap<Decision>> = RefCell::default();
}

/// Returns the decision for this cluster. `snapshot` overrides the record's snapshot name in a stale observation.
pub(super) fn decide(
    want: &DesiredState,
    record: &Shared<Record>,
    cluster: &Cluster,
    snapshot: Option<&String>,
    needs: &Needs,
) -> Decision {
    CACHE.with_borrow_mut(|cache| {
        if cache.len() == CAPACITY {
            cache.clear();
        }
        let entry = cache.entry(key(&(want, record, cluster, snapshot, needs)));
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
