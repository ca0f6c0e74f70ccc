//! Copies snapshots to the secondary backup store while this member is the leader.

use std::time::Duration;

use druid_core::backup::copying::Limits;
use druid_core::backup::leftovers::Parts;
use druid_core::backup::retention::Policy;
use tokio::sync::watch;

use super::leadership::Leadership;
use crate::backup::collect::Collector;
use crate::backup::commands::copy;
use crate::backup::meter::Channel;
use crate::backup::store::location::Location;
use crate::clock;

/// The number of chains (a full snapshot and its delta snapshots) that are copied concurrently.
const MAX_CONCURRENT_CHAINS: usize = 10;

/// Copies snapshots to the secondary store and runs garbage collection there.
#[derive(Debug)]
pub(super) struct Secondary {
    pub(super) from: Location,
    pub(super) to: Location,
    pub(super) period: Duration,
    /// The retention policy for the secondary store. `None` disables garbage collection.
    pub(super) retention: Option<Policy>,
    pub(super) parts: Parts,
}

impl Secondary {
    /// Copies once per period while this member is the leader.
    pub(super) async fn run(self, mut leadership: watch::Receiver<Leadership>) {
        loop {
            if *leadership.borrow_and_update() == Leadership::Leads {
                self.copy().await;
                tokio::select! {
                    () = tokio::time::sleep(self.period) => {}
                    changed = leadership.changed() => if changed.is_err() { return },
                }
            } else if leadership.changed().await.is_err() {
                return;
            }
        }
    }

    async fn copy(&self) {
        let store = &self.to.address;
        match self.copy_missing().await {
            Err(error) => {
                tracing::error!(%error, store, "copying to the secondary store failed");
                // The store may hold another cluster's backups, which garbage collection must not delete. Stale
                // snapshots are earlier copies, and collecting them unblocks the copy.
                if !matches!(error, copy::Error::Stale(_)) {
                    return;
                }
            }
            Ok(report) => {
                for why in &report.failed {
                    tracing::error!(
                        why,
                        store,
                        "copying a snapshot to the secondary store failed"
                    );
                }
                let objects = report.copied.len();
                tracing::info!(objects, store, "copied to the secondary store");
            }
        }
        let Some(retention) = &self.retention else {
            return;
        };
        let collected = Collector::new(*retention, self.parts)
            .run(&self.to, clock::now())
            .await;
        if let Err(error) = collected {
            tracing::warn!(%error, "garbage collection in the secondary store failed");
        }
    }

    async fn copy_missing(&self) -> Result<copy::Report, copy::Error> {
        let source = self.from.listing().await?;
        let (from, to) = (self.from.clone(), self.to.clone());
        copy::between(
            (from, &source),
            to,
            Limits::default(),
            MAX_CONCURRENT_CHAINS,
            false,
            Channel::Log,
        )
        .await
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::num::NonZeroUsize;
    use std::path::Path;
    use std::sync::Arc;

    use druid_core::backup::names::Prefix;
    use druid_core::backup::retention::FullSnapshotPolicy;
    use jiff::SignedDuration;

    use super::*;
    use crate::backup::store::local::Local;

    fn at(root: &Path) -> Location {
        Location {
            store: Arc::new(Local::new(root.to_owned())),
            prefix: Prefix::parse("").unwrap(),
            address: root.display().to_string(),
        }
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn leader_copies_snapshots_to_the_secondary_store() {
        let places = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let [from, to] = places.each_ref().map(|it| it.path().join("v2"));
        let genuine = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/store/v2"));
        fs::create_dir(&from).unwrap();
        let (lead, leadership) = watch::channel(Leadership::Follows);
        let secondary = Secondary {
            from: at(places[0].path()),
            to: at(places[1].path()),
            period: Duration::from_millis(20),
            retention: None,
            parts: Parts::Copied,
        };
        let running = tokio::spawn(secondary.run(leadership));
        let names = |directory: &Path| {
            let names = fs::read_dir(directory).into_iter().flatten();
            let mut names: Vec<_> = names.map(|it| it.unwrap().file_name()).collect();
            names.sort();
            names
        };
        let mut originals = names(genuine);
        for name in &originals {
            fs::copy(genuine.join(name), from.join(name)).unwrap();
            tokio::time::sleep(Duration::from_millis(50)).await;
            assert!(lead.borrow().eq(&Leadership::Leads) || names(&to).is_empty());
            lead.send_replace(Leadership::Leads);
            while names(&to) != names(&from) {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        }
        originals.sort();
        assert_eq!(names(&to), originals);
        running.abort();
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn backups_of_another_cluster_are_not_collected() {
        let source = Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/store"));
        let destination = tempfile::tempdir().unwrap();
        let snapshots = destination.path().join("v2");
        fs::create_dir(&snapshots).unwrap();
        for name in ["Full-00000000-00000002-10", "Full-00000000-00000003-20"] {
            fs::write(snapshots.join(name), "x").unwrap();
        }
        let secondary = Secondary {
            from: at(source),
            to: at(destination.path()),
            period: Duration::ZERO,
            retention: Some(Policy {
                fulls: FullSnapshotPolicy::LimitBased(NonZeroUsize::MIN),
                deltas: SignedDuration::ZERO,
                window: SignedDuration::ZERO,
            }),
            parts: Parts::Copied,
        };
        secondary.copy().await;
        assert_eq!(fs::read_dir(snapshots).unwrap().count(), 2);
    }
}
