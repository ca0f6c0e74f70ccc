//! Adds TLS to the connections of a gRPC channel. tonic's own TLS cannot use the configuration of the HTTP client, and
//! rejects client certificates that etcd accepts.

use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};

use http::Uri;
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::client::TlsStream;
use tonic::codegen::{BoxFuture, Service, StdError};

use super::TlsConfig;
use crate::CONNECT_TIMEOUT;
use crate::error::HANDSHAKE_TIMEOUT;

/// Connects to `origin`, whatever the URL of the channel.
pub(crate) struct TlsConnector<C> {
    inner: C,
    origin: Uri,
    tls: TlsConfig,
}

impl<C> TlsConnector<C> {
    pub(crate) fn new(inner: C, origin: Uri, tls: &TlsConfig) -> Self {
        Self {
            inner,
            origin,
            tls: tls.clone(),
        }
    }
}

impl<C, S> Service<Uri> for TlsConnector<C>
where
    C: Service<Uri, Response = TokioIo<S>, Error: Into<StdError>, Future: Send + 'static>,
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    type Response = TokioIo<TlsStream<S>>;
    type Error = StdError;
    type Future = BoxFuture<Self::Response, StdError>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), StdError>> {
        self.inner.poll_ready(context).map_err(Into::into)
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let host = self.origin.host().unwrap_or_default();
        let name = self.tls.server_name.as_deref().unwrap_or(host);
        let name = ServerName::try_from(name.trim_matches(['[', ']']).to_owned());

        let connecting = self.inner.call(self.origin.clone());
        let tls = tokio_rustls::TlsConnector::from(Arc::clone(&self.tls.grpc));
        Box::pin(async move {
            let stream = connecting.await.map_err(Into::into)?.into_inner();
            let handshake = tokio::time::timeout(CONNECT_TIMEOUT, tls.connect(name?, stream));
            let stream = handshake
                .await
                .map_err(|_| io::Error::new(io::ErrorKind::TimedOut, HANDSHAKE_TIMEOUT))??;
            Ok(TokioIo::new(stream))
        })
    }
}
