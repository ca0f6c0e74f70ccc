//! Moves of Etcds with managed certificates or `spec.auth`.

use druid_etcd::{Client, Login};
use test_support::operator::etcd::{self, Tls, block};

use super::*;
use crate::operator_node::auth::application::TIMEOUT;
use crate::operator_node::tls::managed::{credentials, read};

/// Returns the address of an Etcd's Service, for a client with this certificate.
fn address(ns: &Namespace, etcd: &str, certificate: &Tls) -> Address {
    let tls = Tls {
        name: format!("{etcd}-client.{}.svc", ns.name),
        ..certificate.clone()
    };
    Address {
        ip: ns.client(etcd),
        tls: Some(tls),
    }
}

fn await_backups_and_authentication(ns: &Namespace, etcd: &str) {
    ns.until(etcd, "has authentication and backups", |etcd| {
        let kinds = ["AuthenticationReady", "BackupReady", "AllMembersUpdated"];
        let is_true = |kind| condition(etcd, kind) == "True";
        kinds.into_iter().all(is_true).then_some(())
    });
    ns.await_ready(etcd);
}

/// Creates `main` with the plugin, and enables authentication for the user of its client certificate.
fn create_with_authentication(ns: &Namespace, shell: &Shell) -> Tls {
    let store = format!("local://{}/main", ns.name);
    let small = "--quota 256Mi --cpu 10m --memory 32Mi --backup-cpu 10m --backup-memory 32Mi";
    shell.run(
        &format!("kubectl druid create main --store {store} {small} --wait"),
        0,
    );

    let certificate = credentials(ns, "main-client-tls");
    etcd::add_user(&address(ns, "main", &certificate), "main-client-tls").unwrap();
    shell.follow(blocks("guides/authentication.md"));
    await_backups_and_authentication(ns, "main");
    certificate
}

/// Makes the operator issue the client certificate again, as it does before the certificate expires.
fn renew_client_certificate(ns: &Namespace, etcd: &str) -> Tls {
    let secret = format!("{etcd}-client-tls");
    let before = credentials(ns, &secret);
    ns.kubectl(&[
        "annotate",
        "secret",
        &secret,
        "druid.gardener.cloud/issued-for-",
    ]);
    eventually("the certificate is renewed", || {
        Some(credentials(ns, &secret)).filter(|renewed| renewed.key != before.key)
    })
}

#[test]
#[ignore = "slow: etcd accepts the certificates and the users of the source on members with the target's Secrets"]
fn created_etcd_moves_twice_and_its_clients_keep_their_certificate() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _shared = Operator::share();
    let elsewhere = Namespace::new(operator.clone(), "moves-managed-2");
    let ns = Namespace::new(operator, "moves-managed");
    let shell = Shell::new(&ns);
    let original = create_with_authentication(&ns, &shell);
    let [join, finish, delete_source, trial] = guide();

    let writer = Writer::start(address(&ns, "main", &original));
    shell.run(
        "kubectl druid move main next --dry-run && ! kubectl get secret next-ca-keys",
        0,
    );
    shell.follow([trial, join]);
    for etcd in ["main", "next"] {
        let refusal = shell.output(&format!("! kubectl druid rotate-ca {etcd} --wait 2>&1"));
        assert!(refusal.contains("roll back the move first"), "{refusal}");
    }

    let writer = writer.move_to(address(&ns, "next", &original));
    shell.follow([finish, delete_source]);
    shell.run("! kubectl get secret main-ca-keys", 0);
    await_backups_and_authentication(&ns, "next");
    writer.await_more();

    let renewed = renew_client_certificate(&ns, "next");
    let writer = writer.move_to(address(&ns, "next", &renewed));

    shell.run(
        "echo 'spec: { replicas: 1, backup: { store: { container: moves-managed-2 } } }' > p.yaml",
        0,
    );
    shell.run(
        "kubectl druid move next moves-managed-2/third --patch p.yaml",
        0,
    );
    let writer = writer.move_to(address(&elsewhere, "third", &original));
    shell.run("kubectl druid move next moves-managed-2/third --finish", 0);
    shell.run(
        "kubectl delete etcd next && kubectl delete secrets --all",
        0,
    );
    await_backups_and_authentication(&elsewhere, "third");

    let renewed = renew_client_certificate(&elsewhere, "third");
    writer
        .move_to(address(&elsewhere, "third", &renewed))
        .finish();
}

#[test]
#[ignore = "slow: without TLS, etcd lets the target's sidecars and the operator change the members with a password"]
fn etcd_with_only_passwords_moves_and_applies_a_new_root_password_afterwards() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _shared = Operator::share();
    let ns = Namespace::new(operator, "moves-passwords");
    let shell = Shell::new(&ns);
    shell.run(
        "kubectl create secret generic root --from-literal=password=first",
        0,
    );
    let mut spec = ns.single("main");
    spec["upgrade"] = json!({ "version": "3.5" });
    spec["auth"] = json!({ "rootPasswordSecretRef": { "name": "root" } });
    ns.ready("main", &spec);
    await_backups_and_authentication(&ns, "main");

    let put = |etcd: &str, password: &str| {
        let login = Login::new("root".to_owned(), password.to_owned());
        let endpoint = format!("http://{}:2379", ns.client(etcd)).parse().unwrap();
        block(async {
            let client = Client::new(endpoint, None)
                .unwrap()
                .with_login(Some(&login));
            client.put(b"key", b"", None, TIMEOUT).await.ok()
        })
    };

    shell.run("kubectl druid move main next", 0);
    assert_eq!(
        read(&ns, "next-druid-system")("password"),
        read(&ns, "main-druid-system")("password")
    );
    shell.run(
        r#"kubectl patch secret root -p '{"stringData":{"password":"second"}}'"#,
        0,
    );
    // A changed pod makes kubelet refresh its volumes.
    shell.run("kubectl annotate pods --all refresh=true", 0);
    ns.until("next", "postpones the new password", |etcd| {
        (condition(etcd, "AuthenticationReady") == "Unknown").then_some(())
    });
    eventually("the old password works", || put("next", "first"));

    shell.run("kubectl druid move main next --finish", 0);
    eventually("the new password works", || put("next", "second"));
    await_backups_and_authentication(&ns, "next");
}
