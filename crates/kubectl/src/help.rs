//! Arranges `kubectl druid --help` by job.

use clap::Command;
use druid_common::help::{CommandGroup, with_groups};

const GROUPS: &[CommandGroup] = &[
    CommandGroup {
        job: "Basic",
        commands: &[
            "create",
            "list",
            "status",
            "doctor",
            "etcdctl",
            "tasks",
            "list-resources",
        ],
    },
    CommandGroup {
        job: "Backup",
        commands: &["backups", "snapshot", "verify", "restore-plan"],
    },
    CommandGroup {
        job: "Query",
        commands: &["history", "diff", "get", "objects", "usage"],
    },
    CommandGroup {
        job: "Recovery",
        commands: &["recreate", "restore", "replace", "recover"],
    },
    CommandGroup {
        job: "Upgrade",
        commands: &["preflight", "upgrade"],
    },
    CommandGroup {
        job: "Maintenance",
        commands: &[
            "compact",
            "defrag",
            "rotate-ca",
            "reconciliation",
            "component-protection",
        ],
    },
    CommandGroup {
        job: "Migration",
        commands: &["move", "takeover", "switch-back"],
    },
];

pub fn arrange_help(plugin: Command) -> Command {
    with_groups(plugin, GROUPS)
}
