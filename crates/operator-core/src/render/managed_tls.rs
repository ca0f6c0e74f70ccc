//! Validates `spec.tls` and its changes.

use std::net::IpAddr;

use druid_api::Etcd;

use super::problem::SpecError;
use super::reader::Reader;
use super::spec::ManagedNames;

/// Returns `None` unless the certificates are managed.
pub(super) fn parse(object: &Etcd, reader: &mut Reader) -> Option<Box<ManagedNames>> {
    let spec = &object.spec;
    let tls = spec.tls.as_ref().filter(|_| spec.has_managed_tls())?;
    let etcd = &spec.etcd;
    // The certificates have only the DNS names of pods, and only pods mount them.
    let conflicts = [
        (etcd.client_url_tls.is_some(), "spec.etcd.clientUrlTls"),
        (etcd.peer_url_tls.is_some(), "spec.etcd.peerUrlTls"),
        (spec.backup.tls.is_some(), "spec.backup.tls"),
        (
            etcd.additional_advertised_urls.is_some(),
            "spec.etcd.additionalAdvertisedURLs",
        ),
        (
            etcd.additional_advertise_peer_urls.is_some(),
            "spec.etcd.additionalAdvertisePeerURLs",
        ),
    ];
    let conflicts = conflicts
        .into_iter()
        .filter(|it| it.0)
        .map(|(_, field)| field);
    for other in conflicts.chain(spec.external_addresses().map(|it| it.field)) {
        reader.add(SpecError::MutuallyExclusive {
            one: "spec.tls.managed",
            other,
        });
    }
    let names = tls.dns_names.clone().unwrap_or_default();
    for found in names.iter().filter(|it| !is_subject_name(it)).cloned() {
        reader.add(SpecError::DnsName { found });
    }
    Some(Box::new(ManagedNames {
        dns_names: names,
        client: object.client_common_name(),
    }))
}

fn is_subject_name(name: &str) -> bool {
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.trim_matches('-') == label
            && label
                .bytes()
                .all(|it| it.is_ascii_alphanumeric() || it == b'-')
    };
    let host = name.strip_prefix("*.").unwrap_or(name);
    name.parse::<IpAddr>().is_ok() || name.len() <= 253 && host.split('.').all(is_label)
}

/// Checks a change from the `applied` spec to the `latest`.
pub(crate) fn check_tls_change(applied: &Etcd, latest: &Etcd) -> Option<SpecError> {
    if applied.spec.has_managed_tls() == latest.spec.has_managed_tls() {
        return None;
    }
    // etcd-druid's CRD prunes the field, and that must not open the cluster to everyone.
    if latest
        .spec
        .tls
        .as_ref()
        .is_none_or(|it| it.managed.is_none())
    {
        return Some(SpecError::ManagedTlsRemoved);
    }
    let peer_ca = |it: &Etcd| {
        it.expanded_spec()
            .etcd
            .peer_url_tls
            .as_ref()?
            .ca
            .name
            .clone()
    };
    let has_peers = applied.spec.replicas.0 > 1 && latest.spec.replicas.0 > 0;
    (has_peers && peer_ca(applied)? != peer_ca(latest)?).then_some(SpecError::PeerCaReplaced)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::render::Spec;

    fn etcd(replicas: u16, tls: &Value, peer_secret: Option<&str>) -> Etcd {
        let peer = peer_secret.map(
            |it| json!({ "tlsCASecretRef": { "name": it }, "serverTLSSecretRef": { "name": it } }),
        );
        serde_json::from_value(json!({
            "metadata": { "name": "main", "namespace": "n", "uid": "u" },
            "spec": { "replicas": replicas, "labels": {}, "backup": {}, "tls": tls, "etcd": { "peerUrlTls": peer } },
        }))
        .unwrap()
    }

    #[test]
    fn invalid_names_and_own_secrets_are_refused() {
        let problems = |name, own| {
            Spec::problems(&etcd(
                3,
                &json!({ "managed": true, "dnsNames": [name] }),
                own,
            ))
            .len()
        };
        for name in ["etcd.example.org", "*.example.org", "10.0.0.1", "fd00::1"] {
            assert_eq!(
                (problems(name, None), problems(name, Some("own"))),
                (0, 1),
                "{name}"
            );
        }
        for name in ["", "a..b", "https://a", "a.*.b", "-a", "ä"] {
            assert_eq!(problems(name, None), 1, "{name}");
        }
    }

    #[test]
    fn a_running_cluster_cannot_switch_to_an_unrelated_peer_ca() {
        let managed = |replicas| etcd(replicas, &json!({ "managed": true }), None);
        let own = |replicas, secret| etcd(replicas, &json!({ "managed": false }), secret);
        for (replicas, secret, is_refused) in [
            (3, Some("own"), true),
            (1, Some("own"), false),
            (0, Some("own"), false),
            (3, Some("main-peer-tls"), false),
            (3, None, false),
        ] {
            assert_eq!(
                check_tls_change(&managed(replicas), &own(3, secret)).is_some(),
                is_refused
            );
            assert_eq!(
                check_tls_change(&own(replicas, secret), &managed(3)).is_some(),
                is_refused
            );
        }
    }
}
