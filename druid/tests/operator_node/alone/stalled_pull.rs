//! Image pulls from a registry that is unreachable, and from one that never completes its response.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use super::image::{
    assert_pod_without_its_image_is_recreated_when_the_image_changes, await_image_refusal,
    in_registry,
};
use test_support::operator::Operator;
use test_support::operator::etcd::Address;
use test_support::operator::namespace::{Namespace, condition, enabled, text};
use test_support::operator::writer::Writer;

/// Closes its connections when dropped.
struct StalledRegistry {
    address: SocketAddr,
    _open: mpsc::Sender<()>,
}

impl StalledRegistry {
    fn start(listener: TcpListener) -> Self {
        let (open, closed) = mpsc::channel();
        let address = listener.local_addr().unwrap();
        listener.set_nonblocking(true).unwrap();
        std::thread::spawn(move || {
            let mut stalled = Vec::new();
            while closed.recv_timeout(Duration::from_millis(50)) == Err(RecvTimeoutError::Timeout) {
                stalled.extend(listener.accept().ok().and_then(|it| answer(it.0)));
            }
        });
        Self {
            address,
            _open: open,
        }
    }
}

/// Sends the headers of a manifest. Returns the connection if the client now waits for the body.
fn answer(mut connection: TcpStream) -> Option<TcpStream> {
    let mut request = [0; 4096];
    let length = connection.read(&mut request).ok()?;
    let request = &request[..length];
    // containerd tries TLS first, and falls back to HTTP after a plaintext response.
    let digest = "0".repeat(64);
    let head = format!(
        "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 1000\r\nDocker-Content-Digest: sha256:{digest}\r\n\
         Content-Type: application/vnd.oci.image.manifest.v1+json\r\n\r\n"
    );
    connection.write_all(head.as_bytes()).ok()?;
    request.starts_with(b"GET ").then_some(connection)
}

#[test]
#[ignore = "slow: the kubelet reports a failed pull, and cannot terminate a pod during a stalled pull"]
fn a_failed_pull_is_repaired_by_another_image_and_a_stalled_pull_restarts_no_member() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _alone = Operator::alone();
    let ns = Namespace::new(operator, "stalled");

    assert_pod_without_its_image_is_recreated_when_the_image_changes(&ns);
    assert_stalled_pull_restarts_no_member(&ns);
    ns.operator.install(false);
}

fn assert_stalled_pull_restarts_no_member(ns: &Namespace) {
    let registry = StalledRegistry::start(ns.operator.cluster.listen_on_node());
    ns.operator.install_with(false, |all| {
        in_registry(all, "etcd-wrapper-next", &registry.address.to_string());
    });
    let before = ns.pods("main");
    let writer = Writer::start(Address::plain(ns.client("main")));
    ns.patch("main", &enabled(true));
    ns.until("main", "names the pull", |it| {
        let message = text(&it["status"]["upgrade"]["message"]);
        let named = message.contains("for more than 60 s; check image pulls on node node-0");
        named.then_some(())
    });
    // By then the Job has deleted its pod, which the kubelet cannot terminate.
    std::thread::sleep(Duration::from_secs(10));
    writer.await_more();
    assert_eq!(ns.pods("main"), before);
    assert_eq!(condition(&ns.etcd("main"), "AllMembersReady"), "True");

    // Once the pull fails, the image counts as unusable.
    drop(registry);
    await_image_refusal(ns, &before);
    writer.finish();
}
