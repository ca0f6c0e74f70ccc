//! A store wrapper that computes the SHA-256 of recent uploads, so that a snapshot request can return the checksum
//! without downloading the object.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use druid_backup_core::access::Access;
use druid_etcd_format::snapshot_file::hex;
use druid_util::sha256::Sha256;
use tokio::sync::mpsc;

use super::{Body, Listed, Piece, Store, StoreFuture};

const MAX_CACHED_DIGESTS: usize = 8;
/// Number of pieces buffered between the writer and the store.
const PIECES: usize = 4;

#[derive(Debug)]
pub struct Digests {
    inner: Arc<dyn Store>,
    /// Object keys and their SHA-256 digests, oldest first.
    known: Mutex<VecDeque<(String, String)>>,
}

impl Digests {
    pub fn new(inner: Arc<dyn Store>) -> Self {
        Self {
            inner,
            known: Mutex::default(),
        }
    }

    /// Returns the hexadecimal SHA-256 of a recently uploaded object.
    pub fn of(&self, key: &str) -> Option<String> {
        let known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        let newest = known.iter().rev().find(|(it, _)| it == key);
        newest.map(|(_, digest)| digest.clone())
    }

    fn remember(&self, key: &str, digest: String) {
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        if known.len() == MAX_CACHED_DIGESTS {
            known.pop_front();
        }
        known.push_back((key.to_owned(), digest));
    }
}

impl Store for Digests {
    fn list<'a>(&'a self, prefix: &'a str) -> StoreFuture<'a, Vec<Listed>> {
        self.inner.list(prefix)
    }

    fn is_excluded<'a>(&'a self, key: &'a str) -> StoreFuture<'a, bool> {
        self.inner.is_excluded(key)
    }

    fn head<'a>(&'a self, key: &'a str) -> StoreFuture<'a, Option<Listed>> {
        self.inner.head(key)
    }

    fn get<'a>(&'a self, key: &'a str, range: Range<u64>) -> StoreFuture<'a, Bytes> {
        self.inner.get(key, range)
    }

    fn put<'a>(&'a self, key: &'a str, body: Body) -> StoreFuture<'a, u64> {
        let (to, pieces) = mpsc::channel(PIECES);
        let passed = self.inner.put(key, Body { pieces, ..body });
        Box::pin(async move {
            let (digest, written) = tokio::join!(pass(body.pieces, to), passed);
            let written = written?;
            if let Some(digest) = digest {
                self.remember(key, digest);
            }
            Ok(written)
        })
    }

    fn delete<'a>(&'a self, key: &'a str) -> StoreFuture<'a, ()> {
        self.inner.delete(key)
    }

    fn access<'a>(&'a self, key: &'a str) -> StoreFuture<'a, Access> {
        self.inner.access(key)
    }
}

/// Forwards pieces and returns their digest if [`Piece::End`] was delivered.
async fn pass(mut from: mpsc::Receiver<Piece>, to: mpsc::Sender<Piece>) -> Option<String> {
    let mut digest = Sha256::new();
    while let Some(piece) = from.recv().await {
        let end = match &piece {
            Piece::Bytes(bytes) => {
                digest.update(bytes);
                false
            }
            Piece::End => true,
        };
        to.send(piece).await.ok()?;
        if end {
            return Some(hex(&digest.finalize()));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ErrorKind;
    use crate::local::Local;

    async fn put(store: &Digests, key: &str, pieces: Vec<Piece>) -> Result<u64, ErrorKind> {
        let (sender, received) = mpsc::channel(pieces.len().max(1));
        for piece in pieces {
            sender.send(piece).await.unwrap();
        }
        drop(sender);
        let body = Body::new(received, None);
        store.put(key, body).await.map_err(|error| error.kind)
    }

    fn bytes(text: &'static str) -> Piece {
        Piece::Bytes(Bytes::from_static(text.as_bytes()))
    }

    #[tokio::test]
    async fn digests_of_recent_uploads_are_cached() {
        let root = tempfile::tempdir().unwrap();
        let store = Digests::new(Arc::new(Local::new(root.path().to_owned())));
        let whole = put(&store, "p/a", vec![bytes("ab"), bytes("c"), Piece::End]).await;
        assert_eq!(whole, Ok(3));
        // The output of `sha256sum`.
        let abc = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
        assert_eq!(store.of("p/a").as_deref(), Some(abc));
        assert_eq!(store.of("p/b"), None);

        let cut = put(&store, "p/b", vec![bytes("abc")]).await;
        assert_eq!(cut, Err(ErrorKind::Abandoned));
        assert_eq!(store.of("p/b"), None);

        for other in 0..MAX_CACHED_DIGESTS {
            let key = format!("p/{other}");
            assert_eq!(put(&store, &key, vec![Piece::End]).await, Ok(0));
        }
        assert_eq!(store.of("p/a"), None);
    }
}
