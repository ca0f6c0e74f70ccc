//! The version of the druid process that holds a Lease: a member's sidecar, or the leading operator.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::maintenance::LeaseAnnotation;

/// Written with each renewal. Other programs and druid 0.1.0 keep the annotation when they renew the Lease, so it names the
/// renewal that it belongs to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct HolderVersion {
    pub version: String,
    pub renew_time: Timestamp,
}

impl LeaseAnnotation for HolderVersion {
    const NAME: &'static str = "druid.gardener.cloud/holder-version";
}

impl HolderVersion {
    /// Returns the version of the process that has renewed a Lease at `renewed`, if that process reports one.
    pub fn of_renewal(
        annotations: &BTreeMap<String, String>,
        renewed: Timestamp,
    ) -> Option<String> {
        let holder = Self::read(annotations)?;
        // A Lease stores microseconds.
        let is_current = holder.renew_time.as_microsecond() == renewed.as_microsecond();
        is_current.then_some(holder.version)
    }
}
