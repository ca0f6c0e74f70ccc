//! Responses from a real API server and sidecar, with strings modified by a proxy.

use std::fs;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::Full;
use proptest::prelude::*;
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use crate::untrusted::damage::{Damage, SECRET, for_any, message, taint};
use crate::untrusted::files::{self, expand, written};
use crate::untrusted::output::{Running, assert_clean, druid, judge_all};
use crate::untrusted::server::{Server, response};
use test_support::cluster::Cluster;
use test_support::etcd::{Release, free_ports};
use test_support::kube_api::{client, define};
use test_support::sidecar::backed::{await_based, with_store};
use test_support::sidecar::get;
use test_support::wait::eventually;
use test_support::workdir::Workdir;

/// The strings that the proxy modifies.
#[derive(Clone, Copy, Debug)]
enum Tainted {
    Nothing,
    /// Free-form fields, so that all objects still parse.
    Messages,
    /// Secret data, so that Secrets fail to parse.
    Secrets,
    /// The values of one in eight keys, selected by a seed.
    Keys(u64),
    /// Every request is refused with this status.
    Refusals(u16),
}

impl Tainted {
    fn includes(self, key: &str) -> bool {
        match self {
            Self::Nothing | Self::Refusals(_) => false,
            Self::Messages => [
                "message",
                "reason",
                "description",
                "image",
                "snapName",
                "prefix",
                "holderIdentity",
            ]
            .contains(&key),
            Self::Secrets => key == "tls.crt",
            Self::Keys(seed) => {
                let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one((seed, key));
                hash.is_multiple_of(8)
            }
        }
    }

    async fn answer(
        self,
        request: Request<Bytes>,
        api: kube::Client,
        sidecar: u16,
    ) -> Response<Full<Bytes>> {
        if let Self::Refusals(code) = self {
            let status = json!({ "status": "Failure", "code": code, "message": message(), "reason": message() });
            return response(code, status.to_string());
        }
        let (mut head, body) = request.into_parts();
        let (status, body) = if let Some((_, path)) = head.uri.path().split_once("/proxy") {
            let answer = tokio::task::block_in_place(|| get(sidecar, path)).unwrap();
            (answer.status, answer.body.into())
        } else {
            head.headers.remove("authorization");
            head.version = http::Version::HTTP_11;
            // A watch is never answered.
            let answer = api
                .send(Request::from_parts(head, body.into()))
                .await
                .unwrap();
            (
                answer.status().as_u16(),
                answer.into_body().collect_bytes().await.unwrap_or_default(),
            )
        };
        let Ok(mut document) = serde_json::from_slice(&body) else {
            return response(status, body);
        };
        taint(&mut document, "", &|key| self.includes(key));
        response(status, document.to_string())
    }
}

fn objects() -> Vec<Value> {
    let secret = json!({ "name": "secret" });
    let tls = json!({ "tlsCASecretRef": secret, "serverTLSSecretRef": secret, "clientTLSSecretRef": secret });
    let store =
        json!({ "prefix": "p", "provider": "S3", "container": "bucket", "secretRef": secret });
    let key = format!("-----BEGIN PRIVATE KEY----- {SECRET}");
    let ours = |kind: &str, name: &str, spec: Value| json!({ "apiVersion": "druid.gardener.cloud/v1alpha1", "kind": kind, "metadata": { "name": name, "namespace": "default" }, "spec": spec });
    let etcd = |etcd: Value| json!({ "labels": { "a": "b" }, "replicas": 1, "etcd": etcd, "backup": { "store": store } });
    vec![
        json!({
            "apiVersion": "v1", "kind": "Secret", "metadata": { "name": "secret", "namespace": "default" },
            "stringData": { "ca.crt": key, "tls.crt": key, "tls.key": key, "secretAccessKey": SECRET },
        }),
        ours("Etcd", "main", etcd(json!({}))),
        ours("Etcd", "secured", etcd(json!({ "clientUrlTls": tls }))),
        ours(
            "EtcdOpsTask",
            "task",
            json!({ "etcdName": "main", "config": { "onDemandSnapshot": { "type": "full" } } }),
        ),
        ours(
            "EtcdCopyBackupsTask",
            "copy",
            json!({ "sourceStore": store, "targetStore": store }),
        ),
    ]
}

const PLUGIN: [&str; 14] = [
    "list",
    "list-resources",
    "tasks",
    "version",
    "takeover",
    "doctor main",
    "doctor secured",
    "preflight main",
    "restore-plan main",
    "upgrade status main",
    "upgrade plan --config operator --html page",
    "upgrade resume main",
    "move secured next --dry-run",
    "recover main",
];

fn operator(place: &Workdir, port: u16) -> Running {
    let flags = "--kubeconfig kubeconfig --enable-etcd-spec-auto-reconcile --metrics-bind-address=127.0.0.1";
    Running::start(druid(
        place,
        &format!("POD_NAMESPACE=default operator {flags} --metrics-port={port}"),
    ))
}

/// Runs the operator, a sidecar and the plugin. Returns the plugin's output.
fn judge_clients(server: &Server) -> String {
    let place = written(server, &Damage::default());
    let ports = free_ports(2);
    let sidecar = format!(
        "KUBECONFIG=kubeconfig ETCD_CONF=etcd $SIDECAR --enable-member-lease-renewal --data-dir=volume/data --server-port={}",
        ports[1]
    );
    let servers = [
        operator(&place, ports[0]),
        Running::start(druid(&place, &expand(&sidecar, server))),
    ];
    let printed = ["", "-o json", "-o yaml"].map(|output| {
        judge_all(PLUGIN.map(|it| {
            druid(
                &place,
                &format!("KUBECONFIG=kubeconfig kubectl {it} {output}"),
            )
        }))
        .concat()
    });
    let page = fs::read_to_string(place.path("page")).unwrap_or_default();
    // HTML treats a newline as a space.
    assert_clean("the page", &page.replace('\n', " "));
    assert!(!page.contains("<script"), "{page}");
    for (port, running) in ports.into_iter().zip(servers) {
        assert_clean(
            "metrics",
            &get(port, "/metrics").map_or_default(|it| it.body),
        );
        running.judge(|it| !it.is_empty());
    }
    printed.concat()
}

#[test]
fn api_server_responses_are_escaped_and_leak_no_secret() {
    let (cluster, runtime) = (Cluster::start(), Runtime::new().unwrap());
    let api = runtime.block_on(client(&cluster));
    runtime.block_on(define(&api));
    cluster.apply(&objects());
    let mut pods = with_store(Release::V3_5_27, &[]);
    pods.members[0].start();
    pods.members[0].await_ready();
    await_based(&pods.members[0]);
    let proxy = |tainted: Tainted| {
        let (api, sidecar) = (api.clone(), pods.members[0].sidecar);
        Server::start(move |request| tainted.answer(request, api.clone(), sidecar))
    };
    let honest = proxy(Tainted::Nothing);
    let place = written(&honest, &Damage::default());
    let first = operator(&place, free_ports(1)[0]);
    eventually("the Etcd has a status", || {
        cluster.get("default", "etcds.druid.gardener.cloud", "main")["status"]
            .get("conditions")
            .cloned()
    });
    first.judge(|_| true);
    let patch = "KUBECONFIG=kubeconfig kubectl move main next --dry-run --patch";

    judge_all(files::all().map(|it| druid(&place, &format!("{patch} {}", it.name))));

    for tainted in [Tainted::Messages, Tainted::Refusals(400)] {
        assert!(judge_clients(&proxy(tainted)).contains("FORGED"));
    }
    judge_clients(&proxy(Tainted::Secrets));
    for_any(4, &any::<u64>(), |seed| {
        drop(judge_clients(&proxy(Tainted::Keys(seed))));
    });
    let events = cluster.list("default", "events.events.k8s.io");
    assert!(!events.is_empty());
    for event in events {
        assert_clean("an Event", event["note"].as_str().unwrap());
    }
}
