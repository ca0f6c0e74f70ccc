//! Derives decisions from a read-only view of the Etcd: the replica count, the etcd version, the rendered objects, the
//! disruption budget and the grants. No function here has a client or is `async`.

pub(super) mod budget;
pub(super) mod grants;
pub(super) mod hibernation;
pub(super) mod images;
pub(super) mod peer_tls;
pub(super) mod progress;
pub(super) mod render;
pub(super) mod restore_tests;
pub(super) mod revisions;
pub(super) mod rollout;
pub(super) mod scale_in;
pub(super) mod scale_out;
pub(super) mod secrets;
pub(super) mod source;
pub(super) mod update;
pub(super) mod verdicts;
pub(super) mod version;
