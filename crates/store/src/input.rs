//! Opens and lists `STORE` for the commands that only read. Besides a backup store, they accept a single snapshot: a
//! file, a pipe, or one object in a bucket. The commands that query keys also accept a member's database.

use std::fs::File;
use std::io::{self, IsTerminal as _};
use std::os::unix::fs::FileTypeExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use druid_backup_core::listing::Listing;
use druid_backup_core::names::Key;
use tokio::runtime::Handle;

use super::flags::{Provider, StoreFlags};
use super::location::Location;
use super::one_file::{NoSnapshot, OneFile};
use super::read::ObjectReader;
use super::selection::{StoreSelection, StoreSelectionError, file_path};
use super::{ErrorKind, StoreError};
use crate::encryption::Keys;

#[derive(Debug)]
pub struct Input {
    pub location: Location,
    pub listing: Listing,
    pub naming: Naming,
    /// Set if a single snapshot is too corrupt to reveal its revision. The listing then has a placeholder.
    pub damage: Option<StoreSelectionError>,
}

/// Maps the synthetic key of a single snapshot to the name that the user specified.
#[derive(Clone, Debug, Default)]
pub struct Naming(Option<(Key, String)>);

impl Naming {
    /// Returns the name of the single snapshot, or `None` for a backup store.
    pub fn file(&self) -> Option<&str> {
        self.0.as_ref().map(|(_, file)| file.as_str())
    }

    /// Replaces the synthetic key in a message.
    pub fn apply(&self, text: &str) -> String {
        let Some((key, file)) = &self.0 else {
            return text.to_owned();
        };
        let name = key.name.to_string();
        let text = if file.ends_with(&name) {
            text.replace(file, &name)
        } else {
            text.to_owned()
        };
        text.replace(&key.to_string(), &name).replace(&name, file)
    }
}

/// What is done to a single snapshot before it is listed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Preparation {
    /// A compressed file is listed at revision 1, which saves decompressing it twice.
    None,
    FindRevision,
    /// Also accepts a copy of a member's database, which has no checksum.
    AddChecksum,
    /// Finds the revision, and also accepts a member's database or data directory, but no truncated snapshot.
    Query,
}

/// The source of a single snapshot.
enum Single {
    Stdin,
    Path(PathBuf),
    Object(ObjectReader),
}

impl StoreSelection {
    /// Opens and lists the input. A single snapshot may need space in `temporary`.
    pub async fn read(&self, temporary: &Path) -> Result<Input, StoreSelectionError> {
        self.read_with(temporary, Preparation::FindRevision).await
    }

    pub async fn read_with(
        &self,
        temporary: &Path,
        preparation: Preparation,
    ) -> Result<Input, StoreSelectionError> {
        self.warn_unused();
        self.warn_upload_flags(temporary);
        if self.is_pipe() {
            return Single::Stdin
                .list("standard input", self.keys(), temporary, preparation)
                .await;
        }
        let flags = self.flags()?;
        if let Some(path) = file_path(&flags) {
            let name = self.spelled().unwrap_or(&flags.container);
            return Single::Path(path.to_owned())
                .list(name, self.keys(), temporary, preparation)
                .await;
        }
        if preparation == Preparation::Query
            && let Some(path) = database_in_data_directory(&flags)
        {
            let name = path.display().to_string();
            return Single::Path(path)
                .list(&name, self.keys(), temporary, preparation)
                .await;
        }

        let location = self.open()?;
        let listing = location.listing().await;
        let may_be_object = match &listing {
            Ok(listing) => listing.all_snapshots().next().is_none(),
            Err(error) => is_rejection(error),
        };
        if may_be_object && let Some(object) = open_object(&location, &flags.prefix).await? {
            let url = format!("{}/{}", location.address, flags.prefix);
            let name = self.spelled().unwrap_or(&url);
            return Single::Object(object)
                .list(name, location.store.keys().cloned(), temporary, preparation)
                .await;
        }
        let listing = listing?;
        // The manifest is only advice, so an unreadable one does not prevent a restore.
        let manifest = location.copy_manifest(&listing).await.unwrap_or_default();
        if let Some(name) = manifest.missing_end(listing.all_snapshots().map(|it| &it.key.name)) {
            druid_common::output::eprint_line(format_args!(
                "druid: warning: a copy to this store has not finished, and {name} is missing; repeat the copy"
            ));
        }
        Ok(Input {
            listing,
            location,
            naming: Naming::default(),
            damage: None,
        })
    }
}

impl Input {
    /// Opens one snapshot file below the prefix of a store. A download needs space in `temporary`.
    pub async fn of_file(
        flags: &StoreFlags,
        store: &Location,
        path: &str,
        temporary: &Path,
    ) -> Result<Self, StoreSelectionError> {
        let key = store.prefix.to_list() + path.trim_start_matches('/');
        // A file on a PVC is read in place, because the data volume may have no space for a copy.
        let single = if flags.provider == Some(Provider::Local) {
            Single::Path(Path::new(&store.address).join(key.trim_start_matches('/')))
        } else {
            Single::Object(ObjectReader::open(
                &Handle::current(),
                Arc::clone(&store.store),
                key,
                None,
            ))
        };
        let mut input = single
            .list(
                path,
                store.store.keys().cloned(),
                temporary,
                Preparation::FindRevision,
            )
            .await?;
        input.damage.take().map_or(Ok(input), Err)
    }
}

/// Returns the path of the database, if the flags name a member's data directory instead of a backup store.
fn database_in_data_directory(flags: &StoreFlags) -> Option<PathBuf> {
    let directory = Path::new(&flags.container);
    let is_path = flags.provider == Some(Provider::Local)
        && directory.is_absolute()
        && flags.prefix.is_empty();
    if !is_path || directory.join("v2").exists() {
        return None;
    }

    let database = directory.join("member/snap/db");
    database.is_file().then_some(database)
}

/// Returns whether the store rejected only this request. Credentials may cover either an object or the keys below it.
fn is_rejection(error: &StoreError) -> bool {
    matches!(
        error.kind,
        ErrorKind::Denied(_)
            | ErrorKind::NotFound
            | ErrorKind::Other(_)
            | ErrorKind::Rejected(_)
            | ErrorKind::Unsupported(_)
    )
}

/// Starts to download the object, if it exists.
async fn open_object(location: &Location, key: &str) -> Result<Option<ObjectReader>, StoreError> {
    let found = match location.store.head(key).await {
        Err(error) if is_rejection(&error) => None,
        found => found?,
    };
    // Some providers represent a directory as an empty object.
    let found = found.filter(|it| it.bytes != Some(0));
    let store = Arc::clone(&location.store);
    Ok(found.map(|it| ObjectReader::open(&Handle::current(), store, it.key, it.bytes)))
}

impl Single {
    async fn list(
        self,
        name: &str,
        keys: Option<Keys>,
        temporary: &Path,
        preparation: Preparation,
    ) -> Result<Input, StoreSelectionError> {
        let (origin, temporary) = (name.to_owned(), temporary.to_owned());
        let work = tokio::task::spawn_blocking(move || {
            let mut file = self.open(&origin, keys.as_ref(), &temporary)?;
            match preparation {
                Preparation::None => Ok((file, None)),
                Preparation::AddChecksum => Ok((file.or_copied(&temporary)?, None)),
                Preparation::Query => Ok((file.or_member_database(&temporary)?, None)),
                Preparation::FindRevision => match file.find_revision(&temporary) {
                    Err(damage @ NoSnapshot::Damaged(_)) => Ok((file, Some(damage))),
                    found => found.map(|()| (file, None)),
                },
            }
        });
        let refused = |why| StoreSelectionError::NoSnapshot {
            path: name.to_owned(),
            why,
        };
        let opened = work
            .await
            .unwrap_or_else(|died| Err(NoSnapshot::Unreadable(died.to_string())));
        let (file, damage) = opened.map_err(refused)?;
        if preparation == Preparation::Query && file.is_member_database() {
            druid_common::output::eprint_line(format_args!(
                "druid: warning: {name} is a member's database: the WAL may hold later writes, and no checksum protects \
                 the values"
            ));
        }

        let naming = Naming(Some((file.key(), name.to_owned())));
        let location = Location::one_file(file, Path::new(name));
        Ok(Input {
            listing: location.listing().await?,
            location,
            naming,
            damage: damage.map(refused),
        })
    }

    fn open(
        self,
        origin: &str,
        keys: Option<&Keys>,
        temporary: &Path,
    ) -> Result<OneFile, NoSnapshot> {
        match self {
            Self::Stdin if io::stdin().is_terminal() => Err(NoSnapshot::Terminal),
            Self::Stdin => OneFile::receive(io::stdin().lock(), origin, keys, temporary),
            Self::Path(path) if path.metadata().is_ok_and(|it| it.file_type().is_fifo()) => {
                OneFile::receive(File::open(path)?, origin, keys, temporary)
            }
            Self::Path(path) => OneFile::open_with(&path, keys, temporary),
            Self::Object(object) => OneFile::receive(object, origin, keys, temporary),
        }
    }
}
