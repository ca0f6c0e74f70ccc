//! Changed CA bundles, the Secrets of managed certificates, and users that have only certificates.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use druid_api::names::SUSPEND_RECONCILE;
use druid_common::web::certificates::certificates;
use druid_operator_core::tls::managed::{CA_VALIDITY, secret_labels};
use druid_upgrade::etcd::cluster::Answered;
use druid_upgrade::etcd::version::Version;
use http::Method;
use jiff::SignedDuration;
use serde_json::{Value, json};
use test_support::ca::Authority;

use super::case;
use crate::etcds::simulation::{Action, Simulation};

const LEAVES: [&str; 3] = ["b-client-tls", "b-peer-tls", "b-server-tls"];

fn read(it: &Simulation, secret: &str, key: &str) -> String {
    let encoded = it.get("secrets", secret)["data"][key].take();
    String::from_utf8(BASE64_STANDARD.decode(encoded.as_str().unwrap()).unwrap()).unwrap()
}

fn remove(it: &Simulation, kind: &str, name: &str) {
    it.cluster()
        .server
        .remove(&(kind.to_owned(), name.to_owned()), it.now);
}

/// Changes a Secret while the operator is down, and returns how many pods of Etcd `a` are replaced.
async fn write(it: &mut Simulation, secret: &str, key: &str, text: &str) -> usize {
    let before = it.members("a").1;
    it.cluster().server.edit("secrets", secret, it.now, |it| {
        it["data"][key] = json!(BASE64_STANDARD.encode(text));
    });
    it.restart();
    it.wait(60).await;
    it.members("a")
        .1
        .iter()
        .filter(|it| !before.contains(it))
        .count()
}

async fn manage(it: &mut Simulation, tls: Value) {
    it.edit(1, |it| it["spec"]["tls"] = tls.clone());
    it.wait(40).await;
}

#[test]
fn only_a_valid_bundle_with_other_cas_replaces_the_pods() {
    case(true, async |it| {
        it.perform(Action::Tls(0));
        it.wait(60).await;
        let (old, new) = (read(it, "ca", "ca.crt"), Authority::new());
        let (leaf, key) = new.issue(&["server".to_owned()]);
        let new = new.pem;
        let invalid = [
            String::new(),
            format!("{old}{}", &new[..200]),
            format!("{old}{key}"),
            format!("{old}  {new}"),
            new.clone(),
        ];
        for bundle in invalid {
            assert_eq!(write(it, "ca", "ca.crt", &bundle).await, 0);
            assert!(it.errors("a").contains("the CA bundle"), "{bundle}");
            assert!(it.eviction_blocker().unwrap().starts_with("Secret ca,"));
        }
        assert_eq!(write(it, "ca", "ca.crt", &old).await, 0);
        assert_eq!(it.eviction_blocker(), None);
        assert_eq!(write(it, "ca", "ca.crt", &format!("{old}{new}")).await, 3);
        let reformatted = format!("# Comment\n{new}\n{old}{new}").replace('\n', "\r\n");
        assert_eq!(write(it, "ca", "ca.crt", &reformatted).await, 0);
        remove(it, "configmaps", "a-druid-state");
        assert_eq!(write(it, "server", "tls.crt", &leaf).await, 0);
        // An upgrade alone would restart the containers in place.
        it.perform(Action::Upgrade(0, true));
        assert_eq!(write(it, "ca", "ca.crt", &new).await, 3);
        // A new operator accepts the defects of a bundle that is in use.
        remove(it, "configmaps", "a-druid-state");
        assert_eq!(write(it, "ca", "ca.crt", &format!("{new}  {old}")).await, 0);
        assert!(!it.errors("a").contains("the CA bundle"));
    });
}

#[test]
fn an_invalid_bundle_blocks_evictions_while_reconciliation_is_suspended() {
    case(true, async |it| {
        it.perform(Action::Tls(0));
        it.wait(60).await;
        let valid = read(it, "ca", "ca.crt");
        it.edit(0, |etcd| {
            etcd["metadata"]["annotations"][SUSPEND_RECONCILE] = json!("");
        });

        write(it, "ca", "ca.crt", "").await;
        assert!(it.eviction_blocker().unwrap().starts_with("Secret ca,"));

        write(it, "ca", "ca.crt", &valid).await;
        assert_eq!(it.eviction_blocker(), None);
    });
}

#[test]
fn a_mistyped_secret_that_no_pod_mounts_blocks_no_eviction() {
    case(true, async |it| {
        it.perform(Action::Tls(0));
        it.wait(60).await;

        it.edit(0, |etcd| {
            etcd["spec"]["etcd"]["clientUrlTls"]["serverTLSSecretRef"]["name"] = json!("typo");
        });
        it.wait(60).await;

        assert!(it.errors("a").contains("typo"), "{}", it.errors("a"));
        assert_eq!(it.eviction_blocker(), None);
    });
}

#[test]
fn a_foreign_secret_or_missing_rbac_leaves_the_members_and_their_configuration_alone() {
    case(true, async |it| {
        let before = it.members("b");
        let key = ("secrets".to_owned(), "b-server-tls".to_owned());
        let foreign = it
            .cluster()
            .server
            .put(key, json!({ "metadata": {} }), it.now);
        manage(it, json!({ "managed": true })).await;
        assert!(
            it.errors("b")
                .contains("Secret b-server-tls was not created for this Etcd")
        );
        assert_eq!(it.get("secrets", "b-server-tls"), foreign);
        it.cluster().server.denied.push((Method::POST, "secrets"));
        remove(it, "secrets", "b-server-tls");
        it.wait(40).await;
        assert!(it.errors("b").contains("requires the RBAC permissions"));
        assert_eq!(it.members("b"), before);
        it.cluster().server.denied.clear();
        it.wait(60).await;
        assert!(it.cluster().members["b-0"].tls);
        assert!(
            !it.get("statefulsets", "b")
                .to_string()
                .contains("b-ca-keys")
        );
    });
}

#[test]
fn leaves_are_repaired_but_a_lost_ca_or_a_pruned_field_changes_nothing() {
    case(true, async |it| {
        manage(it, json!({ "managed": true })).await;
        let before = it.members("b");
        let other_key = read(it, "b-server-tls", "tls.key");
        remove(it, "secrets", "b-client-tls");
        write(it, "b-peer-tls", "tls.key", &other_key).await;
        assert_ne!(read(it, "b-peer-tls", "tls.key"), other_key);
        let bundles = LEAVES.map(|name| read(it, name, "ca.crt"));
        assert!(bundles[0] == bundles[2] && bundles[0] != bundles[1]);

        let (reconciles, leaves) = (
            it.reconciles["b"],
            LEAVES.map(|name| it.get("secrets", name)),
        );
        it.wait(60).await;
        assert_eq!(it.reconciles["b"], reconciles);
        write(it, "b-ca-keys", "peer-ca.crt", &Authority::new().pem).await;
        assert!(it.errors("b").contains("Secret b-ca-keys is damaged"));
        remove(it, "secrets", "b-ca-keys");
        manage(it, Value::Null).await;
        let errors = it.errors("b");
        assert!(
            errors.contains("b-ca-keys is missing") && errors.contains("managed was removed"),
            "{errors}"
        );
        assert_eq!(LEAVES.map(|name| it.get("secrets", name)), leaves);
        assert_eq!(it.members("b"), before);
        manage(it, json!({ "managed": false })).await;
        assert!(!it.cluster().members["b-0"].tls);
    });
}

#[test]
fn leaves_are_renewed_during_hibernation_and_before_resuming() {
    case(true, async |it| {
        manage(it, json!({ "managed": true })).await;
        it.replicas(0, 0);
        it.replicas(1, 0);
        it.wait(60).await;
        let ca = it.get("secrets", "b-ca-keys");
        for (days, replicas, is_renewed) in [(200, 0, false), (50, 0, true), (400, 1, true)] {
            let before = LEAVES.map(|name| read(it, name, "tls.crt"));
            it.now += SignedDuration::from_hours(24 * days);
            it.replicas(1, replicas);
            it.wait(30).await;
            assert_eq!(
                LEAVES.map(|name| !before.contains(&read(it, name, "tls.crt"))),
                [is_renewed; 3],
                "{days}"
            );
        }
        assert_eq!(it.get("secrets", "b-ca-keys"), ca);
        assert_eq!(it.versions("b").len(), 1);
    });
}

#[test]
fn expired_cas_are_reported_while_members_serve_and_replaced_when_they_stop() {
    case(true, async |it| {
        manage(it, json!({ "managed": true })).await;
        let bundles = |it: &Simulation| LEAVES.map(|name| read(it, name, "ca.crt"));
        let expired = bundles(it);

        it.now += CA_VALIDITY;
        it.restart();
        it.wait(30).await;
        assert!(
            it.errors("b").contains("the managed CAs have expired"),
            "{}",
            it.errors("b")
        );
        assert_eq!(bundles(it), expired);

        for replicas in [0, 1] {
            it.replicas(1, replicas);
            it.wait(60).await;
        }
        assert!(bundles(it).iter().all(|bundle| !expired.contains(bundle)));
        assert_eq!(it.operation("b")["state"], "Succeeded");
    });
}

#[test]
fn upgrade_with_authentication_waits_until_no_user_has_a_password() {
    case(true, async |simulation| {
        simulation.perform(Action::Auth);
        simulation.perform(Action::Series(1, 5));
        for answer in [
            Answered::Known(true),
            Answered::Unknown("denied".to_owned()),
        ] {
            simulation.cluster().has_passwords = answer;
            simulation.wait(150).await;
            let etcd = simulation.get("etcds", "b");
            assert_eq!(etcd["status"]["upgrade"]["reason"], "AuthEnabled");
        }

        simulation.cluster().has_passwords = Answered::Known(false);
        simulation.wait(150).await;
        assert_eq!(simulation.versions("b"), [Version::new(3, 5, 34)]);
    });
}

/// Creates the Etcd `c`, which joins `b` with managed certificates.
fn create_target(it: &Simulation, mut spec: Value) {
    spec["replicas"] = json!(1);
    spec["etcd"] = json!({ "bootstrapWithExistingCluster": {
        "clientEndpoints": ["https://b-client:2379"],
        "members": [{ "name": "b-0", "peerUrls": ["https://b-0.b-peer.n.svc:2380"] }],
    } });
    spec["tls"] = json!({ "managed": true, "clientCommonName": "b-client-tls" });
    it.create("c", spec);
}

fn copy_cas(it: &Simulation, source: &str) {
    let copy = json!({
        "metadata": { "labels": secret_labels("c") },
        "data": it.get("secrets", &format!("{source}-ca-keys"))["data"],
    });
    remove(it, "secrets", "c-ca-keys");
    let key = ("secrets".to_owned(), "c-ca-keys".to_owned());
    it.cluster().server.put(key, copy, it.now);
}

fn has_common_name(it: &Simulation, secret: &str, name: &str) -> bool {
    let chain = certificates(read(it, secret, "tls.crt").as_bytes()).unwrap();
    chain[0]
        .windows(name.len())
        .any(|bytes| bytes == name.as_bytes())
}

#[test]
fn target_of_a_move_uses_only_the_copied_cas_of_its_source() {
    case(true, async |it| {
        it.edit(0, |etcd| etcd["spec"]["tls"] = json!({ "managed": true }));
        manage(it, json!({ "managed": true })).await;
        create_target(it, json!({}));
        it.wait(10).await;
        assert!(
            it.errors("c").contains("copy the CAs of the source"),
            "{}",
            it.errors("c")
        );
        assert_eq!(it.get("secrets", "c-ca-keys"), Value::Null);

        copy_cas(it, "a");
        it.restart();
        it.wait(30).await;
        assert!(
            it.errors("c").contains("SourceCaDiffers"),
            "{}",
            it.errors("c")
        );
        assert_eq!(it.get("statefulsets", "c"), Value::Null);

        copy_cas(it, "b");
        it.restart();
        it.wait(30).await;
        assert!(
            !it.errors("c").contains("SourceCaDiffers"),
            "{}",
            it.errors("c")
        );
        for leaf in ["client-tls", "peer-tls", "server-tls"] {
            let [source, target] =
                ["b", "c"].map(|etcd| read(it, &format!("{etcd}-{leaf}"), "ca.crt"));
            assert_eq!(source, target);
        }
        assert!(has_common_name(it, "c-client-tls", "b-client-tls"));
    });
}

#[test]
fn target_of_a_move_gets_no_generated_password() {
    case(true, async |it| {
        manage(it, json!({ "managed": true })).await;
        copy_cas(it, "b");
        create_target(
            it,
            json!({ "auth": { "rootPasswordSecretRef": { "name": "root" } } }),
        );
        it.wait(10).await;

        let errors = it.errors("c");
        assert!(
            errors.contains("copy druid's password") && errors.contains("SourceLacksSetting"),
            "{errors}"
        );
        assert_eq!(it.get("secrets", "c-druid-system"), Value::Null);
    });
}

#[test]
fn another_common_name_replaces_only_the_certificate_of_applications() {
    case(true, async |it| {
        manage(it, json!({ "managed": true })).await;
        let (members, server) = (it.members("b"), it.get("secrets", "b-server-tls"));
        // Earlier versions have written this value, and their certificates must not be replaced.
        let annotations = it.get("secrets", "b-client-tls")["metadata"]["annotations"].take();
        assert_eq!(annotations["druid.gardener.cloud/issued-for"], "");

        manage(
            it,
            json!({ "managed": true, "clientCommonName": "old-client-tls" }),
        )
        .await;
        assert!(has_common_name(it, "b-client-tls", "old-client-tls"));
        assert_eq!(it.get("secrets", "b-server-tls"), server);
        assert_eq!(it.members("b"), members);
    });
}
