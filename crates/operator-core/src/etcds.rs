//! The pure decisions of an Etcd reconcile: the effective spec, the current and target versions, scaling, the state of
//! pods and snapshots, when to write the status, and when to reconcile again.
//!
//! Three larger decisions have their own modules: [`crate::render`] produces the objects, [`druid_upgrade`]
//! selects the next member to restart, and [`crate::status`] computes the status.

pub mod bootstrap;
pub mod budget;
mod catalog;
mod conflicts;
mod connection;
pub mod current_revision;
pub mod data_policy;
pub mod departed;
mod effective_spec;
pub mod evictions;
mod failing_sidecars;
mod hibernation;
pub mod image_check;
pub mod in_place;
pub mod join;
pub mod origin;
mod outlook;
mod pace;
mod pinned_images;
mod pod_facts;
mod predecessor;
mod processes;
pub mod pruning;
mod pvcs;
pub mod quota;
mod readiness_update;
mod releases;
mod revisions;
pub mod risks;
mod roll_plan;
pub mod scale_in;
mod scale_out;
mod selected_version;
pub mod sharing;
mod snapshot;
pub mod state;
mod template_hash;
mod upgrade_slots;
pub mod version;
pub mod volume_check;

pub use super::images::{BASE, NEXT};
pub use super::pods::{has_address, is_new, ready};
pub use catalog::{Catalog, NoImage};
pub use conflicts::Conflicts;
pub use connection::{ClientTls, Connection, SidecarConnection, connection, sidecar_connection};
pub use effective_spec::{EffectiveSpec, effective_spec};
pub use failing_sidecars::{MemberEvidence, may_vote, protect_voters};
pub use hibernation::registered_members;
pub use outlook::Outlook;
pub use pace::{Pace, StatusWrite};
pub use pinned_images::PinnedImages;
pub use predecessor::Predecessor;
pub use processes::{
    ContainerFailure, Process, container_failure, endpoint, etcd_restarts, incarnation,
    manually_changed_template, process, stranded,
};
pub use pvcs::{
    Growth, LeftoverPvc, growth, is_bound, pvc_warning, requested_size, unscheduled_pvcs,
};
pub use readiness_update::{LeaseAges, MemberObjects, ReadinessStep, readiness_step};
pub use releases::tagged_version;
pub use releases::{Releases, UnknownRelease, template_image};
pub use revisions::{MemberTemplate, RevisionHistory};
pub use roll_plan::{ReadinessUpdate, RollInputs, RollPlan, needs_spec_now};
pub use scale_out::{DeferredScaleOut, Placement, ScaleOutInputs, defer_scale_out, is_scheduled};
pub use selected_version::{selected_image, store_selected_version};
pub use snapshot::{
    SNAPSHOT_TASK_TTL_SECONDS, snapshot_task, snapshot_timeout, snapshot_work, task_name,
    with_snapshot_timeout,
};
pub use template_hash::{pod_spec_hash, template_hash};
pub use upgrade_slots::{UpgradeProgress, UpgradeSlots, is_progressing};
