//! Checks that both ends of each connection agree, for every combination of TLS settings.

use k8s_openapi::api::core::v1::{Container, Pod, PodSpec};

use super::*;
use crate::etcds::{connection, sidecar_connection};

/// Returns the forms of one TLS field. Each kind of connection has its own Secrets.
fn variants(kind: &str) -> [Value; 4] {
    let secret = |role: &str| json!({ "name": format!("{kind}-{role}") });
    let minimal = json!({ "tlsCASecretRef": secret("ca"), "serverTLSSecretRef": secret("server") });

    let mut empty_client = minimal.clone();
    empty_client["clientTLSSecretRef"] = json!({});

    let mut complete = minimal.clone();
    complete["clientTLSSecretRef"] = secret("client");
    complete["tlsCASecretRef"]["dataKey"] = json!(format!("{kind}.pem"));

    [Value::Null, minimal, empty_client, complete]
}

fn combinations() -> Vec<Vec<(&'static str, Value)>> {
    let mut all = vec![vec![("/spec/tls/managed", json!(true))]];
    for client in variants("client") {
        for peer in variants("peer") {
            for backup in variants("backup") {
                all.push(vec![
                    ("/spec/etcd/clientUrlTls", client.clone()),
                    ("/spec/etcd/peerUrlTls", peer.clone()),
                    ("/spec/backup/tls", backup),
                ]);
            }
        }
    }
    all
}

/// Returns `SECRET/KEY` for the file that a container finds at `path`.
fn mounted_at(pod: &PodSpec, container: &Container, path: &str) -> String {
    let (directory, key) = path.rsplit_once('/').unwrap();
    let mut mounts = container.volume_mounts.iter().flatten();
    let mount = mounts.find(|it| it.mount_path == directory).unwrap();
    let mut volumes = pod.volumes.iter().flatten();
    let volume = volumes.find(|it| it.name == mount.name).unwrap();
    let secret = volume.secret.clone().unwrap().secret_name.unwrap();
    format!("{secret}/{key}")
}

/// Returns `SECRET/KEY` for the file that a flag names, if the container has the flag.
fn file_of_flag(pod: &PodSpec, container: &Container, flag: &str) -> Option<String> {
    let mut arguments = container.args.iter().flatten();
    let path = arguments.find_map(|it| it.strip_prefix(flag)?.strip_prefix('='))?;
    Some(mounted_at(pod, container, path))
}

fn ca_file(ca: &api::CaReference) -> String {
    let key = ca.data_key.as_deref().unwrap_or("ca.crt");
    format!("{}/{key}", ca.name.as_ref().unwrap())
}

fn client_certificate(tls: &api::Tls) -> String {
    let own = tls.client.as_ref().and_then(|it| it.name.as_ref());
    format!("{}/tls.crt", own.or(tls.server.name.as_ref()).unwrap())
}

fn check_connections(object: &api::Etcd) {
    let wanted = object.expanded_spec();
    let client_tls = wanted.etcd.client_url_tls.as_ref();
    let backup_tls = wanted.backup.tls.as_ref();

    let rendered = render(
        &Spec::parse(object).unwrap(),
        &HostPaths::default(),
        objects,
    );
    let template = rendered.stateful_set.unwrap().spec.unwrap().template;
    let pod = template.spec.unwrap();
    let etcd = &pod.containers[0];
    let sidecar = &pod.containers[1];
    let file = |container, flag| file_of_flag(&pod, container, flag);

    // etcd finds the CAs that its configuration names.
    let config: String = rendered.config_map.data.unwrap().into_values().collect();
    let paths = config
        .lines()
        .filter_map(|it| it.split("-ca-file: ").nth(1));
    let loaded: Vec<_> = paths.map(|it| mounted_at(&pod, etcd, it)).collect();
    let client_ca = client_tls.map(|it| ca_file(&it.ca));
    let peer_ca = wanted.etcd.peer_url_tls.as_ref().map(|it| ca_file(&it.ca));
    assert!(
        loaded.iter().eq(client_ca.iter().chain(&peer_ca)),
        "{loaded:?}"
    );

    // The kubelet calls `start-etcd`, which takes its certificate from that configuration.
    let probe = etcd.readiness_probe.clone().unwrap().http_get.unwrap();
    assert_eq!(
        probe.scheme.unwrap() == "HTTPS",
        config.contains("client-transport-security")
    );

    // Both containers call etcd.
    let certificate = client_tls.map(client_certificate);
    assert_eq!(file(etcd, "--etcd-client-cert-path"), certificate);
    assert_eq!(file(sidecar, "--cert"), certificate);
    assert_eq!(file(sidecar, "--cacert"), client_ca);

    // `start-etcd` calls the sidecar.
    let backup_ca = backup_tls.map(|it| ca_file(&it.ca));
    assert_eq!(
        file(etcd, "--backup-restore-ca-cert-bundle-path"),
        backup_ca
    );
    assert_eq!(
        file(sidecar, "--server-cert").is_some(),
        backup_ca.is_some()
    );

    // The operator calls etcd and the sidecar.
    let pod = Pod {
        spec: Some(pod),
        ..Pod::default()
    };
    let to_etcd = connection(&pod).tls;
    assert_eq!(
        to_etcd
            .as_ref()
            .map(|it| format!("{}/{}", it.ca, it.ca_key)),
        client_ca
    );
    assert_eq!(to_etcd.map(|it| it.client + "/tls.crt"), certificate);
    assert_eq!(
        sidecar_connection(&pod).ca,
        backup_tls.and_then(|it| it.ca.name.clone())
    );
}

#[test]
fn both_ends_of_each_connection_agree_in_every_combination() {
    for tls in combinations() {
        for replicas in [1, 3] {
            for server_only in [false, true] {
                let mut fields = tls.clone();
                fields.push(("/spec/replicas", json!(replicas)));
                fields.push(("/spec/etcd/serverOnlyTLS", json!(server_only)));
                check_connections(&with(&fields));
            }
        }
    }
}
