//! Tests of webhook replicas with short-lived certificates, against a real API server.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use druid_common::clock;
use druid_operator_core::config::{Listen, Protection, ServiceAccount, WebhookServer};
use druid_operator_core::webhook::certificate::{CertificateSecret, Terms};
use druid_operator_core::webhook::{PATH, Request};
use jiff::SignedDuration;
use k8s_openapi::api::admissionregistration::v1::ValidatingWebhookConfiguration;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::api::{Api, DeleteParams, Patch, PatchParams, PostParams};
use kube::{Client, Config};
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use serde_json::{Value, json};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::{Counts, End, Settings, pair, run};
use crate::ops_task::tests::fixture::Fixture;

use test_support::load_balancer::Balancer;

const TIMEOUT: Duration = Duration::from_secs(20);

/// Dropping this aborts the controller, which simulates an operator crash.
struct Replica {
    port: u16,
    metrics: Counts,
    ready: watch::Receiver<bool>,
    _stop: watch::Sender<bool>,
    task: JoinHandle<()>,
}

impl Drop for Replica {
    fn drop(&mut self) {
        self.task.abort();
    }
}

fn rules() -> Protection {
    Protection {
        operator: ServiceAccount {
            namespace: "druid-system".to_owned(),
            name: "druid".to_owned(),
        },
        exempt: BTreeSet::new(),
    }
}

async fn replica(fixture: &Fixture, name: &str, seconds: i64) -> Replica {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let metrics = Counts::default();
    let settings = Settings {
        rules: rules(),
        server: WebhookServer {
            listen: Listen {
                address: None,
                port,
            },
            certificates: "/nowhere".to_owned(),
        },
        namespace: fixture.namespace.clone(),
        configuration: name.to_owned(),
        secret: name.to_owned(),
        terms: Terms {
            lifetime: SignedDuration::from_secs(seconds),
        },
        metrics: metrics.clone(),
    };
    let (sender, ready) = watch::channel(false);
    let (stop, stopped) = watch::channel(false);
    let end = End {
        leaves: stopped.clone(),
        stop: stopped,
    };
    let task = tokio::spawn(run(fixture.client.clone(), settings, listener, sender, end));
    Replica {
        port,
        metrics,
        ready,
        _stop: stop,
        task,
    }
}

/// Registers a webhook on this port for the namespace's ConfigMap objects.
async fn configure(fixture: &Fixture, name: &str, port: u16) {
    let object = json!({
        "metadata": { "name": name },
        "webhooks": [{
            "name": "maps.druid.example", "admissionReviewVersions": ["v1"], "sideEffects": "None",
            "clientConfig": { "url": format!("https://127.0.0.1:{port}{PATH}") },
            "failurePolicy": "Fail", "timeoutSeconds": 5,
            "namespaceSelector": { "matchLabels": { "kubernetes.io/metadata.name": fixture.namespace } },
            "rules": [{ "apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"],
                "operations": ["UPDATE"] }],
        }],
    });
    let object: ValidatingWebhookConfiguration = serde_json::from_value(object).unwrap();
    let api: Api<ValidatingWebhookConfiguration> = Api::all(fixture.client.clone());
    api.create(&PostParams::default(), &object).await.unwrap();
}

/// Returns the configured CA bundle.
async fn trusted(fixture: &Fixture, name: &str) -> Vec<Vec<u8>> {
    let api: Api<ValidatingWebhookConfiguration> = Api::all(fixture.client.clone());
    let object = api.get(name).await.unwrap();
    let webhook = &object.webhooks.unwrap()[0];
    let pem = webhook.client_config.ca_bundle.clone().unwrap_or_default();
    let all = pair::authorities(&pem.0).into_iter();
    all.map(|it| it.der).collect()
}

/// Returns the served certificate, or the error of verifying it against these CAs.
async fn handshake(port: u16, trusted: &[Vec<u8>]) -> Result<Vec<u8>, String> {
    let mut roots = RootCertStore::empty();
    for der in trusted {
        roots.add(CertificateDer::from(der.clone())).unwrap();
    }
    let config = ClientConfig::builder_with_provider(druid_common::web::certificates::provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
    let stream = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    let name = ServerName::try_from("127.0.0.1").unwrap();
    let stream = connector.connect(name, stream).await;
    let stream = stream.map_err(|error| error.to_string())?;
    let (_, session) = stream.get_ref();
    Ok(session.peer_certificates().unwrap()[0].to_vec())
}

/// Creates a ConfigMap of an existing Etcd.
async fn protected(fixture: &Fixture) {
    let store = json!({ "store": { "prefix": "p", "provider": "Local" } });
    fixture.etcd_with("a", 1, store).await;
    let map: ConfigMap = serde_json::from_value(json!({ "metadata": { "name": "map", "labels": {
        "app.kubernetes.io/managed-by": "etcd-druid", "app.kubernetes.io/part-of": "a",
    } } }))
    .unwrap();
    let api: Api<ConfigMap> = fixture.api();
    api.create(&PostParams::default(), &map).await.unwrap();
}

/// Returns the API server's response to an update of the ConfigMap.
async fn said(fixture: &Fixture) -> String {
    let patch = Patch::Merge(json!({ "data": { "a": "b" } }));
    let api: Api<ConfigMap> = fixture.api();
    match api.patch("map", &PatchParams::default(), &patch).await {
        Ok(_) => "changed".to_owned(),
        Err(error) => error.to_string(),
    }
}

async fn until_asked(fixture: &Fixture) {
    let began = Instant::now();
    loop {
        let reply = said(fixture).await;
        if reply.contains("belongs to Etcd") {
            return;
        }
        assert!(began.elapsed() < TIMEOUT, "{reply}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools: an API server"]
async fn secret_and_ca_bundle_are_repaired_without_needless_writes() {
    const NAME: &str = "mended";
    let fixture = Fixture::new(NAME).await;
    protected(&fixture).await;
    let replicas = [
        replica(&fixture, NAME, 3600).await,
        replica(&fixture, NAME, 3600).await,
    ];
    let balancer = Balancer::before(replicas.iter().map(|it| it.port).collect(), |_| true);
    configure(&fixture, NAME, balancer.port).await;
    until_asked(&fixture).await;
    let secrets: Api<Secret> = fixture.api();
    let all: Api<ValidatingWebhookConfiguration> = Api::all(fixture.client.clone());
    let versions = async || {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let secret = secrets.get(NAME).await.unwrap().metadata;
        let configuration = all.get(NAME).await.unwrap().metadata;
        (secret.resource_version, configuration.resource_version)
    };
    let before = versions().await;
    assert_eq!(before, versions().await, "two idle replicas write");

    // The CA bundle is cleared.
    let nobody = json!([{ "op": "remove", "path": "/webhooks/0/clientConfig/caBundle" }]);
    let nobody = Patch::Json::<()>(serde_json::from_value(nobody).unwrap());
    all.patch(NAME, &PatchParams::default(), &nobody)
        .await
        .unwrap();
    until_asked(&fixture).await;

    // The Secret is deleted and then corrupted. A new certificate is issued, and earlier CAs stay trusted.
    let data = json!({ "tls.crt": STANDARD.encode("nonsense") });
    let mutate = Patch::Merge(json!({ "data": data }));
    let params = PatchParams::default();
    for times in 1..=2 {
        if times == 1 {
            secrets
                .delete(NAME, &DeleteParams::default())
                .await
                .unwrap();
        } else {
            secrets.patch(NAME, &params, &mutate).await.unwrap();
        }
        let began = Instant::now();
        while trusted(&fixture, NAME).await.len() <= times {
            assert!(began.elapsed() < TIMEOUT, "{times}");
            let reply = said(&fixture).await;
            assert!(reply.contains("belongs to Etcd"), "{reply}");
        }
        let secret = secrets.get(NAME).await.unwrap();
        let names = BTreeSet::from(["127.0.0.1".to_owned()]);
        let (kept, acceptor) = pair::read(Some(&secret), &names, clock::now());
        assert!(acceptor.is_some(), "{kept:?}");
        let CertificateSecret::Pair(kept) = kept else {
            panic!("{kept:?}");
        };
        assert_eq!(kept.names, names);
        until_asked(&fixture).await;
    }
    remove(&fixture, NAME).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools: an API server"]
async fn foreign_secret_is_kept() {
    const NAME: &str = "secret-of-another";
    let fixture = Fixture::new(NAME).await;
    let secret = json!({ "metadata": { "name": NAME }, "stringData": { "tls.crt": "mine" } });
    let secret: Secret = serde_json::from_value(secret).unwrap();
    let secrets: Api<Secret> = fixture.api();
    let created = secrets
        .create(&PostParams::default(), &secret)
        .await
        .unwrap();
    let replica = replica(&fixture, NAME, 3600).await;
    configure(&fixture, NAME, replica.port).await;
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(secrets.get(NAME).await.unwrap(), created);
    assert!(!*replica.ready.borrow());
    assert!(trusted(&fixture, NAME).await.is_empty());
    // Deleting the foreign Secret resolves the problem.
    secrets
        .delete(NAME, &DeleteParams::default())
        .await
        .unwrap();
    let mut ready = replica.ready.clone();
    let ready = ready.wait_for(|it| *it);
    tokio::time::timeout(TIMEOUT, ready).await.unwrap().unwrap();
    remove(&fixture, NAME).await;
}

/// Keeps the API server from calling a port that is no longer served.
async fn remove(fixture: &Fixture, name: &str) {
    let api: Api<ValidatingWebhookConfiguration> = Api::all(fixture.client.clone());
    api.delete(name, &DeleteParams::default()).await.unwrap();
}

#[tokio::test]
async fn failed_lookup_is_denied_as_a_server_error() {
    let _ = rustls::crypto::aws_lc_rs::default_provider().install_default();
    let config = Config::new("http://127.0.0.1:1".parse().unwrap());
    let client = Client::try_from(config).unwrap();
    let metrics = Counts::default();
    let webhook =
        super::answer::Webhook::new(client, rules(), metrics.clone(), watch::channel(false).1);
    let review = |object: Value, sub: &str| {
        json!({
            "apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview",
            "request": {
                "uid": "u", "operation": "UPDATE", "namespace": "n", "name": "x", "subResource": sub,
                "resource": { "group": "apps", "version": "v1", "resource": "statefulsets" },
                "userInfo": { "username": "somebody" }, "object": object, "oldObject": object,
            },
        })
    };
    let labels = json!({
        "app.kubernetes.io/managed-by": "etcd-druid", "app.kubernetes.io/part-of": "a",
    });
    for (review, what) in [
        (
            review(json!({ "metadata": { "labels": labels } }), ""),
            "its Etcd",
        ),
        (review(json!({}), "scale"), "the StatefulSet"),
    ] {
        let asked = Request::read(review.to_string().as_bytes()).unwrap();
        let answer = webhook.review(&asked).await;
        let response = &answer["response"];
        assert_eq!(response["allowed"], false);
        assert_eq!(response["status"]["code"], 500);
        let message = response["status"]["message"].as_str().unwrap();
        let why = format!("cannot validate the change to StatefulSet n/x: lookup of {what} failed");
        assert!(message.starts_with(&why), "{message}");
        assert!(message.contains("StatefulSet n/x"), "{message}");
    }
    let failed = "etcddruid_webhook_requests_total{decision=\"failed\",code=\"500\"} 2";
    assert!(metrics.to_string().contains(failed));
}

mod timing {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    #[ignore = "tools: an API server"]
    async fn certificates_are_renewed_without_failed_requests() {
        const NAME: &str = "rotation";
        let fixture = Fixture::new(NAME).await;
        protected(&fixture).await;
        let replicas = [
            replica(&fixture, NAME, 12).await,
            replica(&fixture, NAME, 12).await,
        ];
        let balancer = Balancer::before(replicas.iter().map(|it| it.port).collect(), |_| true);
        configure(&fixture, NAME, balancer.port).await;
        until_asked(&fixture).await;
        for replica in &replicas {
            let mut ready = replica.ready.clone();
            tokio::time::timeout(TIMEOUT, ready.wait_for(|it| *it))
                .await
                .unwrap()
                .unwrap();
        }
        let mut served = [BTreeSet::new(), BTreeSet::new()];
        let mut most = 0;
        let began = Instant::now();
        // Each certificate is renewed after 8 s and removed after 12 s. Cover two such cycles.
        while began.elapsed() < Duration::from_secs(22) {
            let reply = said(&fixture).await;
            assert!(reply.contains("belongs to Etcd"), "{reply}");
            let trusted = trusted(&fixture, NAME).await;
            most = most.max(trusted.len());
            for (replica, served) in replicas.iter().zip(&mut served) {
                served.insert(handshake(replica.port, &trusted).await.unwrap());
                assert!(*replica.ready.borrow());
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        // Both replicas serve the same certificates. Concurrent renewals yield a single certificate.
        assert_eq!(served[0], served[1]);
        assert!((3..=4).contains(&served[0].len()), "{}", served[0].len());
        assert_eq!(most, 2);
        let text = replicas[0].metrics.to_string();
        let expires = "etcddruid_webhook_certificate_expiry_timestamp_seconds ";
        let expires = text
            .lines()
            .find_map(|it| it.strip_prefix(expires))
            .unwrap();
        assert!(expires.parse::<i64>().unwrap() > clock::now().as_second());
        remove(&fixture, NAME).await;
    }
}
