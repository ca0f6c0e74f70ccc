//! Detects a stopped operator from its leader election Lease. The status cannot show that, because a running operator
//! does not write to an idle Etcd either.

use druid_operator_core::leases::renew_time;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::coordination::v1::Lease;

use super::finding::{EvidenceSource, Finding};
use crate::logic::age::age;

/// Tolerates a restart of the operator, and clock skew between it and the user's machine.
const MAX_LEASE_AGE: SignedDuration = SignedDuration::from_mins(5);

/// Checks only the newest Lease, because an earlier installation leaves its Lease behind.
pub(super) fn finding(leases: &[Lease], now: Timestamp) -> Option<(Finding, EvidenceSource)> {
    let renewals = leases.iter().filter_map(|it| {
        let renewed = renew_time(it)?;
        Some((
            renewed,
            it.metadata.namespace.clone()?,
            it.metadata.name.clone()?,
        ))
    });
    let (renewed, namespace, lease) = renewals.max()?;
    (now.duration_since(renewed) > MAX_LEASE_AGE).then(|| {
        let evidence = EvidenceSource::Lease(format!("{namespace}/{lease}"));
        let age = age(Some(renewed), now);
        (
            Finding::OperatorDown {
                namespace,
                lease,
                age,
            },
            evidence,
        )
    })
}
