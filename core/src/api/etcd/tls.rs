//! TLS configuration: references to the Secrets that contain certificates.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::api::SecretReference;

/// TLS configuration of a server and its clients.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Tls {
    /// Secret with the CA certificate.
    #[serde(rename = "tlsCASecretRef")]
    pub ca: CaReference,
    /// Secret with the server certificate and key (`tls.crt` and `tls.key`).
    #[serde(rename = "serverTLSSecretRef")]
    pub server: SecretReference,
    /// Secret with the client certificate and key (`tls.crt` and `tls.key`).
    #[serde(rename = "clientTLSSecretRef", skip_serializing_if = "Option::is_none")]
    pub client: Option<SecretReference>,
}

/// TLS configuration for peer traffic.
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
    #[serde(rename = "clientTLSSecretRef", skip_serializing_if = "Option::is_none")]
    pub client: Option<SecretReference>,
    /// Whether a member accepts a peer's client certificate without checking its subject alternative names against the
    /// peer's address. Default: false.
    #[serde(
        rename = "skipClientSANVerification",
        skip_serializing_if = "Option::is_none"
    )]
    pub skip_client_san_verification: Option<bool>,
}

/// Reference to a CA certificate in a Secret.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-map-type" = "atomic"))]
pub struct CaReference {
    /// Name of the Secret.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Ignored. The Secret must be in the namespace of the Etcd.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    /// Key of the CA certificate in the Secret. Default: `ca.crt`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub data_key: Option<String>,
}
