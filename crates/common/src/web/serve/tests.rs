//! Tests for `web::serve`.

use std::io::{Read as _, Write as _};
use std::net::TcpStream as Std;
use std::sync::LazyLock;
use std::time::Instant;

use rcgen::{CertifiedKey, generate_simple_self_signed};

use super::*;
use crate::web::{HttpClient, Trust};

struct Echo;

impl Service for Echo {
    fn access(_path: &str) -> Option<Access> {
        Some(Access::Anyone)
    }

    async fn answer(&self, request: Request<Incoming>) -> ServerResponse {
        let path = request.uri().path().to_owned();
        match path.as_str() {
            "/slow" => tokio::time::sleep(Duration::from_millis(300)).await,
            "/large" => return text(StatusCode::OK, LARGE_BODY.as_slice()),
            "/read" => match body(request, LARGE, TIMEOUT).await {
                Ok(body) => return text(StatusCode::OK, body.len().to_string()),
                Err(why) => return text(StatusCode::BAD_REQUEST, why.to_string()),
            },
            _ => {}
        }
        text(StatusCode::OK, path)
    }
}

const LARGE: usize = 4 << 20;
const TIMEOUT: Duration = Duration::from_secs(5);
/// Shared by all responses. A copy for each would occupy the runtime for as long as a blocked server would.
static LARGE_BODY: LazyLock<Vec<u8>> = LazyLock::new(|| vec![b'x'; LARGE]);

async fn start(
    certificates: Option<Certificates>,
) -> (u16, watch::Sender<bool>, tokio::task::JoinHandle<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let (stop, stopped) = watch::channel(false);
    let served = tokio::spawn(serve(listener, certificates, Arc::new(Echo), stopped));
    (port, stop, served)
}

#[tokio::test]
async fn in_flight_request_completes_during_shutdown() {
    let (port, stop, served) = start(None).await;
    let http_client = HttpClient::new(&Trust::default()).unwrap();
    let slow = tokio::spawn(async move {
        http_client
            .get(&format!("http://127.0.0.1:{port}/slow"), TIMEOUT)
            .await
    });
    tokio::time::sleep(Duration::from_millis(100)).await;
    stop.send_replace(true);
    let answer = slow.await.unwrap().unwrap();
    assert_eq!(&answer.body[..], b"/slow");
    served.await.unwrap();
    assert!(
        Std::connect(("127.0.0.1", port)).is_err(),
        "the listener is closed"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn stalled_client_is_disconnected() {
    let (port, _stop, _served) = start(None).await;
    let began = Instant::now();
    let ended = tokio::task::spawn_blocking(move || {
        let mut silent = Std::connect(("127.0.0.1", port)).unwrap();
        silent.write_all(b"GET / HT").unwrap();
        silent
            .set_read_timeout(Some(Duration::from_secs(20)))
            .unwrap();
        let mut rest = Vec::new();
        silent.read_to_end(&mut rest)
    });
    assert!(ended.await.unwrap().is_ok());
    assert!(
        began.elapsed() < Duration::from_secs(8),
        "{:?}",
        began.elapsed()
    );
}

/// The clients send partial headers, never read a large response, or never finish their request body.
#[tokio::test(flavor = "multi_thread")]
async fn a_thousand_stalled_clients_do_not_block_others() {
    let (port, _stop, _served) = start(None).await;
    let silent = tokio::task::spawn_blocking(move || {
        let connect = |it: usize| {
            let mut silent = Std::connect(("127.0.0.1", port)).unwrap();
            let message = match it % 8 {
                0 => "GET /large HTTP/1.1\r\n\r\n",
                1..4 => "POST /read HTTP/1.1\r\ncontent-length: 4000000\r\n\r\nhalf",
                _ => &"GET / HTTP/1.1\r\n\r\n"[..it % 18],
            };
            let _ = silent.write_all(message.as_bytes());
            silent
        };
        (0..1000).map(connect).collect::<Vec<_>>()
    });
    let silent = silent.await.unwrap();
    let http_client = HttpClient::new(&Trust::default()).unwrap();
    let began = Instant::now();
    let url = format!("http://127.0.0.1:{port}/healthz");
    let answer = http_client.get(&url, Duration::from_secs(1)).await.unwrap();
    assert_eq!(&answer.body[..], b"/healthz");
    assert!(began.elapsed() < Duration::from_secs(1));
    let post = Request::post(format!("http://127.0.0.1:{port}/read"));
    let post = post.body(Full::new("whole".into())).unwrap();
    let answer = http_client
        .send(post, Duration::from_secs(1))
        .await
        .unwrap();
    assert_eq!(&answer.body[..], b"5");
    drop(silent);
}

#[tokio::test]
async fn renewed_certificate_is_loaded_and_invalid_certificate_is_ignored() {
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    let dir = tempfile::tempdir().unwrap();
    let (cert, key) = (dir.path().join("tls.crt"), dir.path().join("tls.key"));
    let renew = || -> String {
        let CertifiedKey {
            cert: created,
            signing_key,
        } = generate_simple_self_signed(["localhost".to_owned()]).unwrap();
        std::fs::write(&cert, created.pem()).unwrap();
        std::fs::write(&key, signing_key.serialize_pem()).unwrap();
        created.pem()
    };
    let http_client = |pem: &str| {
        HttpClient::new(&Trust {
            ca: pem.as_bytes().to_vec(),
            pair: None,
        })
        .unwrap()
    };
    let first = renew();
    let (port, _stop, _served) = start(Some(Certificates::read(&cert, &key).unwrap())).await;
    let url = format!("https://localhost:{port}/x");
    let answer = http_client(&first).get(&url, TIMEOUT).await.unwrap();
    assert_eq!(&answer.body[..], b"/x");
    let second = renew();
    tokio::time::sleep(EVERY_AND_A_BIT).await;
    assert!(
        http_client(&second).get(&url, TIMEOUT).await.is_ok(),
        "the new one is served"
    );
    assert!(
        http_client(&first).get(&url, TIMEOUT).await.is_err(),
        "the old one is not"
    );
    std::fs::write(&key, "nonsense").unwrap();
    tokio::time::sleep(EVERY_AND_A_BIT).await;
    assert!(
        http_client(&second).get(&url, TIMEOUT).await.is_ok(),
        "the last good one stays"
    );
}

const EVERY_AND_A_BIT: Duration = Duration::from_millis(2200);

#[test]
fn a_request_through_a_mesh_proxy_is_not_from_the_pod() {
    for (source, destination, expected) in [
        ("127.0.0.1", "127.0.0.1", true),
        ("::ffff:127.0.0.1", "::ffff:127.0.0.1", true),
        ("127.0.0.6", "10.0.0.1", false),
        ("10.0.0.2", "10.0.0.1", false),
    ] {
        let in_pod = is_in_pod(source.parse().unwrap(), destination.parse().unwrap());
        assert_eq!(in_pod, expected, "{source} to {destination}");
    }
}
