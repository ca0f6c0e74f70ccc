//! Tests the output of `kubectl druid restore-plan`. `UPDATE_EXPECT=1` rewrites the golden files.
#![allow(clippy::unwrap_used, reason = "a test that cannot read fails")]

use std::fmt::Write as _;

use druid_kubectl::logic::EtcdObject;
use druid_kubectl::logic::restore_plan::{
    Plan, Restorability, RestoreCheck, RestorePlanInputs, Source, StoreReport, plan,
};
use druid_operator_core::ops_task::{Covered, Latest, chain, restore_check};
use druid_operator_core::status::Lookup;
use druid_upgrade::etcd::cluster::{Answer, Answered, ClusterState, Status};
use druid_upgrade::etcd::member::MemberId;
use jiff::Timestamp;
use serde_json::{Value, json};

fn now() -> Timestamp {
    "2026-11-24T03:00:30Z".parse().unwrap()
}

fn golden(name: &str, text: &str) {
    let path = format!("{}/tests/golden/{name}", env!("CARGO_MANIFEST_DIR"));
    expect_test::expect_file![path].assert_eq(text);
}

fn etcd(replicas: usize) -> EtcdObject {
    EtcdObject::from(json!({
        "metadata": { "name": "main", "namespace": "shoot", "uid": "u" },
        "spec": {
            "labels": { "a": "b" }, "replicas": replicas, "etcd": {},
            "backup": { "store": {
                "prefix": "shoot--main", "provider": "S3", "container": "backups",
                "secretRef": { "name": "s3" },
            } },
        },
    }))
}

fn snapshot(kind: &str, first: i64, last: i64, at: &str, size: Option<u64>) -> Value {
    json!({
        "kind": kind, "snapName": format!("{kind}-{first:08}-{last:08}.gz"),
        "startRevision": first, "lastRevision": last, "createdOn": at, "sizeBytes": size,
    })
}

/// Builds a sidecar's store listing.
fn reported(deltas: &[(i64, i64)], size: Option<u64>) -> Value {
    let full = snapshot("Full", 0, 104_000, "2026-11-23T21:00:30Z", size);
    let delta = |(first, last): &(i64, i64)| {
        snapshot("Incr", *first, *last, "2026-11-24T02:59:49Z", Some(300_000))
    };
    let deltas: Vec<_> = deltas.iter().map(delta).collect();
    json!({ "fullSnapshot": full, "deltaSnapshots": deltas })
}

fn read(answer: &Value) -> Latest {
    chain(200, answer.to_string().as_bytes()).unwrap()
}

fn live(revision: i64) -> ClusterState {
    let status = Status {
        id: MemberId(1),
        version: "3.5.27".parse().unwrap(),
        cluster_version: None,
        leader: MemberId(1),
        term: 7,
        raft_index: 1,
        raft_applied_index: 1,
        active_peers: None,
        revision,
        db_size: 1,
        db_size_in_use: 1,
        quota: None,
        storage_version: None,
        downgrade: None,
        learner: false,
        ready: Ok(()),
        errors: Vec::new(),
    };
    ClusterState {
        members: [("main-0".into(), Answer::Status(status))].into(),
        membership: Answered::Unknown(String::new()),
        alarms: Answered::Unknown(String::new()),
        has_new_pod: false,
    }
}

fn leases() -> Lookup<Vec<k8s_openapi::api::coordination::v1::Lease>> {
    let lease = |name: &str, holder: &str, at: &str| {
        json!({
            "metadata": { "name": name }, "spec": { "holderIdentity": holder, "renewTime": at },
        })
    };
    let both = json!([
        lease("main-full-snap", "104000", "2026-11-23T21:00:30.000000Z"),
        lease("main-delta-snap", "104988", "2026-11-24T02:59:49.000000Z"),
    ]);
    Lookup::Found(serde_json::from_value(both).unwrap())
}

fn seen(sidecar: StoreReport) -> RestorePlanInputs {
    RestorePlanInputs {
        etcd: etcd(3),
        leases: leases(),
        pods: Lookup::Found(Vec::new()),
        check: RestoreCheck::default(),
        sidecar,
        live: None,
    }
}

const DELTAS: [(i64, i64); 3] = [(104_001, 104_500), (104_501, 104_501), (104_502, 104_988)];
const SIZE: Option<u64> = Some(912_000_000);

/// Returns a test restore that reaches a later revision than the Leases.
fn tried() -> StoreReport {
    StoreReport::Tried {
        pod: "main-1".to_owned(),
        covered: Covered {
            revision: 104_990,
            at: "2026-11-24T02:59:50Z".parse().unwrap(),
        },
        why: "no sidecar reports being the leader: main-0: refused".to_owned(),
    }
}

fn reported_whole(what: &str, plan: &Plan) -> String {
    let json = serde_json::to_string_pretty(plan).unwrap();
    format!("# {what}\n{}\n{json}\n\n", plan.text(now()))
}

#[test]
fn plan_shows_size_duration_and_data_loss() {
    let mut text = String::new();
    let mut whole = seen(StoreReport::Listed(read(&reported(&DELTAS, SIZE))));
    whole.live = Some(live(105_000));
    let created = plan(&whole, now());
    assert_eq!(
        (created.verdict, created.source),
        (Restorability::Restorable, Source::Sidecar)
    );
    assert_eq!(created.revision, Answered::Known(Some(104_988)));
    assert_eq!(created.revisions_lost, Answered::Known(12));
    assert_eq!(created.size, Answered::Known(912_900_000));
    text += &reported_whole("store listing and member responses", &created);

    let silent = "no sidecar reports being the leader: main-0: refused".to_owned();
    let created = plan(&seen(StoreReport::Silent(silent)), now());
    assert_eq!(
        (created.verdict, created.source),
        (Restorability::Unknown, Source::Leases)
    );
    assert_eq!(created.revision, Answered::Known(Some(104_988)));
    text += &reported_whole("no sidecar responds", &created);

    let created = plan(&seen(tried()), now());
    assert_eq!(
        (created.verdict, created.source),
        (Restorability::Restorable, Source::Trial)
    );
    text += &reported_whole("no leader, test restore by another sidecar", &created);
    golden("restore-plan.txt", &text);
}

#[test]
fn estimate_is_the_measured_time_with_a_margin() {
    let of = |suffix: &str, size: u64| {
        let mut listing = reported(&[], Some(size));
        listing["fullSnapshot"]["snapName"] =
            json!(format!("Full-00000000-00104000-1795467630{suffix}"));
        let created = plan(&seen(StoreReport::Listed(read(&listing))), now());
        let Answered::Known(estimate) = created.estimate else {
            panic!("{created:?}");
        };
        assert!(estimate.basis.contains("estimate"), "{}", estimate.basis);
        estimate.seconds
    };
    assert_eq!(
        [0, 8 << 20, (8 << 20) + 1].map(|size| of(".gz", size)),
        [10, 11, 12]
    );

    let benchmarks = include_str!("../../../../BENCHMARKS.md");
    let (_, row) = benchmarks
        .split_once("| Recovery from the backup | ")
        .unwrap();
    let measured: u64 = row.split_once('.').unwrap().0.parse().unwrap();
    for (suffix, size) in [("", 1 << 30), (".gz", 223_000_000), (".age", 223_000_000)] {
        let estimated = of(suffix, size);
        assert!(
            (measured * 3 / 2..=measured * 4).contains(&estimated),
            "{suffix}: estimated {estimated} s, measured {measured} s"
        );
    }

    let created = plan(
        &seen(StoreReport::Listed(read(&reported(&DELTAS, None)))),
        now(),
    );
    assert!(
        matches!(created.estimate, Answered::Unknown(_)),
        "etcd-backup-restore reports no sizes"
    );
    assert_eq!(created.verdict, Restorability::Restorable);
}

#[test]
fn deltas_after_a_gap_are_not_counted() {
    let holed = [(104_001, 104_500), (104_601, 104_988)];
    let created = plan(
        &seen(StoreReport::Listed(read(&reported(&holed, SIZE)))),
        now(),
    );
    assert_eq!(created.verdict, Restorability::Action);
    assert_eq!(created.revision, Answered::Known(Some(104_500)));
    let hole = created.hole.as_ref().unwrap();
    assert_eq!((hole.from, hole.to), (104_501, 104_600));
    let text = created.text(now());
    assert!(
        text.contains("revisions 104501 to 104600 are missing"),
        "{text}"
    );
    // Deltas may overlap.
    let over = [(104_001, 104_500), (104_400, 104_988)];
    let created = plan(
        &seen(StoreReport::Listed(read(&reported(&over, SIZE)))),
        now(),
    );
    assert_eq!(
        (created.verdict, created.hole),
        (Restorability::Restorable, None)
    );
}

#[test]
fn time_in_hibernation_is_no_data_loss() {
    let mut hibernated = seen(StoreReport::Silent("no pod runs".to_owned()));
    hibernated.etcd = etcd(0);

    let text = plan(&hibernated, now()).text(now());

    assert!(text.contains("unknown: the Etcd is hibernated"), "{text}");
    assert!(!text.contains("all writes of the last"), "{text}");
    assert!(!text.contains("a single member"), "{text}");
}

#[test]
fn test_restore_overrides_the_leases() {
    let mut seen = seen(tried());
    seen.live = Some(live(105_000));
    let created = plan(&seen, now());
    assert_eq!(created.revision, Answered::Known(Some(104_990)));
    assert_eq!(created.revisions_lost, Answered::Known(10));
    seen.leases = Lookup::Unknown("forbidden".to_owned());
    let created = plan(&seen, now());
    assert_eq!(created.verdict, Restorability::Restorable);
    assert_eq!(created.revision, Answered::Known(Some(104_990)));
}

#[test]
fn without_a_backup_there_is_nothing_to_restore() {
    let nothing = json!({ "fullSnapshot": null, "deltaSnapshots": null });
    let created = plan(&seen(StoreReport::Listed(read(&nothing))), now());
    assert_eq!(created.verdict, Restorability::Action);
    assert!(
        created.text(now()).contains("cannot be restored"),
        "{}",
        created.text(now())
    );

    let mut bare = seen(StoreReport::Silent(
        "no backup store is configured".to_owned(),
    ));
    if let Ok(etcd) = &mut bare.etcd.etcd {
        etcd.spec.backup.store = None;
    }
    assert_eq!(plan(&bare, now()).verdict, Restorability::Action);

    let mut unknown = seen(StoreReport::Silent("refused".to_owned()));
    unknown.leases = Lookup::Unknown("forbidden".to_owned());
    let created = plan(&unknown, now());
    assert_eq!(
        (created.verdict, created.source),
        (Restorability::Unknown, Source::Nothing)
    );
    assert!(
        created.text(now()).contains("forbidden"),
        "{}",
        created.text(now())
    );
}

#[test]
fn commands_match_the_cluster_and_its_store() {
    let mut message = String::new();
    for replicas in [1, 3] {
        let mut seen = seen(StoreReport::Listed(read(&reported(&DELTAS, SIZE))));
        seen.etcd = etcd(replicas);
        for act in plan(&seen, now()).commands {
            writeln!(message, "{replicas} {}", act.command.unwrap_or_default()).unwrap();
        }
    }
    let both = "druid verify s3://backups/shoot--main";
    let restore = "druid restore s3://backups/shoot--main --data-dir restored.etcd";
    assert_eq!(
        message,
        format!(
            "1 \n1 {both}\n1 {restore}\n\
             3 kubectl druid recover main -n shoot --confirm --wait\n3 {both}\n3 {restore}\n"
        )
    );
}

#[test]
fn invalid_sidecar_responses_are_rejected() {
    for (status, body) in [
        (500, "{}"),
        (200, "nonsense"),
        (200, r#"{"fullSnapshot":{"snapName":"Full"}}"#),
    ] {
        assert!(chain(status, body.as_bytes()).is_err(), "{status} {body}");
    }
}

#[test]
fn test_restore_quota_and_volume_override_a_complete_listing() {
    let tested =
        json!({"point": {"timeline": "1", "revision": 7}, "bytes": 2_u64 << 30, "warning": "W"});
    for (status, quota, free, verdict, text) in [
        (
            200,
            8_u64,
            5_u64,
            Restorability::Restorable,
            "timeline 1, database of 2.0 GiB",
        ),
        (200, 8, 5, Restorability::Restorable, "about 62 s"),
        (
            200,
            8,
            3,
            Restorability::Restorable,
            "a restore task does not",
        ),
        (200, 8, 2, Restorability::Action, "spec.storageCapacity"),
        (200, 1, 5, Restorability::Action, "spec.etcd.quota"),
        (422, 8, 5, Restorability::Action, "cannot be restored"),
        (503, 8, 5, Restorability::Unknown, "did not finish"),
    ] {
        let capacity = json!({"free": free << 30, "quota": quota << 30, "database": 1, "wal": 1});
        let mut seen = seen(StoreReport::Listed(read(&reported(&DELTAS, SIZE))));
        seen.check = RestoreCheck {
            tested: Some(restore_check(status, tested.to_string().as_bytes())),
            capacities: serde_json::from_value(json!({"main-0": capacity})).unwrap(),
        };
        let created = plan(&seen, now());
        let page = created.text(now()).to_string();
        assert!(created.verdict == verdict && page.contains(text), "{page}");
        assert_eq!(
            matches!(created.revision, Answered::Unknown(_)),
            status == 422
        );
    }
}

#[test]
fn backup_that_lacks_keys_is_a_blocker() {
    let loss = json!({"id": "Full-00000000-00000007-1", "description": "keys are missing"});
    let tested = json!({"point": {"timeline": "1", "revision": 7}, "bytes": 1, "loss": loss});
    let mut seen = seen(StoreReport::Listed(read(&reported(&DELTAS, SIZE))));
    seen.check.tested = Some(restore_check(200, tested.to_string().as_bytes()));

    let created = plan(&seen, now());

    assert_eq!(created.verdict, Restorability::Action);
    assert!(created.text(now()).to_string().contains("keys are missing"));
}

#[test]
fn plan_describes_the_store_of_the_pods_until_they_have_restarted() {
    let sidecar = json!({
        "name": "backup-restore",
        "args": ["server", "--storage-provider=Local", "--store-prefix=previous"],
        "env": [{ "name": "STORAGE_CONTAINER", "value": "bucket" }],
    });
    let pod = serde_json::from_value(json!({ "spec": { "containers": [sidecar] } })).unwrap();
    let inputs = RestorePlanInputs {
        pods: Lookup::Found(vec![pod]),
        ..seen(StoreReport::Listed(read(&reported(&DELTAS, SIZE))))
    };
    assert_eq!(plan(&inputs, now()).store.unwrap(), "Local bucket/previous");
}

#[test]
fn plan_describes_the_store_in_use_while_an_edit_is_pending() {
    let listed = || seen(StoreReport::Listed(read(&reported(&DELTAS, SIZE))));
    let before_edit = plan(&listed(), now());

    let other_store = json!({ "prefix": "not-applied", "provider": "Local", "container": "other" });
    for store in [other_store, Value::Null] {
        let mut edited = json!(etcd(3).etcd.unwrap());
        edited["status"] = json!({ "observedGeneration": 1, "observedSpec": edited["spec"] });
        edited["metadata"]["generation"] = json!(2);
        edited["spec"]["backup"]["store"] = store;

        let inputs = RestorePlanInputs {
            etcd: edited.into(),
            ..listed()
        };
        assert_eq!(plan(&inputs, now()), before_edit);
    }
}
