//! Compares a restore with the data that it replaces. That data is often missing or corrupt, which never fails a restore.

use druid_backup_core::auth::{AuthLoss, AuthTables};
use druid_backup_core::database::member_ids;
use druid_backup_core::origin::Origin;
use druid_backup_core::raft_index::is_raised;
use druid_backup_core::restorable::FoundUsers;
use druid_common::files::read_at::FileAt;
use druid_etcd::data_dir::DataDir;
use druid_etcd_format::scan::scan_summary;

use super::database::Replayed;
use super::progress::Observer;

const MAX_READ_ATTEMPTS: usize = 3;

/// Returns the users in a data directory, if they are readable. Safe while etcd runs.
pub fn users(dir: &DataDir) -> Option<FoundUsers> {
    // etcd can reuse a page while it is read, so two reads must agree.
    (0..MAX_READ_ATTEMPTS).find_map(|_| {
        let first = read_users(dir)?;
        (first.tables == read_users(dir)?.tables).then_some(first)
    })
}

fn read_users(dir: &DataDir) -> Option<FoundUsers> {
    let database = FileAt::open(&dir.database()).ok()?;
    Some(FoundUsers {
        tables: AuthTables::of_database(&database)?,
        revision: scan_summary(&database).ok()?.database.revision,
        members: member_ids(&database).ok()?,
        is_restored: Origin::of_database(&database).ok()?.is_some(),
    })
}

/// Logs and returns the effects on authentication that replacing `dir` will have.
pub(super) fn announce(dir: &DataDir, replayed: &Replayed, progress: &dyn Observer) -> Vec<String> {
    let warnings: Vec<_> = [dropped_users(dir, replayed), hanging_tokens(replayed)]
        .into_iter()
        .flatten()
        .collect();

    for warning in &warnings {
        progress.warn(warning);
    }
    warnings
}

fn dropped_users(dir: &DataDir, replayed: &Replayed) -> Option<String> {
    let loss = AuthLoss::between(&users(dir)?.tables.names, replayed.users.names.as_ref()?)?;
    Some(match loss.dropped_users.as_slice() {
        [] => loss.to_string(),
        names => format!("{loss} (dropped: {})", names.join(", ")),
    })
}

fn hanging_tokens(replayed: &Replayed) -> Option<String> {
    let index = replayed.raft_index;
    if !replayed.users.state?.is_enabled() || is_raised(index) {
        return None;
    }
    Some(format!(
        "authentication is enabled and the restored cluster starts at raft index {index}, so requests with an earlier \
         simple token can hang; restart the clients that log in with a password, or restore every member with the same \
         --raft-index, such as the output of `date +%s000000`"
    ))
}
