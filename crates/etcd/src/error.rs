//! Classifies the failures of calls to a member.

use std::error::Error as StdError;
use std::io;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use thiserror::Error;
use tonic::{Code, Status};

use druid_common::web::certificates;

use super::Endpoint;
use crate::relayed_text::{self, REJECTED_CLIENT, UNTRUSTED_SERVER};

const LEARNER: &str = "rpc not supported for learner";
const HANDSHAKE_EOF: &str = "tls handshake eof";
pub(crate) const HANDSHAKE_TIMEOUT: &str = "TLS handshake timeout";
/// hyper's message if an HTTP/1 server sends data before the request. hyper has no predicate for this error.
const UNEXPECTED_MESSAGE: &str = "received unexpected message from connection";
/// etcd opens its client port at its start, but responds only once it has joined a quorum.
const NOT_SERVING: &str = "the port is open, but etcd does not respond; a starting member first waits for its peers, so \
    check DNS and the peer port";
const NOT_TLS: &str =
    "the member does not appear to use TLS on this port; use http:// instead of https://";

/// A failed call to a member.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{call} on {endpoint}: {kind}")]
pub struct Error {
    /// Such as `Put` or `GET /version`.
    pub call: &'static str,
    pub endpoint: Endpoint,
    pub kind: Kind,
}

/// The cause of a failure.
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Kind {
    /// The timeout, which includes connecting, has expired.
    #[error("no response within {0:?}")]
    DeadlineExceeded(Duration),
    /// No connection, so the request was never sent.
    #[error("cannot connect: {0}")]
    Unreachable(String),
    /// The connection broke, or the member was stopping, while the request was in flight.
    #[error("unavailable: {0}")]
    Unavailable(String),
    /// The member declined the HTTP/2 stream, usually in a graceful shutdown. gRPC clients resend such a request at once.
    /// A relayed reply reports it as `Unavailable`, because released operators reject an unknown variant.
    #[error("unavailable: {0}")]
    #[serde(rename(serialize = "unavailable"), skip_deserializing)]
    Declined(String),
    /// The TLS handshake failed, so the request was never sent.
    #[error("{0}")]
    Tls(TlsFailure),
    /// etcd timed out waiting for its proposal, which may still be applied.
    #[error("etcd: {0}")]
    RequestTimedOut(String),
    /// The leader changed while the request waited.
    #[error("etcd: the leader changed")]
    LeaderChanged,
    /// The request was not proposed.
    #[error("etcd: there is no leader")]
    NoLeader,
    /// Only the leader can handle the request.
    #[error("etcd: this member is not the leader")]
    NotLeader,
    /// Contains the oldest available revision, if etcd reports it.
    #[error("etcd: the revision has been compacted")]
    Compacted(Option<i64>),
    #[error("etcd: the revision is in the future")]
    FutureRevision,
    #[error("etcd: the database has exceeded its quota (NOSPACE)")]
    NoSpace,
    /// The state of the cluster does not allow the request.
    #[error("etcd: {0}")]
    Refused(String),
    #[error("etcd: {0}; authentication is enabled")]
    Unauthenticated(String),
    #[error("etcd: {0}; authentication is enabled")]
    PermissionDenied(String),
    #[error("unexpected response: {0}")]
    BadAnswer(String),
    /// The call did not pass through the relay, or its reply did not. This is no evidence about the member.
    #[error("{0}")]
    NotRelayed(String),
    #[error("{code:?}: {message}")]
    Other {
        #[serde(with = "grpc_code")]
        code: Code,
        message: String,
    },
}

/// Why a TLS connection was not established, with the remedy. A relayed reply has only the message.
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
#[serde(untagged, from = "String")]
pub enum TlsFailure {
    /// One side rejected the other's certificate.
    #[error("{0}")]
    Certificate(String),
    /// The client's settings are incomplete, or the two sides have no protocol in common.
    #[error("{0}")]
    Setup(String),
}

impl From<String> for TlsFailure {
    fn from(relayed: String) -> Self {
        if relayed_text::is_certificate_failure(&relayed) {
            Self::Certificate(relayed)
        } else {
            Self::Setup(relayed)
        }
    }
}

mod grpc_code {
    use serde::{Deserialize as _, Deserializer, Serializer};
    use tonic::Code;

    #[expect(
        clippy::trivially_copy_pass_by_ref,
        reason = "serde requires this signature"
    )]
    pub(super) fn serialize<S: Serializer>(code: &Code, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_i32((*code).into())
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Code, D::Error> {
        i32::deserialize(from).map(Code::from)
    }
}

impl Error {
    /// Returns whether an HTTP request failed as it does on a member with `listen-client-http-urls`.
    pub(crate) fn may_be_from_grpc_only_port(&self) -> bool {
        matches!(
            self.kind,
            Kind::Unavailable(_) | Kind::Declined(_) | Kind::BadAnswer(_) | Kind::Other { .. }
        )
    }

    /// Returns whether either side rejected a certificate.
    pub fn is_certificate_failure(&self) -> bool {
        matches!(self.kind, Kind::Tls(TlsFailure::Certificate(_)))
    }

    /// Returns whether etcd rejected the credentials, or their absence.
    pub fn is_access_denied(&self) -> bool {
        matches!(
            self.kind,
            Kind::Unauthenticated(_) | Kind::PermissionDenied(_)
        )
    }

    /// Returns whether the member rejected the call, or the login for it, because it is a learner.
    pub fn is_from_learner(&self) -> bool {
        matches!(&self.kind, Kind::Refused(why) if why == LEARNER)
    }

    /// Returns whether the failed write may have been applied, or may still be.
    pub fn is_ambiguous(&self) -> bool {
        match &self.kind {
            Kind::DeadlineExceeded(_)
            | Kind::Unavailable(_)
            | Kind::Declined(_)
            | Kind::RequestTimedOut(_)
            | Kind::LeaderChanged
            | Kind::BadAnswer(_)
            | Kind::NotRelayed(_)
            // etcd applies some of the writes that it rejects for exceeding the quota.
            | Kind::NoSpace => true,
            Kind::Other { code, .. } => {
                matches!(
                    code,
                    Code::Unknown | Code::Internal | Code::Cancelled | Code::Aborted
                )
            }
            Kind::Unreachable(_)
            | Kind::Tls(_)
            | Kind::NoLeader
            | Kind::NotLeader
            | Kind::Compacted(_)
            | Kind::FutureRevision
            | Kind::Refused(_)
            | Kind::Unauthenticated(_)
            | Kind::PermissionDenied(_) => false,
        }
    }

    /// Returns whether a retry on this or another member may succeed. If the failure [is
    /// ambiguous](Self::is_ambiguous), a retried write may be applied twice.
    pub fn is_retryable(&self) -> bool {
        match &self.kind {
            Kind::DeadlineExceeded(_)
            | Kind::Unreachable(_)
            | Kind::Unavailable(_)
            | Kind::Declined(_)
            | Kind::RequestTimedOut(_)
            | Kind::LeaderChanged
            | Kind::NoLeader
            | Kind::NotRelayed(_)
            | Kind::FutureRevision => true,
            Kind::Other { code, .. } => {
                matches!(
                    code,
                    Code::Unknown | Code::Internal | Code::Cancelled | Code::ResourceExhausted
                )
            }
            Kind::Tls(_)
            | Kind::NotLeader
            | Kind::Compacted(_)
            | Kind::NoSpace
            | Kind::Refused(_)
            | Kind::Unauthenticated(_)
            | Kind::PermissionDenied(_)
            | Kind::BadAnswer(_) => false,
        }
    }
}

/// Classifies a gRPC failure: transport errors by their cause, and etcd's errors by code and message.
pub(super) fn of_status(status: &Status) -> Kind {
    if let Some(source) = status.source() {
        return of_transport(source);
    }
    // Maintenance calls return etcd's internal authentication errors, with the code `Unknown`.
    let of_login = status.message().strip_prefix("auth: ");
    let text = status.message().strip_prefix("etcdserver: ");
    let text = text.or(of_login).unwrap_or(status.message()).to_owned();
    match (status.code(), text.as_str()) {
        (Code::Unavailable, "leader changed") => Kind::LeaderChanged,
        (Code::Unavailable, "no leader") => Kind::NoLeader,
        (Code::Unavailable, text_) if text_.starts_with("request timed out") => {
            Kind::RequestTimedOut(text)
        }
        // etcd 3.4 and 3.5 return this after some time without a leader.
        (Code::DeadlineExceeded, _) => Kind::RequestTimedOut(text),
        (Code::Unavailable, "unhealthy cluster") | (_, LEARNER) => Kind::Refused(text),
        (Code::Unavailable, _) => Kind::Unavailable(text),
        (Code::FailedPrecondition, "not leader") => Kind::NotLeader,
        // The common name of the client certificate is not a user.
        (Code::PermissionDenied, _) | (Code::FailedPrecondition, "user name not found") => {
            Kind::PermissionDenied(text)
        }
        (Code::FailedPrecondition, _) => Kind::Refused(text),
        (Code::OutOfRange, "mvcc: required revision has been compacted") => Kind::Compacted(None),
        (Code::OutOfRange, "mvcc: required revision is a future revision") => Kind::FutureRevision,
        (Code::ResourceExhausted, "mvcc: database space exceeded") => Kind::NoSpace,
        (
            Code::InvalidArgument,
            "user name is empty"
            | "revision of auth store is old"
            | "authentication failed, invalid user ID or password",
        )
        | (Code::Unauthenticated, _) => Kind::Unauthenticated(text),
        (_, "permission denied") if of_login.is_some() => Kind::PermissionDenied(text),
        (_, _) if of_login.is_some() => Kind::Unauthenticated(text),
        (code, _) => Kind::Other {
            code,
            message: text,
        },
    }
}

/// Classifies a gRPC or HTTP connection failure by its chain of causes.
pub(super) fn of_transport(error: &(dyn StdError + 'static)) -> Kind {
    let chain = causes(error);
    if let Some(tls) = chain.iter().find_map(|c| c.downcast_ref::<rustls::Error>()) {
        return Kind::Tls(tls_advice(tls));
    }
    let last = chain
        .last()
        .map_or_else(|| error.to_string(), ToString::to_string);
    // h2 keeps only the message of the error that broke its connection.
    if last.contains("received fatal alert") {
        return Kind::Tls(refused_certificate(&last));
    }
    if last.contains(HANDSHAKE_EOF) {
        return Kind::Tls(TlsFailure::Setup(NOT_TLS.to_owned()));
    }
    if last.contains(HANDSHAKE_TIMEOUT) {
        return Kind::Unreachable(NOT_SERVING.to_owned());
    }
    // A gRPC server sends its HTTP/2 settings at once, so they can arrive before hyper has written an HTTP/1 request.
    if last.contains(UNEXPECTED_MESSAGE) {
        return Kind::BadAnswer(last);
    }
    let never_sent = chain.iter().any(|cause| {
        let connecting = cause.is::<tonic::ConnectError>();
        let refused = cause.downcast_ref::<io::Error>().is_some_and(|io| {
            matches!(
                io.kind(),
                io::ErrorKind::ConnectionRefused
                    | io::ErrorKind::HostUnreachable
                    | io::ErrorKind::NetworkUnreachable
            )
        });
        let canceled = cause
            .downcast_ref::<hyper::Error>()
            .is_some_and(hyper::Error::is_canceled);
        let legacy = cause
            .downcast_ref::<hyper_util::client::legacy::Error>()
            .is_some_and(hyper_util::client::legacy::Error::is_connect);
        connecting || refused || canceled || legacy
    });
    if never_sent {
        Kind::Unreachable(last)
    } else if chain
        .iter()
        .filter_map(|cause| cause.downcast_ref())
        .any(is_declined)
    {
        Kind::Declined(last)
    } else {
        Kind::Unavailable(last)
    }
}

/// HTTP/2 guarantees that the server has not processed a stream that a graceful `GOAWAY` excludes, or that it has reset
/// with `REFUSED_STREAM`.
fn is_declined(error: &h2::Error) -> bool {
    let is_graceful = error.is_go_away() && error.reason() == Some(h2::Reason::NO_ERROR);
    let is_refused = error.is_reset() && error.reason() == Some(h2::Reason::REFUSED_STREAM);

    error.is_remote() && (is_graceful || is_refused)
}

/// Returns the error and all its causes. `io::Error::source` skips the wrapped error, so that is unwrapped explicitly.
fn causes<'a>(error: &'a (dyn StdError + 'static)) -> Vec<&'a (dyn StdError + 'static)> {
    let mut found: Vec<&'a (dyn StdError + 'static)> = Vec::new();
    let mut next = Some(error);
    while let Some(cause) = next {
        found.push(cause);
        let inner = cause
            .downcast_ref::<io::Error>()
            .and_then(io::Error::get_ref)
            .map(|inner| inner as &(dyn StdError + 'static));
        next = inner.or_else(|| cause.source());
    }
    found
}

fn tls_advice(error: &rustls::Error) -> TlsFailure {
    if let rustls::Error::InvalidCertificate(why) = error {
        use rustls::CertificateError::{
            ExpiredContext, NotValidForNameContext, NotValidYetContext,
        };
        let remedy = if matches!(why, NotValidForNameContext { .. }) {
            "use one of those names in the endpoint"
        } else if matches!(why, ExpiredContext { .. } | NotValidYetContext { .. }) {
            "renew the certificate, or correct the clock"
        } else if certificates::is_authority(error) {
            certificates::SERVER_IS_CA
        } else if *why == rustls::CertificateError::BadSignature {
            "--cacert must name its CA, and an RSA key must have at least 2048 bits"
        } else {
            "--cacert must name its CA"
        };
        TlsFailure::Certificate(format!("{UNTRUSTED_SERVER} ({why}); {remedy}"))
    } else if matches!(error, rustls::Error::AlertReceived(_)) {
        refused_certificate(&error.to_string())
    } else if matches!(error, rustls::Error::InvalidMessage(_)) {
        TlsFailure::Setup(NOT_TLS.to_owned())
    } else {
        TlsFailure::Setup(format!("TLS failed: {error}"))
    }
}

fn refused_certificate(alert: &str) -> TlsFailure {
    TlsFailure::Certificate(format!(
        "{REJECTED_CLIENT} ({alert}); set --cert and --key to a client certificate that it trusts"
    ))
}

#[cfg(test)]
mod tests {
    use hyper::client::conn::http1;
    use hyper_util::rt::TokioIo;
    use tokio::io::AsyncWriteExt as _;

    use super::*;

    /// Returns the failure of a write to a server that resets the stream.
    async fn write_reset_with(reason: h2::Reason) -> Kind {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(async move {
            let (stream, _) = listener.accept().await.unwrap();
            let mut connection = h2::server::handshake(stream).await.unwrap();
            while let Some(Ok((_, mut response))) = connection.accept().await {
                response.send_reset(reason);
            }
        });

        let client = crate::Client::new(url.parse().unwrap(), None).unwrap();
        let write = client.put(b"key", b"value", None, Duration::from_secs(30));
        write.await.unwrap_err().kind
    }

    #[tokio::test]
    async fn only_a_refused_stream_is_declined() {
        let refused = write_reset_with(h2::Reason::REFUSED_STREAM).await;
        assert!(matches!(refused, Kind::Declined(_)), "{refused:?}");

        let failed = write_reset_with(h2::Reason::INTERNAL_ERROR).await;
        assert!(matches!(failed, Kind::Unavailable(_)), "{failed:?}");
    }

    #[tokio::test]
    async fn http2_settings_that_precede_an_http1_request_are_a_bad_answer() {
        const EMPTY_SETTINGS_FRAME: [u8; 9] = [0, 0, 0, 4, 0, 0, 0, 0, 0];
        let (client, mut server) = tokio::io::duplex(1024);
        server.write_all(&EMPTY_SETTINGS_FRAME).await.unwrap();

        let (mut sender, connection) = http1::handshake(TokioIo::new(client)).await.unwrap();
        let response = sender.send_request(http::Request::new(String::new()));
        let (response, _) = tokio::join!(response, connection);

        let kind = of_transport(&response.unwrap_err());
        assert!(matches!(kind, Kind::BadAnswer(_)), "{kind:?}");
    }

    #[test]
    fn a_declined_request_is_relayed_as_unavailable() {
        let relayed = serde_json::to_value(Kind::Declined("why".to_owned())).unwrap();
        let kind: Kind = serde_json::from_value(relayed).unwrap();
        assert_eq!(kind, Kind::Unavailable("why".to_owned()));
    }

    #[test]
    fn a_tls_failure_is_relayed_as_text_and_keeps_its_type() {
        for failure in [
            refused_certificate("alert"),
            TlsFailure::Setup(NOT_TLS.to_owned()),
        ] {
            let relayed = serde_json::json!({ "tls": failure.to_string() });
            let kind = Kind::Tls(failure);

            assert_eq!(serde_json::to_value(&kind).unwrap(), relayed);
            assert_eq!(serde_json::from_value::<Kind>(relayed).unwrap(), kind);
        }
    }

    #[test]
    fn a_certificate_for_another_name_does_not_blame_the_ca() {
        let why = rustls::CertificateError::NotValidForNameContext {
            expected: "localhost".try_into().unwrap(),
            presented: vec!["127.0.0.1".to_owned()],
        };
        let advice = tls_advice(&why.into()).to_string();
        assert!(
            advice.contains("127.0.0.1") && !advice.contains("--cacert"),
            "{advice}"
        );
    }
}
