//! Tests of the sidecar, `start-etcd` and real etcd with TLS on all connections, as the operator configures it.

mod version_1;

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use nix::sys::signal::Signal;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use serde_json::{Value, json};
use test_support::ca::Authority;
use test_support::docs::{example, run_in};
use test_support::etcd::Release;
use test_support::etcd::Release::{V3_4_34, V3_5_27, V3_6_15, V3_7_2};
use test_support::sidecar::{Pod, Pods};
use test_support::wait::until;

/// Issues a certificate for this machine into two files.
fn issue(ca: &Authority, dir: &Path, name: &str) -> (PathBuf, PathBuf) {
    let (cert_file, key_file) = (
        dir.join(format!("{name}.crt")),
        dir.join(format!("{name}.key")),
    );
    let (cert, key) = ca.issue(&["localhost".to_owned(), "127.0.0.1".to_owned()]);
    fs::write(&cert_file, cert).unwrap();
    fs::write(&key_file, key).unwrap();
    (cert_file, key_file)
}

/// Returns the full response if the server certificate is signed by `ca`.
fn https(ca: &Authority, port: u16, path: &str) -> Option<String> {
    exchange(ca, None, port, &format!("GET {path}"), "")
}

/// Sends a request with an optional client certificate.
fn exchange(
    ca: &Authority,
    own: Option<&(PathBuf, PathBuf)>,
    port: u16,
    what: &str,
    body: &str,
) -> Option<String> {
    let mut roots = rustls::RootCertStore::empty();
    roots
        .add(CertificateDer::from_pem_slice(ca.pem.as_bytes()).unwrap())
        .unwrap();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots);
    let config = match own {
        None => config.with_no_client_auth(),
        Some((cert, key)) => {
            let chain = vec![CertificateDer::from_pem_file(cert).unwrap()];
            let key = PrivateKeyDer::from_pem_file(key).unwrap();
            config.with_client_auth_cert(chain, key).unwrap()
        }
    };
    let name = ServerName::try_from("localhost").unwrap();
    let connection = rustls::ClientConnection::new(Arc::new(config), name).unwrap();
    let socket = TcpStream::connect(("127.0.0.1", port)).ok()?;
    let mut stream = rustls::StreamOwned::new(connection, socket);
    let length = body.len();
    write!(
        stream,
        "{what} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\
         Content-Length: {length}\r\n\r\n{body}"
    )
    .ok()?;
    let mut text = String::new();
    // The response is valid even without a clean TLS shutdown.
    let _ = stream.read_to_string(&mut text);
    (!text.is_empty()).then_some(text)
}

/// Calls etcd with the sidecar's client certificate.
fn call(pods: &Pods, ca: &Authority, path: &str, body: &Value) -> Value {
    let dir = pods.dir.path();
    let own = (dir.join("client.crt"), dir.join("client.key"));
    let port = pods.members[0].client;
    let reply = exchange(
        ca,
        Some(&own),
        port,
        &format!("POST {path}"),
        &body.to_string(),
    );
    let reply = reply.unwrap();
    let (_, body) = reply.split_once("\r\n\r\n").unwrap();
    let body = body.trim_matches(|it| it != '{' && it != '}');
    serde_json::from_str(body).unwrap_or_else(|error| panic!("{error}: {reply}"))
}

/// Writes a key and takes a delta snapshot. Returns all data.
fn back_up(pods: &Pods, ca: &Authority, sidecar_ca: &Authority, key: &str) -> Value {
    let put = call(
        pods,
        ca,
        "/v3/kv/put",
        &json!({"key": key, "value": "eA=="}),
    );
    let last = put["header"]["revision"].as_str().unwrap();
    let delta = https(sidecar_ca, pods.members[0].sidecar, "/snapshot/delta").unwrap();
    assert!(
        delta.contains(&format!("\"lastRevision\":{last}")),
        "{delta}"
    );
    everything(pods, ca)
}

fn everything(pods: &Pods, ca: &Authority) -> Value {
    let all = json!({"key": "AA==", "range_end": "AA=="});
    call(pods, ca, "/v3/kv/range", &all)["kvs"].clone()
}

fn await_leading(member: &Pod, etcd_ca: &Authority, sidecar_ca: &Authority) {
    until("etcd serves", || {
        https(etcd_ca, member.wrapper, "/readyz").is_some_and(|it| it.contains(" 200 OK"))
    });
    until("it leads", || {
        https(sidecar_ca, member.sidecar, "/healthz").is_some_and(|it| it.contains("true"))
    });
}

/// Returns a member that is not yet started, and the CAs of etcd and the sidecar.
fn set_up(release: Release) -> (Pods, Authority, Authority) {
    let mut pods = Pods::new(release, 1);
    let dir = pods.dir.path().to_owned();
    let (etcd_ca, sidecar_ca) = (Authority::new(), Authority::new());
    let etcd_ca_file = dir.join("etcd-ca.crt");
    let sidecar_ca_file = dir.join("sidecar-ca.crt");
    fs::write(&etcd_ca_file, &etcd_ca.pem).unwrap();
    fs::write(&sidecar_ca_file, &sidecar_ca.pem).unwrap();
    let etcd = issue(&etcd_ca, &dir, "etcd");
    let client = issue(&etcd_ca, &dir, "client");
    let sidecar = issue(&sidecar_ca, &dir, "sidecar");
    pods.members[0].client_tls = true;
    pods.mount(1);
    pods.mounted["enable-grpc-gateway"] = json!(true);
    pods.mounted["client-transport-security"] = json!({
        "auto-tls": false, "client-cert-auth": true, "trusted-ca-file": etcd_ca_file,
        "cert-file": etcd.0, "key-file": etcd.1,
    });
    pods.write_mounted();
    let member = &mut pods.members[0];
    let flag = |name: &str, value: &Path| format!("--{name}={}", value.display());
    member.server_args = vec![
        flag("cacert", &etcd_ca_file),
        flag("cert", &client.0),
        flag("key", &client.1),
        flag("server-cert", &sidecar.0),
        flag("server-key", &sidecar.1),
        "--insecure-skip-tls-verify=false".to_owned(),
        "--storage-provider=Local".to_owned(),
        "--store-container=bkp".to_owned(),
        "--store-prefix=etcd-main".to_owned(),
        flag("snapstore-temp-directory", &dir.join("temp")),
        flag("restoration-temp-snapshots-dir", &dir.join("restore")),
        "--delta-snapshot-period=1h".to_owned(),
    ];
    member.etcd_args = vec![
        flag("backup-restore-ca-cert-bundle-path", &sidecar_ca_file),
        flag("etcd-client-cert-path", &client.0),
        flag("etcd-client-key-path", &client.1),
    ];
    member.sidecar_tls = true;
    (pods, etcd_ca, sidecar_ca)
}

#[test]
fn tls_works_across_certificate_renewal_and_a_restore() {
    for release in [V3_4_34, V3_5_27] {
        let (mut pods, etcd_ca, sidecar_ca) = set_up(release);
        let dir = pods.dir.path().to_owned();
        let member = &mut pods.members[0];
        member.start();
        await_leading(member, &etcd_ca, &sidecar_ca);
        let headers = https(&sidecar_ca, member.sidecar, "/healthz")
            .unwrap()
            .to_ascii_lowercase();
        assert!(headers.contains("strict-transport-security: max-age=31536000"));
        assert!(headers.contains("content-security-policy: default-src 'self'"));
        assert_eq!(
            https(&etcd_ca, member.sidecar, "/healthz"),
            None,
            "another CA"
        );

        // The running processes pick up the renewed certificates.
        let new_ca = Authority::new();
        issue(&new_ca, &dir, "sidecar");
        until("the new certificate is served", || {
            https(&new_ca, member.sidecar, "/healthz").is_some()
        });
        issue(&etcd_ca, &dir, "client");
        until("the new certificate is used", || {
            member
                .log("server")
                .contains("etcd client certificates reloaded")
        });
        until("it still leads", || {
            https(&new_ca, member.sidecar, "/healthz").is_some_and(|it| it.contains("true"))
        });
        back_up(&pods, &etcd_ca, &new_ca, "YQ==");
        let expected = back_up(&pods, &etcd_ca, &new_ca, "Yg==");
        let member = &mut pods.members[0];
        // etcd 3.5 waits 7 s for a watch to end.
        member.server.as_mut().unwrap().kill().unwrap();
        member.signal_etcd(Signal::SIGTERM);
        assert_eq!(member.etcd_ended().code(), Some(0));
        assert_eq!(member.marked().as_deref(), Some("terminated"));

        // After volume loss, the data is restored from the store.
        member.kill();
        fs::remove_dir_all(member.data_dir()).unwrap();
        fs::write(dir.join("sidecar-ca.crt"), &new_ca.pem).unwrap();
        member.start();
        await_leading(member, &etcd_ca, &new_ca);
        assert_eq!(everything(&pods, &etcd_ca), expected);
    }
}

#[test]
fn the_manual_asks_a_member_and_its_sidecar_with_certificates() {
    const MEMBERS: &str = "https://10.0.0.1:2379,https://10.0.0.2:2379,https://10.0.0.3:2379";
    let (mut pods, etcd_ca, sidecar_ca) = set_up(V3_4_34);
    let (dir, member) = (pods.dir.path(), &mut pods.members[0]);
    member.start();
    await_leading(member, &etcd_ca, &sidecar_ca);
    let data_dir = member.data_dir();
    let instead = [
        (MEMBERS, member.service.as_str()),
        ("ca.crt", "etcd-ca.crt"),
        ("/etc/kubernetes/manifests/etcd.yaml", "etcd.yaml"),
        ("/var/lib/etcd", data_dir.to_str().unwrap()),
    ];
    run_in(
        dir,
        &example("guides/preflight.md", "druid preflight", &instead[..2]),
        0,
    );
    fs::write(dir.join("etcd.yaml"), "name: a-0\n").unwrap();
    let refused = run_in(
        dir,
        &example("guides/preflight.md", "--data-dir", &instead),
        3,
    );
    assert!(refused.contains("VersionStepUnsupported"), "{refused}");

    issue(&sidecar_ca, dir, "tls");
    let sidecar = format!("localhost:{}", member.sidecar);
    let instead = [
        ("curl", "curl --fail --noproxy localhost"),
        ("ca.crt", "sidecar-ca.crt"),
        ("main-client.default.svc:8080", &sidecar),
    ];
    let snapshot = run_in(dir, &example("guides/security.md", "curl", &instead), 0);
    assert!(snapshot.contains("\"kind\":\"Full\""), "{snapshot}");
}

#[test]
fn a_peer_behind_nat_is_accepted_only_if_san_verification_is_skipped() {
    let skipping = [V3_4_34, V3_5_27, V3_6_15, V3_7_2].map(|it| (it, true));
    for (release, skip) in skipping.into_iter().chain([(V3_5_27, false)]) {
        let mut pods = Pods::new(release, 1);
        let (ca, dir) = (Authority::new(), pods.dir.path().to_owned());
        fs::write(dir.join("ca.crt"), &ca.pem).unwrap();
        let own = issue(&ca, &dir, "peer");
        pods.mounted["peer-transport-security"] = json!({
            "client-cert-auth": true, "trusted-ca-file": dir.join("ca.crt"),
            "cert-file": own.0, "key-file": own.1, "skip-client-san-verification": skip,
        });
        pods.write_mounted();
        let member = &mut pods.members[0];
        let (mounted, url) = (member.home.join("mounted.yaml"), member.peer_url());
        let plain = fs::read_to_string(&mounted).unwrap();
        fs::write(mounted, plain.replace(&url, &url.replace("http", "https"))).unwrap();
        member.start();
        member.await_ready();

        // The connection comes from 127.0.0.1, which this certificate does not name.
        let (cert, key) = ca.issue(&["127.0.0.2".to_owned()]);
        let behind_nat = (dir.join("nat.crt"), dir.join("nat.key"));
        fs::write(&behind_nat.0, cert).unwrap();
        fs::write(&behind_nat.1, key).unwrap();
        let untrusted = issue(&Authority::new(), &dir, "untrusted");
        let accepts = |pair| exchange(&ca, pair, member.peer, "GET /version", "").is_some();
        assert!(accepts(Some(&own)), "{release:?}");
        assert_eq!(accepts(Some(&behind_nat)), skip, "{release:?}");
        assert!(!accepts(Some(&untrusted)) && !accepts(None), "{release:?}");
    }
}

#[test]
fn preflight_allows_authentication_if_no_user_has_a_password() {
    let (mut pods, etcd_ca, sidecar_ca) = set_up(V3_4_34);
    pods.members[0].start();
    await_leading(&pods.members[0], &etcd_ca, &sidecar_ca);

    // The second name is the common name of the client certificate.
    for name in ["root", "rcgen self signed cert"] {
        let user = json!({ "name": name, "options": { "no_password": true } });
        call(&pods, &etcd_ca, "/v3/auth/user/add", &user);
        let grant = json!({ "user": name, "role": "root" });
        call(&pods, &etcd_ca, "/v3/auth/user/grant", &grant);
    }
    call(&pods, &etcd_ca, "/v3/auth/enable", &json!({}));

    let preflight = format!(
        "druid preflight --to 3.5.27 --endpoints {} --cacert etcd-ca.crt --cert client.crt --key client.key",
        pods.members[0].service
    );
    let report = run_in(pods.dir.path(), &preflight, 0);
    assert!(report.contains("--no-password"), "{report}");
}
