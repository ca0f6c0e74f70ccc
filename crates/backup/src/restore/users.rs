//! Reads the users and roles for a restore. `druid_backup_core::restorable` selects among them.

use druid_backup_core::auth::{AuthState, AuthTables, StoredUsers, UserNames};
use druid_backup_core::database::member_ids;
use druid_backup_core::listing::Object;
use druid_backup_core::names::Key;
use druid_backup_core::origin::Origin;
use druid_backup_core::restorable::{
    BackedUpUsers, DataLoss, FoundUsers, UserSelection, disabled_authentication,
    later_full_snapshots,
};
use druid_common::files::read_at::FileAt;
use druid_etcd::data_dir::DataDir;
use druid_etcd_format::Revision;
use druid_etcd_format::scan::scan_summary;

use super::base::{Base, BaseDownload};
use super::evidence::Unreadable;
use super::progress::Observer;
use super::read::ReadError;
use super::source::{RestoreSource, Users};

const MAX_READ_ATTEMPTS: usize = 3;

/// The users and roles of a new database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoredUsers {
    /// The full snapshot that has them, or `None` if they come from the replaced data.
    pub snapshot: Option<Key>,
    /// The revision of that snapshot or data.
    pub revision: Revision,
    /// `None` if corruption hides the state.
    pub state: Option<AuthState>,
    pub names: Option<UserNames>,
    /// Set if newer users are known to exist.
    pub lost: Option<DataLoss>,
}

impl RestoredUsers {
    fn of_base(key: &Key, base: &Base) -> Self {
        let users = StoredUsers::of_database(base.database()).ok();
        Self {
            snapshot: Some(key.clone()),
            revision: base.holds,
            state: AuthState::of_database(base.database()).ok(),
            names: users.map(UserNames::from),
            lost: None,
        }
    }

    fn of_tables(snapshot: Option<Key>, revision: Revision, tables: &AuthTables) -> Self {
        Self {
            snapshot,
            revision,
            state: Some(tables.state),
            names: Some(tables.names.clone()),
            lost: None,
        }
    }
}

/// Returns the users for a cluster of `members` members, and their rows unless they are those of the base.
pub(super) fn select(
    source: &RestoreSource<'_>,
    base_key: &Key,
    base: &Base,
    members: usize,
    progress: &dyn Observer,
) -> Result<(RestoredUsers, Option<AuthTables>), Unreadable> {
    match source.users {
        Users::OfBase => Ok((RestoredUsers::of_base(base_key, base), None)),
        Users::Omitted => Ok((
            RestoredUsers::of_base(base_key, base),
            Some(AuthTables::empty()),
        )),
        Users::Newest { replaced } => {
            select_newest(source, base_key, base, replaced, members, progress)
        }
        Users::OfNamedBase { replaced } => {
            let mut users = RestoredUsers::of_base(base_key, base);
            if !users.state.is_some_and(AuthState::is_enabled) {
                // The newest users are only compared, so the replaced data counts as for a single member.
                let (newest, _) = select_newest(source, base_key, base, replaced, 1, progress)?;
                users.lost = disabled_authentication(base_key, users.state, newest.state);
            }
            Ok((users, None))
        }
    }
}

fn select_newest(
    source: &RestoreSource<'_>,
    base_key: &Key,
    base: &Base,
    replaced: Option<&DataDir>,
    members: usize,
    progress: &dyn Observer,
) -> Result<(RestoredUsers, Option<AuthTables>), Unreadable> {
    let replaced = replaced.and_then(users_in);
    let later = read_later_snapshots(source, base_key, progress)?;
    let (snapshot, users, tables) = match later.readable {
        Some((key, tables)) => {
            let users = RestoredUsers::of_tables(Some(key.clone()), key.name.last(), &tables);
            (key, users, Some(tables))
        }
        None => (
            base_key.clone(),
            RestoredUsers::of_base(base_key, base),
            None,
        ),
    };
    let backed_up = BackedUpUsers {
        snapshot,
        state: users.state,
        unreadable: later.unreadable,
        members: member_ids(base.database()).unwrap_or_default(),
    };

    Ok(match backed_up.select(replaced.as_ref(), members) {
        UserSelection::Replaced(found) => (
            RestoredUsers::of_tables(None, found.revision, &found.tables),
            Some(found.tables.clone()),
        ),
        UserSelection::Backup(lost) => (RestoredUsers { lost, ..users }, tables),
    })
}

/// What the full snapshots after the base have.
#[derive(Default)]
struct LaterUsers {
    readable: Option<(Key, AuthTables)>,
    /// See [`BackedUpUsers::unreadable`].
    unreadable: Option<(Key, AuthState)>,
}

/// Reads the snapshots, newest first, until one has readable users. Corruption in the keys of a snapshot does not matter.
fn read_later_snapshots(
    source: &RestoreSource<'_>,
    base: &Key,
    progress: &dyn Observer,
) -> Result<LaterUsers, Unreadable> {
    let mut later = LaterUsers::default();

    for snapshot in later_full_snapshots(source.listing, base) {
        let key = snapshot.key.clone();
        match read_users(source, &snapshot, progress) {
            Ok((_, Some(tables))) => {
                later.readable = Some((key, tables));
                break;
            }
            Ok((state, None)) => {
                later.unreadable.get_or_insert((key, state));
            }
            // Nothing shows that these users differ, so the snapshot must not block a restore that does not need it.
            Err(error) if is_permanent(&error) => progress.warn(&format!(
                "cannot read the users and roles of {key} ({error}); if it is the first with a changed password or with \
                 authentication enabled, repeat that change"
            )),
            Err(error) => return Err(Box::new((key, error))),
        }
    }
    Ok(later)
}

fn read_users(
    source: &RestoreSource<'_>,
    object: &Object,
    progress: &dyn Observer,
) -> Result<(AuthState, Option<AuthTables>), ReadError> {
    let download = BaseDownload {
        runtime: source.runtime,
        location: source.location,
        object,
        directory: source.spool,
        progress,
    };
    let scanned = download.scan_outline(None)?;
    Ok((scanned.auth()?, scanned.auth_tables()))
}

fn is_permanent(error: &ReadError) -> bool {
    match error {
        ReadError::Damaged(_) => true,
        ReadError::Store(error) => error.affects_only_object(),
        ReadError::Spool(_) => false,
    }
}

/// Returns the users in a data directory, if they are readable. Safe while etcd runs.
pub fn users_in(dir: &DataDir) -> Option<FoundUsers> {
    // etcd can reuse a page while it is read, so two reads must agree.
    (0..MAX_READ_ATTEMPTS).find_map(|_| {
        let first = read_data_dir(dir)?;
        (first.tables == read_data_dir(dir)?.tables).then_some(first)
    })
}

fn read_data_dir(dir: &DataDir) -> Option<FoundUsers> {
    let database = FileAt::open(&dir.database()).ok()?;
    Some(FoundUsers {
        tables: AuthTables::of_database(&database)?,
        revision: scan_summary(&database).ok()?.database.revision,
        members: member_ids(&database).ok()?,
        is_restored: Origin::of_database(&database).ok()?.is_some(),
    })
}
