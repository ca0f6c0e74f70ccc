//! V4 request signing for Alibaba Cloud OSS. opendal supports only V1, so its signing is disabled when the region is
//! known, and the transport signs each request.

use http::{HeaderMap, Request};
use opendal::Buffer;
use reqsign_aliyun_oss::{Credential, RequestSigner, SigningVersion};
use reqsign_core::{Context, SignRequest as _};

use crate::store::ErrorKind;
use crate::store::credentials::OssAccount;

/// Signs requests for one bucket.
#[derive(Debug)]
pub(crate) struct Signer {
    credential: Credential,
    signer: RequestSigner,
}

impl Signer {
    /// Returns `None` if the region is unknown.
    pub(crate) fn new(account: &OssAccount, bucket: &str) -> Option<Self> {
        let signer = RequestSigner::new(bucket)
            .with_region(account.region.clone()?)
            .with_signing_version(SigningVersion::V4);
        let credential = Credential {
            access_key_id: account.id.clone(),
            access_key_secret: account.secret.reveal().to_owned(),
            ..Credential::default()
        };
        Some(Self { credential, signer })
    }

    /// Returns the request's headers with the signature added.
    pub(super) async fn headers(&self, request: &Request<Buffer>) -> Result<HeaderMap, ErrorKind> {
        let (mut parts, ()) = Request::new(()).into_parts();
        parts.method = request.method().clone();
        parts.uri = request.uri().clone();
        parts.headers = request.headers().clone();
        let (nothing, credential) = (Context::new(), Some(&self.credential));
        let signed = self
            .signer
            .sign_request(&nothing, &mut parts, credential, None);
        signed
            .await
            .map_err(|error| ErrorKind::Other(error.to_string()))?;
        Ok(parts.headers)
    }
}
