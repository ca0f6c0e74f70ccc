//! Tasks under CRDs like etcd-druid's, and under a role that cannot delete PVCs.

use std::time::Duration;

use druid_api::{EtcdOpsTask, Kind, names};
use druid_operator_core::ops_task::Task;
use druid_operator_core::render::owner_labels;
use kube::api::{Patch, PatchParams, PostParams};
use serde_json::{Value, json};

use super::fixture::{Fixture, codes};
use super::scripted::{Scripted, SnapshotBehavior};
use test_support::kube_api::etcd_druid::like_etcd_druid;

const MAINTENANCE: &str = r#"{"onDemandMaintenance":{"etcdDefragmentation":true}}"#;
const RECOVERY: &str = r#"{"recoverFromQuorumLoss":{}}"#;

impl Fixture {
    /// Replaces the CRDs, and waits until the API server rejects a recovery in `spec.config`.
    async fn install_etcd_druid_crds(&self) {
        let crds = Kind::ALL.map(|it| like_etcd_druid(it.definition().unwrap()));
        let directory = tempfile::tempdir().unwrap();
        for crd in crds {
            let file = directory.path().join("crd.json");
            std::fs::write(&file, crd.to_string()).unwrap();
            let file = file.to_str().unwrap();
            self.cluster.kubectl(&["replace", "--filename", file]);
        }
        let probe = task("probe", &RECOVERY.parse().unwrap(), &json!({}));
        let dry_run = PostParams {
            dry_run: true,
            ..PostParams::default()
        };
        for _ in 0..200 {
            if self.api().create(&dry_run, &probe).await.is_err() {
                return;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        panic!("the CRDs did not take effect");
    }

    async fn annotated_task(&self, name: &str, annotations: &Value) {
        let placeholder = json!({ "onDemandSnapshot": { "type": "delta" } });
        let task = task(name, &placeholder, annotations);
        let params = PostParams::default();
        self.api().create(&params, &task).await.unwrap();
    }

    async fn restored(&self, name: &str) -> EtcdOpsTask {
        let api = self.api::<EtcdOpsTask>();
        api.get(name).await.unwrap().restored()
    }

    async fn description(&self, name: &str, part: &str) {
        let description = |it: &Value| it["status"]["lastOperation"]["description"].to_string();
        self.when(name, |it| description(it).contains(part)).await;
    }
}

fn task(name: &str, config: &Value, annotations: &Value) -> EtcdOpsTask {
    serde_json::from_value(json!({
        "metadata": { "name": name, "annotations": annotations },
        "spec": { "etcdName": "main", "config": config },
    }))
    .unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools: an API server"]
async fn config_and_result_survive_etcd_druids_crds() {
    let fixture = Fixture::with_own_api_server("pruned").await;
    let sidecar = Scripted::new(&[SnapshotBehavior::Takes(Duration::ZERO)]).await;
    fixture.etcd("main", sidecar.port).await;
    let _operator = fixture.operator();
    let full = json!({ "type": "full" });
    fixture.snapshot("before", "main", full.clone()).await;
    let before = fixture.state("before", "Succeeded").await;
    let recovery = RECOVERY.parse().unwrap();
    fixture.task("native", "main", recovery, 3600).await;
    fixture.state("native", "Rejected").await;

    fixture.install_etcd_druid_crds().await;
    assert_eq!(
        fixture.read("before").await["status"]["result"],
        json!(null)
    );
    let result = fixture.restored("before").await.status.unwrap().result;
    assert_eq!(json!(result), before["result"]);
    assert_eq!(fixture.read("native").await["spec"]["config"], json!({}));
    assert!(Task::of(&fixture.restored("native").await).recovers);
    // The pruned config is invalid, which must not keep the operator from removing its finalizer.
    fixture.delete("native").await;
    fixture.gone("native").await;

    fixture.snapshot("after", "main", full).await;
    let after = fixture.state("after", "Succeeded").await;
    assert_eq!(after["result"], json!(null));
    let result = Task::of(&fixture.restored("after").await).result();
    assert_eq!(result.snapshot.unwrap().name, sidecar.newest()["snapName"]);

    for (name, config, message) in [
        ("invalid", r#"{"recover":{}}"#, "unknown field \"recover\""),
        ("unconfirmed", RECOVERY, names::CONFIRM_RECOVERY),
    ] {
        let annotations = json!({ names::TASK_CONFIG: config });
        fixture.annotated_task(name, &annotations).await;
        let status = fixture.state(name, "Rejected").await;
        assert_eq!(codes(&status), ["ERR_UNSUPPORTED_CONFIG"]);
        let description = status["lastErrors"][0]["description"].as_str().unwrap();
        assert!(description.contains(message), "{description}");
    }
    assert_eq!(sidecar.posts(), 2, "no placeholder ran");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools: an API server"]
async fn a_task_waits_for_a_stored_upgrade_and_ignores_annotation_edits() {
    let fixture = Fixture::new("stored-upgrade").await;
    fixture.etcd("main", 1).await;
    fixture.start_update("main").await;
    let _operator = fixture.operator();
    let maintenance = json!({ names::TASK_CONFIG: MAINTENANCE });
    fixture.annotated_task("waits", &maintenance).await;
    fixture
        .description("waits", "Waiting for the rolling update")
        .await;

    let recovery = json!({ names::TASK_CONFIG: RECOVERY, names::CONFIRM_RECOVERY: "true" });
    let edit = Patch::Merge(json!({ "metadata": { "annotations": recovery } }));
    let (tasks, params) = (fixture.api::<EtcdOpsTask>(), PatchParams::default());
    tasks.patch("waits", &params, &edit).await.unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    fixture.state("waits", "Pending").await;
    let task = Task::of(&fixture.restored("waits").await);
    assert_eq!(task.kind(), "onDemandMaintenance");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools: an API server"]
async fn a_recovery_names_the_pvc_that_the_operator_may_not_delete() {
    let mut fixture = Fixture::new("manual-pvc").await;
    let etcd = fixture.etcd("main", 1).await;
    let recovery = RECOVERY.parse().unwrap();
    fixture.task("recover", "main", recovery, 3600).await;
    let failed = Patch::Merge(json!({ "status": {
        "state": "Failed", "lastTransitionTime": "2126-11-24T10:00:00Z",
        "result": { "recoveredFrom": "main-1" },
    } }));
    let (tasks, params) = (fixture.api::<EtcdOpsTask>(), PatchParams::default());
    let task = tasks.patch_status("recover", &params, &failed).await;

    let (namespace, labels) = (fixture.namespace.clone(), owner_labels("main"));
    let metadata = |name: &str| json!({ "name": name, "namespace": namespace, "labels": labels });
    let volume = json!({ "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": "1Gi" } } });
    let mut set = json!({
        "apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": metadata("main"),
        "spec": {
            "selector": { "matchLabels": labels },
            "template": {
                "metadata": { "labels": labels },
                "spec": { "containers": [{ "name": "etcd", "image": "etcd" }] },
            },
            "volumeClaimTemplates": [{ "metadata": { "name": "data" }, "spec": volume }],
        },
    });
    set["metadata"]["ownerReferences"] = json!([{
        "apiVersion": names::API_VERSION, "kind": "Etcd", "name": "main",
        "uid": etcd["metadata"]["uid"], "controller": true,
    }]);
    let (cluster, pvc) = (&fixture.cluster, "data-main-0");
    cluster.apply(&[
        set,
        json!({ "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata(pvc), "spec": volume }),
    ]);
    let pvc = cluster.get(&namespace, "pvc", pvc);
    let hold = json!({ "task": task.unwrap().metadata.uid, "order": "Hold", "volume": pvc["metadata"]["uid"] });
    let mut lease = json!({ "apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": metadata("main-0") });
    lease["metadata"]["annotations"] = json!({ "druid.gardener.cloud/recovery": hold.to_string() });
    let rbac = "rbac.authorization.k8s.io";
    cluster.apply(&[
        lease,
        json!({
            "apiVersion": format!("{rbac}/v1"), "kind": "Role", "metadata": metadata("operator"),
            "rules": [
                { "apiGroups": ["*"], "resources": ["*"], "verbs": ["get", "list", "watch"] },
                { "apiGroups": [names::GROUP, "coordination.k8s.io"], "resources": ["*"], "verbs": ["*"] },
            ],
        }),
        json!({
            "apiVersion": format!("{rbac}/v1"), "kind": "RoleBinding", "metadata": metadata("operator"),
            "roleRef": { "apiGroup": rbac, "kind": "Role", "name": "operator" },
            "subjects": [{ "apiGroup": rbac, "kind": "User", "name": "operator" }],
        }),
    ]);

    fixture.act_as("operator").await;
    let _operator = fixture.operator();
    let remedy = "permission to delete persistentvolumeclaims";
    fixture.description("recover", remedy).await;
    let command = "kubectl delete pvc data-main-0";
    fixture.description("recover", command).await;
}
