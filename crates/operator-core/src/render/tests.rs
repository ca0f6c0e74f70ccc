//! Tests for `render`.

#![allow(clippy::unwrap_used, reason = "a test that cannot read fails")]

mod bootstrap;
mod encryption;
mod jobs;
mod query_pod;
mod tls;

use druid_api::{self as api, names};
use druid_upgrade::problem::Diagnostic as _;
use druid_util::certificate::CertificateUsage;
use k8s_openapi::api::core::v1::PodTemplateSpec;
use serde_json::{Value, json};

use super::*;
use crate::images::ImageVector;

fn etcd() -> Value {
    json!({
        "apiVersion": "druid.gardener.cloud/v1alpha1", "kind": "Etcd",
        "metadata": { "name": "main", "namespace": "ns", "uid": "1" },
        "spec": { "labels": {}, "replicas": 3, "etcd": {}, "backup": {} },
    })
}

/// Returns an Etcd with values set at the given JSON pointers.
fn with(changes: &[(&str, Value)]) -> api::Etcd {
    let mut etcd = etcd();
    for (path, value) in changes {
        set(&mut etcd, path, value);
    }
    serde_json::from_value(etcd).unwrap()
}

fn set(object: &mut Value, path: &str, value: &Value) {
    let mut at = object;
    for key in path.trim_start_matches('/').split('/') {
        at = &mut at[key.replace("~1", "/")];
    }
    *at = value.clone();
}

fn spec(changes: &[(&str, Value)]) -> Spec {
    Spec::parse(&with(changes)).unwrap()
}

fn render<T>(
    spec: &Spec,
    host_paths: &HostPaths,
    render: impl Fn(&Spec, &RenderInputs<'_>) -> T,
) -> T {
    let images = ImageVector::default().images(Release::Base).unwrap();
    let inputs = RenderInputs {
        release: Release::Base,
        images: &images,
        live_images: &images,
        settings: &Settings::default(),
        host_paths,
    };
    render(spec, &inputs)
}

fn codes_and_fields(problems: &SpecErrors) -> Vec<(&'static str, &'static str)> {
    let all = problems.0.iter();
    all.map(|it| (it.code(), it.field())).collect()
}

#[test]
fn invalid_spec_is_rejected_with_every_field() {
    let cases = [
        ("/metadata/name", json!("a.b"), ("Name", "metadata.name")),
        ("/metadata/name", json!("1a"), ("Name", "metadata.name")),
        (
            "/metadata/name",
            json!("a".repeat(38)),
            ("NameTooLong", "metadata.name"),
        ),
        ("/metadata/uid", Value::Null, ("NotStored", "metadata.uid")),
        (
            "/spec/memberNamePrefix",
            json!("p".repeat(57)),
            ("MemberNameTooLong", "spec.memberNamePrefix"),
        ),
        ("/spec/replicas", json!(-1), ("Number", "spec.replicas")),
        ("/spec/replicas", json!(10), ("Number", "spec.replicas")),
        (
            "/spec/replicas",
            json!(5_000_000_000_i64),
            ("Number", "spec.replicas"),
        ),
        (
            "/spec/etcd/clientPort",
            json!(0),
            ("Number", "spec.etcd.clientPort"),
        ),
        (
            "/spec/etcd/clientPort",
            json!(65_536),
            ("Number", "spec.etcd.clientPort"),
        ),
        (
            "/spec/backup/port",
            json!(2380),
            ("SamePort", "spec.etcd.serverPort"),
        ),
        (
            "/spec/etcd/quota",
            json!("-1Gi"),
            ("Quantity", "spec.etcd.quota"),
        ),
        (
            "/spec/etcd/quota",
            json!("0"),
            ("Quantity", "spec.etcd.quota"),
        ),
        (
            "/spec/etcd/metrics",
            json!("all"),
            ("Word", "spec.etcd.metrics"),
        ),
        (
            "/spec/sharedConfig/autoCompactionMode",
            json!("never"),
            ("Word", "spec.sharedConfig.autoCompactionMode"),
        ),
    ];
    for (path, value, expected) in &cases {
        let problems = Spec::parse(&with(&[(path, value.clone())])).unwrap_err();
        assert_eq!(codes_and_fields(&problems), [*expected], "{path} {value}");
        let text = problems.to_string();
        assert!(text.contains(&problems.0[0].remedy()), "{text}");
    }
    // Multiple problems are reported together.
    let both = [
        ("/spec/replicas", json!(-1)),
        ("/spec/etcd/metrics", json!("all")),
    ];
    let problems = Spec::parse(&with(&both)).unwrap_err();
    assert_eq!(problems.0.len(), 2);
}

#[test]
fn invalid_pod_spec_still_renders_other_objects() {
    let store = |store: Value| ("/spec/backup/store", store);
    let tls =
        |server: Value| json!({ "tlsCASecretRef": { "name": "ca" }, "serverTLSSecretRef": server });
    let secret = "spec.backup.store.secretRef.name";
    let cases = [
        (
            store(json!({ "prefix": "p", "provider": "minio" })),
            ("UnknownProvider", "spec.backup.store.provider"),
        ),
        (
            store(json!({ "prefix": "p", "provider": "Swift" })),
            ("NoCredentials", secret),
        ),
        (
            store(json!({ "prefix": "p", "provider": "dell", "secretRef": { "name": "" } })),
            ("NoCredentials", secret),
        ),
        (
            ("/spec/etcd/clientUrlTls", tls(json!({ "name": "" }))),
            ("NoSecret", "spec.etcd.clientUrlTls.serverTLSSecretRef.name"),
        ),
        (
            ("/spec/backup/tls", tls(json!({}))),
            ("NoSecret", "spec.backup.tls.serverTLSSecretRef.name"),
        ),
        (
            ("/spec/backup/deltaSnapshotPeriod", json!("9999999h")),
            ("Duration", "spec.backup.deltaSnapshotPeriod"),
        ),
        (
            ("/spec/backup/compression/policy", json!("zip")),
            ("Word", "spec.backup.compression.policy"),
        ),
        (
            ("/spec/backup/maxBackupsLimitBasedGC", json!(0)),
            ("Number", "spec.backup.maxBackupsLimitBasedGC"),
        ),
        (
            ("/spec/backup/env", json!([{ "name": "POD_NAME" }])),
            ("Taken", "spec.backup.env"),
        ),
        (
            (
                "/spec/etcd/volumeMounts",
                json!([{ "name": "more", "mountPath": "/var/etcd/data/" }]),
            ),
            ("Taken", "spec.etcd.volumeMounts"),
        ),
        (
            ("/spec/storageCapacity", json!("-1")),
            ("Quantity", "spec.storageCapacity"),
        ),
    ];
    for (change, expected) in cases {
        let spec = spec(std::slice::from_ref(&change));
        let objects = render(&spec, &HostPaths::default(), objects);
        assert!(objects.runtime.is_some(), "{change:?}");
        let problems = objects.stateful_set.unwrap_err();
        assert_eq!(codes_and_fields(&problems), [expected], "{change:?}");
        let job = render(&spec, &HostPaths::default(), compaction_job);
        assert_eq!(job.unwrap_err(), problems);
    }
}

#[test]
fn local_store_uses_the_host_path_of_its_secret() {
    let local = json!({
        "prefix": "p", "provider": "Local", "container": "c", "secretRef": { "name": "s" },
    });
    let spec = spec(&[("/spec/backup/store", local)]);
    let path = |paths: &HostPaths| {
        let rendered = render(&spec, paths, stateful_set)?;
        let rendered = serde_json::to_value(rendered).unwrap();
        let volume = &rendered["spec"]["template"]["spec"]["volumes"][1];
        Ok::<_, SpecErrors>(volume["hostPath"]["path"].clone())
    };
    let says = |it: Option<&str>| HostPaths {
        by_secret: [("s".to_owned(), it.map(str::to_owned))].into(),
        ..HostPaths::default()
    };
    assert_eq!(path(&says(Some("/b"))), Ok(json!("/b/c")));
    let default = json!("/etc/gardener/local-backupbuckets/c");
    assert_eq!(path(&says(None)), Ok(default.clone()));
    assert_eq!(path(&says(Some(""))), Ok(default));
    let problems = path(&HostPaths::default()).unwrap_err();
    assert_eq!(
        codes_and_fields(&problems),
        [("SecretMissing", "spec.backup.store.secretRef.name")]
    );
}

#[test]
fn an_etcd_cannot_add_a_host_path_by_default_but_keeps_those_that_it_mounts() {
    let store = json!({ "prefix": "p", "provider": "Local", "container": "../../cron.d" });
    let volumes = json!([{ "name": "own", "hostPath": { "path": "/etc" } }]);
    for (change, path) in [
        (
            ("/spec/backup/store", store),
            format!("{BUCKETS}/../../cron.d"),
        ),
        (("/spec/volumes", volumes), "/etc".to_owned()),
    ] {
        let (spec, default) = (spec(&[change]), HostPaths::default());
        let refused = render(&spec, &default, stateful_set).unwrap_err();
        assert_eq!(refused.0[0].code(), "HostPath");
        let earlier = HostPaths {
            mounted: [path].into(),
            ..HostPaths::default()
        };
        let set = render(&spec, &earlier, stateful_set).unwrap();
        assert_eq!(
            default.with_mounts_of(&set.spec.unwrap().template.spec),
            earlier
        );
    }
}

#[test]
fn a_host_path_volume_must_be_directly_under_an_allowed_directory() {
    let paths = HostPaths {
        allowed: Some(vec!["/a".to_owned()]),
        ..HostPaths::default()
    };
    let is_allowed = |path: &&str| {
        let volumes = json!([{ "name": "own", "hostPath": { "path": path } }]);
        render(&spec(&[("/spec/volumes", volumes)]), &paths, stateful_set).is_ok()
    };
    assert!(["/a/b", "/a/b/"].iter().all(is_allowed));
    assert!(
        !["/", "", "a", "/a", "/a/..", "/a/b/c", "/b/c"]
            .iter()
            .any(is_allowed)
    );
}

#[test]
fn local_store_must_be_directly_under_an_allowed_directory() {
    let there = |allowed: &[&str], bucket: &str, says: &str| {
        let store = json!({
            "prefix": "p", "provider": "Local", "container": bucket, "secretRef": { "name": "s" },
        });
        let spec = spec(&[("/spec/backup/store", store)]);
        let paths = HostPaths {
            by_secret: [("s".to_owned(), Some(says.to_owned()))].into(),
            allowed: Some(allowed.iter().map(|&it| it.to_owned()).collect()),
            ..HostPaths::default()
        };
        let set = render(&spec, &paths, stateful_set).map(drop);
        // The Job has the same directory.
        assert_eq!(render(&spec, &paths, compaction_job).map(drop), set);
        set.map_err(|it| it.0[0].code())
    };
    let buckets = ["/a", "/b/"];
    for (bucket, says) in [("c", "/a"), ("c", "/a/"), ("c", "/b"), ("c.d", "//b")] {
        assert_eq!(there(&buckets, bucket, says), Ok(()), "{says}/{bucket}");
    }
    for (bucket, says) in [
        ("c", "/"),
        ("c", "/a/c"),
        ("c", "/a/.."),
        ("c", "/ab"),
        ("c", "a"),
        ("c/d", "/a"),
        ("..", "/a"),
        (".", "/a"),
        ("/etc", "/a"),
        ("", "/a"),
        // An empty path selects the default directory.
        ("c", ""),
    ] {
        assert_eq!(
            there(&buckets, bucket, says),
            Err("HostPath"),
            "{says}/{bucket}"
        );
    }
    assert_eq!(there(&[], "c", "/a"), Err("HostPath"));
}

/// Lists the rendered fields that violate Pod Security `restricted` in Kubernetes v1.34.
fn violations(pod: &Value) -> Vec<String> {
    let mut found = Vec::new();
    let mut expect = |at: &str, so: bool| found.extend((!so).then(|| at.to_owned()));
    let whole = &pod["securityContext"];
    expect("runAsNonRoot", whole["runAsNonRoot"] == true);
    expect("runAsUser", whole["runAsUser"] != 0);
    expect(
        "seccomp",
        whole["seccompProfile"]["type"] == "RuntimeDefault",
    );
    for volume in pod["volumes"].as_array().unwrap() {
        let kinds = [
            "configMap",
            "emptyDir",
            "persistentVolumeClaim",
            "projected",
            "secret",
        ];
        let known = kinds.iter().any(|it| volume.get(it).is_some());
        expect("volumes", known);
    }
    let all = ["containers", "initContainers"].map(|it| pod[it].as_array());
    for container in all.into_iter().flatten().flatten() {
        let own = &container["securityContext"];
        expect("escalation", own["allowPrivilegeEscalation"] == false);
        expect(
            "capabilities",
            own["capabilities"] == json!({ "drop": ["ALL"] }),
        );
        expect(
            "user",
            own.get("runAsUser").is_none() && own.get("runAsNonRoot").is_none(),
        );
        // Stricter than the standard requires.
        expect("root", own["readOnlyRootFilesystem"] == true);
    }
    found
}

#[test]
fn pods_are_restricted_except_for_root_and_host_paths() {
    let store = |provider: &str| json!({ "prefix": "p", "provider": provider, "container": "c", "secretRef": { "name": "s" } });
    let paths = HostPaths {
        by_secret: [("s".to_owned(), None)].into(),
        ..HostPaths::default()
    };
    let pods = |changes: &[(&str, Value)]| {
        let spec = spec(changes);
        let set = render(&spec, &paths, stateful_set).unwrap().spec.unwrap();
        let job = render(&spec, &paths, compaction_job).unwrap();
        let job = job.map(|it| it.spec.unwrap().template);
        [Some(set.template), job].map(|it| it.map(|it| json!(it.spec)))
    };
    for provider in ["S3", "GCS", "ECS"] {
        for pod in pods(&[("/spec/backup/store", store(provider))]) {
            assert_eq!(
                violations(&pod.unwrap()),
                Vec::<String>::new(),
                "{provider}"
            );
        }
    }
    let [members, job] = pods(&[("/spec/backup/store", store("Local"))]);
    assert_eq!(
        violations(&members.unwrap()),
        ["volumes", "capabilities", "user"]
    );
    assert_eq!(violations(&job.unwrap()), ["volumes"]);
    let [members, _] = pods(&[("/spec/runAsRoot", json!(true))]);
    assert!(violations(&members.unwrap()).contains(&"runAsNonRoot".to_owned()));

    let copy = |to: &str| {
        let task = serde_json::from_value(json!({
            "apiVersion": "druid.gardener.cloud/v1alpha1", "kind": "EtcdCopyBackupsTask",
            "metadata": { "name": "copy", "namespace": "ns", "uid": "1" },
            "spec": { "sourceStore": store("S3"), "targetStore": store(to) },
        }));
        let spec = CopySpec::parse(&task.unwrap()).unwrap();
        let images = ImageVector::default().images(Release::Base).unwrap();
        let job = copy_job(&spec, &images, &[], &paths).unwrap().spec.unwrap();
        violations(&json!(job.template.spec))
    };
    assert_eq!(copy("S3"), Vec::<String>::new());
    assert_eq!(copy("Local"), ["volumes", "capabilities", "user"]);
}

#[test]
fn role_is_limited_to_the_objects_of_the_etcd() {
    let spec = spec(&[
        ("/spec/replicas", json!(0)),
        ("/spec/memberNamePrefix", json!("src")),
    ]);
    let rules = role(&spec).rules.unwrap();
    let says: Vec<_> = rules
        .iter()
        .map(|it| {
            let names = it.resource_names.clone().unwrap();
            let (first, last) = (names[0].clone(), names[names.len() - 1].clone());
            (it.verbs.join(" "), names.len(), first, last)
        })
        .collect();
    let of = |verbs: &str, many, first: &str, last: &str| {
        (verbs.to_owned(), many, first.to_owned(), last.to_owned())
    };
    // An empty list would grant access to every name.
    assert_eq!(
        says,
        [
            of("get patch watch", 11, "src-main-0", "main-full-snap"),
            of("get", 1, "main", "main"),
            of("get", 9, "main-0", "main-8"),
        ]
    );
}

#[test]
fn probable_mistakes_cause_notices() {
    let url = json!([{ "memberName": "main-7", "urls": ["http://a"] }]);
    let spec = spec(&[
        ("/spec/replicas", json!(4)),
        ("/spec/storageCapacity", json!("8Gi")),
        ("/spec/backup/fullSnapshotSchedule", json!("0 1 * * 1-7")),
        ("/spec/etcd/defragmentationSchedule", json!("0 1 * * */7")),
        ("/spec/etcd/additionalAdvertisePeerURLs", url),
    ]);
    assert_eq!(
        spec.notices,
        [
            Notice::EvenMembers { members: 4 },
            Notice::QuotaAboveCapacity {
                quota: "8Gi".to_owned(),
                capacity: "8Gi".to_owned()
            },
            Notice::Weekday7 {
                field: "spec.backup.fullSnapshotSchedule"
            },
            Notice::NoStore {
                field: "spec.backup.fullSnapshotSchedule"
            },
            Notice::NoSuchMember {
                field: "spec.etcd.additionalAdvertisePeerURLs",
                member: "main-7".to_owned()
            },
        ]
    );
    assert!(render(&spec, &HostPaths::default(), stateful_set).is_ok());
    assert_eq!(Spec::parse(&with(&[])).unwrap().notices, []);
}

#[test]
fn prefixed_member_gets_its_additional_urls() {
    let urls = json!([{ "memberName": "src-main-1", "urls": ["http://a:1", "http://b:2"] }]);
    let spec = spec(&[
        ("/spec/memberNamePrefix", json!("src")),
        ("/spec/etcd/additionalAdvertisePeerURLs", urls),
    ]);
    let file = config_map(&spec, Release::Base).data.unwrap()["etcd.conf.yaml"].clone();
    let own = "http://main-1.main-peer.ns.svc:2380";
    let listed = format!("  src-main-1:\n  - {own}\n  - http://a:1\n  - http://b:2\n");
    assert!(file.contains(&listed), "{file}");
    let joined =
        format!("src-main-1={own},src-main-1=http://a:1,src-main-1=http://b:2,src-main-2=");
    assert!(file.contains(&joined), "{file}");
    let theirs = config_map(&deviations::as_etcd_druid_reads(&spec), Release::Base);
    assert!(!theirs.data.unwrap()["etcd.conf.yaml"].contains("http://a:1"));
}

/// Returns the rendered etcd configuration.
fn file(changes: &[(&str, Value)]) -> String {
    let map = config_map(&spec(changes), Release::Base);
    map.data.unwrap()["etcd.conf.yaml"].clone()
}

#[test]
fn additional_urls_follow_or_replace_the_pod_url() {
    let urls = |name: &str, urls: &[&str], alone: bool| json!({ "members": [{ "name": name, "urls": urls }], "overrideDefaultURL": alone });
    let (clients, peers) = (
        "/spec/etcd/additionalAdvertisedURLs/clientURLs",
        "/spec/etcd/additionalAdvertisedURLs/peerURLs",
    );
    let own = |at: u8, port: u16| format!("http://main-{at}.main-peer.ns.svc:{port}");
    let both = file(&[
        (clients, urls("main-0", &["http://c:1"], false)),
        (peers, urls("main-1", &["http://p:1", "http://q:2"], true)),
    ]);
    let listed = format!("  main-0:\n  - {}\n  - http://c:1\n", own(0, 2379));
    assert!(both.contains(&listed), "{both}");
    assert!(
        both.contains("  main-1:\n  - http://p:1\n  - http://q:2\n"),
        "{both}"
    );
    let cluster = format!(
        "main-0={},main-1=http://p:1,main-1=http://q:2,main-2=",
        own(0, 2380)
    );
    assert!(both.contains(&cluster), "{both}");
    // Sidecars get the peer Service if a member's URLs replace its pod URL.
    let names_the_service = |alone: bool| {
        let spec = spec(&[(peers, urls("main-1", &["http://p:1"], alone))]);
        let set = render(&spec, &HostPaths::default(), stateful_set).unwrap();
        let text = serde_json::to_string(&set).unwrap();
        text.contains(r#"{"name":"PEER_SERVICE","value":"main-peer.ns.svc"}"#)
    };
    assert_eq!([true, false].map(names_the_service), [true, false]);

    // Migrating from the old field to the new field restarts no member.
    let before = json!([{ "memberName": "main-1", "urls": ["http://p:1"] }]);
    let before = ("/spec/etcd/additionalAdvertisePeerURLs", before);
    let now = (peers, urls("main-1", &["http://p:1"], false));
    let changed = file(std::slice::from_ref(&now));
    assert!(changed.contains(&format!("main-1={},main-1=http://p:1", own(1, 2380))));
    assert_eq!(file(std::slice::from_ref(&before)), changed);
    assert_eq!(file(&[before, now]), changed);
}

#[test]
fn url_invalid_for_etcd_is_rejected() {
    let members = json!([{ "name": "main-0", "urls": ["http://a"] }]);
    let urls = (
        "/spec/etcd/additionalAdvertisedURLs/clientURLs/members",
        members,
    );
    let problems = Spec::parse(&with(&[urls])).unwrap_err();
    let field = "spec.etcd.additionalAdvertisedURLs.clientURLs";
    assert_eq!(codes_and_fields(&problems), [("Url", field)]);
}

#[test]
fn a_store_without_retention_settings_gets_a_restore_window() {
    let store = json!({ "provider": "Local", "container": "bucket", "prefix": "p" });
    let default_window = |backup: Value| {
        let set = render(
            &spec(&[("/spec/backup", backup)]),
            &HostPaths::default(),
            stateful_set,
        )
        .unwrap();
        let sidecar = set
            .spec
            .unwrap()
            .template
            .spec
            .unwrap()
            .containers
            .remove(1);
        let mut variables = sidecar.env.unwrap().into_iter();
        variables
            .find(|variable| variable.name == RESTORE_WINDOW)?
            .value
    };

    assert_eq!(
        default_window(json!({ "store": store })).as_deref(),
        Some("24h")
    );
    assert_eq!(default_window(json!({})), None);
    for (field, value) in [
        ("restoreWindow", json!("0s")),
        ("deltaSnapshotRetentionPeriod", json!("1h")),
        ("garbageCollectionPolicy", json!("Exponential")),
        ("maxBackupsLimitBasedGC", json!(7)),
    ] {
        assert_eq!(
            default_window(json!({ "store": store, field: value })),
            None,
            "{field}"
        );
    }
}

#[test]
fn user_additions_are_appended() {
    let mount = |path: &str| json!([{ "name": "more", "mountPath": path }]);
    let given = [
        ("/spec/volumes", json!([{ "name": "more", "emptyDir": {} }])),
        ("/spec/etcd/env", json!([{ "name": "A", "value": "a" }])),
        ("/spec/etcd/volumeMounts", mount("/a")),
        ("/spec/backup/env", json!([{ "name": "B", "value": "b" }])),
        ("/spec/backup/volumeMounts", mount("/b")),
        (
            "/spec/schedulingConstraints/tolerations",
            json!([{ "operator": "Exists" }]),
        ),
        (
            "/spec/backup/store",
            json!({ "prefix": "p", "provider": "Local", "container": "c" }),
        ),
        ("/spec/backup/restoreWindow", json!("1h")),
    ];
    let none = HostPaths::default();
    let pod = |changes: &[(&str, Value)]| {
        let set = render(&spec(changes), &none, stateful_set).unwrap();
        serde_json::to_value(set.spec.unwrap().template.spec).unwrap()
    };
    let (mut with, mut without) = (pod(&given), pod(&given[6..]));
    for (path, last) in [
        ("/volumes", json!({ "name": "more", "emptyDir": {} })),
        ("/containers/0/env", json!({ "name": "A", "value": "a" })),
        ("/containers/0/volumeMounts", mount("/a")[0].clone()),
        ("/containers/1/env", json!({ "name": "B", "value": "b" })),
        ("/containers/1/volumeMounts", mount("/b")[0].clone()),
        ("/tolerations", json!({ "operator": "Exists" })),
    ] {
        let list = with.pointer_mut(path).unwrap().as_array_mut().unwrap();
        assert_eq!(list.pop(), Some(last), "{path}");
    }
    for pod in [&mut with, &mut without] {
        stored::fill(pod);
    }
    let differences = compare(&without, &with);
    assert_eq!(differences, [], "nothing else");
    // The compaction Job gets no additions.
    let job = render(&spec(&given), &none, compaction_job)
        .unwrap()
        .unwrap();
    assert!(!serde_json::to_string(&job).unwrap().contains("more"));
}

#[test]
fn operator_volume_names_are_reserved() {
    let tls = json!({
        "tlsCASecretRef": { "name": "a" }, "serverTLSSecretRef": { "name": "b" },
        "clientTLSSecretRef": { "name": "c" },
    });
    for provider in ["S3", "Local"] {
        let store = json!({
            "prefix": "p", "provider": provider, "container": "c", "secretRef": { "name": "s" },
        });
        let all = [
            ("/spec/etcd/clientUrlTls", tls.clone()),
            ("/spec/etcd/peerUrlTls", tls.clone()),
            ("/spec/backup/tls", tls.clone()),
            ("/spec/backup/store", store),
        ];
        let paths = HostPaths {
            by_secret: [("s".to_owned(), None)].into(),
            ..HostPaths::default()
        };
        let set = render(&spec(&all), &paths, stateful_set).unwrap();
        let volumes = set.spec.unwrap().template.spec.unwrap().volumes.unwrap();
        let names = volumes.into_iter().map(|it| it.name);
        for name in names.chain(["main".to_owned()]) {
            let given = ("/spec/volumes", json!([{ "name": name, "emptyDir": {} }]));
            let problems = spec(&[given]).pods.unwrap_err();
            assert_eq!(
                codes_and_fields(&problems),
                [("Taken", "spec.volumes")],
                "{name}"
            );
        }
    }
}

#[test]
fn store_without_credentials_uses_workload_identity() {
    let of = |secret: Value| {
        let store = json!({
            "prefix": "p", "provider": "S3", "container": "c", "secretRef": secret,
        });
        let spec = spec(&[("/spec/backup/store", store)]);
        let none = HostPaths::default();
        let set = render(&spec, &none, stateful_set).unwrap();
        let job = render(&spec, &none, compaction_job).unwrap();
        [
            serde_json::to_string(&set).unwrap(),
            serde_json::to_string(&job).unwrap(),
        ]
    };
    for text in of(json!({ "name": "s" })) {
        assert!(text.contains("AWS_APPLICATION_CREDENTIALS") && text.contains("/var/etcd-backup"));
    }
    for text in of(Value::Null) {
        assert!(
            !text.contains("CREDENTIALS") && !text.contains("etcd-backup"),
            "{text}"
        );
        assert!(text.contains("STORAGE_CONTAINER"));
    }
}

#[test]
fn external_members_get_leases_config_and_template() {
    const FIELD: &str = "/spec/externallyManagedMemberAddresses";
    let spec = spec(&[
        (FIELD, json!(["10.0.0.1", "b"])),
        ("/spec/replicas", json!(2)),
        ("/metadata/name", json!("e")),
    ]);
    let objects = render(&spec, &HostPaths::default(), objects);
    let runtime = objects.runtime.unwrap();
    assert_eq!(runtime.services, None);
    assert_eq!(
        json!(runtime.member_leases)[0]["metadata"]["name"],
        "e-10.0.0.1"
    );
    assert_eq!(json!(runtime.role)["rules"][0]["resourceNames"][1], "e-b");
    let file = &objects.config_map.data.unwrap()["etcd.conf.yaml"];
    assert!(
        file.contains("initial-cluster: e-10.0.0.1=http://10.0.0.1:2380,e-b=http://b:2380\n"),
        "{file}"
    );
    let set = &json!(objects.stateful_set.unwrap())["spec"];
    assert_eq!(
        (&set["replicas"], &set["serviceName"]),
        (&json!(0), &Value::Null)
    );
    let sidecar = &set["template"]["spec"]["containers"][1];
    assert_eq!(sidecar["env"][0]["name"], "POD_IP");
    assert_eq!(
        sidecar["env"][1],
        json!({ "name": "POD_NAME", "value": "e-$(POD_IP)" })
    );
    assert!(!sidecar["args"].to_string().contains("service-endpoints"));
    for wrong in [json!([]), json!(["fd00::1"])] {
        assert_eq!(
            Spec::problems(&with(&[(FIELD, wrong)])),
            [SpecError::Addresses {
                field: "spec.externallyManagedMemberAddresses"
            }]
        );
    }
}

/// Returns the rendered objects for two externally managed members.
fn external_objects(field: &str, value: Value) -> Value {
    let spec = spec(&[
        (field, value),
        ("/spec/replicas", json!(2)),
        ("/metadata/name", json!("e")),
    ]);
    let objects = render(&spec, &HostPaths::default(), objects);
    let runtime = objects.runtime.unwrap();
    json!({
        "services": runtime.services.is_some(),
        "leases": runtime.member_leases,
        "file": objects.config_map.data.unwrap()["etcd.conf.yaml"],
        "set": objects.stateful_set.unwrap(),
    })
}

const EXTERNAL_MEMBERS: &str = "/spec/etcd/externallyManagedMembers";

#[test]
fn both_fields_for_external_members_render_the_same_objects() {
    let addresses = json!(["10.0.0.1", "10.0.0.2"]);
    // Go serializes the empty struct.
    let members = json!({ "addresses": addresses, "endpointsDiscovery": {} });
    assert_eq!(
        external_objects(EXTERNAL_MEMBERS, members),
        external_objects("/spec/externallyManagedMemberAddresses", addresses)
    );

    let field = "spec.etcd.externallyManagedMembers";
    assert_eq!(
        Spec::problems(&with(&[(EXTERNAL_MEMBERS, json!({}))])),
        [SpecError::Addresses { field }]
    );
}

#[test]
fn endpoints_file_is_mounted_and_replaces_the_addresses_in_the_configuration() {
    let members = |path: &str| {
        let discovery =
            json!({ "endpointsFilePath": path, "refreshEnabled": true, "refreshInterval": "90s" });
        json!({ "addresses": ["10.0.0.1", "10.0.0.2"], "endpointsDiscovery": discovery })
    };
    let objects = external_objects(EXTERNAL_MEMBERS, members("/var/lib/etcd/nodes"));
    assert_eq!(objects["leases"][1]["metadata"]["name"], "e-10.0.0.2");

    let file = objects["file"].as_str().unwrap();
    assert!(
        file.contains("initial-cluster: e-local=http://localhost:2380\n"),
        "{file}"
    );
    assert!(
        file.contains("e-local:\n  - http://localhost:2379\n"),
        "{file}"
    );
    assert!(!file.contains("10.0.0."), "{file}");

    let pod = &objects["set"]["spec"]["template"]["spec"];
    let sidecar = &pod["containers"][1];
    let host_path = json!({ "path": "/var/lib/etcd", "type": "DirectoryOrCreate" });
    for (list, item) in [
        (
            &pod["volumes"],
            json!({ "name": "endpoints-file", "hostPath": host_path }),
        ),
        (
            &sidecar["volumeMounts"],
            json!({ "name": "endpoints-file", "mountPath": "/var/etcd/endpoints" }),
        ),
        (
            &sidecar["env"],
            json!({ "name": "ENDPOINTS", "value": "/var/etcd/endpoints/nodes" }),
        ),
        (&sidecar["args"], json!("--enable-endpoints-refresh=true")),
        (
            &sidecar["args"],
            json!("--endpoints-refresh-interval=1m30s"),
        ),
    ] {
        assert!(list.as_array().unwrap().contains(&item), "{item} in {list}");
    }

    for path in ["nodes", "/"] {
        assert_eq!(
            Spec::problems(&with(&[(EXTERNAL_MEMBERS, members(path))])),
            [SpecError::EndpointsFilePath]
        );
    }
}

#[test]
fn source_members_stay_in_the_configuration_until_removed() {
    let members = json!([{ "name": "a-0", "peerUrls": ["http://a:2"] }]);
    let asked = (
        "/spec/etcd/bootstrapWithExistingCluster",
        json!({ "clientEndpoints": ["http://a:1"], "members": members }),
    );
    let joined = (
        "/status/bootstrapWithExistingCluster",
        json!({ "joinedAt": "2026-01-01T00:00:00Z", "members": members }),
    );
    for (change, is_asked) in [(asked.clone(), true), (joined, false)] {
        let objects = render(&spec(&[change]), &HostPaths::default(), objects);
        let file = &objects.config_map.data.unwrap()["etcd.conf.yaml"];
        assert!(
            file.contains(":2380,a-0=http://a:2\ninitial-cluster-state: existing"),
            "{file}"
        );
        assert_eq!(
            json!(objects.stateful_set.unwrap())
                .to_string()
                .contains("-client:2379,http://a:1"),
            is_asked
        );
    }
    let both = [
        asked,
        ("/spec/externallyManagedMemberAddresses", json!(["b"])),
    ];
    assert_eq!(Spec::problems(&with(&both)), [SpecError::ExternalMembers]);
}

#[test]
fn annotation_skips_the_snapshot_before_an_upgrade() {
    let store = ("/spec/backup/store", json!({ "prefix": "p" }));
    let skip = json!({ names::SKIP_UPDATE_SNAPSHOT: "" });
    assert!(spec(std::slice::from_ref(&store)).takes_snapshot_first());
    assert!(!spec(&[store, ("/metadata/annotations", skip)]).takes_snapshot_first());
    assert!(!spec(&[]).takes_snapshot_first());
}

#[test]
fn digest_uses_go_json_encoding() {
    let config_map = k8s_openapi::api::core::v1::ConfigMap {
        data: Some([("etcd.conf.yaml".to_owned(), "a<b>&\"\u{2028}\n".to_owned())].into()),
        ..Default::default()
    };
    // The SHA-256 of {"etcd.conf.yaml":"a\u003cb\u003e\u0026\"\u2028\n"}
    let expected = "e7ab4e26e6505d5d9fd4b8b164467248f6605490d1cbe462617723d20b74c125";
    assert_eq!(checksum(&config_map), expected);
}

#[test]
fn pods_use_the_desired_version_and_jobs_the_running_version() {
    let store = json!({ "prefix": "p", "provider": "Local", "container": "c" });
    let spec = spec(&[("/spec/backup/store", store)]);
    let vector = ImageVector::default();
    let [base, next] = [Release::Base, Release::Next].map(|it| vector.images(it).unwrap());
    let settings = Settings {
        image_pull_secrets: Vec::new(),
        automount_service_account_token: false,
        known_clients: false,
        compaction_deadline: "90s".parse().unwrap(),
        metrics_scrape_wait: "1m".parse().unwrap(),
    };
    let inputs = RenderInputs {
        release: Release::Next,
        images: &next,
        live_images: &base,
        settings: &settings,
        host_paths: &HostPaths::default(),
    };
    let pods = serde_json::to_value(stateful_set(&spec, &inputs).unwrap()).unwrap();
    let containers = &pods["spec"]["template"]["spec"]["containers"];
    assert_eq!(containers[0]["image"], next.etcd.as_str());
    assert_eq!(containers[1]["image"], next.backup_restore.as_str());
    let config = config_map(&spec, inputs.release);
    let annotations = &pods["spec"]["template"]["metadata"]["annotations"];
    assert_eq!(annotations["checksum/etcd-configmap"], checksum(&config));
    assert!(config.data.unwrap()["etcd.conf.yaml"].contains("freelist"));

    let job = serde_json::to_value(compaction_job(&spec, &inputs).unwrap()).unwrap();
    let pod = &job["spec"]["template"]["spec"];
    assert_eq!(pod["containers"][0]["image"], base.backup_restore.as_str());
    assert_eq!(pod["activeDeadlineSeconds"], 90);
    assert_eq!(job["spec"]["activeDeadlineSeconds"], 90);
    let arguments = pod["containers"][0]["args"].as_array().unwrap();
    assert!(arguments.contains(&json!("--metrics-scrape-wait-duration=1m0s")));
    let account = service_account(&spec, &settings);
    assert_eq!(account.automount_service_account_token, Some(false));
}

#[test]
fn invalid_copy_task_is_rejected_with_every_field() {
    let task = |source: Value, target: Value| -> api::EtcdCopyBackupsTask {
        serde_json::from_value(json!({
            "apiVersion": "druid.gardener.cloud/v1alpha1", "kind": "EtcdCopyBackupsTask",
            "metadata": { "name": "copy", "namespace": "ns", "uid": "1" },
            "spec": { "sourceStore": source, "targetStore": target, "maxBackups": 5_000_000_000_i64 },
        }))
        .unwrap()
    };
    let bad = task(
        json!({ "prefix": "p", "provider": "OSS", "container": "c" }),
        json!({ "prefix": "p", "provider": "Local" }),
    );
    assert_eq!(
        codes_and_fields(&CopySpec::parse(&bad).unwrap_err()),
        [
            ("NoCredentials", "spec.sourceStore.secretRef.name"),
            ("NoContainer", "spec.targetStore.container"),
            ("Number", "spec.maxBackups"),
        ]
    );
}

#[test]
fn finds_all_referenced_secrets() {
    let tls = |of: &str| {
        json!({
            "tlsCASecretRef": { "name": format!("{of}-ca") },
            "serverTLSSecretRef": { "name": format!("{of}-server") },
            "clientTLSSecretRef": { "name": format!("{of}-client") },
        })
    };
    let etcd = with(&[
        ("/spec/etcd/clientUrlTls", tls("client")),
        ("/spec/etcd/peerUrlTls", tls("peer")),
        ("/spec/backup/tls", tls("backup")),
        // An invalid store.
        (
            "/spec/backup/store",
            json!({ "prefix": "p", "provider": "minio", "secretRef": { "name": "store" } }),
        ),
    ]);
    let names: Vec<String> = secret_references(&etcd)
        .into_iter()
        .map(|it| it.name)
        .collect();
    let expected = [
        "client-ca",
        "client-server",
        "client-client",
        "backup-ca",
        "backup-server",
        "backup-client",
        // Peers also use the server certificate as their client certificate.
        "peer-ca",
        "peer-server",
        "store",
    ];
    assert_eq!(names, expected);
    let there = expected.map(str::to_owned).into_iter().skip(1).collect();
    let missing = SpecErrors(missing_secrets(&etcd, &there));
    let field = "spec.etcd.clientUrlTls.tlsCASecretRef.name";
    assert_eq!(codes_and_fields(&missing), [("SecretMissing", field)]);
}

#[test]
fn each_certificate_location_is_listed_once() {
    let tls = |of: &str| {
        json!({
            "tlsCASecretRef": { "name": format!("{of}-ca"), "dataKey": "bundle.crt" },
            "serverTLSSecretRef": { "name": format!("{of}-server") },
            "clientTLSSecretRef": { "name": "of-both" },
        })
    };
    let etcd = with(&[
        ("/spec/etcd/clientUrlTls", tls("client")),
        ("/spec/etcd/peerUrlTls", tls("peer")),
        ("/spec/backup/tls", tls("backup")),
    ]);
    let spec = Spec::parse(&etcd).unwrap();
    let found = certificates(spec.pods.as_ref().unwrap());
    let found: Vec<_> = found.iter().map(|it| (it.secret, it.key, it.of)).collect();
    let expected = [
        ("backup-ca", "bundle.crt", CertificateUsage::Trust),
        ("backup-server", "tls.crt", CertificateUsage::Own),
        ("client-ca", "bundle.crt", CertificateUsage::Trust),
        ("client-server", "tls.crt", CertificateUsage::Own),
        ("of-both", "tls.crt", CertificateUsage::Own),
        ("peer-ca", "bundle.crt", CertificateUsage::Trust),
        ("peer-server", "tls.crt", CertificateUsage::Own),
    ];
    assert_eq!(found, expected);
}

#[test]
fn only_a_single_member_may_be_evicted_while_it_is_not_ready() {
    for (replicas, policy) in [(1, Some("AlwaysAllow")), (2, None), (3, None)] {
        let spec = spec(&[("/spec/replicas", json!(replicas))]);
        let budget = disruption_budget(&spec).spec.unwrap();
        assert_eq!(
            budget.unhealthy_pod_eviction_policy.as_deref(),
            policy,
            "{replicas}"
        );
    }
}

#[test]
fn disruption_budget_excludes_job_pods() {
    let store = json!({ "prefix": "p", "provider": "Local", "container": "c" });
    let spec = spec(&[("/spec/backup/store", store)]);
    let budget = disruption_budget(&spec).spec.unwrap();
    let wanted = budget.selector.unwrap().match_labels.unwrap();
    let counts = |template: PodTemplateSpec| {
        let labels = template.metadata.unwrap().labels.unwrap();
        wanted
            .iter()
            .all(|(name, value)| labels.get(name) == Some(value))
    };
    let none = HostPaths::default();
    let set = render(&spec, &none, stateful_set).unwrap().spec.unwrap();
    assert!(counts(set.template));
    let job = render(&spec, &none, compaction_job).unwrap().unwrap();
    assert!(!counts(job.spec.unwrap().template));
}

/// The pod templates of members, of a compaction Job and of a copy Job, under an operator with one pull secret.
fn pod_templates(changes: &[(&str, Value)]) -> [Value; 3] {
    let store =
        json!({ "provider": "S3", "container": "c", "prefix": "p", "secretRef": { "name": "s" } });
    let spec = spec(&[changes, &[("/spec/backup/store", store.clone())]].concat());
    let task = serde_json::from_value(json!({
        "metadata": { "name": "copy", "namespace": "ns", "uid": "1" },
        "spec": { "sourceStore": store, "targetStore": store },
    }));
    let task = CopySpec::parse(&task.unwrap()).unwrap();
    let settings = &Settings {
        image_pull_secrets: serde_json::from_value(json!([{ "name": "shared" }])).unwrap(),
        ..Settings::default()
    };
    let objects = render(&spec, &HostPaths::default(), |spec, inputs| {
        let inputs = RenderInputs {
            settings,
            ..*inputs
        };
        let secrets = &settings.image_pull_secrets;
        [
            json!(stateful_set(spec, &inputs).unwrap()),
            json!(compaction_job(spec, &inputs).unwrap()),
            json!(copy_job(&task, inputs.images, secrets, inputs.host_paths).unwrap()),
        ]
    });
    objects.map(|it| it["spec"]["template"].clone())
}

#[test]
fn pods_get_the_pull_secrets_of_the_etcd_and_of_the_operator_once_each() {
    let secrets = |template: Value| template["spec"]["imagePullSecrets"].clone();
    let shared = json!([{ "name": "shared" }]);
    assert_eq!(pod_templates(&[]).map(secrets).each_ref(), [&shared; 3]);
    let own = json!([{ "name": "own" }, { "name": "" }, { "name": "shared" }]);
    let both = json!([{ "name": "own" }, { "name": "shared" }]);
    let found = pod_templates(&[("/spec/imagePullSecrets", own)]).map(secrets);
    assert_eq!(found, [both.clone(), both, shared]);
}

#[test]
fn only_scratch_volumes_and_those_that_the_user_lists_are_safe_to_evict() {
    let listed = |it: &Value| it["metadata"]["annotations"][names::EVICTABLE_VOLUMES].clone();
    for template in pod_templates(&[]) {
        let volumes = template["spec"]["volumes"].as_array().unwrap();
        let local = volumes.iter().filter(|it| it["emptyDir"].is_object());
        let local: Vec<_> = local.map(|it| it["name"].as_str().unwrap()).collect();
        assert_eq!(listed(&template), local.join(","));
    }
    let volumes = ["cache", "kept"].map(|name| json!({ "name": name, "emptyDir": {} }));
    let [members, ..] = pod_templates(&[
        ("/spec/volumes", json!(volumes)),
        (
            "/spec/annotations",
            json!({ names::EVICTABLE_VOLUMES: "etcd-home,cache" }),
        ),
    ]);
    assert_eq!(listed(&members), "cache,etcd-home,backup-restore-home");
}

#[test]
fn the_member_start_timeout_comes_from_the_spec_or_else_from_a_valid_annotation() {
    let annotation = |timeout: &str| {
        let settings = json!({ "memberStartTimeout": timeout }).to_string();
        (
            "/metadata/annotations/druid.gardener.cloud~1upgrade",
            json!(settings),
        )
    };
    let parsed = |changes: &[(&str, Value)]| {
        let upgrade = spec(changes).upgrade;
        (
            upgrade.member_start_timeout.map(|it| it.as_secs()),
            upgrade.paused,
        )
    };
    assert_eq!(parsed(&[]), (None, false));
    assert_eq!(parsed(&[annotation("10m")]), (Some(600), false));
    let field = ("/spec/upgrade/memberStartTimeout", json!("5m"));
    assert_eq!(parsed(&[annotation("10m"), field]), (Some(300), false));
    for invalid in ["0s", "-1m", "10", "", "9999999h"] {
        assert_eq!(parsed(&[annotation(invalid)]), (None, true), "{invalid}");
    }
}

#[test]
fn compaction_job_gets_the_identity_of_the_sidecar() {
    let mounts = ["token", "disk"].map(|it| json!({ "name": it, "mountPath": format!("/{it}") }));
    let spec = spec(&[
        (
            "/spec/backup/store",
            json!({ "prefix": "p", "provider": "ABS", "container": "c" }),
        ),
        (
            "/spec/labels",
            json!({ "azure.workload.identity/use": "true" }),
        ),
        (
            "/spec/backup/env",
            json!([{ "name": "AZURE_STORAGE_ACCOUNT", "value": "a" }]),
        ),
        ("/spec/backup/volumeMounts", json!(mounts)),
        (
            "/spec/volumes",
            json!([{ "name": "token", "projected": {} }, { "name": "disk", "emptyDir": {} }]),
        ),
    ]);
    let pod =
        json!(render(&spec, &HostPaths::default(), compaction_job).unwrap())["spec"]["template"]
            .to_string();
    for expected in [
        "identity/use",
        "AZURE_STORAGE_ACCOUNT",
        "/token",
        "projected",
    ] {
        assert!(pod.contains(expected), "{expected}: {pod}");
    }
    assert!(!pod.contains("disk"), "{pod}");
}

#[test]
fn copy_job_gets_an_identity_but_no_api_token() {
    let store = json!({ "prefix": "p", "provider": "GCS", "container": "c" });
    let env = json!({ "GCE_METADATA_HOST": "h", "STORAGE_CONTAINER": "other" });
    let task = json!({
        "metadata": { "name": "t", "namespace": "n", "uid": "u" },
        "spec": { "sourceStore": store, "targetStore": store, "serviceAccountName": "main", "env": env },
    });
    let task = CopySpec::parse(&serde_json::from_value(task).unwrap()).unwrap();
    let job = render(&spec(&[]), &HostPaths::default(), |_, it| {
        copy_job(&task, it.live_images, &[], it.host_paths)
    });
    let pod = job.unwrap().spec.unwrap().template.spec.unwrap();
    assert_eq!(pod.service_account_name.as_deref(), Some("main"));
    assert_eq!(pod.automount_service_account_token, Some(false));
    let variables = pod.containers[0].env.iter().flatten();
    let variables: Vec<_> = variables
        .map(|it| format!("{}={}", it.name, it.value.as_deref().unwrap_or_default()))
        .collect();
    assert_eq!(
        variables,
        [
            "SOURCE_STORAGE_CONTAINER=c",
            "STORAGE_CONTAINER=c",
            "REQUIRE_SNAPSHOTS=true",
            "GCE_METADATA_HOST=h"
        ]
    );
}

#[test]
fn metadata_from_the_spec_hides_no_object_from_the_operator() {
    let state = crate::etcds::state::COMPONENT;
    let labels = json!({ names::MANAGED_BY: "Helm", names::PART_OF: "shop", names::COMPONENT: state, "team": "db" });
    let annotations = json!({ names::RETIRED: "true", names::PATCHED: "{}", "owner": "db" });
    let changes = [
        ("/spec/labels", labels.clone()),
        ("/spec/annotations", annotations.clone()),
        ("/spec/etcd/clientService/labels", labels),
        ("/spec/etcd/clientService/annotations", annotations),
    ];

    let [members, compaction, _] = pod_templates(&changes);
    for object in [json!(client_service(&spec(&changes))), members, compaction] {
        let labels = &object["metadata"]["labels"];
        assert_eq!(labels[names::MANAGED_BY], names::MANAGER);
        assert_eq!(labels[names::PART_OF], "main");
        assert_ne!(labels[names::COMPONENT], state);
        assert_eq!(labels["team"], "db");

        let annotations = &object["metadata"]["annotations"];
        assert!(annotations[names::RETIRED].is_null() && annotations[names::PATCHED].is_null());
        assert_eq!(annotations["owner"], "db");
    }
}
