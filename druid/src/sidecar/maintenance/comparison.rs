//! Compares the members' data. The comparison changes no key.

use std::time::Duration;

use druid_core::etcd::cluster::Hashes;
use druid_core::sidecar::maintenance::comparison::{Groups, Reading};

use super::REQUEST_TIMEOUT;
use crate::etcd::observe;
use crate::sidecar::clients::Clients;
use crate::sidecar::defragment::healthy_cluster;

/// Returns the members grouped by equal data, `None` for a single member, or why the comparison is inconclusive.
pub(super) async fn compare(
    clients: &Clients,
    between_readings: Duration,
) -> Result<Option<Groups>, String> {
    let Some(first) = read(clients).await? else {
        return Ok(None);
    };
    if let Some(groups) = first.agreement() {
        return Ok(Some(groups));
    }
    tokio::time::sleep(between_readings).await;
    let second = read(clients).await?.ok_or("the membership has changed")?;
    match (second.conclusion(&first), second.hashes) {
        (Some(groups), hashes) => {
            if groups.len() > 1 {
                tracing::error!(?hashes, "the members' data differs");
            }
            Ok(Some(groups))
        }
        (None, Hashes::Unknown(why)) => Err(why),
        (None, Hashes::Equal { .. } | Hashes::Different { .. }) => {
            Err("two readings gave no common result".to_owned())
        }
    }
}

async fn read(clients: &Clients) -> Result<Option<Reading>, String> {
    let (members, cluster) = healthy_cluster(clients).await?;
    if members.len() < 2 {
        return Ok(None);
    }
    let hashes = observe::hashes(&members, &cluster, REQUEST_TIMEOUT).await;
    Ok(Some(Reading { cluster, hashes }))
}
