//! What the store is known to hold.

use druid_etcd_format::Revision;
use jiff::Timestamp;

use crate::listing::Object;
use crate::snapshotter::{Sealed, StoreView};

/// The fields are private, so that only a survey or a completed upload changes the revisions.
#[derive(Debug)]
pub(in crate::snapshotter) struct Coverage {
    base: Option<Object>,
    covered: Option<Revision>,
    newest_delta: Option<Revision>,
    as_of: Option<Timestamp>,
}

impl Coverage {
    /// A chain that must not be extended covers no revision of this cluster.
    pub(super) fn from_store(store: StoreView, is_extendable: bool) -> Self {
        Self {
            base: store.base,
            covered: if is_extendable { store.covered } else { None },
            newest_delta: store.newest_delta,
            as_of: None,
        }
    }

    /// Returns the newest full snapshot.
    pub(in crate::snapshotter) fn base(&self) -> Option<&Object> {
        self.base.as_ref()
    }

    /// Returns the revision up to which the store can restore everything.
    pub(in crate::snapshotter) fn covered(&self) -> Option<Revision> {
        self.covered
    }

    pub(in crate::snapshotter) fn newest_delta(&self) -> Option<Revision> {
        self.newest_delta
    }

    /// Returns the time before which every acknowledged write is in the store.
    pub(in crate::snapshotter) fn as_of(&self) -> Option<Timestamp> {
        self.as_of
    }

    pub(super) fn covers(&self, revision: Revision) -> bool {
        self.covered.is_some_and(|covered| revision <= covered)
    }

    /// Returns whether the delta leaves no gap after the covered revision. An overlap is no gap.
    pub(super) fn connects(&self, delta: &Sealed) -> bool {
        self.covered
            .is_some_and(|covered| delta.start <= covered.next())
    }

    pub(super) fn add_delta(&mut self, delta: &Object) {
        let last = delta.key.name.last();
        raise(&mut self.covered, last);
        raise(&mut self.newest_delta, last);
    }

    /// A full snapshot has every write that was acknowledged before it started.
    pub(super) fn add_full(&mut self, full: Object, started_at: Timestamp) {
        let last = full.key.name.last();
        let is_overtaken_by_deltas = self.covered.is_some_and(|covered| covered > last);
        if !is_overtaken_by_deltas {
            self.confirm_current(started_at);
        }

        raise(&mut self.covered, last);
        self.base = Some(full);
    }

    /// Records that the revision which etcd had at `time` is covered.
    pub(super) fn confirm_current(&mut self, time: Timestamp) {
        raise(&mut self.as_of, time);
    }

    pub(super) fn shift_time(&mut self, shift: impl Fn(&mut Timestamp)) {
        self.as_of.iter_mut().for_each(shift);
    }
}

/// Replaces a missing or lower value.
pub(super) fn raise<T: Ord + Copy>(current: &mut Option<T>, value: T) {
    *current = Some(current.map_or(value, |current| current.max(value)));
}
