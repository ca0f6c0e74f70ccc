//! Tests the manifest and the refusals of `kubectl druid create`. `UPDATE_EXPECT=1` rewrites the golden file.
#![allow(clippy::unwrap_used, reason = "a test that cannot read fails")]

use std::collections::BTreeMap;

use druid_api::Etcd;
use druid_kubectl::logic::create::{
    CreateOptions, CreateWarning, ImageSource, ImagesUnknown, Refusal, Requests, Spread,
    StoreCredentials, StoreUrl, StoreUrlError, Topology, image_source, keep_min_domains, manifest,
    read_releases, require_same, require_unused_store, select_version,
};
use druid_kubectl::logic::{ReconciliationState, Stop};
use druid_upgrade::etcd::version::Minor;
use druid_util::quantity::Quantity;
use serde_json::{Value, json};

const NEWEST: Minor = Minor::new(3, 7);
const ONE_NODE: Option<Topology> = Some(Topology { nodes: 1, zones: 1 });
const THREE_ZONES: Option<Topology> = Some(Topology { nodes: 3, zones: 3 });

fn quantity(text: &str) -> Quantity {
    text.parse().unwrap()
}

/// The defaults of the flags. A test against an API server compares the command's output with the same golden file.
fn options(store: &str) -> CreateOptions {
    let requests = |cpu, memory| Requests {
        cpu: quantity(cpu),
        memory: quantity(memory),
    };
    CreateOptions {
        namespace: "shop".to_owned(),
        name: "main".to_owned(),
        replicas: 3,
        spread: Spread::Nodes,
        has_managed_tls: true,
        quota: quantity("8Gi"),
        storage_capacity: None,
        storage_class: None,
        etcd_requests: requests("200m", "1Gi"),
        backup_requests: requests("50m", "256Mi"),
        store: store.parse().unwrap(),
        credentials: StoreCredentials::DefaultSecret,
        backup_env: Vec::new(),
        restore_window: "24h".to_owned(),
        verification_schedule: "0 3 * * *".to_owned(),
        encryption_secret: None,
        encryption_recipients: Vec::new(),
    }
}

fn on_s3() -> CreateOptions {
    options("s3://my-bucket/main")
}

fn etcd(options: &CreateOptions) -> Etcd {
    manifest(options, Some(NEWEST), ONE_NODE).unwrap().etcd
}

fn spec(options: &CreateOptions) -> Value {
    json!(etcd(options).spec)
}

#[test]
fn default_manifest_states_every_choice() {
    let manifest = manifest(&on_s3(), Some(NEWEST), ONE_NODE).unwrap();
    assert_eq!(manifest.warnings, []);

    let yaml = druid_common::output::yaml(&manifest.etcd);
    expect_test::expect_file!["../golden/create.yaml"].assert_eq(&yaml);
}

#[test]
fn volume_fits_the_quota() {
    for (quota, replicas, capacity) in [("8Gi", 3, "28Gi"), ("8Gi", 1, "19Gi"), ("2Gi", 5, "8Gi")] {
        let options = CreateOptions {
            quota: quantity(quota),
            replicas,
            ..on_s3()
        };
        assert_eq!(spec(&options)["storageCapacity"], capacity, "{quota}");
    }
}

#[test]
fn unsafe_choices_are_accepted_with_a_warning() {
    let options = CreateOptions {
        storage_capacity: Some(quantity("16Gi")),
        ..options("local://backups/main")
    };
    let small_volume = CreateWarning::SmallVolume {
        capacity: quantity("16Gi"),
        needed: quantity("28Gi"),
    };
    let warnings = manifest(&options, Some(NEWEST), ONE_NODE).unwrap().warnings;
    assert_eq!(warnings, [small_volume, CreateWarning::LocalStore]);
}

#[test]
fn spread_selects_the_required_constraints() {
    for (spread, expected) in [
        (Spread::Nodes, ["DoNotSchedule", "ScheduleAnyway"]),
        (Spread::Zones, ["DoNotSchedule", "DoNotSchedule"]),
        (Spread::BestEffort, ["ScheduleAnyway", "ScheduleAnyway"]),
    ] {
        let spec = spec(&CreateOptions { spread, ..on_s3() });
        let constraints = &spec["schedulingConstraints"]["topologySpreadConstraints"];
        for (index, expected) in expected.into_iter().enumerate() {
            let constraint = &constraints[index];
            assert_eq!(constraint["whenUnsatisfiable"], expected, "{spread:?}");
            assert_eq!(constraint["labelSelector"]["matchLabels"], spec["labels"]);
        }
    }
}

#[test]
fn evicted_member_waits_for_a_free_node_or_zone_if_enough_exist() {
    let two_nodes = Some(Topology { nodes: 2, zones: 2 });
    let too_few_zones = CreateWarning::TooFewZones {
        zones: 2,
        needed: 3,
    };

    for (spread, topology, min_domains, warning) in [
        (Spread::Nodes, THREE_ZONES, [Some(3), None], None),
        (Spread::Nodes, two_nodes, [None, None], None),
        (
            Spread::Nodes,
            None,
            [None, None],
            Some(CreateWarning::NodesUnknown),
        ),
        (Spread::Zones, THREE_ZONES, [None, Some(3)], None),
        (
            Spread::Zones,
            two_nodes,
            [None, Some(3)],
            Some(too_few_zones),
        ),
        (Spread::Zones, None, [None, Some(3)], None),
        // Kubernetes rejects the field in a constraint that is only preferred.
        (Spread::BestEffort, THREE_ZONES, [None, None], None),
    ] {
        let options = CreateOptions { spread, ..on_s3() };
        let manifest = manifest(&options, Some(NEWEST), topology).unwrap();

        let scheduling = manifest.etcd.spec.scheduling_constraints.unwrap();
        let constraints = scheduling.topology_spread_constraints.unwrap();
        let found: Vec<_> = constraints.iter().map(|it| it.min_domains).collect();
        assert_eq!(found, min_domains, "{spread:?} {topology:?}");
        assert_eq!(manifest.warnings, warning.as_slice());
    }
}

#[test]
fn tainted_nodes_and_their_zones_are_not_counted() {
    let node = |zone: &str, effect: Option<&str>| {
        let taints = effect.map(|effect| json!([{ "key": "k", "effect": effect }]));
        serde_json::from_value(json!({
            "metadata": { "labels": { "topology.kubernetes.io/zone": zone } },
            "spec": { "taints": taints },
        }))
        .unwrap()
    };
    let nodes = [
        node("a", None),
        node("a", Some("PreferNoSchedule")),
        node("b", Some("NoSchedule")),
        node("c", Some("NoExecute")),
    ];

    assert_eq!(
        Topology::from_nodes(&nodes),
        Topology { nodes: 2, zones: 1 }
    );
}

#[test]
fn existing_etcd_matches_after_the_nodes_have_changed() {
    let on = |topology| manifest(&on_s3(), Some(NEWEST), topology).unwrap().etcd;

    for (before, now) in [(ONE_NODE, THREE_ZONES), (THREE_ZONES, None)] {
        let existing = on(before);
        let mut wanted = on(now);

        keep_min_domains(&mut wanted, &existing);
        assert_eq!(require_same(&existing, &wanted), Ok(()));
    }
}

#[test]
fn store_url_selects_the_provider_and_its_secret() {
    let local = json!({ "provider": "Local", "container": "backups", "prefix": "a/b" });
    let remote = |provider: &str| {
        json!({
            "provider": provider, "container": "backups", "prefix": "a/b", "secretRef": { "name": "main-store" },
        })
    };
    for (url, expected) in [
        ("gs://backups/a/b/", remote("GCS")),
        ("azure://backups//a/b", remote("ABS")),
        ("swift://backups/a/b", remote("Swift")),
        ("ecs://backups/a/b", remote("ECS")),
        ("local://backups/a/b", local.clone()),
        ("/etc/gardener/local-backupbuckets/backups/a/b", local),
    ] {
        assert_eq!(spec(&options(url))["backup"]["store"], expected, "{url}");
    }
}

#[test]
fn unusable_store_urls_are_rejected() {
    for (url, expected) in [
        ("s3://bucket", StoreUrlError::NoPrefix),
        ("local://backups/", StoreUrlError::NoPrefix),
        ("bucket/main", StoreUrlError::OutsideBuckets),
        ("file:///backups/main", StoreUrlError::OutsideBuckets),
        ("local://../main", StoreUrlError::OutsideBuckets),
    ] {
        assert_eq!(url.parse::<StoreUrl>(), Err(expected), "{url}");
    }
    for url in ["ftp://host/main", "s3://bucket/../main", ""] {
        assert!(url.parse::<StoreUrl>().is_err(), "{url}");
    }
}

#[test]
fn workload_identity_needs_no_secret() {
    let options = CreateOptions {
        credentials: StoreCredentials::WorkloadIdentity,
        ..on_s3()
    };
    assert_eq!(spec(&options)["backup"]["store"].get("secretRef"), None);
}

#[test]
fn spec_that_the_operator_would_reject_is_refused() {
    let invalid = [
        CreateOptions {
            name: "main.example".to_owned(),
            ..on_s3()
        },
        CreateOptions {
            restore_window: "1d".to_owned(),
            ..on_s3()
        },
        CreateOptions {
            credentials: StoreCredentials::WorkloadIdentity,
            ..options("swift://backups/main")
        },
        CreateOptions {
            encryption_secret: Some("key".to_owned()),
            encryption_recipients: vec!["AGE-SECRET-KEY-1".to_owned()],
            ..on_s3()
        },
    ];
    for options in invalid {
        let message = manifest(&options, Some(NEWEST), ONE_NODE)
            .unwrap_err()
            .to_string();
        assert!(message.starts_with("InvalidSpec: "), "{message}");
        assert!(!message.contains("AGE-SECRET-KEY-1"), "{message}");
    }
}

#[test]
fn values_that_the_crd_would_reject_are_refused() {
    let refusal = |options: &CreateOptions| manifest(options, Some(NEWEST), ONE_NODE).err();

    for bucket in ["ab", "bucket-", "_bucket", "my+bucket", &"b".repeat(64)] {
        let options = options(&format!("s3://{bucket}/main"));
        assert_eq!(
            refusal(&options),
            Some(Refusal::InvalidBucket(bucket.to_owned()))
        );
    }
    assert_eq!(refusal(&options("swift://My_bucket.1/main")), None);

    for (window, is_valid) in [
        ("0", false),
        ("+1h", false),
        (".5h", false),
        ("1.h", false),
        ("0s", true),
        ("1.5h0.5m", true),
    ] {
        let options = CreateOptions {
            restore_window: window.to_owned(),
            ..on_s3()
        };
        assert_eq!(refusal(&options).is_none(), is_valid, "{window}");
    }
}

#[test]
fn missing_secrets_are_refused_and_unreadable_ones_are_not() {
    let options = CreateOptions {
        encryption_secret: Some("key".to_owned()),
        ..on_s3()
    };
    let check = |name: &str, secret: Value| {
        let secret = serde_json::from_value(secret).unwrap();
        options.check_secrets(&BTreeMap::from([(name.to_owned(), secret)]))
    };

    let no_store = check("main-store", Value::Null);
    assert!(matches!(no_store, Err(Refusal::StoreSecretMissing { .. })));
    for secret in [Value::Null, json!({ "data": { "other.txt": "" } })] {
        let no_key = check("key", secret);
        assert!(matches!(no_key, Err(Refusal::EncryptionKeyMissing { .. })));
    }

    assert_eq!(check("key", json!({ "data": { "key.txt": "" } })), Ok(()));
    assert_eq!(options.check_secrets(&BTreeMap::new()), Ok(()));
}

#[test]
fn newest_supported_version_with_an_image_is_selected() {
    let file = json!({ "images": [
        { "name": "etcd-backup-restore-next", "ref": "druid:etcd-3.5.27" },
        { "name": "etcd-wrapper-3.6.15", "ref": "druid:etcd-3.6.15" },
        { "name": "etcd-wrapper-3.99.0", "ref": "druid:etcd-3.99.0" },
    ] });
    let releases = read_releases(Some(&file)).unwrap();
    let [v3_4, v3_5, v3_6] = [4, 5, 6].map(|minor| Minor::new(3, minor));

    assert_eq!(select_version(&releases, None), Ok(v3_6));
    assert_eq!(select_version(&releases, Some(v3_5)), Ok(v3_5));
    let no_image = Refusal::NoImage {
        version: NEWEST,
        available: vec![v3_4, v3_5, v3_6],
    };
    assert_eq!(select_version(&releases, Some(NEWEST)), Err(no_image));
}

#[test]
fn etcd_druid_images_are_refused() {
    let selected = select_version(&read_releases(None).unwrap(), None);
    assert!(matches!(selected, Err(Refusal::UnsupportedSidecar { .. })));
}

#[test]
fn image_vector_is_found_through_the_mounts_of_the_operator() {
    let source = |env: Value| {
        let pod = json!({
            "containers": [{
                "name": "druid", "env": env, "volumeMounts": [{ "name": "images", "mountPath": "/images/" }],
            }],
            "volumes": [{ "name": "images", "configMap": { "name": "druid-images-5t7f" } }],
        });
        let operator = json!({ "spec": { "selector": {}, "template": { "spec": pod } } });
        image_source(&serde_json::from_value(operator).unwrap())
    };
    let variable = |path: &str| json!([{ "name": "IMAGEVECTOR_OVERWRITE", "value": path }]);

    let config_map = ImageSource::ConfigMap {
        name: "druid-images-5t7f".to_owned(),
        key: "images.yaml".to_owned(),
    };
    assert_eq!(source(variable("/images/images.yaml")), Ok(config_map));
    assert_eq!(source(json!([])), Ok(ImageSource::BuiltIn));
    let elsewhere = source(variable("/etc/images.yaml"));
    assert_eq!(elsewhere, Err(ImagesUnknown::NotInConfigMap));
}

#[test]
fn existing_etcd_must_have_the_same_spec() {
    let wanted = etcd(&on_s3());
    assert_eq!(require_same(&wanted, &wanted), Ok(()));

    let other = etcd(&CreateOptions {
        replicas: 5,
        ..options("s3://my-bucket/other")
    });
    let message = require_same(&other, &wanted).unwrap_err().to_string();
    let fields = "spec.backup.store.prefix, spec.replicas";
    assert!(message.contains(fields), "{message}");

    let mut deleted = json!(wanted);
    deleted["metadata"]["deletionTimestamp"] = json!("2026-11-24T10:20:30Z");
    let refusal = require_same(&serde_json::from_value(deleted).unwrap(), &wanted);
    assert!(matches!(refusal, Err(Refusal::BeingDeleted { .. })));
}

#[test]
fn the_store_of_another_etcd_is_refused() {
    let others = [etcd(&options("s3://my-bucket/used"))];

    let same = require_unused_store(&etcd(&options("s3://my-bucket/used/")), &others);
    let beside = require_unused_store(&etcd(&options("s3://my-bucket/used-2")), &others);

    assert!(matches!(same, Err(Refusal::StoreInUse(_))));
    assert_eq!(beside, Ok(()));
}

#[test]
fn wait_reports_errors_and_ends_with_the_first_backup() {
    let at = "2026-11-24T10:20:30Z";
    let state = |true_conditions: &[&str], errors: Value| {
        let condition = |kind: &&str| {
            json!({
                "type": kind, "status": "True", "reason": "", "message": "",
                "lastTransitionTime": at, "lastUpdateTime": at,
            })
        };
        let conditions: Vec<_> = true_conditions.iter().map(condition).collect();
        let mut stored = json!(etcd(&on_s3()));
        stored["status"] = json!({ "conditions": conditions, "lastErrors": errors });
        ReconciliationState::of_new_etcd(&serde_json::from_value(stored).unwrap())
    };

    let error = json!([{ "code": "", "description": "no image", "observedAt": at }]);
    let failing = ReconciliationState::Stopped(Stop::Failing("no image".to_owned()));
    assert_eq!(state(&[], error), failing);

    let ready = state(&["AllMembersUpdated", "AllMembersReady"], Value::Null);
    assert!(matches!(ready, ReconciliationState::AwaitingBackup(_)));

    let backed_up = ["AllMembersUpdated", "AllMembersReady", "BackupReady"];
    assert_eq!(state(&backed_up, Value::Null), ReconciliationState::Done);
}
