//! How a pod is reached, by what it was made from: what is asked for now may be something else.

use k8s_openapi::api::core::v1::{Container, Pod, PodSpec};

use crate::operator::ops_task::CA_VOLUME;
use crate::operator::render::CLIENT_CA;

/// Where certificates are in the containers.
const CA: &str = "--cacert=/var/etcd/ssl/ca/";
/// The port of an etcd that says none.
const CLIENTS: u16 = 2379;

/// How the etcd of a pod is reached.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Connection {
    /// The port for clients.
    pub port: u16,
    /// If it speaks TLS, the certificates that it is reached with.
    pub tls: Option<ClientTls>,
}

/// Certificates, by the Secrets that they are in.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClientTls {
    /// The Secret of who signed them.
    pub ca: String,
    /// The key in it.
    pub ca_key: String,
    /// The Secret of a client's own.
    pub client: String,
}

/// How the etcd of a pod is reached.
pub fn connection(pod: &Pod) -> Connection {
    let spec = pod.spec.as_ref();
    let port = port(spec, "etcd", "client").unwrap_or(CLIENTS);
    let secrets = secret(spec, "etcd-ca").zip(secret(spec, "etcd-client-tls"));
    let arguments = container(spec, "backup-restore").and_then(|it| it.args.as_ref());
    let key = arguments
        .into_iter()
        .flatten()
        .find_map(|it| it.strip_prefix(CA));
    Connection {
        port,
        tls: secrets.map(|(ca, client)| ClientTls {
            ca,
            ca_key: key.unwrap_or("ca.crt").to_owned(),
            client,
        }),
    }
}

/// How the sidecar of a pod is reached.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SidecarConnection {
    /// Its port, if the pod says it.
    pub port: Option<u16>,
    /// If it speaks TLS, the Secret of who signed its certificate.
    pub ca: Option<String>,
    /// If it asks clients for a certificate, the Secret of one that it knows.
    pub client: Option<String>,
}

/// How the sidecar of a pod is reached.
pub fn sidecar_connection(pod: &Pod) -> SidecarConnection {
    let spec = pod.spec.as_ref();
    let env = container(spec, "backup-restore").and_then(|it| it.env.as_ref());
    let asks = env.is_some_and(|it| it.iter().any(|it| it.name == CLIENT_CA));
    let client = secret(spec, "backup-restore-client-tls");
    SidecarConnection {
        port: port(spec, "backup-restore", "server"),
        ca: secret(spec, CA_VOLUME),
        client: client.filter(|_| asks),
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
    use crate::operator::render::{
        HostPaths, Images, Release, RenderInputs, Settings, Spec, objects,
    };

    /// A pod as it is made from an Etcd.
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
    fn a_pod_says_how_it_is_reached_whatever_is_asked_for_now() {
        let plain = pod(&json!({}), &json!({}));
        let open = Connection {
            port: CLIENTS,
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
