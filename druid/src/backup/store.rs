//! Where backups are kept: five verbs, whatever the provider.
//!
//! A key is the whole path of an object, `<prefix>/v2/<name>`; only `druid_core::backup::names` knows
//! what a key means. Every implementation puts a deadline on each request, retries what can succeed
//! when tried again, and never shows an object that was not written to its end.
//!
//! [`flags`] and [`credentials`] say which store, [`location`] opens it; [`read`] and [`upload`] are
//! the ways in and out for code that blocks.

pub(crate) mod at;
pub(crate) mod credentials;
pub(crate) mod digests;
pub(crate) mod flags;
pub(crate) mod local;
pub(crate) mod location;
pub(crate) mod one_file;
mod parts;
pub(crate) mod read;
#[cfg(feature = "full")]
mod remote;
pub(crate) mod renewing;
mod site;
#[cfg(test)]
mod test_answers;
#[cfg(test)]
pub(crate) mod test_faults;
#[cfg(test)]
mod test_locked;
#[cfg(test)]
mod test_providers;
#[cfg(test)]
mod tests;
pub(crate) mod timeouts;
pub(crate) mod upload;

use std::fmt;
use std::ops::Range;
use std::pin::Pin;

use bytes::Bytes;
use druid_core::backup::access::Access;
use jiff::Timestamp;
use thiserror::Error;
use tokio::sync::mpsc;

/// What a store answers, some time.
pub(crate) type Answer<'a, T> = Pin<Box<dyn Future<Output = Result<T, StoreError>> + Send + 'a>>;

pub(crate) trait Store: fmt::Debug + Send + Sync {
    /// Every object whose key begins with these bytes, in any order. One page or many: all of it or
    /// an error, never a part. A directory that is not there is an empty store, as it is for
    /// etcd-backup-restore; a bucket that is not there is [`ErrorKind::NoContainer`].
    fn list<'a>(&'a self, prefix: &'a str) -> Answer<'a, Vec<Listed>>;

    /// The same objects, and of each whether it is marked as not to be restored from. Some stores say so only when
    /// they are asked, which takes more requests.
    fn marked<'a>(&'a self, prefix: &'a str, listed: Vec<Listed>) -> Answer<'a, Vec<Listed>>;

    /// What is known of an object; `None` if there is none, or no bucket.
    fn head<'a>(&'a self, key: &'a str) -> Answer<'a, Option<Listed>>;

    /// Bytes of an object. Fewer than asked for only if it ends before.
    fn get<'a>(&'a self, key: &'a str, range: Range<u64>) -> Answer<'a, Bytes>;

    /// Writes an object as its bytes come. It is there, whole, when this has succeeded, and not at
    /// all when the body did not come to [`Piece::End`]. Returns how many bytes it has.
    fn put<'a>(&'a self, key: &'a str, body: Body) -> Answer<'a, u64>;

    /// Removes an object. That there is none is no error.
    fn delete<'a>(&'a self, key: &'a str) -> Answer<'a, ()>;

    /// Who else may read this object, and whether the credentials are for more. It has been listed before.
    fn access<'a>(&'a self, _key: &'a str) -> Answer<'a, Access> {
        Box::pin(async { Ok(Access::default()) })
    }
}

/// What a store says of an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Listed {
    pub(crate) key: String,
    /// Its size. `None` where the store does not say.
    pub(crate) bytes: Option<u64>,
    /// Until when it cannot be deleted, if the store says so.
    pub(crate) immutable_until: Option<Timestamp>,
    /// Whether somebody has marked it as not to be restored from, as [`Store::marked`] finds out.
    pub(crate) excluded: bool,
}

/// The bytes of an object to come.
#[derive(Debug)]
pub(crate) struct Body {
    /// In order. A channel that closes before [`Piece::End`] is a writer that gave up.
    pub(crate) pieces: mpsc::Receiver<Piece>,
    /// How many bytes there will be at most, where that is known: some stores allow only so many
    /// parts, so that the size of a part follows from it.
    pub(crate) at_most: Option<u64>,
}

/// A piece of a body. The end is said, so that a writer that dies is not taken for one that is done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Piece {
    /// The next bytes.
    Bytes(Bytes),
    /// There are no more.
    End,
}

/// Why a store did not do what it was asked for.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("cannot {verb} {object}: {kind}")]
pub(crate) struct StoreError {
    /// What was asked for: `list`, `read`, `write`, `delete`.
    pub(crate) verb: &'static str,
    /// The object, or what was listed, with the store's own address in front.
    pub(crate) object: String,
    pub(crate) kind: ErrorKind,
}

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub(crate) enum ErrorKind {
    #[error("there is no such object")]
    NotFound,
    /// There is no such bucket, container or directory.
    #[error("the container {0:?} does not exist; create it, or check --store-container")]
    NoContainer(String),
    /// The credentials are wrong or do not suffice.
    #[error("access denied ({0}); check the store's credentials and what they allow")]
    Denied(String),
    /// It may not be deleted or overwritten yet.
    #[error("it is immutable ({0}); it can be deleted when its retention ends")]
    Immutable(String),
    /// The store did not answer in time, tried as often as is sensible.
    #[error("no answer within {seconds} s, tries: {tries}; check the endpoint and the network")]
    TimedOut {
        /// How long each try was given.
        seconds: u64,
        /// How often it was tried.
        tries: u32,
    },
    /// The store answered that it cannot now, or could not be reached.
    #[error("the store is not available ({why}), tries: {tries}; it may be later")]
    Unavailable {
        why: String,
        /// How often it was tried.
        tries: u32,
    },
    /// What it answers is no list of objects, or has no end. It is not taken for an empty store.
    #[error("it lists no objects ({0}); see what answers at the store's endpoint")]
    NoListing(String),
    #[error("the disk is full; free some space")]
    Full,
    /// Whoever was to give the bytes gave up; nothing was written.
    #[error("the writer gave up before its end; nothing was written")]
    Abandoned,
    #[error("{0}")]
    Other(String),
}

impl StoreError {
    /// Whether the same may succeed later without anybody changing anything.
    #[cfg(test)]
    pub(crate) fn is_temporary(&self) -> bool {
        match self.kind {
            ErrorKind::TimedOut { .. } | ErrorKind::Unavailable { .. } | ErrorKind::Full => true,
            ErrorKind::NotFound
            | ErrorKind::NoContainer(_)
            | ErrorKind::Denied(_)
            | ErrorKind::Immutable(_)
            | ErrorKind::Abandoned
            | ErrorKind::NoListing(_)
            | ErrorKind::Other(_) => false,
        }
    }
}
