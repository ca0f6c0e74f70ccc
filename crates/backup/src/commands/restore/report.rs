//! The result of `druid restore`, as text and as JSON.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use druid_backup_core::origin::Origin;
use druid_backup_core::raft_index::is_raised;
use druid_backup_core::timeline::{REVISION_BUMP, TimelineId};
use druid_store::input::Input;
use druid_util::lines::Lines;
use druid_util::units;
use jiff::Timestamp;
use serde::Serialize;

use super::args::{Args, DEFAULT_CLUSTER_TOKEN};
use super::members::{CommandLine, commands_for_others, member_list};
use crate::restore::data_dir::Restored;
use crate::restore::database::Replayed;

/// The JSON output.
#[derive(Serialize)]
pub(super) struct Report {
    /// The revision at which etcd starts, after any bump.
    revision: i64,
    /// The last revision that was taken from the backup.
    restored_revision: i64,
    /// The raft index at which etcd starts.
    raft_index: u64,
    /// The members of the new cluster, as `NAME=PEER_URL` pairs.
    initial_cluster: String,
    /// In hexadecimal. Members form a cluster only if it is the same.
    cluster_id: String,
    /// The commands that restore the other members with the same data.
    other_members: Vec<String>,
    timeline: Option<TimelineId>,
    /// When the restored revision was backed up.
    before: Option<Timestamp>,
    /// When the next revision was backed up.
    after: Option<Timestamp>,
    /// The `--bump-revision` to use. Absent if a bump has already cleared the store.
    advised_bump: Option<i64>,
    /// The revision of the full snapshot or the replaced data from which users and roles come.
    users_and_roles_revision: i64,
    /// That full snapshot. Absent for the replaced data.
    users_and_roles_snapshot: Option<String>,
    /// The single snapshot, as the user specified it.
    file: Option<String>,
    base: String,
    deltas: usize,
    /// The corrupt snapshots that the restore has skipped, each with the reason.
    skipped_snapshots: BTreeMap<String, String>,
    rows: u64,
    events: u64,
    skipped_events: u64,
    leases_added: u64,
    bytes: u64,
    pub(super) milliseconds: u64,
    data_dir: PathBuf,
    moved_aside: Option<PathBuf>,
    wal_dir: Option<PathBuf>,
    wal_moved_aside: Option<PathBuf>,
    lost: Option<String>,
    alarms: Vec<String>,
    warnings: Vec<String>,
    /// The warnings that the restore has not logged already.
    #[serde(skip)]
    pub(super) unlogged_warnings: Vec<String>,
}

/// Deltas that add less than this, or less than a tenth of the full snapshot, cause no warning.
const LARGE_HISTORY_BYTES: u64 = 8 << 20;

fn warnings(args: &Args, replayed: &Replayed) -> Vec<String> {
    let mut warnings = Vec::from_iter(replayed.time_warning.as_ref().map(ToString::to_string));
    let (report, base) = (&replayed.report, replayed.base.bytes_in_use);
    let added = replayed.bytes.saturating_sub(base);
    if report.revision == replayed.point.revision && added > LARGE_HISTORY_BYTES.max(base / 10) {
        warnings.push(format!(
            "the delta snapshots added {} of history, so the database of {} may exceed etcd's quota; without \
             --bump-revision 0, a restore keeps only the latest version of each key",
            units::bytes(added),
            units::bytes(replayed.bytes)
        ));
    }
    if report.leases_guessed > 0 {
        warnings.push(format!(
            "the snapshots do not record the TTL of {}, so --lease-ttl applies (default: one hour)",
            units::counted(report.leases_guessed, "lease")
        ));
    }
    if replayed.origin.is_some_and(Origin::is_repeatable) {
        warnings.push(repeated_restore_warning(&args.initial_cluster_token));
    }
    warnings
}

/// Only the user knows whether a specified token is new, so the warning about such a token is conditional.
fn repeated_restore_warning(token: &str) -> String {
    const SET_RAFT_INDEX: &str =
        "restore every member with the same --raft-index, such as the output of `date +%s000000`";

    if token == DEFAULT_CLUSTER_TOKEN {
        format!(
            "backups cannot tell this restore from an earlier one of the same snapshot with the token {token:?}, and would \
             then not keep the abandoned writes; use a new --initial-cluster-token, or {SET_RAFT_INDEX}"
        )
    } else {
        format!(
            "if the token {token:?} was used before, backups cannot tell this restore from an earlier one of the same \
             snapshot, and would not keep the abandoned writes; in that case, {SET_RAFT_INDEX}"
        )
    }
}

/// Returns the user's command with everything that a later snapshot or a later time could change.
fn exact_command(replayed: &Replayed, is_store: bool) -> CommandLine {
    let point = &replayed.point;
    let bump = replayed.report.revision.get() - point.revision.get();
    let command = CommandLine::of_process().with("--bump-revision", bump);
    if !is_store {
        return command;
    }
    command
        .without("--to-time")
        .with("--timeline", point.timeline)
        .with("--to-revision", point.revision)
}

impl Report {
    pub(super) fn new(
        args: &Args,
        input: &Input,
        restored: &Restored,
        wal_moved_aside: Option<PathBuf>,
    ) -> Self {
        let Restored {
            identity, replayed, ..
        } = restored;
        let (point, report) = (&replayed.point, &replayed.report);
        let safe = input
            .listing
            .timelines()
            .bumped_revision(point.revision)
            .get();
        let clears_store = report.revision.get() > safe - REVISION_BUMP;
        // A single snapshot has no timeline, and only the modification time of its file.
        let is_store = input.naming.file().is_none();
        Self {
            revision: report.revision.get(),
            restored_revision: point.revision.get(),
            raft_index: replayed.raft_index,
            initial_cluster: member_list(identity.cluster().members()),
            cluster_id: identity.cluster().id().to_string(),
            other_members: commands_for_others(
                identity,
                &args.data_dir,
                &exact_command(replayed, is_store),
            ),
            timeline: is_store.then_some(point.timeline),
            before: point.before.filter(|_| is_store),
            after: point.after.filter(|_| is_store),
            advised_bump: (!clears_store).then_some(safe - point.revision.get()),
            users_and_roles_revision: replayed.users.revision.get(),
            users_and_roles_snapshot: replayed.users.snapshot.as_ref().map(ToString::to_string),
            file: input.naming.file().map(str::to_owned),
            base: replayed.chain.base.key.to_string(),
            deltas: replayed.chain.deltas.len(),
            skipped_snapshots: replayed
                .corrupt
                .iter()
                .map(|(key, why)| (key.to_string(), why.clone()))
                .collect(),
            rows: replayed.rows,
            events: report.events,
            skipped_events: report.skipped,
            leases_added: report.leases_added,
            bytes: replayed.bytes,
            milliseconds: 0,
            data_dir: args.data_dir.clone(),
            moved_aside: restored.aside.clone(),
            wal_dir: args.wal_dir().map(Path::to_owned),
            wal_moved_aside,
            lost: replayed.accepted_loss(),
            alarms: report.alarms.iter().map(|it| format!("{it:?}")).collect(),
            warnings: [
                Vec::from_iter(replayed.base_warning()),
                warnings(args, replayed),
                restored.announced.clone(),
            ]
            .concat(),
            unlogged_warnings: warnings(args, replayed),
        }
    }

    /// Adds the warnings of other modules, such as the one about unreadable tags.
    pub(super) fn add_logged_warnings(&mut self, logged: Vec<String>) {
        for warning in logged {
            if !self.warnings.contains(&warning) {
                self.warnings.push(warning);
            }
        }
    }

    pub(super) fn text(&self) -> Lines {
        let mut text = Lines::default();
        let base = self.base.rsplit('/').next().unwrap_or(&self.base);
        text.add(format_args!(
            "Restored revision {} into {}: {} and {}, {}, {}, {}.",
            self.restored_revision,
            self.data_dir.display(),
            self.file.as_deref().unwrap_or(base),
            units::counted(self.deltas as u64, "delta"),
            units::counted(self.events, "event"),
            units::bytes(self.bytes),
            units::duration(self.milliseconds),
        ));
        self.describe_point(&mut text);
        for (what, aside) in [
            ("data directory", &self.moved_aside),
            ("WAL", &self.wal_moved_aside),
        ] {
            if let Some(aside) = aside {
                text.add(format_args!(
                    "Moved the previous {what} to {}.",
                    aside.display()
                ));
            }
        }
        if self.leases_added > 0 {
            let leases = units::counted(self.leases_added, "lease");
            text.add(format_args!(
                "Recreated {leases} that the full snapshot lacks, so the attached keys will expire."
            ));
        }
        let source_of_users = match &self.users_and_roles_snapshot {
            Some(snapshot) if *snapshot == self.base => "full snapshot",
            Some(_) => "newest full snapshot",
            None => "replaced data directory",
        };
        text.add(format_args!(
            "Users and roles are those of the {source_of_users} (revision {}).",
            self.users_and_roles_revision
        ));
        // etcd does not count a snapshot from the leader as applied. From 3.6 on, a new member then rejects its own
        // registration if the index is high, until it has applied a later entry.
        if is_raised(self.raft_index) {
            text.add(
                "On etcd 3.6 and later, a member that joins this cluster may not start until the next write; if it waits, write any key.",
            );
        }
        self.describe_bump(&mut text);
        for alarm in &self.alarms {
            text.add(format_args!(
                "warning: the backup was taken while an alarm was active: {alarm}"
            ));
        }
        if let Some(lost) = &self.lost {
            text.add(format_args!("DATA LOSS (accepted): {lost}"));
        }
        if !self.other_members.is_empty() {
            text.add(
                "Restore each other member that does not have this cluster ID yet, on its machine:",
            );
        }
        for command in &self.other_members {
            text.add(format_args!("  {command}"));
        }
        text
    }

    fn describe_point(&self, text: &mut Lines) {
        if let Some(timeline) = self.timeline {
            text.add(format_args!("  Timeline:              {timeline}"));
        }
        text.add(format_args!("  Cluster ID:            {}", self.cluster_id));
        text.add(format_args!("  Raft index:            {}", self.raft_index));
        text.add(format_args!(
            "  Members:               {}",
            self.initial_cluster
        ));
        if let Some(before) = self.before {
            text.add(format_args!(
                "  Last restored change:  backed up at {before}"
            ));
        }
        if let Some(after) = self.after {
            text.add(format_args!(
                "  First omitted change:  backed up at {after}"
            ));
        }
    }

    fn describe_bump(&self, text: &mut Lines) {
        if self.revision > self.restored_revision {
            text.add(format_args!(
                "Bumped the revision to {} and marked it compacted.",
                self.revision
            ));
        }
        if let Some(amount) = self.advised_bump {
            text.add(format_args!(
                "etcd will reuse the revisions after {}, so existing watchers such as kube-apiserver can miss changes.",
                self.revision
            ));
            text.add(format_args!(
                "To prevent that, restore every member with --bump-revision {amount}."
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_cluster_token_is_advised_only_instead_of_the_default() {
        for (token, is_advised) in [("etcd-cluster", true), ("restore-1", false)] {
            let warning = repeated_restore_warning(token);

            assert_eq!(
                warning.contains("--initial-cluster-token"),
                is_advised,
                "{warning}"
            );
            assert!(
                warning.contains(token) && warning.contains("--raft-index"),
                "{warning}"
            );
        }
    }
}
