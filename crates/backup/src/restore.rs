//! Restores from a backup store. [`read`] opens an object, [`base`] verifies a full snapshot, and [`survey`] all objects.
//! [`database`] replays a chain into a file, which [`data_dir`] turns into a data directory, [`fork`] into the start of a
//! new timeline, and [`compact`] into a smaller full snapshot. [`keyspace`] replays only selected keys.
//!
//! All functions block. `druid_backup_core::restorable` decides which object to read next and which data loss is
//! acceptable.

pub(crate) mod agreement;
pub mod base;
pub mod compact;
pub(crate) mod copy_object;
pub mod data_dir;
pub mod database;
mod evidence;
pub mod fingerprint;
pub mod fork;
pub(crate) mod integrity;
pub(crate) mod keyspace;
pub(crate) mod outline;
mod output;
mod pipeline;
mod prefetch;
pub mod progress;
pub mod read;
pub mod read_back;
mod replaced;
mod replay;
mod shrinking_file;
pub mod source;
mod spare_space;
pub(crate) mod survey;
mod survey_error;
pub mod upload;
pub mod users;
#[cfg(feature = "full")]
pub mod verification;

#[cfg(test)]
mod tests;
