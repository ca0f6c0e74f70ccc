//! The formats of etcd's data directory: the files that a restore writes, and the validation of existing files. Names,
//! frames, checksums and fields match etcd 3.4 to 3.7.
//!
//! ```text
//! <data-dir>/member/snap/db                                      the database (bbolt)
//! <data-dir>/member/snap/<term>-<index>.snap                     members as of an index
//! <data-dir>/member/wal/<number>-<index>.wal                     the write-ahead log, in segments
//! ```
//!
//! - Writing: [`identity`] (member and cluster IDs), [`members`], [`wal`] and [`snap_file`].
//! - Reading: [`wal_read`], [`database`], [`check`] (whether both match) and [`member_files`] (what 3.6 would find).
//! - Repair: [`single_member`] (conversion to a single-member cluster), [`rebuild`] (corrupt WAL) and [`removal_marks`] (live
//!   members that are marked as removed).

pub mod check;
pub mod database;
pub mod identity;
pub mod member_files;
pub mod members;
mod proto;
pub mod rebuild;
pub mod removal_marks;
pub mod single_member;
pub mod snap_file;
pub mod summary;
pub mod wal;
pub mod wal_read;

pub use identity::{ClusterId, Identity, IdentityError, InitialCluster, NewMember};

/// The term of everything that a restore writes.
const TERM: u64 = 1;
