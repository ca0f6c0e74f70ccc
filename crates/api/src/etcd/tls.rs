//! TLS configuration: references to the Secrets that contain certificates.

use std::borrow::Cow;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with_macros::skip_serializing_none;

use super::{Etcd, EtcdSpec};
use crate::SecretReference;

/// TLS configuration of a server and its clients.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Tls {
    /// Secret with the CA certificate.
    #[serde(rename = "tlsCASecretRef")]
    pub ca: CaReference,
    /// Secret with the server certificate and key (`tls.crt` and `tls.key`).
    #[serde(rename = "serverTLSSecretRef")]
    pub server: SecretReference,
    /// Secret with the client certificate and key (`tls.crt` and `tls.key`). Defaults to `serverTLSSecretRef`.
    #[serde(rename = "clientTLSSecretRef")]
    pub client: Option<SecretReference>,
}

impl Tls {
    /// Returns the name in `clientTLSSecretRef`. Go clients write an absent reference as `{}`.
    pub fn client_secret(&self) -> Option<&str> {
        let name = self.client.as_ref()?.name.as_deref();
        name.filter(|name| !name.is_empty())
    }
}

/// TLS configuration for peer traffic.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PeerTls {
    /// Secret with the peer CA certificate.
    #[serde(rename = "tlsCASecretRef")]
    pub ca: CaReference,
    /// Secret with the peer certificate and key (`tls.crt` and `tls.key`).
    #[serde(rename = "serverTLSSecretRef")]
    pub server: SecretReference,
    /// Unused. Members authenticate to each other with the certificate in `serverTLSSecretRef`.
    #[serde(rename = "clientTLSSecretRef")]
    pub client: Option<SecretReference>,
    /// Whether a member accepts a peer's client certificate without checking its subject alternative names against the
    /// peer's address. Default: false.
    #[serde(rename = "skipClientSANVerification")]
    pub skip_client_san_verification: Option<bool>,
}

/// Reference to a CA certificate in a Secret.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-map-type" = "atomic"))]
pub struct CaReference {
    /// Name of the Secret.
    pub name: Option<String>,
    /// Ignored. The Secret must be in the namespace of the Etcd.
    pub namespace: Option<String>,
    /// Key of the CA certificate in the Secret. Default: `ca.crt`.
    pub data_key: Option<String>,
}

/// Certificates that the operator issues and renews.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ManagedTls {
    /// Whether the operator provides mutual TLS for clients, peers and the sidecar. Applications mount the Secret
    /// `NAME-client-tls`. Excludes `clientUrlTls`, `peerUrlTls` and `backup.tls`. To disable it, set it to false;
    /// removing the field never disables it. Default: false, but with the operator setting `secureDefaults`, the operator
    /// sets it to true in a new Etcd that has no TLS setting.
    pub managed: Option<bool>,
    /// Additional DNS names or IP addresses in the server certificate.
    #[schemars(length(max = 100))]
    pub dns_names: Option<Vec<String>>,
    /// Common name of the certificate in `NAME-client-tls`, which etcd takes as the user name. The target of a move
    /// has the name of its source, so that applications keep their roles. Must end with `-client-tls`. Default:
    /// `NAME-client-tls`.
    // The suffix rules out the users that have the root role.
    #[schemars(length(max = 253), extend("pattern" = "^[a-z0-9][-.a-z0-9]*-client-tls$"))]
    pub client_common_name: Option<String>,
}

/// A Secret with a managed certificate, its key and its CA bundle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ManagedSecret {
    Client,
    /// With `spec.auth`, the client certificate of the operator and the members.
    Druid,
    /// The client certificate for the HTTP gateway, which rejects a common name while authentication is enabled.
    Gateway,
    Peer,
    /// Served by etcd's client port and by the sidecar.
    Server,
}

impl ManagedSecret {
    /// Returns the Secrets of an Etcd in the order of writing, so that a pod that serves a new certificate also has the new
    /// client certificate.
    pub fn all(has_auth: bool, has_gateway: bool) -> Vec<Self> {
        let optional = [
            has_auth.then_some(Self::Druid),
            has_gateway.then_some(Self::Gateway),
        ];
        optional
            .into_iter()
            .flatten()
            .chain([Self::Client, Self::Peer, Self::Server])
            .collect()
    }

    pub fn name(self, etcd: &str) -> String {
        match self {
            Self::Client => format!("{etcd}-client-tls"),
            Self::Druid => format!("{etcd}-client-tls-druid"),
            Self::Gateway => format!("{etcd}-client-tls-no-cn"),
            Self::Peer => format!("{etcd}-peer-tls"),
            Self::Server => format!("{etcd}-server-tls"),
        }
    }

    /// Returns the name of the Secret with the CA keys.
    pub fn ca_name(etcd: &str) -> String {
        format!("{etcd}-ca-keys")
    }
}

impl EtcdSpec {
    pub fn has_managed_tls(&self) -> bool {
        self.tls.as_ref().is_some_and(|it| it.managed == Some(true))
    }
}

impl Etcd {
    /// Returns the common name of the managed certificate of applications.
    pub fn client_common_name(&self) -> String {
        let tls = self.spec.tls.as_ref();
        let specified = tls.and_then(|tls| tls.client_common_name.clone());
        let name = self.metadata.name.as_deref().unwrap_or_default();
        specified.unwrap_or_else(|| ManagedSecret::Client.name(name))
    }

    /// Returns the spec with [`Self::backup_encryption`], and with `tls.managed` expanded into Secret references.
    pub fn expanded_spec(&self) -> Cow<'_, EtcdSpec> {
        let spec = self.spec_with_encryption();
        if !self.spec.has_managed_tls() {
            return spec;
        }
        let name =
            |it: ManagedSecret| Some(it.name(self.metadata.name.as_deref().unwrap_or_default()));
        let secret = |it| SecretReference {
            name: name(it),
            ..SecretReference::default()
        };
        let ca = |it| CaReference {
            name: name(it),
            ..CaReference::default()
        };
        let clients = |client| Tls {
            ca: ca(ManagedSecret::Server),
            server: secret(ManagedSecret::Server),
            client: Some(secret(client)),
        };
        let mut spec = spec.into_owned();
        let own = if spec.auth.is_some() {
            ManagedSecret::Druid
        } else {
            ManagedSecret::Client
        };
        spec.etcd.client_url_tls.get_or_insert_with(|| clients(own));
        spec.backup
            .tls
            .get_or_insert_with(|| clients(ManagedSecret::Client));
        spec.etcd.peer_url_tls.get_or_insert_with(|| PeerTls {
            ca: ca(ManagedSecret::Peer),
            server: secret(ManagedSecret::Peer),
            client: None,
            // The check needs reverse DNS and the cluster domain, and the peer CA signs for this cluster only.
            skip_client_san_verification: Some(true),
        });
        Cow::Owned(spec)
    }
}
