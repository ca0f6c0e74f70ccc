//! Recovery tests that need no running members. The node tests recover real clusters.

use std::collections::BTreeMap;

use druid_api::{Etcd, EtcdOpsTask, names};
use druid_operator_core::ops_task::TaskFailure;
use druid_operator_core::render::{Spec, disruption_budget, owner_labels};
use druid_sidecar_core::recovery::{Instruction, Order};
use druid_upgrade::etcd::member::MemberName;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::{Patch, PatchParams, PostParams};
use serde_json::{Value, json};

use super::fixture::{Fixture, codes};
use crate::etcds::Cluster;

const INSTRUCTION: &str = "druid.gardener.cloud/recovery";
const REPORT: &str = "druid.gardener.cloud/recovery-report";

async fn lease(fixture: &Fixture, name: &str, task: &str, order: &str) {
    let instruction = json!({ "task": task, "order": order }).to_string();
    let object = json!({ "metadata": {
        "name": name,
        "labels": owner_labels("main"),
        "annotations": { INSTRUCTION: instruction, "a.user/own": "x" },
    } });
    let object: Lease = serde_json::from_value(object).unwrap();
    let api = fixture.api::<Lease>();
    api.create(&PostParams::default(), &object).await.unwrap();
}

async fn add_finalizer(fixture: &Fixture) {
    let ours = json!({ "metadata": { "finalizers": ["druid.gardener.cloud/etcd-ops-task"] } });
    fixture
        .api::<EtcdOpsTask>()
        .patch("recover", &PatchParams::default(), &Patch::Merge(ours))
        .await
        .unwrap();
}

async fn annotations(fixture: &Fixture, name: &str) -> Value {
    let lease = fixture.api::<Lease>().get(name).await.unwrap();
    json!(lease.metadata.annotations)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools: an API server"]
async fn deleting_the_task_releases_held_members() {
    let fixture = Fixture::new("released").await;
    let recovery = json!({ "recoverFromQuorumLoss": {} });
    fixture.task("recover", "main", recovery, 3600).await;
    add_finalizer(&fixture).await;

    let uid = fixture.read("recover").await["metadata"]["uid"].clone();
    let uid = uid.as_str().unwrap();
    lease(&fixture, "main-0", uid, "Hold").await;
    lease(&fixture, "main-1", uid, "Join").await;
    lease(&fixture, "other-0", "of-another-task", "Hold").await;
    fixture.delete("recover").await;
    let _operator = fixture.operator();
    fixture.gone("recover").await;
    // The hold is removed. Join instructions and the instructions of other tasks are kept.
    assert_eq!(
        annotations(&fixture, "main-0").await,
        json!({ "a.user/own": "x" })
    );
    for kept in ["main-1", "other-0"] {
        let all = annotations(&fixture, kept).await;
        assert!(!all[INSTRUCTION].is_null(), "{kept}: {all}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools: an API server"]
async fn concurrent_instruction_writes_conflict() {
    let fixture = Fixture::new("one-tells").await;
    fixture.etcd("main", 1).await;
    lease(&fixture, "main-0", "before", "Join").await;
    let key = || Cluster::named(fixture.client.clone(), &fixture.namespace, "main");
    let (mut first, mut second) = (key(), key());
    let seen = Box::pin(first.survivors()).await.unwrap();
    let stale = Box::pin(second.survivors()).await.unwrap();
    let instruct = |task: &str, order| {
        let instruction = Instruction::new(task, order);
        BTreeMap::from([(MemberName("main-0".to_owned()), Some(instruction))])
    };
    let hold = instruct("first", Order::Hold);
    first.instruct(&seen, &hold).await.unwrap();
    let alone = second
        .instruct(&stale, &instruct("second", Order::Alone))
        .await;
    let Err(TaskFailure::Object { what, why }) = alone else {
        panic!("{alone:?}");
    };
    assert_eq!(what, "patching Lease main-0");
    assert!(why.contains("the object has been modified"), "{why}");
    let instruction = annotations(&fixture, "main-0").await[INSTRUCTION].clone();
    let instruction: Value = serde_json::from_str(instruction.as_str().unwrap()).unwrap();
    assert_eq!(
        (&instruction["task"], &instruction["order"]),
        (&json!("first"), &json!("Hold"))
    );
    // The write succeeds after a new observation.
    let seen = Box::pin(second.survivors()).await.unwrap();
    second.instruct(&seen, &hold).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools: an API server"]
async fn single_member_is_rejected() {
    let fixture = Fixture::new("one-member").await;
    fixture.etcd("main", 1).await;
    let task = serde_json::from_value(json!({
        "metadata": { "name": "recover", "annotations": { names::CONFIRM_RECOVERY: "true" } },
        "spec": { "etcdName": "main", "config": { "recoverFromQuorumLoss": {} } },
    }))
    .unwrap();
    let task = fixture
        .api::<EtcdOpsTask>()
        .create(&PostParams::default(), &task)
        .await
        .unwrap();
    let _operator = fixture.operator();
    let status = fixture
        .state(&task.metadata.name.unwrap(), "Rejected")
        .await;
    assert!(
        status["lastErrors"].to_string().contains("has one member"),
        "{status}"
    );
}

/// Sets up three members of a failed recovery, whose seed has not reported yet.
async fn failed(fixture: &Fixture) -> String {
    fixture.etcd("main", 1).await;
    let three = Patch::Merge(json!({ "spec": { "replicas": 3 } }));
    let params = PatchParams::default();
    let etcds = fixture.api::<Etcd>();
    etcds.patch("main", &params, &three).await.unwrap();
    let recovery = json!({ "recoverFromQuorumLoss": {} });
    fixture.task("recover", "main", recovery, 3600).await;
    let tasks = fixture.api::<EtcdOpsTask>();
    add_finalizer(fixture).await;
    let over = json!({ "status": {
        "state": "Failed", "lastTransitionTime": "2126-11-24T10:00:00Z",
        "startedAt": "2126-11-24T10:00:00Z",
    } });
    let over = Patch::Merge(over);
    tasks.patch_status("recover", &params, &over).await.unwrap();
    let uid = fixture.read("recover").await["metadata"]["uid"].clone();
    let uid = uid.as_str().unwrap().to_owned();
    lease(fixture, "main-0", &uid, "Hold").await;
    lease(fixture, "main-1", &uid, "Alone").await;
    lease(fixture, "main-2", &uid, "Hold").await;
    uid
}

async fn says(fixture: &Fixture, name: &str, report: Value) {
    let annotations = json!({ REPORT: report.to_string() });
    let patch = Patch::Merge(json!({ "metadata": { "annotations": annotations } }));
    let leases = fixture.api::<Lease>();
    let params = PatchParams::default();
    leases.patch(name, &params, &patch).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools: an API server"]
async fn members_stay_held_until_the_seed_reports_that_it_has_not_started() {
    let fixture = Fixture::new("wound-up").await;
    let uid = failed(&fixture).await;
    let _operator = fixture.operator();
    let waits = "waiting for main-1 to report whether it has started the new cluster";
    fixture
        .when("recover", |it| {
            let message = it["status"]["lastOperation"]["description"].as_str();
            message.is_some_and(|it| it.contains(waits))
        })
        .await;
    fixture.delete("recover").await;
    let instruction = annotations(&fixture, "main-1").await[INSTRUCTION].clone();
    let instruction: Value = serde_json::from_str(instruction.as_str().unwrap()).unwrap();
    let expected = json!({ "task": uid, "order": "Hold", "revokes": "Alone" });
    assert_eq!(instruction, expected);
    // A report from before the revocation does not count.
    let holds =
        json!({ "task": uid, "order": "Hold", "state": "holds", "data": { "is": "nothing" } });
    says(&fixture, "main-1", holds.clone()).await;
    tokio::time::sleep(std::time::Duration::from_secs(3)).await;
    for held in ["main-0", "main-2"] {
        let all = annotations(&fixture, held).await;
        assert!(!all[INSTRUCTION].is_null(), "{held}: {all}");
    }
    let mut answer = holds;
    answer["revokes"] = "Alone".into();
    says(&fixture, "main-1", answer).await;
    fixture.gone("recover").await;
    for free in ["main-0", "main-1", "main-2"] {
        let all = annotations(&fixture, free).await;
        assert_eq!(all, json!({ "a.user/own": "x" }), "{free}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools: an API server"]
async fn instructions_outlast_a_hibernation() {
    let fixture = Fixture::new("hibernated-recovery").await;
    failed(&fixture).await;
    let hibernate = Patch::Merge(json!({ "spec": { "replicas": 0 } }));
    fixture
        .api::<Etcd>()
        .patch("main", &PatchParams::default(), &hibernate)
        .await
        .unwrap();
    fixture.delete("recover").await;
    let _operator = fixture.operator();
    fixture
        .when("recover", |it| {
            it["status"]
                .to_string()
                .contains("to resume from hibernation")
        })
        .await;
    for member in ["main-0", "main-1", "main-2"] {
        assert!(annotations(&fixture, member).await[INSTRUCTION].is_string());
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools: an API server"]
async fn a_recreated_task_is_rejected_although_its_etcd_is_new() {
    let fixture = Fixture::new("recreated-task").await;
    let _operator = fixture.operator();
    let create = async || {
        fixture
            .task(
                "replace",
                "main",
                json!({ "replaceMember": { "member": "main-0" } }),
                3600,
            )
            .await;
        fixture.state("replace", "Rejected").await
    };
    assert_eq!(codes(&create().await), ["ERR_GET_ETCD"]);
    fixture
        .when("replace", |it| it["metadata"]["finalizers"].is_null())
        .await;
    fixture.delete("replace").await;
    fixture.etcd("main", 1).await;
    assert_eq!(codes(&create().await), ["ERR_TASK_REPEATED"]);
}

/// The Etcd controller does not run here, so only the task can raise the budget.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools: an API server"]
async fn a_task_blocks_evictions_before_it_examines_the_members() {
    let fixture = Fixture::new("blocks-evictions").await;
    fixture.etcd("main", 1).await;
    let three = Patch::Merge(json!({ "spec": { "replicas": 3 } }));
    let etcds = fixture.api::<Etcd>();
    let etcd = etcds
        .patch("main", &PatchParams::default(), &three)
        .await
        .unwrap();

    let budget = disruption_budget(&Spec::parse(&etcd).unwrap());
    let labels = owner_labels("main");
    let pod = json!({ "metadata": { "labels": labels }, "spec": { "containers": [{ "name": "etcd", "image": "etcd" }] } });
    let set = json!({
        "metadata": budget.metadata,
        "spec": { "replicas": 3, "selector": { "matchLabels": labels }, "template": pod },
    });
    let set: StatefulSet = serde_json::from_value(set).unwrap();
    let params = PostParams::default();
    fixture.api().create(&params, &set).await.unwrap();
    let budgets = fixture.api::<PodDisruptionBudget>();
    budgets.create(&params, &budget).await.unwrap();

    let unknown_member = json!({ "replaceMember": { "member": "main-7" } });
    fixture.task("replace", "main", unknown_member, 3600).await;
    let _operator = fixture.operator();
    fixture.state("replace", "Rejected").await;

    let budget = json!(budgets.get("main").await.unwrap());
    assert_eq!(budget["spec"]["minAvailable"], 3);
    let blocker = &budget["metadata"]["annotations"][names::EVICTIONS_BLOCKED_BY];
    assert_eq!(blocker, "EtcdOpsTask replace");
}
