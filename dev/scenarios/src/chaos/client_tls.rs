//! The client certificate that the operator has issued for the Etcd.

use std::error::Error;
use std::io::{Read, Write};
use std::path::Path;
use std::sync::Arc;

use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::crypto::aws_lc_rs;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio_rustls::rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

#[derive(Clone, Debug)]
pub(super) struct ClientTls {
    config: Arc<ClientConfig>,
    server: ServerName<'static>,
}

impl ClientTls {
    /// Reads the files of the client Secret. `server` is a name in the certificate of every member.
    pub(super) fn read(directory: &Path, server: String) -> Result<Self, Box<dyn Error>> {
        let certificate = |name| CertificateDer::from_pem_file(directory.join(name));
        let key = PrivateKeyDer::from_pem_file(directory.join("tls.key"))?;
        let mut roots = RootCertStore::empty();
        roots.add(certificate("ca.crt")?)?;
        let provider = Arc::new(aws_lc_rs::default_provider());
        let config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_client_auth_cert(vec![certificate("tls.crt")?], key)?;
        Ok(Self {
            config: Arc::new(config),
            server: server.try_into()?,
        })
    }

    pub(super) fn http1(&self, stream: std::net::TcpStream) -> Option<impl Read + Write> {
        let connection = ClientConnection::new(Arc::clone(&self.config), self.server.clone());
        Some(StreamOwned::new(connection.ok()?, stream))
    }

    pub(super) async fn http2(&self, stream: TcpStream) -> Option<TlsStream<TcpStream>> {
        let mut config = ClientConfig::clone(&self.config);
        config.alpn_protocols = vec![b"h2".to_vec()];
        let connector = TlsConnector::from(Arc::new(config));
        connector.connect(self.server.clone(), stream).await.ok()
    }
}
