//! The Kubernetes objects in an etcd keyspace: the decisions behind `druid objects` and `druid diff`.
//!
//! A [`Query`] selects objects by their [`ObjectKey`], so that no other value has to be kept or decrypted. [`decode()`]
//! turns a value into the JSON that the API server would return. An [`Export`] prepares that JSON for its recreation,
//! and [`patch()`] compares two values. [`metadata()`] reads only what a table or a label selector needs.

mod budget;
mod decode;
mod deletion;
mod encryption;
mod export;
mod key;
mod labels;
mod metadata;
mod patch;
mod problem;
mod protobuf;
mod query;
mod relatives;
mod schema;
mod secret;
mod shortfall;
mod stray;
#[cfg(test)]
mod tests;
mod yaml;

pub use budget::SizeLimit;
pub use decode::{Decoded, decode, metadata, remove_managed_fields};
pub use deletion::{DeletionMark, PendingDeletions, deletion_mark};
pub use encryption::{EncryptionConfigError, EncryptionKeys};
pub use export::{
    EXPORT_END, EXPORT_START, Export, ExportNotes, ExportWarning, Exported, NOTES_FIELD, Ownership,
    ServedVersions, is_derived, is_plain_default_account, is_truncated,
};
pub use key::{ObjectKey, Prefixes};
pub use labels::{LabelSelector, SelectorError};
pub use metadata::{Metadata, Owner};
pub use patch::{Patch, patch};
pub use problem::ObjectProblem;
pub use query::{Query, QueryError, is_type_name_of};
pub use relatives::{Relative, first_helm_record};
pub use secret::{Secrets, is_secret};
pub use shortfall::Shortfall;
pub use stray::Stray;
pub use yaml::to_yaml;
