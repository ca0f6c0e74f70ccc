//! `spec.auth`: etcd's authentication.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_with_macros::skip_serializing_none;

/// etcd's authentication. Manage other users and roles with etcdctl.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Auth {
    /// Whether authentication is enabled. Set this to false before you remove `spec.auth`. Default: true.
    pub enabled: Option<bool>,
    /// Password of the user `root`. A changed password is applied without a restart. Default key: `password`.
    pub root_password_secret_ref: SecretKeyReference,
    /// RSA private key, in PEM format, with which etcd signs JSON Web Tokens. Default key: `jwt-token.pem`. Without this
    /// field, etcd issues simple tokens.
    pub jwt_key_secret_ref: Option<SecretKeyReference>,
}

/// Reference to a value of a Secret in the namespace of the Etcd.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct SecretKeyReference {
    /// Name of the Secret.
    pub name: String,
    /// Key of the value in the Secret.
    #[schemars(length(max = 253), extend("pattern" = "^[-._a-zA-Z0-9]+$"))]
    pub key: Option<String>,
}
