//! Takes a single full snapshot on the cluster's timeline, without the snapshotter.

use druid_backup_core::listing::{Listing, Object};
use druid_backup_core::timeline::{TimelineId, TimelineStatus};
use druid_backup_core::writer::audit::Verdict;
use druid_backup_core::writer::locate::Cluster;
use druid_etcd::Client;
use druid_store::location::Location;
use thiserror::Error;
use tokio::sync::{mpsc, oneshot};

use super::SnapshotterOptions;
use super::survey::{OwnTimeline, SurveyError, Surveyor};
use crate::full::{self, FullError, Request};
use crate::meter::Channel;

#[derive(Debug, Error)]
pub(crate) enum OnceError {
    #[error(transparent)]
    Survey(#[from] SurveyError),
    #[error(transparent)]
    Full(#[from] FullError),
}

/// Takes and scans a full snapshot, also from a member that has lost quorum.
pub(crate) async fn full_once(
    options: &SnapshotterOptions,
    client: &Client,
    location: &Location,
    is_final: bool,
) -> Result<(Object, TimelineStatus), OnceError> {
    let locator = Locator {
        surveyor: Surveyor::new(options, client.clone(), location.clone()),
        location,
        // A migration continues from the final snapshot, which must therefore have every write.
        requires_quorum: is_final,
    };
    let LocatedCluster { listing, cluster } = locator.locate_and_audit().await?;

    let request = Request {
        is_final,
        has_quorum: cluster.has_quorum,
        progress: Channel::Stderr,
        scan_directory: Some(options.temporary.clone()),
        ..options.full_request(&listing)
    };
    // Dropping the sender would cancel the snapshot.
    let (_running, cancel) = oneshot::channel();
    let (events, _) = mpsc::channel(1);
    let taken = full::take(&request, client, &location.store, &events, cancel).await?;
    let object = taken.ok_or(FullError::Cancelled)?;

    let listing = listing.with_snapshot(object.clone());
    let standing = TimelineStatus::new(listing.timelines(), listing.timeline().id);
    Ok((object, standing))
}

struct LocatedCluster {
    /// The cluster's timeline is selected.
    listing: Listing,
    cluster: Cluster,
}

struct Locator<'a> {
    surveyor: Surveyor,
    location: &'a Location,
    requires_quorum: bool,
}

impl Locator<'_> {
    /// Locating a cluster can download full snapshots. The audit finds what another cluster has stored in the meantime, which
    /// the new snapshot must not supersede.
    async fn locate_and_audit(&self) -> Result<LocatedCluster, SurveyError> {
        let located = self.locate(None).await?;

        // A member without quorum can lag behind its cluster, whose snapshots an audit would attribute to a second writer.
        if !located.cluster.has_quorum {
            return Ok(located);
        }

        let own = OwnTimeline::new(&located.listing, &located.cluster);
        let audited = self.surveyor.audit(&own, true).await?;
        match audited.verdict {
            Verdict::Continue | Verdict::Claim | Verdict::Broken | Verdict::Overlapping => {
                Ok(LocatedCluster {
                    listing: audited.listing,
                    ..located
                })
            }
            Verdict::Relocate => self.locate(None).await,
            Verdict::Disputed => self.locate(Some(own.timeline.id)).await,
        }
    }

    async fn locate(&self, disputed: Option<TimelineId>) -> Result<LocatedCluster, SurveyError> {
        // The store must be listed before etcd is queried: see `Cluster`.
        let (listing, listed) = self.surveyor.list().await?;
        self.location.require_prefix_above_v2(&listing, &listed)?;

        let cluster = match self.surveyor.cluster(true).await {
            Ok(cluster) => cluster,
            Err(error) if self.requires_quorum => return Err(error),
            Err(_) => self.surveyor.cluster(false).await?,
        };
        let cluster = Cluster {
            disputed,
            ..self.surveyor.with_origin(cluster).await?
        };

        let listing = self.surveyor.locate(listing, &cluster).await?.listing;
        Ok(LocatedCluster { listing, cluster })
    }
}
