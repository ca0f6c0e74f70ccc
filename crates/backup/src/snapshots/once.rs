//! Takes a single full snapshot on the cluster's timeline, without the snapshotter.

use druid_backup_core::listing::Object;
use druid_backup_core::timeline::TimelineStatus;
use druid_etcd::Client;
use druid_store::location::Location;
use thiserror::Error;
use tokio::sync::{mpsc, oneshot};

use super::SnapshotterOptions;
use super::survey::{SurveyError, Surveyor};
use crate::full::{self, FullError, Request};
use crate::meter::Channel;

#[derive(Debug, Error)]
pub(crate) enum OnceError {
    #[error(transparent)]
    Survey(#[from] SurveyError),
    #[error(transparent)]
    Full(#[from] FullError),
}

/// Takes a full snapshot, also from a member that has lost quorum.
pub(crate) async fn full_once(
    options: &SnapshotterOptions,
    client: &Client,
    location: &Location,
    is_final: bool,
) -> Result<(Object, TimelineStatus), OnceError> {
    let surveyor = Surveyor::new(options, client.clone(), location.clone());
    let (listing, listed) = surveyor.list().await?;
    location
        .require_prefix_above_v2(&listing, &listed)
        .map_err(SurveyError::from)?;
    let cluster = match surveyor.cluster(true).await {
        Ok(cluster) => cluster,
        // A migration continues from the final snapshot, which must therefore have every write.
        Err(error) if is_final => return Err(error.into()),
        Err(_) => surveyor.cluster(false).await?,
    };
    let cluster = surveyor.with_origin(cluster).await?;
    let listing = surveyor.locate(listing, &cluster).await?.listing;
    let request = Request {
        is_final,
        has_quorum: cluster.has_quorum,
        progress: Channel::Stderr,
        ..options.full_request(&listing)
    };
    // Dropping the sender would cancel the snapshot.
    let (_running, cancel) = oneshot::channel();
    let (events, _) = mpsc::channel(1);
    let taken = full::take(&request, client, &location.store, &events, cancel).await?;
    let object = taken.ok_or(FullError::Cancelled)?;
    let listing = listing.with_snapshot(object.clone());
    Ok((
        object,
        TimelineStatus::new(listing.timelines(), listing.timeline().id),
    ))
}
