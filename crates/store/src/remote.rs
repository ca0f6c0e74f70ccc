//! Object stores accessed over HTTP.
//!
//! Each provider implements [`Protocol`]. [`transport`] retries the requests, [`login`] signs them, and
//! [`error_responses`] classifies every failure.
//!
//! The library reqsign loads credentials and computes signatures. The requests are built here, because a backup needs few
//! operations, but details that the storage libraries hide:
//!
//! - opendal 0.59 exposes neither tags nor locks, reads an unknown document as an empty listing, sends SSE-KMS headers with
//!   every part, and stores Swift segments outside the prefix. Its retries would reuse an expired signature.
//! - `object_store` 0.14 has no Swift, and cannot list or delete versions.
//! - The vendors' SDKs would need one adapter, one retry policy and one error mapping each, and none covers Swift.

mod azure;
mod checksum;
mod error_responses;
mod gcs;
mod http_client;
mod identities;
mod keystone;
mod login;
mod multipart;
mod protocol;
mod redact;
mod s3;
mod swift;
mod transport;
mod xml_upload;

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use druid_backup_core::access::{Access, lists_others};
use druid_backup_core::versions::Versioning;
use http::Method;
use tokio::sync::oneshot;

use self::protocol::Protocol;
use self::transport::{Call, Transport};
use super::credentials::Env;
use super::parts::Limits;
use super::site::{Account, Site, SiteError};
use super::timeouts::Timeouts;
use super::watchdog::in_current_job;
use super::{Body, ErrorKind, Listed, Store, StoreError, StoreFuture};

/// Creates a client. Sends no request.
pub(super) fn connect(
    site: &Site,
    env: &Env,
    timeouts: Timeouts,
    limits: Limits,
) -> Result<Arc<dyn Store>, SiteError> {
    let client = http_client::build(&site.account)?;
    let login = identities::login(site, login::Sources::new(client.clone(), env))?;
    let http = Transport {
        client,
        login,
        timeouts,
        container: site.container.clone(),
    };
    Ok(match &site.account {
        Account::S3(it) => Remote::open(site, limits, s3::S3::new(http, site, it)?),
        Account::Oss(it) => Remote::open(site, limits, s3::S3::of_alibaba(http, it)),
        Account::Abs(it) => Remote::open(site, limits, azure::Azure::new(http, site, it)),
        Account::Gcs(it) => Remote::open(site, limits, gcs::Gcs::new(http, it)),
        Account::Swift(_) => Remote::open(site, limits, swift::Swift::new(http)),
    })
}

/// A bucket.
#[derive(Debug)]
struct Remote<P> {
    protocol: Arc<P>,
    address: String,
    limits: Limits,
}

impl<P: Protocol> Remote<P> {
    fn open(site: &Site, limits: Limits, protocol: P) -> Arc<dyn Store> {
        Arc::new(Self {
            protocol: Arc::new(protocol),
            address: site.address(),
            limits,
        })
    }

    fn failed(&self, verb: &'static str, key: &str, mut kind: ErrorKind) -> StoreError {
        if let ErrorKind::Unavailable { why, .. } | ErrorKind::NoListing(why) = &mut kind {
            why.push_str(self.protocol.endpoint_hint());
        }
        StoreError {
            verb,
            object: format!("{}/{key}", self.address),
            kind,
        }
    }

    /// Runs an operation on one object, unless URL normalization would make the key address another object.
    fn on<'a, T>(
        &'a self,
        verb: &'static str,
        key: &'a str,
        operation: impl Future<Output = Result<T, ErrorKind>> + Send + 'a,
    ) -> StoreFuture<'a, T> {
        Box::pin(async move {
            if key.trim() != key || key.split('/').any(|it| matches!(it, "" | "." | "..")) {
                let why = format!(
                    "the key {key:?} starts or ends with a space, or has an empty component"
                );
                return Err(self.failed(verb, key, ErrorKind::Other(why)));
            }
            operation.await.map_err(|kind| self.failed(verb, key, kind))
        })
    }
}

impl<P: Protocol> Store for Remote<P> {
    fn list<'a>(&'a self, prefix: &'a str) -> StoreFuture<'a, Vec<Listed>> {
        Box::pin(async move {
            let missing = || self.protocol.missing_bucket();
            let listed =
                found(self.protocol.list(prefix).await).and_then(|it| it.ok_or_else(missing));
            let mut listed = listed.map_err(|kind| self.failed("list", prefix, kind))?;
            // The providers' consoles represent a folder by an object whose key ends with a slash.
            listed.retain(|it| it.key.starts_with(prefix) && !it.key.ends_with('/'));
            Ok(listed)
        })
    }

    fn is_excluded<'a>(&'a self, key: &'a str) -> StoreFuture<'a, bool> {
        self.on("read the tags of", key, self.protocol.is_excluded(key))
    }

    fn head<'a>(&'a self, key: &'a str) -> StoreFuture<'a, Option<Listed>> {
        self.on(
            "read",
            key,
            async move { found(self.protocol.head(key).await) },
        )
    }

    fn get<'a>(&'a self, key: &'a str, range: Range<u64>) -> StoreFuture<'a, Bytes> {
        self.on("read", key, self.protocol.get(key, range))
    }

    fn put<'a>(&'a self, key: &'a str, body: Body) -> StoreFuture<'a, u64> {
        self.on("write", key, async move {
            // The upload runs in its own task, so it deletes its parts even if the caller drops this future.
            let (_waiting, dropped) = oneshot::channel();
            let (protocol, plan) = (Arc::clone(&self.protocol), self.limits.plan(body.at_most));
            let upload = multipart::upload(protocol, key.to_owned(), body, plan, dropped);
            let task = tokio::spawn(in_current_job(upload));
            task.await.map_err(ErrorKind::other)?
        })
    }

    fn delete<'a>(&'a self, key: &'a str) -> StoreFuture<'a, ()> {
        self.on("delete", key, async move {
            let result = found(self.protocol.delete(key).await).map(drop);
            // Some servers report a lock as a plain `AccessDenied`.
            if let Err(ErrorKind::Denied(why)) = &result
                && let Ok(object) = self.protocol.head(key).await
                && object.immutable_until > Some(druid_common::clock::now())
            {
                return Err(ErrorKind::Immutable(why.clone()));
            }
            result
        })
    }

    fn versioning<'a>(&'a self, key: &'a str) -> StoreFuture<'a, Versioning> {
        self.on("read", key, self.protocol.versioning(key))
    }

    fn access<'a>(&'a self, key: &'a str) -> StoreFuture<'a, Access> {
        Box::pin(async move {
            let (http, url, mut access) = (
                self.protocol.http(),
                self.protocol.url(key),
                Access::default(),
            );
            // Swift's address is unknown without a login.
            if !url.starts_with(keystone::PLACEHOLDER) {
                let read = http.send_as(None, Call::new(Method::GET, url).range(&(0..1)));
                access.anybody_reads = is_allowed(read.await.map(|_| true));
            }
            if let Some(call) = self.protocol.list_buckets() {
                let buckets = http.send(call).await;
                access.sees_other_buckets =
                    is_allowed(buckets.map(|it| {
                        lists_others(&String::from_utf8_lossy(it.body()), &http.container)
                    }));
            }
            Ok(access)
        })
    }
}

fn found<T>(result: Result<T, ErrorKind>) -> Result<Option<T>, ErrorKind> {
    match result {
        Err(ErrorKind::NotFound) => Ok(None),
        result => result.map(Some),
    }
}

/// Interprets a rejection as `false`, and a transient error as unknown.
fn is_allowed(result: Result<bool, ErrorKind>) -> Option<bool> {
    result.map_or_else(|kind| (!kind.is_transient()).then_some(false), Some)
}
