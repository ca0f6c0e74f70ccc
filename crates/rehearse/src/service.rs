//! Stands in for the client Service: it decides which members get new connections. As in Kubernetes, removing a member
//! does not affect the clients that are already connected to it.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use druid_upgrade::etcd::member::MemberName;

/// Initially contains every member. The lab changes it and the load reads it, through clones.
#[derive(Clone, Debug, Default)]
pub(crate) struct Service {
    removed: Arc<Mutex<BTreeSet<MemberName>>>,
}

impl Service {
    pub(crate) fn remove(&self, member: &MemberName) {
        self.removed().insert(member.clone());
    }

    pub(crate) fn add(&self, member: &MemberName) {
        self.removed().remove(member);
    }

    pub(crate) fn contains(&self, member: &MemberName) -> bool {
        !self.removed().contains(member)
    }

    fn removed(&self) -> MutexGuard<'_, BTreeSet<MemberName>> {
        self.removed.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
