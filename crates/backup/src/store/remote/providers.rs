//! Builds the client for each provider.
//!
//! opendal's own configuration loading is disabled, so only the configured account is used. Only the `Usual` logins
//! consult the provider's default credential sources.

use std::sync::Arc;

use druid_common::web::certificates::{self, certificates};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use opendal::services::{Azblob, Gcs, Oss, S3, Swift};
use opendal::{HttpTransporter, OperationContext, Operator};
use reqsign_aws_v4::AssumeRoleWithWebIdentityCredentialProvider;
use reqsign_core::ProvideCredentialChain;
use rustls_platform_verifier::Verifier;

use super::access::AnonymousClient;
use super::alibaba::Signer;
use super::http::Transport;
use super::keystone::{self, Keystone};
use super::swift::Deletes;
use super::tags::Tags;
use crate::store::credentials::{
    AbsAccount, AbsLogin, GcsAccount, GcsLogin, S3Account, S3Login, SseKey, is_ip,
};
use crate::store::site::{Account, Site, SiteError};
use crate::store::timeouts::Timeouts;

#[derive(Clone, Debug)]
pub(crate) struct ProviderClients {
    pub(crate) operator: Operator,
    /// Replaces opendal's deletion where that would leave segments behind.
    pub(crate) deletes: Option<Deletes>,
    /// Set if the provider supports object tags.
    pub(crate) tags: Option<Tags>,
    /// Set if the provider can be probed for public access.
    pub(crate) anonymous: Option<AnonymousClient>,
}

/// Returns the AWS credential chain for an account.
fn aws(account: &S3Account) -> ProvideCredentialChain<reqsign_aws_v4::Credential> {
    let chain = ProvideCredentialChain::new();
    match &account.login {
        S3Login::Key { id, secret } => chain.push(reqsign_aws_v4::StaticCredentialProvider::new(
            id,
            secret.reveal(),
        )),
        S3Login::WebIdentity { role, token_file } => {
            let identity = AssumeRoleWithWebIdentityCredentialProvider::with_config(
                role.clone(),
                token_file.clone(),
            );
            let identity = identity.with_region(account.region.clone());
            chain.push(identity.with_regional_sts_endpoint())
        }
        S3Login::Usual { machine } => {
            let usual = reqsign_aws_v4::DefaultCredentialProvider::builder();
            let usual = if *machine { usual } else { usual.no_imds() };
            chain.push(usual.build())
        }
    }
}

/// Returns the Azure credential chain for an account.
fn azure(account: &AbsAccount) -> ProvideCredentialChain<reqsign_azure_storage::Credential> {
    let chain = ProvideCredentialChain::new();
    match &account.login {
        AbsLogin::Key(key) => {
            let key = reqsign_azure_storage::StaticCredentialProvider::new_shared_key(
                &account.name,
                key.reveal(),
            );
            chain.push(key)
        }
        AbsLogin::Signature(signature) => {
            let signature =
                reqsign_azure_storage::StaticCredentialProvider::new_sas_token(signature.reveal());
            chain.push(signature)
        }
        AbsLogin::Usual { machine } => {
            let usual = reqsign_azure_storage::DefaultCredentialProvider::builder();
            let usual = if *machine { usual } else { usual.no_imds() };
            chain.push(usual.no_azure_cli().build())
        }
    }
}

/// Returns the S3 endpoint for a region in a sovereign partition, or `None` for other regions.
fn sovereign(region: &str) -> Option<String> {
    let domain = match region.split('-').next()? {
        "cn" => "amazonaws.com.cn",
        "eusc" => "amazonaws.eu",
        "us" if region.starts_with("us-iso-") => "c2s.ic.gov",
        "us" if region.starts_with("us-isob-") => "sc2s.sgov.gov",
        "us" if region.starts_with("us-isof-") => "csp.hci.ic.gov",
        "eu" if region.starts_with("eu-isoe-") => "cloud.adc-e.uk",
        _ => return None,
    };
    Some(format!("https://s3.{region}.{domain}"))
}

/// Returns whether an endpoint has a custom port or a local name. Such a server rarely has a DNS name for each bucket.
fn is_self_hosted(endpoint: &str) -> bool {
    endpoint.parse::<http::Uri>().is_ok_and(|uri| {
        let host = uri.host().unwrap_or_default().trim_end_matches('.');
        uri.port_u16().is_some_and(|it| !matches!(it, 80 | 443))
            || matches!(host.rsplit_once('.'), None | Some((_, "svc" | "local")))
    })
}

/// Trusts the given certificates in addition to the system CAs, both as CAs and as server certificates.
fn trusting(pem: &str) -> Result<rustls::ClientConfig, SiteError> {
    let refused = |error: rustls::Error| SiteError::Refused(error.to_string());
    let authorities = certificates(pem.as_bytes())?;
    let usual = Verifier::new_with_extra_roots(authorities.clone(), certificates::provider());
    let trust = certificates::also_themselves(Arc::new(usual.map_err(refused)?), &authorities);
    let config = rustls::ClientConfig::builder_with_provider(certificates::provider())
        .with_safe_default_protocol_versions()
        .map_err(refused)?;
    Ok(config
        .dangerous()
        .with_custom_certificate_verifier(trust)
        .with_no_client_auth())
}

impl Site {
    /// Creates the clients. Sends no request.
    pub(crate) fn connect(&self, timeouts: Timeouts) -> Result<ProviderClients, SiteError> {
        let refused = |error: opendal::Error| SiteError::Refused(error.to_string());
        let client = self.client()?;
        let mut transport = Transport::new(client, self.container.clone(), timeouts);
        let anonymous = (!matches!(&self.account, Account::Swift(_))).then(|| AnonymousClient {
            transport: transport.clone(),
            google: matches!(&self.account, Account::Gcs(_)),
        });
        let operator = match &self.account {
            Account::S3(account) => Operator::new(self.s3(account)),
            Account::Abs(account) => Operator::new(self.abs(account)),
            Account::Gcs(account) => Operator::new(self.gcs(account)),
            Account::Oss(account) => {
                let oss = Oss::default()
                    .bucket(&self.container)
                    .endpoint(&account.endpoint);
                let signer = Signer::new(account, &self.container);
                let oss = if signer.is_some() {
                    oss.skip_signature()
                } else {
                    oss.access_key_id(&account.id)
                        .access_key_secret(account.secret.reveal())
                };
                transport = transport.with_signer(signer);
                Operator::new(oss)
            }
            Account::Swift(account) => {
                transport = transport.with_keystone(Keystone::new(account.clone()));
                // The endpoint and the token can change, so the transport sets them per request.
                let swift = Swift::default()
                    .container(&self.container)
                    .endpoint(keystone::PLACEHOLDER)
                    .token("unset");
                Operator::new(swift)
            }
        };
        let deletes = match &self.account {
            Account::Swift(_) => Some(Deletes::new(transport.clone(), self.container.clone())),
            Account::S3(_) | Account::Abs(_) | Account::Gcs(_) | Account::Oss(_) => None,
        };
        let tags = match &self.account {
            Account::S3(account) => Some(Tags::of_s3(&transport, aws(account), &account.region)),
            Account::Abs(account) => Some(Tags::of_azure(&transport, azure(account))),
            Account::Gcs(_) | Account::Swift(_) | Account::Oss(_) => None,
        };
        let transporter = HttpTransporter::new(transport);
        let context = OperationContext::new().with_http_transport(transporter);
        let operator = operator.map_err(refused)?.with_context(context);
        Ok(ProviderClients {
            operator,
            deletes,
            tags,
            anonymous,
        })
    }

    fn client(&self) -> Result<reqwest::Client, SiteError> {
        let mut client = reqwest::Client::builder()
            .pool_max_idle_per_host(4)
            // Credentials are meant for this host only, and reqwest strips only some of them on a redirect.
            .redirect(reqwest::redirect::Policy::none());
        if let Account::S3(account) = &self.account {
            if account.insecure {
                client = client.tls_danger_accept_invalid_certs(true);
            } else if let Some(pem) = &account.trusted_ca {
                client = client.tls_backend_preconfigured(trusting(pem)?);
            }
        }
        let failed = |error| SiteError::Refused(super::causes::causes(error));
        client.build().map_err(failed)
    }

    /// Returns the custom endpoint, if any, and whether to use virtual-hosted-style addressing.
    fn s3_address(&self, account: &S3Account) -> (Option<String>, bool) {
        let given = self.endpoint.as_ref().or(account.endpoint.as_ref());
        let endpoint = given.cloned().or_else(|| sovereign(&account.region));
        // A wildcard certificate does not match a bucket name that contains dots.
        let has_name = !self.container.contains('.') && !endpoint.as_deref().is_some_and(is_ip);
        let path_style = account
            .path_style
            .unwrap_or_else(|| given.is_some_and(|it| is_self_hosted(it)));
        (endpoint, has_name && !path_style)
    }

    /// Returns whether requests need a DNS name for the bucket below a custom endpoint.
    pub(super) fn needs_bucket_host(&self) -> bool {
        let Account::S3(account) = &self.account else {
            return false;
        };
        (self.endpoint.is_some() || account.endpoint.is_some()) && self.s3_address(account).1
    }

    fn s3(&self, account: &S3Account) -> S3 {
        let mut s3 = S3::default()
            .bucket(&self.container)
            .region(&account.region)
            .disable_config_load()
            .disable_ec2_metadata()
            .credential_provider_chain(aws(account));
        let (endpoint, in_host) = self.s3_address(account);
        if let Some(endpoint) = &endpoint {
            s3 = s3.endpoint(endpoint);
        }
        if in_host {
            s3 = s3.enable_virtual_host_style();
        }
        if let Some(key) = &account.sse {
            s3 = s3.server_side_encryption_with_customer_key(SseKey::ALGORITHM, key.bytes());
        }
        if let Some(key) = &account.kms_key {
            s3 = s3.server_side_encryption_with_customer_managed_kms_key(key);
        }
        if account.checksums {
            s3 = s3.checksum_algorithm("crc32c");
        }
        s3
    }

    fn abs(&self, account: &AbsAccount) -> Azblob {
        Azblob::default()
            .container(&self.container)
            .endpoint(self.endpoint.as_ref().unwrap_or(&account.endpoint))
            .account_name(&account.name)
            .credential_provider_chain(azure(account))
    }

    fn gcs(&self, account: &GcsAccount) -> Gcs {
        let mut gcs = Gcs::default().bucket(&self.container).disable_config_load();
        if let Some(endpoint) = &account.endpoint {
            gcs = gcs.endpoint(endpoint);
        }
        match &account.login {
            GcsLogin::Credential(file) => gcs
                .disable_vm_metadata()
                .credential(&BASE64_STANDARD.encode(file.reveal())),
            GcsLogin::Machine => gcs,
            GcsLogin::None => gcs.disable_vm_metadata().skip_signature(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn custom_ports_and_local_names_are_self_hosted() {
        for endpoint in [
            "http://minio",
            "minio:9000",
            "https://s3.example:9000",
            "http://s3.ns.svc",
            "http://s3.ns.svc.cluster.local.",
        ] {
            assert!(is_self_hosted(endpoint), "{endpoint}");
        }
        for endpoint in ["https://s3.example", "https://s3.example:443", "s3.example"] {
            assert!(!is_self_hosted(endpoint), "{endpoint}");
        }
    }

    #[test]
    fn virtual_hosted_style_is_used_where_possible() {
        for (bucket, region, given, endpoint, in_host) in [
            ("b", "eu-west-1", None, None, true),
            ("b.c", "eu-west-1", None, None, false),
            (
                "b",
                "cn-north-1",
                None,
                Some("https://s3.cn-north-1.amazonaws.com.cn"),
                true,
            ),
            (
                "b",
                "eusc-de-east-1",
                None,
                Some("https://s3.eusc-de-east-1.amazonaws.eu"),
                true,
            ),
            (
                "b",
                "us-iso-east-1",
                None,
                Some("https://s3.us-iso-east-1.c2s.ic.gov"),
                true,
            ),
            (
                "b",
                "cn-north-1",
                Some("https://s3.a"),
                Some("https://s3.a"),
                true,
            ),
            (
                "b",
                "r",
                Some("http://10.0.0.1:9000"),
                Some("http://10.0.0.1:9000"),
                false,
            ),
            (
                "b",
                "r",
                Some("http://[::1]:9000"),
                Some("http://[::1]:9000"),
                false,
            ),
        ] {
            let account = S3Account {
                login: S3Login::Usual { machine: false },
                region: region.to_owned(),
                endpoint: given.map(str::to_owned),
                path_style: None,
                insecure: false,
                trusted_ca: None,
                sse: None,
                kms_key: None,
                checksums: true,
            };
            let site = Site {
                account: Account::S3(Box::new(account.clone())),
                container: bucket.to_owned(),
                endpoint: None,
            };
            let (found, named) = site.s3_address(&account);
            assert_eq!((found.as_deref(), named), (endpoint, in_host), "{region}");
            let path_style = S3Account {
                path_style: Some(true),
                ..account
            };
            assert!(!site.s3_address(&path_style).1);
        }
    }
}
