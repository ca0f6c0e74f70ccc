//! Issues and checks certificates. [`druid_operator_core::tls`] has the decisions.

pub(super) mod authority;
pub(super) mod bundle;
pub(super) mod handshake;
pub(super) mod secrets;

use k8s_openapi::api::core::v1::Secret;

/// Returns the value under a key, or nothing if the key is missing.
pub(super) fn value<'a>(secret: &'a Secret, key: &str) -> &'a [u8] {
    let value = secret.data.as_ref().and_then(|it| it.get(key));
    value.map_or_default(|it| it.0.as_slice())
}
