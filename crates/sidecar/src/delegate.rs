//! Requests to other members' sidecars: forwards snapshot requests to the leader, and queries whether a peer has run.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use druid_common::web::serve::{self, ServerResponse};
use druid_common::web::{HttpClient, HttpError, Trust};
use druid_etcd_format::Revision;
use druid_sidecar_core::history::{PeerAnswer, parse_peer_answer};
use druid_util::routes::SidecarRoute;
use http::{Request, StatusCode};
use http_body_util::Full;
use thiserror::Error;

use super::clients::Clients;

/// The timeout of each request that locates the leader's sidecar.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
/// This is short, because the query is retried soon.
const HISTORY_DEADLINE: Duration = Duration::from_secs(2);
/// The peer may have to read its entire WAL.
const REVISION_DEADLINE: Duration = Duration::from_secs(10);
/// Marks a forwarded request. This prevents a loop between two sidecars that each consider the other the leader.
pub(crate) const HEADER: &str = "x-druid-delegated";

/// Why a request did not reach another sidecar.
#[derive(Debug, Error)]
pub(crate) enum DelegateError {
    #[error("the cluster has no leader")]
    NoLeader,
    #[error("the leader has no client URL")]
    NoLeaderUrl,
    #[error("{sidecar_url}/healthz returned {status}")]
    NotLeader {
        sidecar_url: String,
        status: StatusCode,
    },
    #[error("the member's URL is invalid")]
    InvalidUrl,
    #[error(transparent)]
    Etcd(#[from] druid_etcd::Error),
    #[error(transparent)]
    InvalidRequest(#[from] http::Error),
    #[error(transparent)]
    Http(#[from] HttpError),
}

/// A client for the other sidecars.
#[derive(Debug)]
pub(crate) struct Delegate {
    pub(crate) clients: Arc<Clients>,
    /// The port of this sidecar. By convention, all sidecars use the same port.
    pub(crate) port: u16,
    /// This sidecar's server certificate. If it is set, the other sidecars are assumed to use TLS too.
    pub(crate) certificate: Option<PathBuf>,
    /// The client certificate and its key.
    pub(crate) own: Option<(PathBuf, PathBuf)>,
    /// The timeout of a forwarded request.
    pub(crate) deadline: Duration,
}

impl Delegate {
    /// Forwards a request to the leader's sidecar. On failure, returns 405 with the reason, like etcd-backup-restore.
    pub(crate) async fn forward(&self, path_and_query: &str) -> ServerResponse {
        match self.try_forward(path_and_query).await {
            Ok(answer) => answer,
            Err(why) => {
                tracing::warn!(
                    why = why.to_string(),
                    path_and_query,
                    "forwarding to the leader's sidecar failed"
                );
                serve::text(StatusCode::METHOD_NOT_ALLOWED, format!("{why}\n"))
            }
        }
    }

    /// Forwards a request to the leader's sidecar, and returns its response.
    pub(crate) async fn try_forward(
        &self,
        path_and_query: &str,
    ) -> Result<ServerResponse, DelegateError> {
        let http_client = self.http_client()?;
        // Not every advertised URL reaches the member's pod.
        let mut base = Err(DelegateError::NoLeaderUrl);
        for sidecar_url in self.leader().await? {
            base = match http_client
                .get(&format!("{sidecar_url}/healthz"), LOOKUP_TIMEOUT)
                .await
            {
                Ok(health) if health.status == StatusCode::OK => Ok(sidecar_url),
                Ok(health) => Err(DelegateError::NotLeader {
                    sidecar_url,
                    status: health.status,
                }),
                Err(error) => Err(error.into()),
            };
            if base.is_ok() {
                break;
            }
        }
        let base = base?;
        let request = Request::get(format!("{base}{path_and_query}"))
            .header(HEADER, "1")
            .body(Full::default())?;
        let answer = http_client.send(request, self.deadline).await?;
        let mut passed = serve::empty(answer.status);
        *passed.body_mut() = Full::new(answer.body);
        if let Some(kind) = answer.content_type {
            passed
                .headers_mut()
                .insert(http::header::CONTENT_TYPE, kind);
        }
        Ok(passed)
    }

    /// Queries the sidecar at the host of `peer_url` for its member's history.
    pub(crate) async fn history(&self, peer_url: &str) -> PeerAnswer {
        let answer = self.try_history(peer_url, "", HISTORY_DEADLINE).await;
        answer.unwrap_or_else(|error| PeerAnswer::Failed(error.to_string()))
    }

    /// Queries the history, and whether the member's data reaches a revision.
    pub(crate) async fn reaches(&self, peer_url: &str, revision: Revision) -> PeerAnswer {
        let query = format!("?reaches={revision}");
        let answer = self.try_history(peer_url, &query, REVISION_DEADLINE).await;
        answer.unwrap_or_else(|error| PeerAnswer::Failed(error.to_string()))
    }

    async fn try_history(
        &self,
        peer_url: &str,
        query: &str,
        deadline: Duration,
    ) -> Result<PeerAnswer, DelegateError> {
        let (http_client, base) = self.at(peer_url)?;
        match http_client
            .get(
                &format!("{base}{}{query}", SidecarRoute::MemberHistory),
                deadline,
            )
            .await
        {
            Ok(answer) => Ok(parse_peer_answer(answer.status.as_u16(), &answer.body)),
            Err(HttpError::Untrusted { .. }) => Ok(PeerAnswer::Unsupported),
            Err(error) => Err(error.into()),
        }
    }

    /// Returns a client and the base URL for the sidecar on the host of a member's URL.
    pub(crate) fn at(&self, url: &str) -> Result<(HttpClient, String), DelegateError> {
        let base = self.sidecar_url(url).ok_or(DelegateError::InvalidUrl)?;
        Ok((self.http_client()?, base))
    }

    /// Returns the base URL of the sidecar on the host of `url`.
    fn sidecar_url(&self, url: &str) -> Option<String> {
        let (_, address) = url.split_once("://")?;
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let scheme = match self.certificate {
            Some(_) => "https",
            None => "http",
        };
        Some(format!("{scheme}://{host}:{}", self.port))
    }

    /// Trusts etcd's CA and the issuer of this sidecar's certificate, which also signs those of the other sidecars.
    ///
    /// The container may not mount that issuer, and the certificate may not name the pods. All sidecars of an Etcd serve
    /// the same Secret, so this sidecar's own certificate is accepted too.
    fn http_client(&self) -> Result<HttpClient, HttpError> {
        let Some(own) = &self.certificate else {
            return HttpClient::new(&Trust::default());
        };
        // A TLS Secret has the CA in `ca.crt` or in the certificate chain.
        let ca_file = own.with_file_name("ca.crt");
        let ca_file = Some(ca_file.as_path()).filter(|it| it.exists());
        let mut ca = Vec::new();
        for path in self
            .clients
            .ca()
            .into_iter()
            .chain([own.as_path()])
            .chain(ca_file)
        {
            ca.extend(Trust::of_file(path)?.ca);
            ca.push(b'\n');
        }
        let read = |path: &PathBuf| {
            druid_common::files::bounded::read_small(path).map_err(|source| HttpError::Read {
                path: path.clone(),
                source,
            })
        };
        let pair = match &self.own {
            Some((cert, key)) => Some((read(cert)?, read(key)?)),
            None => None,
        };
        HttpClient::with_pinned(&Trust { ca, pair }, &read(own)?)
    }

    /// Returns the candidate URLs of the leader's sidecar.
    async fn leader(&self) -> Result<Vec<String>, DelegateError> {
        let local = self.clients.local();
        let status = local.status(LOOKUP_TIMEOUT).await?;
        let members = local.member_list(LOOKUP_TIMEOUT).await?;
        let leader = members
            .iter()
            .find(|member| member.id == status.leader)
            .ok_or(DelegateError::NoLeader)?;
        let urls = leader.client_urls.iter();
        Ok(urls.filter_map(|url| self.sidecar_url(url)).collect())
    }
}

#[cfg(test)]
mod tests {
    use druid_common::web::serve::Service;
    use druid_common::web::serve::tls::Certificates;
    use druid_util::routes::{Access, Caller, ClientCertificate};
    use hyper::body::Incoming;
    use tokio::sync::watch;

    use super::*;
    use test_support::ca::Authority;
    use test_support::etcd::{Cluster, Release};

    /// A leader's sidecar.
    struct Leader;

    impl Service for Leader {
        fn access(_path: &str) -> Option<Access> {
            Some(Access::Anyone)
        }

        async fn answer(&self, request: Request<Incoming>) -> ServerResponse {
            let caller = request.extensions().get::<Caller>().unwrap();
            match request.uri().path() {
                "/snapshot/full" if caller.certificate == ClientCertificate::Untrusted => {
                    serve::empty(StatusCode::FORBIDDEN)
                }
                "/healthz" => serve::empty(StatusCode::OK),
                "/snapshot/full" if request.headers().contains_key(HEADER) => serve::reply(
                    StatusCode::OK,
                    "application/json",
                    format!("{{\"asked\":\"{}\"}}", request.uri()),
                ),
                "/member/history" => serve::text(
                    StatusCode::OK,
                    r#"{"member":"b","cluster":"1f","ran":true}"#,
                ),
                _ => serve::text(StatusCode::INTERNAL_SERVER_ERROR, "no"),
            }
        }
    }

    async fn body(answer: ServerResponse) -> String {
        use http_body_util::BodyExt as _;
        let bytes = answer.into_body().collect().await.unwrap().to_bytes();
        String::from_utf8(bytes.to_vec()).unwrap()
    }

    #[tokio::test]
    async fn request_is_forwarded_to_the_leader() {
        let cluster = Cluster::start(&[Release::V3_5_27, Release::V3_5_27]);
        let local = cluster.nodes[1].client_url.parse().unwrap();
        let tls = druid_etcd::Tls::default();
        let clients = Arc::new(Clients::new(local, Vec::new(), tls, None).unwrap());
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let (stop, stopped) = watch::channel(false);
        let served = tokio::spawn(serve::serve(listener, None, Arc::new(Leader), stopped));
        let delegate = Delegate {
            clients,
            port,
            certificate: None,
            own: None,
            deadline: LOOKUP_TIMEOUT,
        };
        let answer = delegate.forward("/snapshot/full?final=true").await;
        assert_eq!(answer.status(), StatusCode::OK);
        assert_eq!(answer.headers()["content-type"], "application/json");
        assert_eq!(
            body(answer).await,
            "{\"asked\":\"/snapshot/full?final=true\"}"
        );
        // Error responses are passed through too.
        let answer = delegate.forward("/snapshot/delta").await;
        assert_eq!(answer.status(), StatusCode::INTERNAL_SERVER_ERROR);
        stop.send_replace(true);
        served.await.unwrap();
        let answer = delegate.forward("/snapshot/full").await;
        assert_eq!(answer.status(), StatusCode::METHOD_NOT_ALLOWED);
        assert!(body(answer).await.contains("refused"));
    }

    #[tokio::test]
    async fn leader_with_the_same_certificate_is_trusted_without_its_ca_and_host_name() {
        let cluster = Cluster::start(&[Release::V3_5_27]);
        let directory = tempfile::tempdir().unwrap();
        let [cert, key] = ["tls.crt", "tls.key"].map(|it| directory.path().join(it));
        let (cert_pem, key_pem) = Authority::new().issue(&["main-local".to_owned()]);
        std::fs::write(&cert, cert_pem).unwrap();
        std::fs::write(&key, key_pem).unwrap();

        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let certificates = Certificates::read(&cert, &key).unwrap();
        let (_stop, stopped) = watch::channel(false);
        tokio::spawn(serve::serve(
            listener,
            Some(certificates),
            Arc::new(Leader),
            stopped,
        ));

        let local = cluster.nodes[0].client_url.parse().unwrap();
        let clients = Clients::new(local, Vec::new(), druid_etcd::Tls::default(), None);
        let delegate = Delegate {
            clients: Arc::new(clients.unwrap()),
            port,
            certificate: Some(cert),
            own: None,
            deadline: LOOKUP_TIMEOUT,
        };
        let answer = delegate.forward("/snapshot/full").await;
        assert_eq!(answer.status(), StatusCode::OK, "{}", body(answer).await);
    }

    #[tokio::test]
    async fn leader_is_trusted_if_its_certificate_has_the_same_ca() {
        use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
        let cluster = Cluster::start(&[Release::V3_5_27]);
        let directory = tempfile::tempdir().unwrap();
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().unwrap();
        let ca = params.self_signed(&key).unwrap().pem();
        let issuer = Issuer::new(params, key);
        let key = KeyPair::generate().unwrap();
        let params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        let own = params.signed_by(&key, &issuer).unwrap().pem();
        let at = |name: &str| directory.path().join(name);
        std::fs::write(at("tls.crt"), own).unwrap();
        let renewed = params.signed_by(&KeyPair::generate().unwrap(), &issuer);
        std::fs::write(at("renewed.crt"), renewed.unwrap().pem()).unwrap();
        std::fs::write(at("tls.key"), key.serialize_pem()).unwrap();
        std::fs::write(at("clients.crt"), &ca).unwrap();

        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let [cert, key, clients] = ["tls.crt", "tls.key", "clients.crt"].map(at);
        let certificates = Certificates::read_with(&cert, &key, Some(&clients)).unwrap();
        let (stop, stopped) = watch::channel(false);
        let serving = serve::serve(listener, Some(certificates), Arc::new(Leader), stopped);
        let served = tokio::spawn(serving);
        // etcd does not share the sidecar's CA. Here, it has no TLS at all.
        let local = cluster.nodes[0].client_url.parse().unwrap();
        let tls = druid_etcd::Tls::default();
        let mut delegate = Delegate {
            clients: Arc::new(Clients::new(local, Vec::new(), tls, None).unwrap()),
            port,
            certificate: Some(at("renewed.crt")),
            own: Some((cert, key)),
            deadline: LOOKUP_TIMEOUT,
        };
        let alone = delegate.forward("/snapshot/full").await;
        assert_eq!(alone.status(), StatusCode::METHOD_NOT_ALLOWED);
        let peer = "https://127.0.0.1:2380";
        assert_eq!(delegate.history(peer).await, PeerAnswer::Unsupported);
        std::fs::write(at("ca.crt"), ca).unwrap();
        let answer = delegate.forward("/snapshot/full").await;
        assert_eq!(answer.status(), StatusCode::OK, "{}", body(answer).await);
        let PeerAnswer::History(history) = delegate.history(peer).await else {
            panic!("expected a history");
        };
        assert!(history.ran && history.member.0 == "b");
        // Without a client certificate, the request is forbidden.
        delegate.own = None;
        let unknown_member = delegate.forward("/snapshot/full").await;
        assert_eq!(unknown_member.status(), StatusCode::FORBIDDEN);
        stop.send_replace(true);
        served.await.unwrap();
        assert!(matches!(
            delegate.history(peer).await,
            PeerAnswer::Failed(_)
        ));
    }
}
