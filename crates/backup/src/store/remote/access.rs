//! Read-only probes for public access to a bucket and for credentials that reach other buckets.

use druid_core::backup::access::{Access, lists_others};
use http::Request;
use http::header::RANGE;
use opendal::Buffer;
use opendal::raw::percent_encode_path;

use super::http::Transport;
use super::tags::Tags;
use crate::store::ErrorKind;

/// A client that sends no credentials.
#[derive(Clone, Debug)]
pub(crate) struct AnonymousClient {
    pub(crate) transport: Transport,
    /// GCS uses a different URL format for objects.
    pub(crate) google: bool,
}

impl AnonymousClient {
    async fn reads(&self, bucket: &str, key: &str) -> Option<bool> {
        let key = percent_encode_path(key);
        let object = if self.google {
            format!("{bucket}/{}?alt=media", key.replace('/', "%2F"))
        } else {
            format!("{bucket}/{key}")
        };
        let request = Request::get(object).header(RANGE, "bytes=0-0");
        let request = request.body(Buffer::new()).ok()?;
        let answer = self.transport.send(&request).await;
        allowed(&answer.map(|it| it.status().is_success()))
    }
}

/// Interprets a rejection as `false` and any other failure as unknown.
fn allowed(answer: &Result<bool, ErrorKind>) -> Option<bool> {
    match answer {
        Ok(allowed) => Some(*allowed),
        Err(ErrorKind::Denied(_) | ErrorKind::NotFound | ErrorKind::NoContainer(_)) => Some(false),
        Err(_) => None,
    }
}

/// Runs both probes. `bucket` is the bucket URL, and `key` is an existing object.
pub(super) async fn find(
    (anonymous, signed): (Option<&AnonymousClient>, Option<&Tags>),
    (bucket, container): (&str, &str),
    key: &str,
) -> Access {
    let anybody_reads = match anonymous {
        Some(anonymous) => anonymous.reads(bucket, key).await,
        None => None,
    };
    let sees_other_buckets = match signed.zip(account(bucket, container)) {
        Some((signed, account)) => {
            let listed = signed.buckets(&account).await;
            allowed(&listed.map(|it| lists_others(&it, container)))
        }
        None => None,
    };
    Access {
        anybody_reads,
        sees_other_buckets,
    }
}

/// Returns the service URL by removing the bucket name from the path or the host.
fn account(bucket: &str, container: &str) -> Option<String> {
    if let Some(account) = bucket.strip_suffix(&format!("/{container}")) {
        return Some(account.to_owned());
    }
    let (scheme, host) = bucket.split_once("://")?;
    let host = host.strip_prefix(&format!("{container}."))?;
    Some(format!("{scheme}://{host}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bucket_is_addressed_by_path_or_host_name() {
        let of = |bucket| account(bucket, "b");
        let s3 = "https://s3.eu-west-1.amazonaws.com".to_owned();
        assert_eq!(of("https://b.s3.eu-west-1.amazonaws.com"), Some(s3));
        assert_eq!(
            of("http://[::1]:9000/b"),
            Some("http://[::1]:9000".to_owned())
        );
        assert_eq!(of("https://other.example"), None);
    }
}
