//! Selects the credential source and the signature of each account. Only the `Usual` logins consult the provider's
//! default sources.

use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use http::header::AUTHORIZATION;
use http::request::Parts;
use reqsign_core::time::Timestamp;
use reqsign_core::{Context, ProvideCredential, ProvideCredentialChain, SignRequest};
use serde::Deserialize;
use serde_json::json;
use {
    reqsign_aliyun_oss as oss, reqsign_aws_v4 as aws, reqsign_azure_storage as azure,
    reqsign_google as google,
};

use super::keystone::{Keystone, TokenSigner};
use super::login::{Login, Sources};
use super::s3::is_directory_bucket;
use crate::credentials::{AbsAccount, AbsLogin, GcsLogin, OssAccount, S3Account, S3Login};
use crate::site::{Account, Site, SiteError};

const GCS_SCOPE: &str = "https://www.googleapis.com/auth/devstorage.read_write";
const SELF_SIGNED_LIFETIME: Duration = Duration::from_hours(1);

/// Returns `None` for an emulator.
pub(super) fn login(site: &Site, sources: Sources) -> Result<Option<Box<dyn Login>>, SiteError> {
    Ok(Some(match &site.account {
        Account::S3(it) => of_aws(site, it, sources),
        Account::Abs(it) => of_azure(it, sources),
        Account::Oss(it) => of_alibaba(it, &site.container, sources),
        Account::Swift(it) => sources.login(Keystone(it.clone()), TokenSigner),
        Account::Gcs(it) => return of_google(&it.login, sources),
    }))
}

fn of_aws(site: &Site, account: &S3Account, sources: Sources) -> Box<dyn Login> {
    let (credentials, region) = (aws_credentials(account), &account.region);
    if !is_directory_bucket(site, account) {
        return sources.login(credentials, aws::RequestSigner::new("s3", region));
    }

    // A directory bucket accepts only the credentials of a session. A read-only session suffices for a restore.
    let session = aws::S3ExpressSessionProvider::new(&site.container, credentials)
        .with_region(region)
        .with_grant(aws::S3ExpressSessionGrant::maximum_allowed());
    sources.login(session, aws::RequestSigner::new("s3express", region))
}

fn aws_credentials(account: &S3Account) -> ProvideCredentialChain<aws::Credential> {
    use aws::AssumeRoleWithWebIdentityCredentialProvider as WebIdentity;

    // Sovereign partitions have no global STS endpoint.
    let regional = |it: WebIdentity| {
        it.with_region(account.region.clone())
            .with_regional_sts_endpoint()
    };
    let sources = ProvideCredentialChain::new();
    match &account.login {
        S3Login::Key {
            id,
            secret,
            session_token,
        } => {
            let key = aws::StaticCredentialProvider::new(id, secret.reveal());
            sources.push(match session_token {
                Some(token) => key.with_session_token(token.reveal()),
                None => key,
            })
        }
        S3Login::WebIdentity { role, token_file } => {
            let identity = WebIdentity::with_config(role.clone(), token_file.clone());
            sources.push(regional(identity))
        }
        S3Login::Usual { machine } => {
            let chain = aws::DefaultCredentialProvider::builder()
                .web_identity(regional(WebIdentity::new()));
            let chain = if *machine { chain } else { chain.no_imds() };
            // A profile with a role that reqsign cannot assume ends its default chain.
            sources
                .push(chain.build())
                .push(regional(WebIdentity::new()))
        }
    }
}

fn of_azure(account: &AbsAccount, sources: Sources) -> Box<dyn Login> {
    use azure::StaticCredentialProvider as Static;

    let signer = azure::RequestSigner::new();
    match &account.login {
        AbsLogin::Key(key) => {
            sources.login(Static::new_shared_key(&account.name, key.reveal()), signer)
        }
        AbsLogin::Signature(it) => sources.login(Static::new_sas_token(it.reveal()), signer),
        AbsLogin::Usual { machine } => {
            let chain = azure::DefaultCredentialProvider::builder().no_azure_cli();
            let chain = if *machine { chain } else { chain.no_imds() };
            sources.login(chain.build(), signer)
        }
    }
}

fn of_alibaba(account: &OssAccount, bucket: &str, sources: Sources) -> Box<dyn Login> {
    let signer = oss::RequestSigner::new(bucket);
    let signer = match &account.region {
        Some(region) => signer
            .with_region(region)
            .with_signing_version(oss::SigningVersion::V4),
        None => signer.with_signing_version(oss::SigningVersion::V1),
    };
    sources.login(
        oss::StaticCredentialProvider::new(&account.id, account.secret.reveal()),
        OssSigner(signer),
    )
}

/// Writes the `Authorization` header as Alibaba's SDKs do. reqsign adds an empty `AdditionalHeaders` field, which OSS
/// rejects with the error 0002-00000209. The signature does not cover the form of the header.
#[derive(Debug)]
struct OssSigner(oss::RequestSigner);

impl SignRequest for OssSigner {
    type Credential = oss::Credential;

    async fn sign_request(
        &self,
        context: &Context,
        request: &mut Parts,
        credential: Option<&Self::Credential>,
        expires_in: Option<Duration>,
    ) -> reqsign_core::Result<()> {
        self.0
            .sign_request(context, request, credential, expires_in)
            .await?;

        if let Some(header) = request.headers.get_mut(AUTHORIZATION) {
            let fields = header.to_str()?.split(", ");
            let fields: Vec<_> = fields.filter(|it| *it != "AdditionalHeaders=").collect();
            *header = fields.join(",").parse()?;
            header.set_sensitive(true);
        }
        Ok(())
    }
}

fn of_google(login: &GcsLogin, sources: Sources) -> Result<Option<Box<dyn Login>>, SiteError> {
    let signer = google::RequestSigner::new("storage");
    let file = match login {
        GcsLogin::None => return Ok(None),
        GcsLogin::Machine => {
            let provider = google::VmMetadataCredentialProvider::new().with_scope(GCS_SCOPE);
            return Ok(Some(sources.login(provider, signer)));
        }
        GcsLogin::Credential(file) => file.reveal(),
    };
    Ok(Some(
        match serde_json::from_str::<ServiceAccountKey>(file) {
            Ok(key)
                if !matches!(
                    key.universe_domain.as_deref(),
                    None | Some("" | "googleapis.com")
                ) =>
            {
                sources.login(key, signer)
            }
            Ok(key) => {
                let token_uri = key.account.token_uri().map(str::to_owned);
                let mut provider = google::ServiceAccountTokenCredentialProvider::new(key.account)
                    .with_scope(GCS_SCOPE);
                if let Some(uri) = token_uri.filter(|it| !it.is_empty()) {
                    provider = provider
                        .with_token_uri(uri)
                        .map_err(|error| SiteError::Refused(error.to_string()))?;
                }
                sources.login(provider, signer)
            }
            Err(_) => sources.login(
                google::StaticCredentialProvider::new(file).with_scope(GCS_SCOPE),
                signer,
            ),
        },
    ))
}

/// A key file of a Google service account. reqsign does not expose its `universe_domain`.
#[derive(Debug, Deserialize)]
struct ServiceAccountKey {
    #[serde(flatten)]
    account: google::ServiceAccount,
    universe_domain: Option<String>,
}

/// A sovereign universe has no OAuth endpoint, and accepts a self-signed token instead (Google's AIP-4111).
impl ProvideCredential for ServiceAccountKey {
    type Credential = google::Credential;

    async fn provide_credential(
        &self,
        context: &Context,
    ) -> reqsign_core::Result<Option<Self::Credential>> {
        let (email, now) = (self.account.client_email(), Timestamp::now());
        let expiry = now + SELF_SIGNED_LIFETIME;
        let header = json!({ "alg": "RS256", "typ": "JWT", "kid": self.account.private_key_id() });
        let claims = json!({ "iss": email, "sub": email, "scope": GCS_SCOPE, "iat": now.as_second(), "exp": expiry.as_second() });
        let content = [header, claims]
            .map(|it| BASE64_URL_SAFE_NO_PAD.encode(it.to_string()))
            .join(".");
        let signature = context
            .crypto_provider()?
            .rsa_pkcs1v15_sha256_sign(self.account.private_key().as_bytes(), content.as_bytes())?;
        let jwt = format!("{content}.{}", BASE64_URL_SAFE_NO_PAD.encode(signature));
        let token = google::Token::new(jwt, Some(expiry));
        Ok(Some(google::Credential::with_token(token)))
    }
}
