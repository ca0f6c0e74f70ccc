//! Client certificates of X.509 version 1, which OpenSSL before 3.2 signs if it gets no extensions.

use std::process::Command;

use druid_common::kubeconfig::ApiRoute;
use kube::config::Kubeconfig;
use rcgen::{CertificateParams, date_time_ymd};
use test_support::druid_binary;

use super::*;

fn write_pair(dir: &Path, name: &str, (certificate, key): (String, String)) {
    fs::write(dir.join(format!("{name}.crt")), certificate).unwrap();
    fs::write(dir.join(format!("{name}.key")), key).unwrap();
}

/// Requests a snapshot from the sidecar with the certificate `name`, and returns the HTTP status.
fn snapshot_status(pods: &Pods, name: &str, max_tls_version: &str) -> String {
    let url = format!(
        "https://localhost:{}/snapshot/full",
        pods.members[0].sidecar
    );
    let output = Command::new("curl")
        .current_dir(&pods.dir)
        .args(["--noproxy", "localhost", "--cacert", "sidecar-ca.crt"])
        .args([
            "--cert",
            &format!("{name}.crt"),
            "--key",
            &format!("{name}.key"),
        ])
        .args(["--tls-max", max_tls_version, "--output", "/dev/null"])
        .args(["--write-out", "%{http_code}", &url])
        .output()
        .unwrap();
    String::from_utf8(output.stdout).unwrap()
}

/// etcd stands in for an API server that requires a client certificate.
fn request_with_kubeconfig(dir: &Path, server: &str) -> String {
    let user = json!({ "client-certificate": dir.join("client.crt"), "client-key": dir.join("client.key") });
    let cluster = json!({ "server": server, "certificate-authority": dir.join("etcd-ca.crt") });
    let kubeconfig = json!({
        "current-context": "a",
        "contexts": [{ "name": "a", "context": { "cluster": "a", "user": "a" } }],
        "clusters": [{ "name": "a", "cluster": cluster }],
        "users": [{ "name": "a", "user": user }],
    });
    let kubeconfig = Kubeconfig::from_yaml(&kubeconfig.to_string()).unwrap();

    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let route = ApiRoute::from_kubeconfig(&kubeconfig).unwrap();
        let client = route.client_builder().unwrap().build();
        let request = http::Request::get("/version").body(Vec::new()).unwrap();
        client.request_text(request).await.unwrap()
    })
}

#[test]
fn every_client_presents_it_and_the_sidecar_verifies_it() {
    let (mut pods, etcd_ca, sidecar_ca) = set_up(V3_5_27);
    let dir = pods.dir.path().to_owned();
    let valid = CertificateParams::default();
    write_pair(&dir, "client", etcd_ca.sign_version_1(&valid));

    let member = &mut pods.members[0];
    let client_ca = dir.join("sidecar-ca.crt").display().to_string();
    member.environment = vec![("SERVER_CLIENT_CA".to_owned(), client_ca)];
    member.start();
    await_leading(member, &etcd_ca, &sidecar_ca);
    let endpoint = member.client_url();

    until("the preflight allows the rollback", || {
        let mut preflight = Command::new(druid_binary());
        preflight
            .current_dir(&dir)
            .args(["preflight", "--to=3.4.34", "--endpoints", &endpoint])
            .args([
                "--cacert=etcd-ca.crt",
                "--cert=client.crt",
                "--key=client.key",
            ]);
        preflight.output().unwrap().status.success()
    });
    assert!(request_with_kubeconfig(&dir, &endpoint).contains("etcdserver"));

    let mut expired = valid.clone();
    expired.not_after = date_time_ymd(2020, 1, 1);
    let mut early = valid.clone();
    early.not_before = date_time_ymd(2100, 1, 1);

    // Both CAs have the same name, so only the signature tells them apart.
    for (name, ca, params, status) in [
        ("valid", &sidecar_ca, &valid, "200"),
        ("other-ca", &etcd_ca, &valid, "403"),
        ("expired", &sidecar_ca, &expired, "403"),
        ("early", &sidecar_ca, &early, "403"),
    ] {
        write_pair(&dir, name, ca.sign_version_1(params));
        for version in ["1.2", "1.3"] {
            assert_eq!(
                snapshot_status(&pods, name, version),
                status,
                "{name}, TLS {version}"
            );
        }
    }
}
