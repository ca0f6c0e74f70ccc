//! Opens a backup store from flags and environment variables.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use druid_backup_core::copied::Manifest;
use druid_backup_core::listing::Listing;
use druid_backup_core::names::{Name, NameError, Prefix};
use thiserror::Error;

use super::credentials::{
    AbsAccount, CredentialError, Env, GcsAccount, OssAccount, S3Account, SwiftAccount,
};
use super::encrypted;
use super::exclusions::Exclusions;
use super::flags::{Provider, StoreFlags};
use super::local::Local;
use super::one_file::OneFile;
use super::parts::{Limits, SMALLEST_PART};
#[cfg(feature = "full")]
use super::remote::connect;
use super::site::{Account, Site, SiteError};
use super::timeouts::Timeouts;
use super::watchdog::Watchdog;
use super::{ErrorKind, Listed, Store, StoreError};
use crate::encryption::{KeyError, Keys};

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum OpenError {
    #[error("no backup store specified: set --{0}storage-provider")]
    NoProvider(&'static str),
    #[error("no container specified: set --{flag}store-container or {variable}")]
    NoContainer {
        /// The flag prefix of the store's role.
        flag: &'static str,
        variable: String,
    },
    #[error("HOME is not set: --{flag}store-container must be an absolute path, not {container:?}")]
    NoHome {
        flag: &'static str,
        container: String,
    },
    #[error(transparent)]
    Prefix(#[from] NameError),
    #[error(
        "--{flag}store-prefix {prefix:?} starts with a slash, which only Local supports: remove the slash"
    )]
    AbsolutePrefix { flag: &'static str, prefix: String },
    /// S3 would reject parts of this size.
    #[error("--{flag}min-chunk-size {bytes} is too small: the minimum is {SMALLEST_PART}")]
    SmallChunks { flag: &'static str, bytes: u64 },
    #[error(
        "--{0}store-sse-kms-key-id requires the provider S3, and credentials without sseCustomerKey: remove one of \
         the two"
    )]
    KmsKey(&'static str),
    #[error(transparent)]
    Key(#[from] KeyError),
    /// The credentials are missing or invalid.
    #[error("{provider}: {error}")]
    Credentials {
        provider: Provider,
        error: CredentialError,
    },
    /// The client cannot be built.
    #[error("{provider}: {error}")]
    Site {
        provider: Provider,
        error: SiteError,
    },
}

/// An open store and the prefix of one cluster's objects.
#[derive(Clone, Debug)]
pub struct Location {
    pub store: Arc<dyn Store>,
    pub prefix: Prefix,
    /// The store's address, for messages.
    pub address: String,
}

impl Location {
    /// Wraps a single snapshot file, which has no prefix.
    pub fn one_file(file: OneFile, path: &Path) -> Self {
        Self {
            store: Arc::new(file),
            prefix: Prefix::default(),
            address: path.display().to_string(),
        }
    }

    /// Makes the store encrypt and decrypt snapshots, if there are keys.
    #[must_use]
    pub fn with_keys(self, keys: Option<&Keys>) -> Self {
        Self {
            store: encrypted::wrap(self.store, &self.prefix, keys),
            ..self
        }
    }

    /// Returns the same store, whose responses count as progress for `watchdog`.
    #[must_use]
    pub fn watched_by(&self, watchdog: &Watchdog) -> Self {
        Self {
            store: watchdog.watch(Arc::clone(&self.store)),
            ..self.clone()
        }
    }

    /// Returns the store for checks that restore nothing. They must also read snapshots from before encryption was enabled.
    #[must_use]
    pub fn allowing_unauthenticated(&self) -> Self {
        let keys = self.store.keys().map(Keys::allowing_unauthenticated);
        self.clone().with_keys(keys.as_ref())
    }

    /// Lists this cluster's objects, omitting snapshots that are excluded from restores.
    pub async fn listing(&self) -> Result<Listing, StoreError> {
        let (listing, listed) = self.complete_listing().await?;
        let exclusions = self.exclusions(&listed).await?;
        self.listing_for_restore(listing, &listed, &exclusions)
            .await
    }

    /// Turns the result of [`Self::complete_listing`] into that of [`Self::listing`].
    pub async fn listing_for_restore(
        &self,
        listing: Listing,
        listed: &[Listed],
        exclusions: &Exclusions,
    ) -> Result<Listing, StoreError> {
        if let Some(warning) = exclusions.warning() {
            tracing::warn!("{warning}");
        }

        let listing = listing.excluding(exclusions.excluded.iter().map(String::as_str));
        self.require_prefix_above_v2(&listing, listed)?;
        let (listing, forged) =
            encrypted::authenticate_records(self.store.as_ref(), listing).await?;
        match forged {
            Some(key) => Err(StoreError::key("read", key, KeyError::ForgedRecord)),
            None => Ok(listing),
        }
    }

    /// Returns the snapshots among `listed` that are excluded from restores.
    pub async fn exclusions(&self, listed: &[Listed]) -> Result<Exclusions, StoreError> {
        Exclusions::read(self.store.as_ref(), &self.prefix, listed).await
    }

    /// Lists this cluster's objects, including the excluded snapshots. The timeline records are not authenticated.
    pub async fn complete_listing(&self) -> Result<(Listing, Vec<Listed>), StoreError> {
        let listed = self.store.list(&self.prefix.to_list()).await?;
        Ok((read_listing(self, &listed).await?, listed))
    }

    /// Reads the names of the objects that were copied into this store.
    pub async fn copy_manifest(&self, listing: &Listing) -> Result<Manifest, StoreError> {
        let Some(number) = listing.copied() else {
            return Ok(Manifest::default());
        };
        let text = self
            .unless_archived(&number.key(&self.prefix), MAX_MANIFEST_BYTES)
            .await?;
        Ok(Manifest::parse(&String::from_utf8_lossy(
            &text.unwrap_or_default(),
        )))
    }

    /// Reads up to `limit` bytes of an object.
    pub async fn unless_archived(
        &self,
        key: &str,
        limit: u64,
    ) -> Result<Option<bytes::Bytes>, StoreError> {
        match self.store.get(key, 0..limit).await {
            Err(error) if error.is_archived() => Ok(None),
            read => read.map(Some),
        }
    }

    /// Returns a new listing if snapshots of an `earlier` one have been deleted, which lets a failed reader continue.
    pub async fn listing_after_deletions(&self, earlier: &Listing) -> Option<Listing> {
        let listing = self.listing().await.ok()?;
        listing.supersedes(earlier).then_some(listing)
    }

    /// Fails if the prefix includes the `v2/` of an existing store.
    pub fn require_prefix_above_v2(
        &self,
        listing: &Listing,
        listed: &[Listed],
    ) -> Result<(), StoreError> {
        let below = self.prefix.to_list();
        if listing.snapshots().is_empty()
            && let Some(above) = self.prefix.above_v2()
            && (listed.iter()).any(|it| Name::parse(it.key.trim_start_matches(&below)).is_ok())
        {
            let why = format!("the prefix must not include v2/: use --store-prefix={above}");
            return Err(StoreError {
                verb: "use",
                object: format!("{}/{}", self.address, self.prefix),
                kind: ErrorKind::Other(why),
            });
        }
        Ok(())
    }
}

const MAX_MANIFEST_BYTES: u64 = 64 << 20;
pub const MAX_RECORD_BYTES: u64 = 1 << 20;

/// Parses listed keys and reads the records among them. A corrupt record does not block a restore, because its key
/// alone assigns the snapshots.
async fn read_listing(location: &Location, listed: &[Listed]) -> Result<Listing, StoreError> {
    let objects = listed.iter().map(|it| (it.key.as_str(), it.bytes));
    let listing = Listing::read(&location.prefix, objects);
    let mut timelines = listing.timelines().all().to_vec();
    for timeline in timelines.iter_mut().filter(|it| it.is_recorded) {
        let key = timeline.record_key(&location.prefix);
        match location.store.get(&key, 0..MAX_RECORD_BYTES).await {
            Ok(bytes) => timeline.record = serde_json::from_slice(&bytes).ok(),
            // A record is never rewritten, so a lifecycle rule reaches it while its timeline is still in use.
            Err(error) if error.is_unretrievable() => {}
            Err(error) => return Err(error),
        }
    }
    let uploads = listed
        .iter()
        .filter_map(|it| Some((it.key.as_str(), it.uploaded?)));
    let listing = listing.with_timelines(timelines);
    Ok(
        encrypted::recover_timelines(location.store.as_ref(), listing)
            .await
            .with_upload_times(&uploads.collect()),
    )
}

/// A store configuration with its credentials loaded. Equal values access the same objects with the same credentials.
#[derive(Clone, Debug, PartialEq, Eq)]
enum ResolvedStore {
    Local(PathBuf),
    Remote(Box<Site>),
}

impl StoreFlags {
    fn find(&self, env: &Env) -> Result<ResolvedStore, OpenError> {
        let flag = self.store_role.flags();
        let provider = self.provider.ok_or(OpenError::NoProvider(flag))?;
        let variable = format!("{}STORAGE_CONTAINER", self.store_role.variables());
        let given = Some(self.container.as_str()).filter(|it| !it.is_empty());
        let container = given.or_else(|| env.get(&variable));
        let endpoint = Some(self.endpoint.clone()).filter(|it| !it.is_empty());
        let store_role = self.store_role;
        let kms_key = Some(self.kms_key.clone()).filter(|it| !it.is_empty());
        if kms_key.is_some() && provider != Provider::S3 {
            return Err(OpenError::KmsKey(flag));
        }
        let account = match provider {
            Provider::Local => {
                let container = container.unwrap_or("default.bkp");
                if container.starts_with('/') {
                    return Ok(ResolvedStore::Local(container.into()));
                }
                let home = env.get("HOME").ok_or_else(|| OpenError::NoHome {
                    flag,
                    container: container.to_owned(),
                })?;
                return Ok(ResolvedStore::Local(Path::new(home).join(container)));
            }
            Provider::S3 => S3Account::s3(env, store_role).map(|it| Account::S3(it.into())),
            Provider::Ecs => S3Account::ecs(env).map(|it| Account::S3(it.into())),
            Provider::Ocs => S3Account::ocs(env, store_role).map(|it| Account::S3(it.into())),
            Provider::Abs => AbsAccount::read(env, store_role).map(Account::Abs),
            Provider::Gcs => {
                GcsAccount::read(env, store_role, endpoint.as_deref()).map(Account::Gcs)
            }
            Provider::Swift => SwiftAccount::read(env, store_role).map(Account::Swift),
            Provider::Oss => OssAccount::read(env, store_role).map(Account::Oss),
        };
        let mut account = account.map_err(|error| OpenError::Credentials { provider, error })?;
        if let Account::S3(s3) = &mut account {
            if kms_key.is_some() && s3.sse.is_some() {
                return Err(OpenError::KmsKey(flag));
            }
            s3.kms_key = kms_key;
        }
        let overridden = match provider {
            Provider::S3 | Provider::Abs => endpoint,
            // The GCS override is already part of the account.
            Provider::Gcs
            | Provider::Local
            | Provider::Ecs
            | Provider::Ocs
            | Provider::Swift
            | Provider::Oss => None,
        };
        let container = container.ok_or(OpenError::NoContainer { flag, variable })?;
        Ok(ResolvedStore::Remote(Box::new(Site {
            account,
            container: container.to_owned(),
            endpoint: overridden,
        })))
    }

    /// Opens the store. Sends no request, so connection errors appear on first use.
    pub fn open(&self, env: &Env) -> Result<Location, OpenError> {
        self.open_with(env, Timeouts::default())
    }

    /// Opens the store with custom timeouts.
    pub fn open_with(&self, env: &Env, timeouts: Timeouts) -> Result<Location, OpenError> {
        self.keys.as_ref().map(Keys::current).transpose()?;
        let location = self.open_found(&self.find(env)?, env, timeouts)?;
        Ok(location.with_keys(self.keys.as_ref()))
    }

    fn open_found(
        &self,
        found: &ResolvedStore,
        env: &Env,
        timeouts: Timeouts,
    ) -> Result<Location, OpenError> {
        let flag = self.store_role.flags();
        let provider = self.provider.ok_or(OpenError::NoProvider(flag))?;
        let mut prefix = Prefix::parse(&self.prefix)?;
        if self.min_chunk < SMALLEST_PART {
            return Err(OpenError::SmallChunks {
                flag,
                bytes: self.min_chunk,
            });
        }
        let (store, address): (Arc<dyn Store>, String) = match found {
            ResolvedStore::Local(path) if let Ok(file) = OneFile::open(path) => {
                return Ok(Location::one_file(file, path));
            }
            ResolvedStore::Local(root) => {
                let (root, above) = above_v2(root, &prefix);
                prefix = above;
                let address = root.display().to_string();
                (Arc::new(Local::new(root)), address)
            }
            ResolvedStore::Remote(site) => {
                if self.prefix.starts_with('/') {
                    return Err(OpenError::AbsolutePrefix {
                        flag,
                        prefix: self.prefix.clone(),
                    });
                }
                let limits = Limits {
                    min_part: self.min_chunk,
                    parallel: self.parallel,
                    parts: site.max_parts(),
                };
                let store = connect(site, env, timeouts, limits);
                let store = store.map_err(|error| OpenError::Site { provider, error })?;
                (store, site.address())
            }
        };
        Ok(Location {
            store,
            prefix,
            address,
        })
    }
}

#[cfg(not(feature = "full"))]
fn connect(_: &Site, _: &Env, _: Timeouts, _: Limits) -> Result<Arc<dyn Store>, SiteError> {
    Err(SiteError::NotBuilt)
}

/// Returns the parent if the path is a `v2/` directory with snapshots, which users often specify by mistake.
fn above_v2(root: &Path, prefix: &Prefix) -> (PathBuf, Prefix) {
    let given = || (root.to_owned(), prefix.clone());
    let path = root.join(prefix.to_list().trim_matches('/'));
    let is_snapshot = |entry: std::io::Result<std::fs::DirEntry>| {
        entry.is_ok_and(|it| Name::parse(&it.file_name().to_string_lossy()).is_ok())
    };
    let holds = || std::fs::read_dir(&path).is_ok_and(|mut entries| entries.any(is_snapshot));
    if !path.ends_with("v2") || path.join("v2").exists() || !holds() {
        return given();
    }
    match (prefix.above_v2(), root.parent()) {
        (Some(above), _) => (root.to_owned(), above),
        (None, Some(parent)) => (parent.to_owned(), prefix.clone()),
        (None, None) => given(),
    }
}

/// A store whose credentials can be rotated at runtime.
#[derive(Debug)]
pub(crate) struct Reopening {
    flags: StoreFlags,
    env: Env,
    found: ResolvedStore,
    location: Location,
}

impl Reopening {
    pub(crate) fn open(flags: StoreFlags, env: Env) -> Result<Self, OpenError> {
        let found = flags.find(&env)?;
        let location = flags.open_found(&found, &env, Timeouts::default())?;
        Ok(Self {
            flags,
            env,
            found,
            location,
        })
    }

    /// Returns the store, reopened if the credentials have changed. The files are small, so their content is compared
    /// instead of their timestamps. After an error, the previous client is kept.
    pub(crate) fn current(&mut self) -> Result<Location, OpenError> {
        let found = self.flags.find(&self.env)?;
        if found != self.found {
            self.location = self
                .flags
                .open_found(&found, &self.env, Timeouts::default())?;
            self.found = found;
        }
        Ok(self.location.clone())
    }
}
