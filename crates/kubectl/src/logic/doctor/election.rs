//! Detects a stopped operator from its leader election Lease. The status cannot show that, because a running operator
//! does not write to an idle Etcd either.

use druid_operator_core::leases::{holder_identity, renew_time};
use druid_operator_core::status::Lookup;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::coordination::v1::Lease;
use kube_core::ResourceExt as _;

use super::finding::{EvidenceSource, Finding};
use super::{CheckResult, Gap};
use crate::logic::age::age;

/// Tolerates a restart of the operator, and clock skew between it and the user's machine.
const MAX_LEASE_AGE: SignedDuration = SignedDuration::from_mins(5);
/// An operator that stops releases the Lease. Its successor in a rolling update has taken over within this time.
const MAX_RELEASED_TIME: SignedDuration = SignedDuration::from_secs(30);

pub(super) fn check(leases: &Lookup<Vec<Lease>>, now: Timestamp) -> CheckResult {
    let leases = match leases {
        Lookup::Found(leases) => leases.as_slice(),
        Lookup::Missing => &[],
        Lookup::Unknown(why) => return Err(gap(why)),
    };
    let Some(newest) = leases.iter().max_by_key(|lease| renew_time(lease)) else {
        return Err(gap("no leader election Lease was found"));
    };

    if is_stale(newest, now) {
        let finding = Finding::OperatorDown {
            namespace: newest.namespace().unwrap_or_default(),
            lease: newest.name_any(),
            age: age(renew_time(newest), now),
        };
        return Ok(Some((finding, EvidenceSource::Lease(full_name(newest)))));
    }

    // Nothing links an Etcd to one of several installations.
    match leases.iter().find(|lease| is_stale(lease, now)) {
        Some(stale) => Err(gap(&format!(
            "Lease {} is renewed, but Lease {} is not; delete the latter if its operator was uninstalled",
            full_name(newest),
            full_name(stale)
        ))),
        None => Ok(None),
    }
}

fn is_stale(lease: &Lease, now: Timestamp) -> bool {
    let is_released = holder_identity(lease).is_none_or(str::is_empty);
    let max_age = if is_released {
        MAX_RELEASED_TIME
    } else {
        MAX_LEASE_AGE
    };
    renew_time(lease).is_none_or(|renewed| now.duration_since(renewed) > max_age)
}

fn full_name(lease: &Lease) -> String {
    format!(
        "{}/{}",
        lease.namespace().unwrap_or_default(),
        lease.name_any()
    )
}

fn gap(why: &str) -> Gap {
    Gap::new(
        "whether the operator is running",
        format!("{why}; --operator-lease selects the Lease to check"),
    )
}
