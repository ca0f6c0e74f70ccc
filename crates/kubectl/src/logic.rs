//! The logic of `kubectl druid`: turns Kubernetes objects into text, JSON rows and patches.
//!
//! Control characters are removed from the output, so that no object can manipulate the user's terminal.

pub(crate) mod age;
pub mod backups;
mod ca_rotation;
mod change;
pub(crate) mod colour;
pub mod create;
pub mod doctor;
mod documents;
pub(crate) mod etcd_object;
pub mod etcdctl;
mod fields;
pub(crate) mod image;
mod list;
mod maintenance;
pub mod move_cluster;
mod no_catalog;
mod operator_error;
mod preflight;
mod progress;
pub mod query;
mod reconciliation;
mod recovery;
pub mod recreate;
mod replacement;
mod resources;
pub mod restore_plan;
mod role;
pub mod rollout;
mod snapshot;
pub mod status;
mod stop;
mod stored_state;
pub mod switch_back;
pub(crate) mod table;
pub mod takeover;
mod target;
mod task;
mod tasks;
mod verification;
mod version;
pub mod version_change;

pub use ca_rotation::ca_rotation_task;
pub use change::{ChangeRequest, ChangeResult, InvalidChange, NotHalted, Outcome, PlannedChange};
pub use colour::Colours;
pub use documents::{Document, Documents, NamedRow};
pub use etcd_object::EtcdObject;
pub use list::{Row, list};
pub use maintenance::{CompactTo, maintenance_task};
pub use preflight::{PreflightInputs, PreflightReport, UpgradeBlocker, judge};
pub use progress::{Changes, LatestSpec, Progress, bars};
pub use reconciliation::{Reconciliation, ReconciliationState, reconciliations};
pub use recovery::{recovery_task, restore_task, unfinished_restore};
pub use replacement::replacement_task;
pub use resources::{
    Filter, NoFilter, OwnedObject, OwnedObjects, Resource, Unlisted, owned_objects, part_of, raw,
};
pub use snapshot::{SnapshotKind, snapshot_task};
pub use stop::{Remedy, Stop, StopTimer};
pub use stored_state::StoredStates;
pub(crate) use target::namesake;
pub use target::{
    Consent, Key, Name, NoName, NotChosen, Scope, TargetArgs, Targets, Unanswered, consent,
    ignores_namespace_flag, is_yes,
};
pub use task::TaskSummary;
pub use tasks::{TaskChanges, TaskRow, tasks};
pub use verification::verification_task;
pub use version::{Build, LeaseHolder};
