//! The wire types of the custom resources in `druid.gardener.cloud/v1alpha1`.
//!
//! These types must deserialize every object that the API server has stored, including values that this version does
//! not know. Enumerations are therefore strings here, and only the schema lists their values. Decisions use stricter
//! types that are parsed from these, such as the operator's `render::Spec`.
//!
//! The CRDs ([`Kind::definition`]) are generated from these types, and the doc comments become their descriptions. The
//! CRDs are compatible with etcd-druid v0.40.1 and add optional fields, including `spec.upgrade` and `status.upgrade`
//! of an Etcd, the fields that etcd-druid has renamed since v0.37, more operations of [`EtcdOpsTask`], and its
//! `status.result`.

mod common;
pub mod conditions;
mod copy_task;
mod definitions;
mod etcd;
mod number;
mod ops_task;
mod schema;
mod stored_record;
mod time;

pub mod names;
pub mod own_fields;
pub mod upgrade_settings;

pub use common::{Condition, LastError, LastOperation, SecretReference, Store, annotation};
pub use copy_task::{
    EtcdCopyBackupsTask, EtcdCopyBackupsTaskSpec, EtcdCopyBackupsTaskStatus, WaitForFinalSnapshot,
};
pub use definitions::Kind;
pub use etcd::{
    AdditionalPeerUrls, AdvertisedUrls, Auth, Backup, Bootstrap, BootstrapPhase, BootstrapRestore,
    BootstrapStatus, CaReference, ClientService, Compression, CrossVersionObjectReference,
    Decryption, Encryption, EncryptionAnnotationError, EndpointsDiscovery, Etcd, EtcdConfig,
    EtcdMember, EtcdSpec, EtcdStatus, ExistingCluster, ExistingMember, ExternalAddresses,
    ExternallyManagedMembers, HaltRecord, JoinedCluster, JoinedMember, LeaderElection, MAX_MEMBERS,
    Maintenance, ManagedSecret, ManagedTls, MemberRecord, MemberUrls, PeerTls, ProblemRecord,
    ReplacementRecord, RevisionRecord, SchedulingConstraints, SecretKeyReference, SharedConfig,
    SnapshotCompaction, SnapshotRecord, Tls, Upgrade, UpgradeHistory, UpgradeMember, UpgradeRecord,
    UpgradeSnapshot, UpgradeStatus, UrlsOfMembers, WaitRecord,
};
pub use number::Int32;
pub use ops_task::{
    EtcdOpsTask, EtcdOpsTaskConfig, EtcdOpsTaskSpec, EtcdOpsTaskStatus, InvalidConfigAnnotation,
    OnDemandMaintenance, OnDemandSnapshot, OnDemandSnapshotCompaction, RecoverFromQuorumLoss,
    RecoveryTimeouts, ReplaceMember, ReplacementResult, RestoreConfig, RestoreResult, RotateCa,
    TaskMember, TaskOperation, TaskResult, TaskSnapshot, VerificationResult, VerifyBackup,
};
pub use stored_record::{FieldDefect, StoredError};
pub use time::Time;
