//! Compares a restore with the data that it replaces. That data is often missing or corrupt, which never fails a restore.

use druid_common::files::read_at::FileAt;
use druid_core::backup::auth::{AuthLoss, StoredUsers, UserNames};
use druid_core::backup::database::consistent_index;
use druid_etcd::data_dir::DataDir;

use super::database::Replayed;
use super::progress::Observer;

const MAX_READ_ATTEMPTS: usize = 3;

/// Returns the users in a data directory, if they are readable. Safe while etcd runs.
pub fn users(dir: &DataDir) -> Option<UserNames> {
    let read = || StoredUsers::of_database(&FileAt::open(&dir.database()).ok()?).ok();

    // etcd can reuse a page while it is read, so two reads must agree.
    (0..MAX_READ_ATTEMPTS).find_map(|_| {
        let first = read()?;
        (first == read()?).then(|| first.into())
    })
}

/// Logs and returns the effects on authentication that replacing `dir` will have.
pub(super) fn announce(dir: &DataDir, replayed: &Replayed, progress: &dyn Observer) -> Vec<String> {
    let mut warnings = Vec::new();
    let (Some(current), Some(restored)) = (users(dir), &replayed.users) else {
        return warnings;
    };

    if let Some(loss) = AuthLoss::between(&current, restored) {
        warnings.push(match loss.dropped_users.as_slice() {
            [] => loss.to_string(),
            names => format!("{loss} (dropped: {})", names.join(", ")),
        });
    }

    if current.is_enabled
        && let Ok(database) = FileAt::open(&dir.database())
        && let Ok(reached) = consistent_index(&database)
        && reached > replayed.raft_index
    {
        let warning = format!(
            "the restored cluster starts at raft index {}, but the replaced data had reached {reached}, so requests with \
             its simple tokens can hang; restart the clients, or restore every member with a much higher --raft-index",
            replayed.raft_index
        );
        warnings.push(warning);
    }

    for warning in &warnings {
        progress.warn(warning);
    }
    warnings
}
