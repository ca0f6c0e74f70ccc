//! Loads the TLS configuration of the etcd client.

mod connector;

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use druid_common::web::certificates::{self, Unreadable, Unusable, certificates};
use thiserror::Error;

pub(crate) use connector::TlsConnector;

/// The paths from the TLS flags.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tls {
    /// `--cacert`.
    pub ca: Option<PathBuf>,
    /// `--cert`.
    pub cert: Option<PathBuf>,
    /// `--key`.
    pub key: Option<PathBuf>,
}

/// Parsed certificates, for both gRPC and HTTP.
#[derive(Clone)]
pub struct TlsConfig {
    /// The same as `http`, but it negotiates HTTP/2.
    grpc: Arc<rustls::ClientConfig>,
    pub(super) http: Arc<rustls::ClientConfig>,
    pub(super) has_certificate: bool,
    /// The name to verify in server certificates, if it differs from the endpoint's host.
    pub(super) server_name: Option<String>,
}

/// PEM data, with a label for error messages.
#[derive(Clone, Copy, Debug)]
pub struct Pem<'a> {
    /// The CA of the members' certificates.
    pub ca: Part<'a>,
    /// The client certificate and its key.
    pub pair: Option<(Part<'a>, Part<'a>)>,
}

/// A label and its PEM data.
type Part<'a> = (&'a str, &'a [u8]);

#[derive(Debug, Error)]
pub enum TlsError {
    #[error("{given} requires {missing}")]
    Half {
        given: &'static str,
        missing: &'static str,
    },
    #[error("--cert and --key require --cacert, the CA of the members")]
    NoCa,
    #[error("{flag} {}: cannot be read: {source}", path.display())]
    Read {
        flag: &'static str,
        path: PathBuf,
        source: std::io::Error,
    },
    #[error("{what}: {why}")]
    Parse { what: String, why: Unreadable },
    #[error("the client certificate and its key cannot be used: {0}")]
    Unusable(#[from] Unusable),
    #[error("the CA cannot be used: {0}")]
    Trust(#[from] rustls::Error),
}

impl fmt::Debug for TlsConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TlsConfig")
    }
}

impl Tls {
    /// Reads the files. Returns `None` if no flag is set.
    pub fn read(&self) -> Result<Option<TlsConfig>, TlsError> {
        let pair = match (&self.cert, &self.key) {
            (Some(cert), Some(key)) => Some((cert, key)),
            (None, None) => None,
            (Some(_), None) => {
                return Err(TlsError::Half {
                    given: "--cert",
                    missing: "--key",
                });
            }
            (None, Some(_)) => {
                return Err(TlsError::Half {
                    given: "--key",
                    missing: "--cert",
                });
            }
        };
        let Some(ca) = &self.ca else {
            return if pair.is_some() {
                Err(TlsError::NoCa)
            } else {
                Ok(None)
            };
        };
        Ok(Some(build(ca, pair)?))
    }
}

fn build(ca: &Path, pair: Option<(&PathBuf, &PathBuf)>) -> Result<TlsConfig, TlsError> {
    let named = |flag: &str, path: &Path| format!("{flag} {}", path.display());
    let (ca_name, ca_pem) = (named("--cacert", ca), read_pem("--cacert", ca)?);
    let Some((cert, key)) = pair else {
        return TlsConfig::of(&Pem {
            ca: (&ca_name, &ca_pem),
            pair: None,
        });
    };
    let (cert_name, cert_pem) = (named("--cert", cert), read_pem("--cert", cert)?);
    let (key_name, key_pem) = (named("--key", key), read_pem("--key", key)?);
    TlsConfig::of(&Pem {
        ca: (&ca_name, &ca_pem),
        pair: Some(((&cert_name, &cert_pem), (&key_name, &key_pem))),
    })
}

impl TlsConfig {
    /// Builds the configuration from PEM data in memory.
    pub fn of(pem: &Pem<'_>) -> Result<Self, TlsError> {
        let parse = |what: &str| {
            let what = what.to_owned();
            move |why| TlsError::Parse { what, why }
        };
        let (what, ca) = pem.ca;
        let trust = certificates::trust(&certificates(ca).map_err(parse(what))?)?;
        let http = rustls::ClientConfig::builder_with_provider(certificates::provider())
            .with_safe_default_protocol_versions()?
            .dangerous()
            .with_custom_certificate_verifier(trust);
        let http = if let Some(((cert_name, cert), (key_name, key))) = pem.pair {
            let chain = certificates(cert).map_err(parse(cert_name))?;
            let private = certificates::key(key).map_err(parse(key_name))?;
            http.with_client_cert_resolver(certificates::identity(chain, private)?)
        } else {
            http.with_no_client_auth()
        };

        let mut grpc = http.clone();
        grpc.alpn_protocols = vec![b"h2".to_vec()];
        Ok(Self {
            grpc: Arc::new(grpc),
            http: Arc::new(http),
            has_certificate: pem.pair.is_some(),
            server_name: None,
        })
    }

    /// Verifies server certificates against `name` instead of the endpoint's host.
    #[must_use]
    pub fn for_server(&self, name: &str) -> Self {
        Self {
            server_name: Some(name.to_owned()),
            ..self.clone()
        }
    }
}

fn read_pem(flag: &'static str, path: &Path) -> Result<Vec<u8>, TlsError> {
    druid_common::files::bounded::read_small(path).map_err(|source| TlsError::Read {
        flag,
        path: path.to_owned(),
        source,
    })
}
