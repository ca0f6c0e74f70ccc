//! Compares the members' data. The comparison changes no key.

use std::time::Duration;

use druid_etcd::compare::hashes;
use druid_sidecar_core::maintenance::comparison::{Groups, Reading};
use druid_upgrade::etcd::cluster::Hashes;
use thiserror::Error;

use crate::defragment::{HealthError, healthy_cluster};
use crate::delegate::{Delegate, DelegateError};

#[derive(Debug, Error)]
pub(super) enum ComparisonError {
    #[error("the membership has changed")]
    MembershipChanged,
    #[error("{why}")]
    UnknownHashes { why: String },
    #[error("two readings gave no common result")]
    ReadingsDiffer,
    #[error(transparent)]
    Unhealthy(#[from] HealthError),
    #[error(transparent)]
    Sidecar(#[from] DelegateError),
}

/// Returns the members grouped by equal data, `None` for a single member, or why the comparison is inconclusive.
pub(super) async fn compare(
    sidecars: &Delegate,
    between_readings: Duration,
) -> Result<Option<Groups>, ComparisonError> {
    let Some(first) = read(sidecars).await? else {
        return Ok(None);
    };
    if let Some(groups) = first.agreement() {
        return Ok(Some(groups));
    }
    tokio::time::sleep(between_readings).await;
    let second = read(sidecars)
        .await?
        .ok_or(ComparisonError::MembershipChanged)?;
    match (second.conclusion(&first), second.hashes) {
        (Some(groups), hashes) => {
            if groups.len() > 1 {
                tracing::error!(?hashes, "the members' data differs");
            }
            Ok(Some(groups))
        }
        (None, Hashes::Unknown(why)) => Err(ComparisonError::UnknownHashes { why }),
        (None, Hashes::Equal { .. } | Hashes::Different { .. }) => {
            Err(ComparisonError::ReadingsDiffer)
        }
    }
}

async fn read(sidecars: &Delegate) -> Result<Option<Reading>, ComparisonError> {
    let (mut members, cluster) = healthy_cluster(&sidecars.clients).await?;
    if members.len() < 2 {
        return Ok(None);
    }
    for (_, client) in &mut members {
        let (http, base) = sidecars.at(client.endpoint().as_str())?;
        *client = client.clone().with_sidecar(http, base);
    }
    let hashes = hashes(&members, &cluster, None, &drop).await;
    Ok(Some(Reading { cluster, hashes }))
}
