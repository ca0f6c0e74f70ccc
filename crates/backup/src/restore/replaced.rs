//! Compares a restore with the data that it replaces. That data is often missing or corrupt, which never fails a restore.

use druid_backup_core::auth::AuthLoss;
use druid_backup_core::raft_index::is_raised;
use druid_etcd::data_dir::DataDir;

use super::database::Replayed;
use super::progress::Observer;
use super::users::users_in;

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
    let loss = AuthLoss::between(&users_in(dir)?.tables.names, replayed.users.names.as_ref()?)?;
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
