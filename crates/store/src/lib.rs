//! The provider-independent interface to a backup store.
//!
//! A key is the full path of an object, such as `<prefix>/v2/<name>`. Only `druid_backup_core` interprets keys. Every
//! implementation applies timeouts, retries transient failures, and never exposes a partially written object.
//!
//! [`flags`] and [`credentials`] configure a store, and [`location`] opens it. [`read`] and [`upload`] are adapters for
//! blocking code. [`codec`] compresses snapshots, and [`encryption`] encrypts them. The feature `full` adds the remote
//! stores.
#![cfg_attr(
    not(feature = "full"),
    allow(
        dead_code,
        unused_imports,
        reason = "only the remote stores use some items"
    )
)]

pub mod codec;
pub mod credentials;
pub mod digests;
pub mod encrypted;
pub mod encryption;
pub mod exclusions;
pub mod flags;
pub mod input;
pub mod local;
pub mod location;
pub mod one_file;
mod parts;
pub mod put;
pub mod read;
#[cfg(feature = "full")]
mod remote;
pub mod renewing;
pub mod selection;
mod site;
#[cfg(test)]
mod tests;
pub mod timeouts;
pub mod undecryptable;
pub mod upload;
pub mod watchdog;

use std::fmt;
use std::fs::File;
use std::ops::Range;
use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use druid_backup_core::access::Access;
use druid_backup_core::versions::Versioning;
use jiff::Timestamp;
use thiserror::Error;
use tokio::sync::mpsc;

use crate::encryption::{KeyError, Keys};
use crate::exclusions::ExcludeTag;

/// The future that store operations return.
pub type StoreFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T, StoreError>> + Send + 'a>>;

pub trait Store: fmt::Debug + Send + Sync {
    /// Lists all objects under `prefix`, in any order, and never returns a partial result. A missing directory is an
    /// empty store, as in etcd-backup-restore. A missing bucket is [`ErrorKind::NoContainer`].
    fn list<'a>(&'a self, prefix: &'a str) -> StoreFuture<'a, Vec<Listed>>;

    /// Reads the exclude tag of an object that is listed with [`ExcludeTag::NotListed`].
    fn is_excluded<'a>(&'a self, _key: &'a str) -> StoreFuture<'a, bool> {
        Box::pin(async { Ok(false) })
    }

    /// Returns an object's metadata, or `None` if the object or the bucket does not exist.
    fn head<'a>(&'a self, key: &'a str) -> StoreFuture<'a, Option<Listed>>;

    /// Reads a byte range. The result is shorter only if the object ends within the range.
    fn get<'a>(&'a self, key: &'a str, range: Range<u64>) -> StoreFuture<'a, Bytes>;

    /// Streams an object into the store atomically and returns its size. Nothing is written unless the body reaches
    /// [`Piece::End`].
    fn put<'a>(&'a self, key: &'a str, body: Body) -> StoreFuture<'a, u64>;

    /// Deletes an object. A missing object is not an error.
    fn delete<'a>(&'a self, key: &'a str) -> StoreFuture<'a, ()>;

    /// Probes the versioning of the bucket with a listed object. Wrappers do not forward this call.
    fn versioning<'a>(&'a self, _key: &'a str) -> StoreFuture<'a, Versioning> {
        Box::pin(async { Ok(Versioning::Disabled) })
    }

    /// Probes whether an object is public and whether the credentials reach other buckets.
    fn access<'a>(&'a self, _key: &'a str) -> StoreFuture<'a, Access> {
        Box::pin(async { Ok(Access::default()) })
    }

    /// Returns the keys with which this store encrypts snapshots. See [`encryption`].
    fn keys(&self) -> Option<&Keys> {
        None
    }

    /// Returns the file to read in place, if the store is just the database of a stopped member. See [`one_file`].
    fn member_database(&self) -> Option<&File> {
        None
    }
}

/// The metadata of an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    pub key: String,
    /// `None` if the store does not report the size.
    pub bytes: Option<u64>,
    /// The store's time of the upload, if it reports one.
    pub uploaded: Option<Timestamp>,
    /// The end of the immutability period, if the store reports it.
    pub immutable_until: Option<Timestamp>,
    pub exclude_tag: ExcludeTag,
}

impl Listed {
    fn new(key: String, bytes: Option<u64>, uploaded: Option<Timestamp>) -> Self {
        Self {
            key,
            bytes,
            uploaded,
            immutable_until: None,
            exclude_tag: ExcludeTag::Absent,
        }
    }
}

/// The streamed content of an upload.
#[derive(Debug)]
pub struct Body {
    /// Closing the channel before [`Piece::End`] aborts the upload.
    pub pieces: mpsc::Receiver<Piece>,
    /// An upper bound for the size, if known. It determines the part size, because providers limit the part count.
    pub(crate) at_most: Option<u64>,
    /// For a full snapshot, `Timeline::record_digest`, which encryption adds to the header.
    pub timeline: Option<[String; 2]>,
}

impl Body {
    pub(crate) fn new(pieces: mpsc::Receiver<Piece>, at_most: Option<u64>) -> Self {
        Self {
            pieces,
            at_most,
            timeline: None,
        }
    }
}

/// A piece of a body. The explicit end distinguishes a finished writer from a crashed writer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Piece {
    Bytes(Bytes),
    End,
}

#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("cannot {verb} {object}: {kind}")]
pub struct StoreError {
    /// The operation: `list`, `read`, `write` or `delete`.
    pub verb: &'static str,
    /// The object or listed prefix, including the store's address.
    pub object: String,
    pub kind: ErrorKind,
}

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ErrorKind {
    #[error("the object does not exist")]
    NotFound,
    /// The bucket, container or directory does not exist.
    #[error("the bucket or container {0:?} does not exist; create it, or correct its name")]
    NoContainer(String),
    /// The credentials cannot be loaded, or the store does not accept them for any request.
    #[error("access denied ({0}); check the backup store's credentials")]
    Credentials(String),
    /// The credentials lack a permission. Without an error code, they may also be invalid.
    #[error("access denied ({0}); check the backup store's credentials and permissions")]
    Denied(String),
    /// The store serves the object, but not its tags.
    #[error("the request was refused ({why}); grant the permission {permission}")]
    TagsUnreadable {
        why: String,
        permission: &'static str,
    },
    /// The object cannot be deleted or overwritten yet.
    #[error("the object is immutable ({0}); it can be deleted when its retention period ends")]
    Immutable(String),
    /// The object is a manifest, and one of the segments with its content is gone.
    #[error("a segment of the object is missing")]
    MissingSegment,
    #[error("the object is archived ({0}); restore it from its archive storage class")]
    Archived(String),
    #[error("the backup store does not support the request ({0})")]
    Unsupported(String),
    #[error("the backup store rejected the request ({0})")]
    Rejected(String),
    #[error("the backup store is throttling requests ({why}); retry later")]
    Throttled {
        why: String,
        retry_after: Option<Duration>,
    },
    /// All attempts failed, the last with a timeout.
    #[error("timed out after {seconds} s (attempts: {tries}); check the endpoint and the network")]
    TimedOut {
        /// How long the attempt has made no progress.
        seconds: u64,
        tries: u32,
    },
    /// The store is unreachable or reports a transient error.
    #[error("the backup store is unavailable ({why}; attempts: {tries}); retry later")]
    Unavailable { why: String, tries: u32 },
    /// The response is not a listing, or pagination does not end. This must not be treated as an empty store.
    #[error("invalid object listing ({0}); check that the endpoint is the backup store")]
    NoListing(String),
    #[error("the disk is full; free disk space")]
    Full,
    /// The body ended without [`Piece::End`].
    #[error("the upload was aborted; nothing was written")]
    Abandoned,
    #[error(transparent)]
    Key(Box<KeyError>),
    #[error("{0}")]
    Other(String),
}

impl ErrorKind {
    pub(crate) fn other(why: impl fmt::Display) -> Self {
        Self::Other(why.to_string())
    }

    /// Returns whether a retry may succeed without a configuration change.
    pub fn is_transient(&self) -> bool {
        matches!(
            self,
            Self::TimedOut { .. } | Self::Unavailable { .. } | Self::Throttled { .. } | Self::Full
        )
    }
}

impl StoreError {
    pub fn key(verb: &'static str, object: impl fmt::Display, error: KeyError) -> Self {
        Self {
            verb,
            object: object.to_string(),
            kind: ErrorKind::Key(Box::new(error)),
        }
    }

    pub fn key_error(&self) -> Option<&KeyError> {
        if let ErrorKind::Key(error) = &self.kind {
            Some(error)
        } else {
            None
        }
    }

    /// Returns whether a listed object has been deleted, in whole or in part, or archived, while the store itself works.
    pub fn is_unretrievable(&self) -> bool {
        matches!(self.kind, ErrorKind::NotFound | ErrorKind::MissingSegment) || self.is_archived()
    }

    /// Returns whether the object is unretrievable or undecryptable, so that a caller can continue with other objects.
    pub fn affects_only_object(&self) -> bool {
        self.is_unretrievable() || self.key_error().is_some()
    }

    pub fn is_archived(&self) -> bool {
        matches!(self.kind, ErrorKind::Archived(_))
    }
}
