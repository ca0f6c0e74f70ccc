//! Arranges `druid --help` by job, and hides the flags that do not apply to a command.

use clap::Command;
use druid_common::help::{CommandGroup, with_groups};
use druid_store::selection::hide_upload_flags;

const GROUPS: &[CommandGroup] = &[
    CommandGroup {
        job: "Backup",
        commands: &[
            "snapshot",
            "restore",
            "inspect",
            "verify",
            "copy",
            "compact",
            "check-store",
        ],
    },
    CommandGroup {
        job: "Query",
        commands: &["history", "diff", "get", "objects", "usage"],
    },
    CommandGroup {
        job: "Upgrade",
        commands: &["rehearse", "preflight"],
    },
    CommandGroup {
        job: "Kubernetes",
        commands: &["kubectl", "operator", "crds"],
    },
    CommandGroup {
        job: "Member Pod",
        commands: &["server", "start-etcd", "initialize", "old-data"],
    },
];

/// The commands that never write to a backup store.
const READ_ONLY: &[&str] = &[
    "restore", "inspect", "verify", "history", "diff", "get", "objects", "usage",
];

pub(crate) fn arrange(druid: Command) -> Command {
    with_groups(druid, GROUPS).mut_subcommands(|subcommand| match subcommand.get_name() {
        "kubectl" => druid_kubectl::arrange_help(subcommand),
        name if READ_ONLY.contains(&name) => hide_upload_flags(subcommand),
        _ => subcommand,
    })
}
