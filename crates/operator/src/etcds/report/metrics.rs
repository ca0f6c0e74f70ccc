//! The Etcd controller's metrics.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use druid_operator_core::status::metrics::{EtcdMetrics, EtcdSeries, Expiries};

use crate::object_key::ObjectKey;

/// The metrics, shared between the reconciles and the HTTP server. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Counts(Arc<Mutex<EtcdMetrics>>);

impl Counts {
    fn metrics(&self) -> MutexGuard<'_, EtcdMetrics> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn reconciled(&self, failed: bool) {
        self.metrics().reconciled(failed);
    }

    /// Updates the series of an Etcd. If `certificates` is `None`, the previous expiry times are kept.
    pub(crate) fn set_etcd(
        &self,
        key: &ObjectKey,
        reported: EtcdSeries,
        certificates: Option<Expiries>,
    ) {
        self.metrics()
            .set_etcd(&key.namespace, &key.name, reported, certificates);
    }

    pub(crate) fn forget(&self, key: &ObjectKey) {
        self.metrics().forget(&key.namespace, &key.name);
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.metrics().fmt(f)
    }
}
