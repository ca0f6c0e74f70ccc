//! The reasons why a selection differs from what the user expects in it.

use std::ops::RangeInclusive;

use druid_backup_core::changes::{Lifecycle, Phase};
use druid_etcd_format::Revision;
use druid_upgrade::problem::Diagnostic;
use thiserror::Error;

use crate::key::ObjectKey;

/// `docs/reference/codes.md` is generated from the doc comments of the variants.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Shortfall {
    /// Matching objects are stored below a prefix that `--etcd-prefix` does not name.
    #[error("not selected, because the prefix is {prefix}")]
    OtherPrefix { prefix: String },
    /// The keys of matching objects have a layout that druid does not know, such as that of kcp.
    #[error(
        "not selected, because the key does not have the form PREFIX/[GROUP/]RESOURCE/[NAMESPACE/]NAME"
    )]
    UnknownKeyLayout,
    /// `--deleted-since` needs revisions whose delta snapshots were collected, or are missing or corrupt.
    #[error(
        "no intact snapshot has the changes of revisions {} to {}, so deleted objects may be missing or outdated",
        .0.start(), .0.end()
    )]
    HistoryGap(RangeInclusive<Revision>),
    /// The deletion of a Namespace or a CRD began before `--deleted-since`, so some of its content may be missing.
    #[error(
        "the deletion began before --deleted-since, so content that was deleted earlier is not selected"
    )]
    DeletionBeganEarlier { last_active: Revision },
    /// An object is still terminating at the end of the backup, so `--deleted-since` does not select it.
    #[error("not selected, because the deletion has begun but not finished")]
    DeletionInProgress { last_active: Option<Revision> },
    /// The deletion of an object began before the oldest restorable revision.
    #[error("the backup has no version from before the deletion began")]
    NoActiveVersion,
    /// Only a warning: an exported object was already gone when the deletion of its Namespace or CRD began.
    #[error("exported, but its deletion precedes that of its Namespace or CRD")]
    DeletedBeforeParent,
    /// Only a warning: an object was deleted and then created again, so `--deleted-since` does not select it.
    #[error("not selected, because an object with the same name exists again")]
    ExistsAgain,
    /// Only a warning: the Namespace or CRD of an exported object exists again, so `--deleted-since` does not select it.
    #[error("exported, but without the Namespace or CRD and any other object that exists again")]
    ParentExistsAgain,
    /// Only a warning: the export omits the record of a Helm release that has been installed again since.
    #[error("omitted, because the Helm release was installed again after this record was deleted")]
    ReleaseReinstalled,
}

impl Shortfall {
    /// Judges an object for the selection of the deletions after revision `since`.
    pub fn from_lifecycle(
        object: &ObjectKey<'_>,
        lifecycle: Lifecycle,
        since: Revision,
    ) -> Option<Self> {
        if lifecycle.revision <= since {
            return None;
        }

        match (lifecycle.phase, lifecycle.last_active) {
            (Phase::Terminating, last_active) => Some(Self::DeletionInProgress { last_active }),
            (Phase::Deleted, None) => Some(Self::NoActiveVersion),
            (Phase::Deleted, Some(last_active)) if last_active < since && object.has_content() => {
                Some(Self::DeletionBeganEarlier { last_active })
            }
            (Phase::Active | Phase::Deleted, _) => None,
        }
    }
}

impl Diagnostic for Shortfall {
    fn code(&self) -> &'static str {
        match self {
            Self::OtherPrefix { .. } => "OtherPrefix",
            Self::UnknownKeyLayout => "UnknownKeyLayout",
            Self::HistoryGap(_) => "HistoryGap",
            Self::DeletionBeganEarlier { .. } => "DeletionBeganEarlier",
            Self::DeletionInProgress { .. } => "DeletionInProgress",
            Self::NoActiveVersion => "NoActiveVersion",
            Self::DeletedBeforeParent => "DeletedBeforeParent",
            Self::ExistsAgain => "ExistsAgain",
            Self::ParentExistsAgain => "ParentExistsAgain",
            Self::ReleaseReinstalled => "ReleaseReinstalled",
        }
    }

    fn remedy(&self) -> String {
        match self {
            Self::OtherPrefix { .. } => {
                "pass an --etcd-prefix for each API server of the cluster, and --ignore-other-prefixes if the others belong to other clusters".to_owned()
            }
            Self::UnknownKeyLayout => {
                "select all keys below the prefix with -A and no type, or read the stored bytes with `druid get`".to_owned()
            }
            Self::HistoryGap(_) => "review the objects, or specify a later time; `druid inspect` lists the restorable ranges".to_owned(),
            Self::DeletionBeganEarlier { last_active } => {
                format!("specify an earlier time, or use --to-revision {last_active} instead")
            }
            Self::DeletionInProgress { last_active: Some(last_active) } => {
                format!("retry when a delta snapshot has the end of the deletion, or use --to-revision {last_active} instead")
            }
            Self::DeletionInProgress { last_active: None } => "retry when a delta snapshot has the end of the deletion".to_owned(),
            Self::NoActiveVersion => "review the objects, or query an older backup".to_owned(),
            Self::DeletedBeforeParent => "remove it from the export if it was deleted on purpose".to_owned(),
            Self::ExistsAgain => "to get the deleted object, use --to-time instead of --deleted-since".to_owned(),
            Self::ParentExistsAgain => "to get their previous labels and content, export with --to-time instead of --deleted-since".to_owned(),
            Self::ReleaseReinstalled => "to get the earlier installation, export with --to-time instead of --deleted-since".to_owned(),
        }
    }
}
