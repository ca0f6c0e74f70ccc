//! The names and lifetimes of managed certificates.

use std::collections::BTreeMap;

use druid_api::{ManagedSecret, names};
use druid_sidecar_core::auth::OWN_USER;
use jiff::{SignedDuration, Timestamp};

use super::rotation::Generation;
use crate::render::{Identity, ManagedNames, owner_labels};

/// One Secret of each CA.
pub const ONE_PER_CA: [ManagedSecret; 2] = [ManagedSecret::Server, ManagedSecret::Peer];
const COMPONENT: &str = "etcd-certificates";

pub const CA_VALIDITY: SignedDuration = SignedDuration::from_hours(3650 * 24);
pub const LEAF_VALIDITY: SignedDuration = SignedDuration::from_hours(365 * 24);
/// Certificates are valid this long before they are issued, because clocks differ.
pub const BACKDATING: SignedDuration = SignedDuration::from_hours(24);
/// Every Etcd with certificates is reconciled at least once in 30 days, so the renewal precedes all expiry warnings.
const RENEW_BEFORE: SignedDuration = SignedDuration::from_hours(120 * 24);

pub fn is_renewal_due(expires: Timestamp, now: Timestamp) -> bool {
    expires.duration_since(now) < RENEW_BEFORE
}

/// Returns the labels of the managed Secrets of an Etcd. The operator changes no Secret that lacks them.
pub fn secret_labels(etcd: &str) -> BTreeMap<String, String> {
    let mut labels = owner_labels(etcd);
    labels.insert(names::COMPONENT.to_owned(), COMPONENT.to_owned());
    labels
}

/// Returns the keys of a CA's certificate and private key in the CA Secret.
pub fn ca_keys(leaf: ManagedSecret, generation: Generation) -> [String; 2] {
    let prefix = if generation == Generation::Next {
        "next-"
    } else {
        ""
    };
    let purpose = if leaf == ManagedSecret::Peer {
        "peer"
    } else {
        "client"
    };
    ["crt", "key"].map(|extension| format!("{prefix}{purpose}-ca.{extension}"))
}

/// Returns the common name of a certificate, which etcd takes as the user name.
pub fn common_name(secret: ManagedSecret, etcd: &Identity, names: &ManagedNames) -> Option<String> {
    match secret {
        ManagedSecret::Druid => Some(OWN_USER.to_owned()),
        ManagedSecret::Gateway => None,
        ManagedSecret::Client => Some(names.client.clone()),
        ManagedSecret::Peer | ManagedSecret::Server => Some(secret.name(&etcd.name)),
    }
}

/// Returns the subject alternative names of a certificate. Wildcards make them independent of the replica count.
pub fn subject_names(secret: ManagedSecret, etcd: &Identity, additional: &[String]) -> Vec<String> {
    let qualified = |host: &str| {
        ["", ".svc", ".svc.cluster.local"]
            .map(|domain| format!("{host}.{}{domain}", etcd.namespace))
    };
    let pods = qualified(&format!("*.{}", etcd.peer_service()));
    match secret {
        ManagedSecret::Client | ManagedSecret::Druid | ManagedSecret::Gateway => Vec::new(),
        ManagedSecret::Peer => pods.into(),
        ManagedSecret::Server => {
            let short = [
                "localhost".to_owned(),
                "127.0.0.1".to_owned(),
                "::1".to_owned(),
                etcd.local_host(),
                etcd.client_service(),
            ];
            [
                &short[..],
                &qualified(&etcd.client_service()),
                &pods,
                additional,
            ]
            .concat()
        }
    }
}
