//! Lease helpers that the controllers and the plugin share.

use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;

/// Returns `spec.renewTime`, which is in the clock of the Lease's holder.
pub fn renew_time(lease: &Lease) -> Option<Timestamp> {
    Some(lease.spec.as_ref()?.renew_time.as_ref()?.0)
}
