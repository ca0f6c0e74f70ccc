//! Tests which certificates a running server presents and accepts.

use std::error::Error;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use druid_common::web::certificates::{certificates, identity, key, provider};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::authority::Pair;
use super::bundle::Bundle;

const TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) struct Prober(TlsConnector);

impl Prober {
    pub(crate) fn new(ca: &Pair, client: &Pair) -> Result<Self, Box<dyn Error + Send + Sync>> {
        let mut config = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()?
            .with_root_certificates(Bundle::parse(&ca.certificate)?.roots)
            .with_client_cert_resolver(identity(
                certificates(&client.certificate)?,
                key(&client.key)?,
            )?);
        config.resumption = rustls::client::Resumption::disabled();
        Ok(Self(Arc::new(config).into()))
    }

    /// Returns whether the server accepts the client certificate. Fails if the server is unreachable or not trusted.
    pub(crate) async fn is_accepted(&self, address: (&str, u16), name: String) -> io::Result<bool> {
        let name = ServerName::try_from(name).map_err(io::Error::other)?;
        let connect = async {
            let mut stream = self
                .0
                .connect(name, TcpStream::connect(address).await?)
                .await?;
            // With TLS 1.3, a rejection arrives after the handshake. The read reports it even if the write has failed.
            let _ = stream.write_all(b"GET /version HTTP/1.0\r\n\r\n").await;
            stream.read_u8().await
        };
        let Err(error) = tokio::time::timeout(TIMEOUT, connect).await? else {
            return Ok(true);
        };
        match error.get_ref().and_then(|it| it.downcast_ref()) {
            Some(rustls::Error::AlertReceived(_)) => Ok(false),
            Some(rustls::Error::InvalidCertificate(_)) => Err(io::Error::other(
                "the current certificate is not served yet",
            )),
            Some(_) | None => Err(error),
        }
    }
}
