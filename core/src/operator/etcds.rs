//! The decisions of a reconcile of an Etcd, as values: which spec is followed, which release its
//! template is of, what its pods were made from, how far the snapshot of an upgrade is, which
//! volumes pods wait for, when to write the status, and when to reconcile again.
//!
//! The decisions themselves are elsewhere: [`crate::operator::render`] says what there is to be,
//! [`crate::upgrade`] which member may go, [`crate::operator::status`] what people are told.

mod approval;
mod catalog;
mod claims;
mod conflicts;
mod connection;
mod effective_spec;
mod hibernation;
pub mod image_check;
pub mod in_place;
pub mod join;
mod pace;
mod pinned_images;
mod processes;
mod readiness_update;
mod releases;
mod revisions;
mod roll_plan;
pub mod scale_in;
mod scale_out;
mod snapshot;
pub mod state;
mod target;
mod template_hash;
mod upgrade_slots;

pub use super::images::{BASE, NEXT};
pub use super::pods::{has_address, ready};
pub use approval::{Approval, TargetInputs, VersionTarget};
pub use catalog::{Catalog, NoImage};
pub use claims::{Growth, awaited, claim_warning, growth, is_bound};
pub use conflicts::Conflicts;
pub use connection::{ClientTls, Connection, SidecarConnection, connection, sidecar_connection};
pub use effective_spec::{EffectiveSpec, effective_spec, is_reconcile_requested, note};
pub use hibernation::registered_members;
pub use pace::{Pace, StatusWrite};
pub use pinned_images::PinnedImages;
pub use processes::{Process, changed_by_hand, endpoint, incarnation, process, stranded};
pub use readiness_update::{MemberObjects, ReadinessStep, readiness_step};
pub use releases::{Releases, UnknownRelease, template_image};
pub use revisions::{MemberTemplate, RevisionHistory};
pub use roll_plan::{ReadinessUpdate, RollInputs, RollPlan};
pub use scale_out::{DeferredScaleOut, ScaleOutInputs, defer_scale_out};
pub use snapshot::{SNAPSHOT_KEPT, snapshot_task, snapshot_work, task_name};
pub use template_hash::{pod_spec_hash, template_hash};
pub use upgrade_slots::{UpgradeProgress, UpgradeSlots, moves};
