//! Reads and updates the webhooks in the operator's `ValidatingWebhookConfiguration`. Only `caBundle` is changed. The
//! object is untyped, so that unknown fields are preserved.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use druid_operator_core::webhook::certificate::{Authority, Caller, server_name};
use kube::api::DynamicObject;
use rustls::pki_types::ServerName;
use serde_json::Value;

use super::pair;

/// Returns the client configuration of each webhook.
pub(super) fn callers(configuration: &DynamicObject) -> Vec<Caller> {
    let webhooks = configuration.data["webhooks"].as_array();
    let configs = webhooks.into_iter().flatten();
    configs.map(|it| caller(&it["clientConfig"])).collect()
}

fn caller(config: &Value) -> Caller {
    let bundle = config["caBundle"].as_str().unwrap_or_default();
    let pem = STANDARD.decode(bundle).unwrap_or_default();
    // An invalid server name can neither be put in a certificate nor be called by the API server.
    let server = server_name(config).filter(|it| ServerName::try_from(it.as_str()).is_ok());
    Caller {
        server,
        trusts: pair::authorities(&pem),
    }
}

/// Sets `caBundle` of every webhook to `trusted`.
pub(super) fn with_ca_bundle(
    mut configuration: DynamicObject,
    trusted: &[Authority],
) -> DynamicObject {
    let bundle = STANDARD.encode(pair::bundle(trusted));
    let webhooks = configuration.data["webhooks"].as_array_mut();
    for webhook in webhooks.into_iter().flatten() {
        webhook["clientConfig"]["caBundle"] = bundle.as_str().into();
    }
    configuration
}
