//! The backup store operations of an initialization: list, compare histories, and restore.

use std::fs::DirBuilder;
use std::hash::{BuildHasher as _, RandomState};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use druid_core::backup::history::{Fingerprint, History, object_covering};
use druid_core::backup::listing::{Listing, Object};
use druid_core::backup::restorable::{BaseChoice, Loss, coverage_by_name};
use druid_core::etcd::Revision;
use druid_core::etcd::data_dir::{Identity, IdentityError, InitialCluster};
use druid_core::sidecar::initialize::Store;
use tokio::runtime::Handle;

use super::parts::{self, BoxFuture, Target};
use crate::backup::restore::data_dir::{self, Options, Restored};
use crate::backup::restore::read::{self, ReadError};
use crate::backup::restore::source::{Progress, Source};
use crate::backup::store::StoreError;
use crate::backup::store::location::Location;
use crate::clock;
use crate::etcd::data_dir::DataDir;

/// The timeout of a complete listing. Each request to the store also has its own timeout.
const LISTING_TIMEOUT: Duration = Duration::from_mins(5);

#[derive(Clone, Debug)]
pub(crate) struct StoreBackups {
    pub(crate) location: Location,
    /// The target of a restore.
    pub(crate) dir: DataDir,
    /// `--restoration-temp-snapshots-dir`.
    pub(crate) spool: PathBuf,
}

impl parts::Backups for StoreBackups {
    fn newest(&self) -> BoxFuture<'_, Store> {
        Box::pin(async {
            let left = self.dir.left_in_store().map_err(|error| error.to_string());
            match (self.listing().await, left) {
                (Ok(listing), Ok(left)) => without_skipped_revisions(store_state(&listing), left),
                (Err(why), _) | (_, Err(why)) => Store::Unknown(why),
            }
        })
    }

    fn has(&self, happened: Fingerprint) -> BoxFuture<'_, Result<History, String>> {
        Box::pin(async move {
            let listing = self.listing().await?;
            let Some(object) = object_covering(&listing, happened.revision).cloned() else {
                return Ok(History::Unknown);
            };
            let (this, runtime) = (self.clone(), Handle::current());
            let work = move || this.compare(&runtime, &object, happened);
            let compared = tokio::task::spawn_blocking(work).await;
            compared.map_err(|error| error.to_string())?
        })
    }

    fn restore(&self, target: Target) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            let listing = self.listing().await?;
            let identity = identity(&target).map_err(|error| error.to_string())?;
            let (this, runtime) = (self.clone(), Handle::current());
            let work = move || this.restore_blocking(&runtime, &listing, &identity);
            let restored = match tokio::task::spawn_blocking(work).await {
                Ok(restored) => restored?,
                Err(error) => return Err(error.to_string()),
            };
            let chain = &restored.replayed.chain;
            tracing::info!(
                base = %chain.base.key,
                deltas = chain.deltas.len(),
                revision = %restored.replayed.report.revision,
                bytes = restored.replayed.bytes,
                "restored from the backup store"
            );
            if let Some(aside) = restored.aside {
                tracing::warn!(at = %aside.display(), "the old data was moved aside");
            }
            Ok(())
        })
    }
}

impl StoreBackups {
    async fn listing(&self) -> Result<Listing, String> {
        let listed = tokio::time::timeout(LISTING_TIMEOUT, self.location.listing()).await;
        let text = |error: StoreError| error.to_string();
        listed
            .map_err(|_| format!("listing timed out after {} s", LISTING_TIMEOUT.as_secs()))?
            .map_err(text)
    }

    fn compare(
        &self,
        runtime: &Handle,
        object: &Object,
        happened: Fingerprint,
    ) -> Result<History, String> {
        create_dir(&self.spool)
            .map_err(|error| format!("--restoration-temp-snapshots-dir {error}"))?;
        let (store, at) = (&self.location.store, Some(happened.revision));
        match read::fingerprint_at(runtime, store, object, at, &self.spool) {
            Ok(reported) => Ok(happened.compare(reported)),
            Err(ReadError::Damaged(why)) => {
                tracing::warn!(object = %object.key, why, "snapshot is corrupt");
                Ok(History::Unknown)
            }
            Err(error) => Err(error.to_string()),
        }
    }

    fn restore_blocking(
        &self,
        runtime: &Handle,
        listing: &Listing,
        identity: &Identity,
    ) -> Result<Restored, String> {
        create_dir(&self.spool)
            .map_err(|error| format!("--restoration-temp-snapshots-dir {error}"))?;
        let source = Source {
            runtime,
            location: &self.location,
            listing,
            begin: BaseChoice::Newest,
            loss: Loss::Refused,
            spool: &self.spool,
        };
        let mut on_progress = |progress: Progress<'_>| match progress {
            Progress::Base(key) => tracing::info!(%key, "decompressing full snapshot"),
            Progress::Delta(key, number, of) => {
                tracing::info!(%key, number, of, "applying delta snapshot");
            }
            Progress::Damaged(key, why) => {
                tracing::warn!(%key, why, "snapshot is corrupt; other snapshots may cover its revisions");
            }
            Progress::Bytes(_) => {}
        };
        let now = clock::now();
        let options = Options::default();
        data_dir::restore(&source, identity, options, &self.dir, now, &mut on_progress)
            .map_err(|error| error.to_string())
    }
}

/// Creates a directory and its parents with mode 0700.
pub(crate) fn create_dir(directory: &Path) -> Result<(), String> {
    let created = DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(directory);
    created.map_err(|error: io::Error| format!("{}: {error}", directory.display()))
}

/// Derives the state of the store from its listing. A store with only unreadable snapshots is not empty.
fn store_state(listing: &Listing) -> Store {
    match (coverage_by_name(listing), listing.snapshots().len()) {
        (Some(reach), _) => Store::Holds(reach.last),
        (None, 0) => Store::Empty,
        (None, count) => Store::Unknown(format!("none of its {count} snapshots is readable")),
    }
}

/// Hides the revisions that an earlier restore deliberately left out, so that they do not trigger an automatic restore.
fn without_skipped_revisions(store: Store, left: Option<Revision>) -> Store {
    if matches!(store, Store::Holds(last) if left >= Some(last)) {
        Store::Holds(Revision::FIRST)
    } else {
        store
    }
}

/// Returns the identity of a new single-member cluster. The token is random, so that members of the previous cluster
/// cannot mistake the new cluster for theirs.
fn identity(target: &Target) -> Result<Identity, IdentityError> {
    let pairs = target.peer_urls.iter();
    let pairs: Vec<String> = pairs
        .map(|url| format!("{}={url}", target.name.0))
        .collect();
    let random = RandomState::new().hash_one(&target.name);
    let token = format!("restored-{random:016x}");
    let cluster = InitialCluster::parse(&pairs.join(","), &token)?;
    cluster.member(&target.name, &target.peer_urls.join(","))
}

#[cfg(test)]
mod tests {
    use druid_core::backup::names::Prefix;
    use druid_core::etcd::member::MemberName;

    use super::*;

    fn of(keys: &[(&str, u64)]) -> Store {
        let prefix = Prefix::parse("p").unwrap();
        store_state(&Listing::read(
            &prefix,
            keys.iter().map(|(key, bytes)| (*key, Some(*bytes))),
        ))
    }

    #[test]
    fn snapshots_that_cannot_be_read_are_not_an_empty_store() {
        assert_eq!(of(&[]), Store::Empty);
        let full = "p/v2/Full-00000000-00000101-10.gz";
        assert!(matches!(of(&[(full, 9)]), Store::Holds(last) if last.get() == 101));
        assert!(matches!(of(&[(full, 0)]), Store::Unknown(_)));
    }

    #[test]
    fn deliberately_skipped_revisions_are_not_restored() {
        let [before, last, after] = [69, 70, 71].map(Revision::new);
        let holds = |it: Option<Revision>| Store::Holds(it.unwrap());
        assert_eq!(without_skipped_revisions(holds(last), None), holds(last));
        assert_eq!(without_skipped_revisions(holds(last), before), holds(last));
        for left in [last, after] {
            assert_eq!(
                without_skipped_revisions(holds(last), left),
                Store::Holds(Revision::FIRST)
            );
        }
        assert_eq!(without_skipped_revisions(Store::Empty, last), Store::Empty);
    }

    #[test]
    fn each_restore_creates_a_new_cluster_id() {
        let target = Target {
            name: MemberName("a-0".to_owned()),
            peer_urls: vec!["http://b:2380".to_owned(), "http://a:2380".to_owned()],
        };
        let (one, two) = (identity(&target).unwrap(), identity(&target).unwrap());
        assert_ne!(one.cluster().id(), two.cluster().id());
        assert_ne!(one.own().id, two.own().id);
    }
}
