//! `spec.auth`, following `docs/guides/adoption.md` and `docs/guides/authentication.md`.

pub(crate) mod application;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use druid_sidecar_core::auth::{AuthStep, Password};
use serde_json::json;
use test_support::docs::{Block, blocks};
use test_support::etcd::{Cluster, Release};
use test_support::etcd_gateway as gateway;
use test_support::operator::etcd::block;
use test_support::operator::namespace::{Namespace, condition, enabled, text};
use test_support::operator::{OLD, Operator, eventually};
use test_support::workdir::{druid, succeed};

use self::application::{Application, TIMEOUT};
use super::docs::Shell;
use super::recovery::{await_end, claim_directory, recover};
use super::tls::managed::{credentials, read};

/// Returns a snapshot of an etcd with the root password `secret`, and a user `app` that may use the prefix `app/`.
fn authenticated_snapshot() -> Vec<u8> {
    let cluster = Cluster::start(&[Release::V3_5_27]);
    let url = &cluster.nodes[0].client_url;
    gateway::put(url, "app/adopted", b"");
    let range = json!({ "permType": "READWRITE", "key": STANDARD.encode("app/"), "range_end": STANDARD.encode("app0") });
    for (path, body) in [
        ("role/add", json!({ "name": "app" })),
        ("role/grant", json!({ "name": "app", "perm": range })),
        ("user/add", json!({ "name": "app", "password": "app" })),
        ("user/grant", json!({ "user": "app", "role": "app" })),
    ] {
        gateway::call(url, &format!("/v3/auth/{path}"), &body);
    }
    crate::snapshot::failures::enable_auth(url);
    succeed(&mut druid(&[
        "snapshot",
        "--once=full",
        "-",
        "--user=root:secret",
        "--endpoints",
        url,
    ]))
    .stdout
}

/// Waits for a reason of `AuthenticationReady`, and returns its message.
pub(crate) fn await_reason(ns: &Namespace, reason: &str) -> String {
    ns.until("main", reason, |it| {
        let mut all = it["status"]["conditions"].as_array()?.iter();
        all.find(|it| it["type"] == "AuthenticationReady" && it["reason"] == reason)
            .map(|it| text(&it["message"]))
    })
}

/// Changes the Secret, and waits until etcd accepts the password.
pub(crate) fn set_root_password(ns: &Namespace, password: &str) {
    let patch = json!({ "stringData": { "etcd-root-password": password } });
    ns.kubectl(&["patch", "secret", "etcd", "-p", &patch.to_string()]);
    // A changed pod makes kubelet refresh its volumes.
    ns.kubectl(&[
        "annotate",
        "pods",
        "--all",
        "--overwrite",
        &format!("refresh={}", password.len()),
    ]);
    Application::new(ns).keys(&format!("root:{password}"));
}

/// Follows the guide, at first with a wrong password. `edit` changes the manifest.
pub(crate) fn adopt(ns: &Namespace, shell: &Shell, edit: impl Fn(String) -> String) {
    shell.run(
        "kubectl create secret generic etcd --from-literal=etcd-root-password=wrong",
        0,
    );
    shell.run("openssl genrsa 2048 | kubectl create secret generic etcd-jwt-token --from-file=jwt-token.pem=/dev/stdin", 0);
    ns.operator.cluster.apply(&[json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "metadata": { "name": "snapshots", "namespace": ns.name },
        "spec": { "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Gi" } } },
    })]);
    let (snapshot, mut guide) = (
        authenticated_snapshot(),
        blocks("guides/adoption.md").into_iter(),
    );
    let Some(Block::Shell(create, _)) = guide.next() else {
        panic!("the guide starts with the creation");
    };
    shell.run(&edit(create.replace("adopted", ns.name)), 0);
    shell.run(
        "kubectl wait pvc/snapshots --for=jsonpath={.status.phase}=Bound --timeout=120s",
        0,
    );
    let file = claim_directory(ns, "snapshots").join("etcd.db");
    eventually("the volume exists", || {
        std::fs::write(&file, &snapshot).ok()
    });

    let message = await_reason(ns, "AccessDenied");
    assert!(
        message.contains("`etcd-root-password` of Secret etcd"),
        "{message}"
    );
    assert_ne!(condition(&ns.etcd("main"), "Ready"), "False");
    ns.until("main", "counts the pod as ready", |it| {
        (it["status"]["readyReplicas"] == 1).then_some(())
    });
    recover(ns, "denied", &json!({}));
    assert!(await_end(ns, "denied", "Rejected", "ERR_ETCD_NOT_READY").contains("denies access"));
    set_root_password(ns, "secret");
    shell.follow(guide);
    assert_eq!(Application::new(ns).keys("app:app"), [b"app/adopted"]);
}

#[test]
fn an_adopted_cluster_keeps_its_users_and_follows_the_root_password() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _shared = Operator::share();
    let ns = Namespace::new(operator, "adoption");
    let shell = Shell::new(&ns);
    adopt(&ns, &shell, |it| it);
    let pods = ns.pods("main");
    Application::new(&ns).during("rotation", || {
        set_root_password(&ns, "rotated-password");
        shell.run("kubectl druid snapshot main --full --wait", 0);
    });
    assert_eq!(ns.pods("main"), pods);

    ns.patch("main", &json!({ "spec": { "auth": null } }));
    ns.until("main", "keeps spec.auth", |it| {
        it["status"]["lastErrors"]
            .to_string()
            .contains("spec.auth was removed")
            .then_some(())
    });
    let visible = ns.kubectl(&["get", "etcds,pods,leases,events,configmaps", "-o=yaml"])
        + &ns.kubectl(&[
            "logs",
            "--selector=app=etcd-main",
            "--all-containers",
            "--tail=-1",
        ])
        + &ns.operator.says();
    assert!(
        !visible.contains("rotated-password")
            && !visible.contains(&read(&ns, "main-druid-system")("password"))
    );
}

#[test]
fn a_new_cluster_never_serves_an_anonymous_client_through_its_service() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _shared = Operator::share();
    let ns = Namespace::new(operator, "authenticated-start");
    let create = [
        "create",
        "secret",
        "generic",
        "root",
        "--from-literal=password=secret",
    ];
    ns.kubectl(&create);
    let mut spec = ns.spec("main");
    spec["auth"] = json!({ "rootPasswordSecretRef": { "name": "root" } });
    ns.create("main", &spec);
    await_reason(&ns, "AuthenticationPending");

    let application = Application::new(&ns);
    eventually("the Service denies anonymous clients", || {
        let read = block(async { application.client("").get(b"key", false, TIMEOUT).await });
        let error = read.expect_err("the Service serves an anonymous client");
        error.is_access_denied().then_some(())
    });
    ns.await_ready("main");
    assert_eq!(application.denials(), 9);
}

/// Logs in at the HTTP gateway, and returns the response.
fn gateway_login(ns: &Namespace, shell: &Shell, secret: &str, flags: &str) -> String {
    let (tls, password) = (credentials(ns, secret), read(ns, "etcd-root")("password"));
    let body = json!({ "name": "root", "password": password.trim() });
    shell.run(
        &format!(
            "echo '{}' >ca.pem; echo '{}{}' >client.pem",
            tls.ca, tls.certificate, tls.key
        ),
        0,
    );
    let server = format!(
        "--resolve main-client:2379:{} https://main-client:2379",
        ns.client("main")
    );
    shell.output(&format!("curl -sS --noproxy '*' -m 10 --cacert ca.pem {flags} -d '{body}' {server}/v3/auth/authenticate || true"))
}

#[test]
#[ignore = "slow: etcd's gateway rejects a client certificate with a CN, and 3.4 enforces authentication too"]
fn a_running_cluster_gets_authentication_serves_the_gateway_and_rolls_back_to_3_4() {
    let Some(operator) = Operator::shared() else {
        return;
    };
    let _shared = Operator::share();
    let ns = Namespace::new(operator, "authentication");
    let (shell, mut spec) = (Shell::new(&ns), ns.spec("main"));
    (spec["tls"], spec["upgrade"]) = (json!({ "managed": true }), json!({ "enabled": true }));
    spec["etcd"]["enableGRPCGateway"] = json!(true);
    ns.ready("main", &spec);
    let application = Application::new(&ns);
    let change =
        |step| block(async { application.client("").change_auth(step, TIMEOUT).await }).unwrap();
    let user = || "main-client-tls".to_owned();
    change(AuthStep::AddUser(user(), Password::default()));
    change(AuthStep::GrantRoot(user()));
    assert!(await_reason(&ns, "EmptyPassword").contains(&user()));
    change(AuthStep::SetPassword(user(), Password("unused".to_owned())));

    shell.follow(blocks("guides/authentication.md"));
    assert_eq!(application.denials(), 9);
    for (secret, expected) in [
        ("main-client-tls", "CommonName"),
        ("main-client-tls-no-cn", "token"),
    ] {
        assert!(gateway_login(&ns, &shell, secret, "--cert client.pem").contains(expected));
    }

    let await_refusal = |code: &str| {
        ns.until("main", code, |it| {
            (it["status"]["upgrade"]["reason"] == code).then_some(())
        });
    };
    ns.patch("main", &enabled(false));
    await_refusal("AuthEnabled");
    ns.patch("main", &json!({ "spec": { "auth": { "enabled": false } } }));
    await_reason(&ns, "AuthenticationDisabled");
    await_refusal("UsersExist");
    change(AuthStep::DeleteUser(user()));
    change(AuthStep::DeleteUser("root".to_owned()));
    // The pause before the next preflight must not count against the timeout of the rollback.
    ns.until("main", "passes the preflight", |it| {
        (it["status"]["upgrade"]["reason"] != "UsersExist").then_some(())
    });
    ns.await_release("main", OLD);
    ns.patch(
        "main",
        &json!({ "spec": { "auth": { "enabled": true }, "etcd": { "serverOnlyTLS": true } } }),
    );
    await_reason(&ns, "AuthenticationEnabled");
    ns.await_ready("main");
    assert!(gateway_login(&ns, &shell, "main-client-tls", "").contains("token"));
    shell.run("kubectl druid replace main main-1 --wait --timeout 3m", 0);
    assert_eq!(application.denials(), 9);
}
