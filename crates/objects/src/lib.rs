//! The Kubernetes objects in an etcd keyspace: the decisions behind `druid objects` and `druid diff`.
//!
//! A [`Query`] selects objects by their [`ObjectKey`], so that no other value has to be kept or decrypted. [`decode()`]
//! turns a value into the JSON that the API server would return. An [`Export`] prepares that JSON for `kubectl create`,
//! and [`patch()`] compares two values.

mod decode;
mod encryption;
mod export;
mod key;
mod labels;
mod patch;
mod problem;
mod protobuf;
mod query;
mod schema;
mod secret;
#[cfg(test)]
mod tests;
mod yaml;

pub use decode::{Decoded, decode, remove_managed_fields};
pub use encryption::{EncryptionConfigError, EncryptionKeys};
pub use export::{Export, ExportWarning, Exported};
pub use key::ObjectKey;
pub use labels::{LabelSelector, SelectorError};
pub use patch::{Patch, patch};
pub use problem::ObjectProblem;
pub use query::{Query, QueryError};
pub use secret::Secrets;
pub use yaml::to_yaml;
