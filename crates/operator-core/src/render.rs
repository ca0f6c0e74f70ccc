//! Renders the Kubernetes objects of an Etcd.
//!
//! [`Spec::parse`] validates an Etcd into strict types, or reports all of its errors. Every object is a pure function
//! of a [`Spec`] and [`RenderInputs`].
//!
//! The objects match etcd-druid v0.37.1's, byte for byte where that matters, so that taking over a running cluster
//! restarts no pod. [`deviations`] lists the intended differences. [`stored`] models the API server's defaults.

mod access;
mod additions;
mod advertised;
mod auth;
mod bootstrap;
mod check_job;
mod compaction_job;
mod config_map;
mod conflicts;
mod copy_job;
mod difference;
mod disruption_budget;
mod encryption;
mod endpoints_file;
mod etcd_container;
mod eviction;
mod external_members;
mod go_yaml;
mod healing;
mod host_paths;
mod image_check_job;
mod inputs;
mod job_pod;
mod lease;
mod managed_tls;
mod meta;
mod network_policy;
mod objects;
mod owned;
mod ownership;
mod parse;
mod problem;
mod pull_secrets;
mod query_pod;
mod reader;
mod secondary;
mod secrets;
mod security;
mod service;
mod sidecar;
mod spec;
mod stateful_set;
mod store;

#[cfg(test)]
mod tests;
mod tuning;
mod volume_check_job;

pub mod deviations;
pub mod stored;

pub use access::{role, role_binding, role_rules, service_account};
pub(crate) use auth::JWT_VOLUME;
pub use bootstrap::has_source_store;
pub use check_job::with_member_resources;
pub use compaction_job::{COMPACTION_COMPONENT, COMPACTION_CONTAINER, compaction_job};
pub(crate) use compaction_job::{Compactor, compaction_job_beside};
pub use config_map::{checksum, client_urls, config_map, file_checksum, peer_urls};
pub use copy_job::{
    Bucket, COPY_CONTAINER, COPY_JOB, CopySpec, Wait, accepts_loss, copy_accepts_loss, copy_job,
    copy_job_name,
};
pub use difference::{Difference, compare};
pub use disruption_budget::{disruption_budget, required_pods, unhealthy_pod_eviction_policy};
pub use encryption::Encryption;
pub use endpoints_file::EndpointsFile;
pub use external_members::Source;
pub use healing::{applicable, before_apply};
pub use host_paths::{BUCKETS, HostPaths, host_paths_of};
pub use image_check_job::{IMAGE_CHECK, image_check_job};
pub use inputs::{Images, Release, RenderInputs, Settings};
pub use lease::{MEMBER_LEASE, member_leases, snapshot_leases};
pub(crate) use managed_tls::check_tls_change;
pub(crate) use meta::STATE_COMPONENT;
pub(crate) use meta::of_etcd as owned_metadata;
pub use meta::owner_labels;
pub use network_policy::{AllowedPeers, NetworkPolicies, network_policy, network_policy_name};
pub use objects::{Objects, Runtime, Services, objects};
pub use ownership::{NotOwned, check_ownership, detach, is_owned_by};
pub use problem::{Notice, SpecError, SpecErrors};
pub use query_pod::{BackupAccess, QUERY_CONTAINER, QUERY_PROVIDER_CONFIG, QueryPodOptions};
pub use secrets::{
    CertificateReference, SecretReference, TLS_CERTIFICATE, certificates, missing_secrets,
    secret_references,
};
pub use service::{client_service, peer_service};
pub use sidecar::{CLIENT_CA, RESTORE_WINDOW};
pub use spec::{
    Additions, AdvertisedUrls, Auth, BootstrapSource, Ca, ClientService, Compaction, Config,
    GarbageCollection, Identity, ManagedNames, PeerCa, PeerTls, Pods, Ports, SecondaryStore,
    SecretKey, Sidecar, Spec, Tls, UpgradeSpec, User, Volume,
};
pub use stateful_set::stateful_set;
pub use store::{Cloud, Provider, Store};
pub use tuning::Tuning;
pub use volume_check_job::volume_check_job;
