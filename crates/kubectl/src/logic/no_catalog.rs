//! The reasons why no sidecar lists the backup store.

use thiserror::Error;

use super::etcd_object::UnusableSpec;

/// Why the store was not listed.
#[derive(Clone, Debug, Error)]
pub enum NoCatalog {
    #[error(transparent)]
    Spec(#[from] UnusableSpec),
    #[error("no backup store is configured; set spec.backup.store with a provider")]
    NoStore,
    #[error("the Etcd is hibernated, so no sidecar can list the store; use `druid inspect`")]
    Hibernated,
    #[error("the Etcd has no pods whose sidecars could list the store; use `druid inspect`")]
    NoPods,
    #[error(
        "the sidecar cannot list all snapshots; update its image, or use `kubectl druid restore-plan`"
    )]
    Unsupported,
    /// No sidecar has responded.
    #[error("{0}")]
    Unreachable(String),
    /// A sidecar has failed to list the store.
    #[error("{0}")]
    QueryFailed(String),
}
