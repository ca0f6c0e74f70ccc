//! Derives connection settings from a pod. The Etcd's current spec may already have other ports or certificates.

use k8s_openapi::api::core::v1::{Container, Pod, PodSpec};

use crate::ops_task::CA_VOLUME;
use crate::render::CLIENT_CA;

/// The prefix of the sidecar argument that names the CA file.
const CA_FLAG_PREFIX: &str = "--cacert=/var/etcd/ssl/ca/";
const DEFAULT_CLIENT_PORT: u16 = 2379;

/// How to connect to the etcd in a pod.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Connection {
    pub port: u16,
    /// Set if etcd uses TLS.
    pub tls: Option<ClientTls>,
}

/// The Secrets that a TLS client needs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClientTls {
    /// The name of the CA's Secret.
    pub ca: String,
    /// The key of the CA certificate in that Secret.
    pub ca_key: String,
    /// The name of the client certificate's Secret.
    pub client: String,
}

/// Reads etcd's connection settings from its pod.
pub fn connection(pod: &Pod) -> Connection {
    let spec = pod.spec.as_ref();
    let port = port(spec, "etcd", "client").unwrap_or(DEFAULT_CLIENT_PORT);
    let secrets = secret(spec, "etcd-ca").zip(secret(spec, "etcd-client-tls"));
    let arguments = container(spec, "backup-restore").and_then(|it| it.args.as_ref());
    let key = arguments
        .into_iter()
        .flatten()
        .find_map(|it| it.strip_prefix(CA_FLAG_PREFIX));
    Connection {
        port,
        tls: secrets.map(|(ca, client)| ClientTls {
            ca,
            ca_key: key.unwrap_or("ca.crt").to_owned(),
            client,
        }),
    }
}

/// How to connect to the sidecar in a pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SidecarConnection {
    /// The port, if the pod declares it.
    pub port: Option<u16>,
    /// The name of the CA's Secret, if the sidecar uses TLS.
    pub ca: Option<String>,
    /// The name of the client certificate's Secret, if the sidecar authenticates clients.
    pub client: Option<String>,
}

/// Reads the sidecar's connection settings from its pod.
pub fn sidecar_connection(pod: &Pod) -> SidecarConnection {
    let spec = pod.spec.as_ref();
    let env = container(spec, "backup-restore").and_then(|it| it.env.as_ref());
    let authenticates_clients = env.is_some_and(|it| it.iter().any(|it| it.name == CLIENT_CA));
    let client = secret(spec, "backup-restore-client-tls");
    SidecarConnection {
        port: port(spec, "backup-restore", "server"),
        ca: secret(spec, CA_VOLUME),
        client: client.filter(|_| authenticates_clients),
    }
}

fn container<'a>(spec: Option<&'a PodSpec>, name: &str) -> Option<&'a Container> {
    spec?.containers.iter().find(|it| it.name == name)
}

fn port(spec: Option<&PodSpec>, of: &str, name: &str) -> Option<u16> {
    let ports = container(spec, of)?.ports.as_ref()?;
    let port = ports.iter().find(|it| it.name.as_deref() == Some(name))?;
    port.container_port.try_into().ok()
}

fn secret(spec: Option<&PodSpec>, volume: &str) -> Option<String> {
    let volumes = spec?.volumes.as_ref()?;
    let volume = volumes.iter().find(|it| it.name == volume)?;
    volume.secret.as_ref()?.secret_name.clone()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::render::{HostPaths, Images, Release, RenderInputs, Settings, Spec, objects};

    /// Renders a pod from the given Etcd settings.
    fn pod(etcd: &serde_json::Value, backup: &serde_json::Value) -> Pod {
        pod_with(&Settings::default(), etcd, backup)
    }

    fn pod_with(settings: &Settings, etcd: &serde_json::Value, backup: &serde_json::Value) -> Pod {
        let etcd = serde_json::from_value(json!({
            "metadata": { "name": "main", "namespace": "n", "uid": "u" },
            "spec": { "replicas": 3, "labels": {}, "etcd": etcd, "backup": backup },
        }));
        let spec = Spec::parse(&etcd.unwrap()).unwrap();
        let images = Images {
            etcd: "e".to_owned(),
            backup_restore: "b".to_owned(),
            init: "i".to_owned(),
        };
        let inputs = RenderInputs {
            release: Release::Base,
            images: &images,
            live_images: &images,
            settings,
            host_paths: &HostPaths::default(),
        };
        let set = objects(&spec, &inputs).stateful_set.unwrap();
        Pod {
            spec: set.spec.unwrap().template.spec,
            ..Pod::default()
        }
    }

    #[test]
    fn connection_settings_come_from_the_pod() {
        let plain = pod(&json!({}), &json!({}));
        let open = Connection {
            port: DEFAULT_CLIENT_PORT,
            tls: None,
        };
        assert_eq!(connection(&plain), open);
        assert_eq!(connection(&Pod::default()), open);
        assert_eq!(sidecar_connection(&plain).ca, None);
        let tls = |ca: &str| {
            json!({
                "tlsCASecretRef": { "name": ca, "dataKey": "bundle.crt" },
                "serverTLSSecretRef": { "name": "server" },
                "clientTLSSecretRef": { "name": "client" },
            })
        };
        let secured = pod(
            &json!({ "clientUrlTls": tls("ca"), "clientPort": 3379 }),
            &json!({ "tls": tls("ca-backup"), "port": 9090 }),
        );
        let closed = Connection {
            port: 3379,
            tls: Some(ClientTls {
                ca: "ca".to_owned(),
                ca_key: "bundle.crt".to_owned(),
                client: "client".to_owned(),
            }),
        };
        assert_eq!(connection(&secured), closed);
        let sidecar = |client: Option<&str>| SidecarConnection {
            port: Some(9090),
            ca: Some("ca-backup".to_owned()),
            client: client.map(str::to_owned),
        };
        assert_eq!(sidecar_connection(&secured), sidecar(None));
        let asking = Settings {
            known_clients: true,
            ..Settings::default()
        };
        let backup = json!({ "tls": tls("ca-backup"), "port": 9090 });
        let asked = pod_with(&asking, &json!({}), &backup);
        assert_eq!(sidecar_connection(&asked), sidecar(Some("client")));
    }
}
