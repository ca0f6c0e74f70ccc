//! Finds the Etcds on a command line.

use std::slice;

use super::query::NamespaceFlag;
use super::{Command, ProtectionCommand, ReconciliationCommand, UpgradeCommand};
use crate::logic::Name;

impl Command {
    /// Returns the named Etcds for which `-n` is the default namespace.
    pub(crate) fn etcd_names(&self) -> &[Name] {
        match self {
            Self::Create(args) => slice::from_ref(&args.name),
            Self::Status(args) => slice::from_ref(&args.etcd.name),
            Self::Backups(args) => slice::from_ref(&args.etcd.name),
            Self::Preflight { etcd, .. } => slice::from_ref(&etcd.name),
            Self::Doctor(args) => slice::from_ref(&args.etcd.name),
            Self::Etcdctl(args) => slice::from_ref(&args.etcd.name),
            Self::RestorePlan(args) => slice::from_ref(&args.etcd.name),
            Self::Move(args) => slice::from_ref(&args.source.name),
            Self::Snapshot(args) => slice::from_ref(&args.etcd.name),
            Self::Verify(args) => slice::from_ref(&args.etcd.name),
            Self::Defrag(args) => slice::from_ref(&args.common.etcd.name),
            Self::Compact(args) => slice::from_ref(&args.common.etcd.name),
            Self::Replace(args) => slice::from_ref(&args.common.etcd.name),
            Self::Recover(args) => slice::from_ref(&args.etcd.name),
            Self::Restore(args) => slice::from_ref(&args.etcd.name),
            Self::RotateCa(args) => slice::from_ref(&args.etcd.name),
            Self::Query(args) => match args.namespace_flag {
                NamespaceFlag::SelectsEtcd => slice::from_ref(&args.pod.etcd),
                NamespaceFlag::SelectsObjects(_) => &[],
            },

            Self::List(args) => &args.etcds.names,
            Self::ListResources(args) => &args.etcds.names,
            Self::SwitchBack(args) => &args.etcds.names,
            Self::Tasks(args) => &args.etcds.names,
            Self::Upgrade { command } => match command {
                UpgradeCommand::Start(args) => slice::from_ref(&args.change.etcd.name),
                UpgradeCommand::Rollback(args) => slice::from_ref(&args.change.etcd.name),
                UpgradeCommand::Status(args) => &args.etcds.names,
                UpgradeCommand::Pause(args)
                | UpgradeCommand::Resume(args)
                | UpgradeCommand::Acknowledge(args) => &args.etcds.names,
                UpgradeCommand::Plan(_) => &[],
            },
            Self::Reconciliation { command } => match command {
                ReconciliationCommand::Trigger(args) => &args.change.etcds.names,
                ReconciliationCommand::Suspend(args) | ReconciliationCommand::Resume(args) => {
                    &args.etcds.names
                }
            },
            Self::ComponentProtection {
                command: ProtectionCommand::Add(args) | ProtectionCommand::Remove(args),
            } => &args.etcds.names,

            Self::QueryAgent(_) | Self::Recreate(_) | Self::Takeover(_) | Self::Version(_) => &[],
        }
    }
}
