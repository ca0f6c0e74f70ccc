//! Tests that the Helm chart renders the same objects as `cargo xtask deploy`, applies each value, and rejects values
//! that would have no effect.
#![allow(
    clippy::panic,
    clippy::unwrap_used,
    reason = "a failed setup fails the test"
)]

use std::collections::{BTreeMap, BTreeSet};
use std::process::{Command, Output};

use druid_operator_core::Config;
use druid_operator_core::images::ImageVector;
use serde_json::{Map, Value, json};
use test_support::docs::{Block, arguments, blocks, example};
use testbed::cluster;
use testbed::deploy::{self, Build, NAME, NAMESPACE, monitoring};
use testbed::etcd::DEVELOPMENT_RELEASES;
use testbed::image::{OPERATOR_RELEASE, RELEASES};

/// Objects by kind and name.
type Objects = BTreeMap<(String, String), Value>;

/// The labels that only a Helm release has.
const HELM_LABELS: [&str; 4] = [
    "app.kubernetes.io/instance",
    "app.kubernetes.io/managed-by",
    "app.kubernetes.io/version",
    "helm.sh/chart",
];

fn helm(args: &[&str]) -> Output {
    helm_in(NAMESPACE, args)
}

fn helm_in(namespace: &str, args: &[&str]) -> Output {
    let keeps = tempfile::tempdir().unwrap();
    let mut helm = cluster::helm(keeps.path()).unwrap();
    helm.args(args).args(["--namespace", namespace]);
    helm.current_dir(testbed::root()).output().unwrap()
}

/// Renders the chart with these values.
fn rendered(values: &Value) -> Objects {
    let output = template(values);
    let why = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{values}: {why}");
    objects(output)
}

/// Runs `helm template` with these values.
fn template(values: &Value) -> Output {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, values.to_string()).unwrap();
    let path = file.path().to_str().unwrap();
    let template = ["template", NAME, deploy::CHART, "--include-crds"];
    helm(&[&template[..], &["--values", path]].concat())
}

fn objects(output: Output) -> Objects {
    let text = String::from_utf8(output.stdout).unwrap();
    by_name(serde_saphyr::from_multiple(&text).unwrap())
}

/// Returns Helm's error for an invalid `--set` argument.
fn refusal(set: &str) -> String {
    let output = helm(&["template", NAME, deploy::CHART, "--set", set]);
    assert!(!output.status.success(), "{set} was accepted");
    String::from_utf8(output.stderr).unwrap()
}

fn by_name(objects: Vec<Value>) -> Objects {
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let named = objects
        .into_iter()
        .map(|it| ((text(&it["kind"]), text(&it["metadata"]["name"])), it));
    named.collect()
}

fn of<'a>(objects: &'a Objects, kind: &str, name: &str) -> &'a Value {
    objects
        .get(&(kind.to_owned(), name.to_owned()))
        .unwrap_or_else(|| panic!("no {kind} {name}"))
}

fn pod(objects: &Objects) -> &Value {
    &of(objects, "Deployment", "druid")["spec"]["template"]
}

fn container(objects: &Objects) -> &Value {
    &pod(objects)["spec"]["containers"][0]
}

/// The operator's configuration file.
fn config(objects: &Objects) -> Value {
    let map = of(objects, "ConfigMap", "druid-config");
    serde_saphyr::from_str(map["data"]["config.yaml"].as_str().unwrap()).unwrap()
}

fn map(value: &mut Value) -> &mut Map<String, Value> {
    value.as_object_mut().unwrap()
}

/// Normalizes objects: embedded files are parsed, and their checksums are required but not compared.
fn comparable(mut objects: Objects) -> Objects {
    for object in objects.values_mut() {
        if object["kind"] == "ConfigMap" {
            for file in map(&mut object["data"]).values_mut() {
                *file = serde_saphyr::from_str(file.as_str().unwrap()).unwrap();
            }
        }
        if object["kind"] == "Deployment" {
            let annotations = &mut object["spec"]["template"]["metadata"]["annotations"];
            for (name, digest) in map(annotations) {
                if ["checksum/config", "checksum/images"].contains(&name.as_str()) {
                    assert_eq!(digest.as_str().unwrap().len(), 64);
                    *digest = json!("a digest");
                }
            }
        }
    }
    objects
}

#[test]
fn chart_and_manifests_have_the_same_objects() {
    let pulled = Build::pulled("r.example/a/druid");
    for (values, gate, build) in [
        (json!({}), None, None),
        (deploy::values(true, None), Some(true), None),
        (
            deploy::values(false, Some(&pulled)),
            Some(false),
            Some(&pulled),
        ),
    ] {
        let mut chart = rendered(&values);
        for ((kind, name), object) in &mut chart {
            // Helm does not template CRDs.
            if kind == "CustomResourceDefinition" {
                continue;
            }
            let labels = map(&mut object["metadata"]["labels"]);
            for helms in HELM_LABELS {
                assert!(labels.remove(helms).is_some(), "{kind} {name}: {helms}");
            }
        }
        let mut manifests = by_name(deploy::objects(gate, build).unwrap());
        // The chart does not create its namespace.
        let namespace = ("Namespace".to_owned(), NAMESPACE.to_owned());
        manifests.remove(&namespace).unwrap();
        let (chart, manifests) = (comparable(chart), comparable(manifests));
        assert!(chart.keys().eq(manifests.keys()), "{:?}", chart.keys());
        for (which, object) in chart {
            assert_eq!(object, manifests[&which], "{which:?}");
        }
    }
}

#[test]
fn enabled_webhook_matches_the_manifests() {
    let enabled = json!({ "etcdComponentProtection": { "enabled": true } });
    let mut objects = rendered(&json!({ "operatorConfig": { "webhooks": enabled } }));
    let mut loaded = Config::read(config(&objects)).unwrap();
    assert_eq!(loaded.warnings, []);
    let protection = loaded.config.protection.take().unwrap();
    let druid = format!("system:serviceaccount:{NAMESPACE}:{NAME}");
    assert_eq!(protection.operator.to_string(), druid);
    let exempt = "system:serviceaccount:kube-system:generic-garbage-collector";
    assert_eq!(protection.exempt, [exempt.to_owned()].into());
    let port = loaded.config.webhook_server.listen.port;
    let ports = container(&objects)["ports"].as_array().unwrap();
    assert_eq!(
        ports[1],
        json!({ "name": "webhook", "containerPort": port })
    );

    let off = rendered(&json!({}));
    objects.retain(|which, _| !off.contains_key(which));
    for object in objects.values_mut() {
        let labels = map(&mut object["metadata"]["labels"]);
        labels.retain(|label, _| !HELM_LABELS.contains(&label.as_str()));
    }
    assert!(
        objects == by_name(deploy::webhook_objects()),
        "{objects:#?}"
    );
}

#[test]
fn webhook_uses_the_configured_port_and_service_account() {
    let rendered = |protection: Value| {
        rendered(&json!({
            "serviceAccount": { "name": "somebody" },
            "operatorConfig": {
                "server": { "webhooks": { "port": 1234 } },
                "webhooks": { "etcdComponentProtection": protection },
            },
        }))
    };
    let objects = rendered(json!({ "enabled": true }));
    let service = of(&objects, "Service", "druid-webhook");
    assert_eq!(service["spec"]["ports"][0]["targetPort"], 1234);
    assert_eq!(container(&objects)["ports"][1]["containerPort"], 1234);
    for kind in ["RoleBinding", "ClusterRoleBinding"] {
        let subject = &of(&objects, kind, "druid-webhook")["subjects"][0];
        assert_eq!(subject["name"], "somebody");
    }
    let operator = |objects: &Objects| {
        let loaded = Config::read(config(objects)).unwrap();
        loaded.config.protection.unwrap().operator.name
    };
    assert_eq!(operator(&objects), "somebody");
    let other = json!({ "name": "other", "namespace": "n" });
    let objects = rendered(json!({ "enabled": true, "serviceAccountInfo": other }));
    assert_eq!(operator(&objects), "other");
}

#[test]
fn enabled_monitoring_matches_the_manifests() {
    let watched = json!({ "enabled": true, "labels": { "release": "my-prometheus" } });
    let mut objects = rendered(&json!({ "monitoring": watched }));
    let off = rendered(&json!({}));
    objects.retain(|which, _| !off.contains_key(which));
    for object in objects.values_mut() {
        let labels = map(&mut object["metadata"]["labels"]);
        labels.retain(|label, _| !HELM_LABELS.contains(&label.as_str()));
    }
    let map_of = ("ConfigMap".to_owned(), "druid-dashboard".to_owned());
    let shown = objects.remove(&map_of).unwrap();
    assert_eq!(shown["metadata"]["labels"]["grafana_dashboard"], "1");
    let dashboard = shown["data"]["dashboard.json"].as_str().unwrap();
    let dashboard: Value = serde_json::from_str(dashboard).unwrap();
    assert_eq!(dashboard, monitoring::dashboard());
    let mut manifests = monitoring::monitors();
    manifests.push(monitoring::rules());
    for object in &mut manifests {
        object["metadata"]["labels"]["release"] = json!("my-prometheus");
    }
    assert!(objects == by_name(manifests), "{objects:#?}");
}

#[test]
fn the_texts_of_alerts_name_the_namespace_of_the_release() {
    let watched = "monitoring.enabled=true";
    let template = ["template", NAME, deploy::CHART, "--set", watched];
    let output = helm_in("elsewhere", &template);
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(text.contains("kubectl logs -n elsewhere deployment/druid"));
    assert!(!text.contains(NAMESPACE));
}

#[test]
fn namespaces_restrict_rbac_and_the_webhook() {
    let protection = json!({ "etcdComponentProtection": { "enabled": true } });
    let objects = rendered(&json!({
        "namespaces": ["a", "b"],
        "operatorConfig": { "webhooks": protection },
    }));
    let rules = |objects: &Objects, kind: &str, name: &str| {
        let rules = of(objects, kind, name)["rules"].as_array();
        rules.unwrap().clone()
    };
    let whole = rules(
        &objects,
        "ClusterRole",
        &format!("druid-operator-{NAMESPACE}"),
    );
    for rule in &whole {
        assert_eq!(rule["resources"], json!(["customresourcedefinitions"]));
        assert_eq!(rule["verbs"], json!(["get"]));
    }
    let role = rules(&objects, "Role", "druid-operator");
    let everywhere = rules(&rendered(&json!({})), "ClusterRole", "druid-operator");
    assert_eq!([role, whole].concat(), everywhere);
    let args = container(&objects)["args"].as_array().unwrap();
    assert!(args.contains(&json!("--namespace=a,b")), "{args:?}");
    let webhook = of(&objects, "ValidatingWebhookConfiguration", "druid-webhook");
    for webhook in webhook["webhooks"].as_array().unwrap() {
        let chosen = &webhook["namespaceSelector"]["matchExpressions"][0];
        assert_eq!(chosen["values"], json!(["a", "b"]));
    }
}

#[test]
fn network_policies_are_opt_in_and_admit_the_listed_peers() {
    let default = rendered(&json!({}));
    assert!(default.keys().all(|(kind, _)| kind != "NetworkPolicy"));
    assert_eq!(
        config(&default)["networkPolicy"],
        json!({ "enabled": false })
    );

    let peer = |name: &str| json!({ "podSelector": { "matchLabels": { "app": name } } });
    let enabled = |monitoring: &[Value]| {
        let policy = json!({ "enabled": true, "clients": [peer("api")], "monitoring": monitoring });
        rendered(&json!({ "networkPolicy": policy }))
    };
    let ingress = |objects: &Objects| {
        let spec = &of(objects, "NetworkPolicy", "druid")["spec"];
        assert_eq!(spec["policyTypes"], json!(["Ingress"]));
        spec["ingress"].as_array().cloned().unwrap_or_default()
    };
    // A rule without `from` would admit all sources.
    assert_eq!(ingress(&enabled(&[])), Vec::<Value>::new());
    let watched = enabled(&[peer("prometheus")]);
    let metrics = json!({ "from": [peer("prometheus")], "ports": [{ "port": 8080 }] });
    assert_eq!(ingress(&watched), [metrics]);

    let operator = json!({
        "namespaceSelector": { "matchLabels": { "kubernetes.io/metadata.name": NAMESPACE } },
        "podSelector": of(&watched, "Deployment", "druid")["spec"]["selector"],
    });
    assert_eq!(
        config(&watched)["networkPolicy"],
        json!({
            "enabled": true,
            "operator": [operator],
            "clients": [peer("api")],
            "monitoring": [peer("prometheus")],
        })
    );
    Config::read(config(&watched)).unwrap();
    assert!(
        refusal("operatorConfig.networkPolicy.enabled=true").contains("move it to networkPolicy")
    );
}

#[test]
fn a_release_with_namespaces_monitors_only_its_own_pods() {
    let objects = rendered(&json!({ "namespaces": ["a"], "monitoring": { "enabled": true } }));
    let monitor = of(&objects, "PodMonitor", "druid-members");
    assert_eq!(
        monitor["spec"]["namespaceSelector"],
        json!({ "matchNames": ["a"] })
    );
    let rules = of(&objects, "PrometheusRule", "druid").to_string();
    assert!(rules.contains(r#"absent(etcddruid_build_info{namespace=\"druid-system\"})"#));
}

#[test]
fn built_in_roles_get_only_the_custom_resources_without_their_status() {
    let aggregated = |values: &Value, role: &str| -> Vec<Value> {
        let label = format!("rbac.authorization.k8s.io/aggregate-to-{role}");
        let objects = rendered(values).into_values();
        objects
            .filter(|it| it["metadata"]["labels"][&label] == "true")
            .flat_map(|it| it["rules"].as_array().unwrap().clone())
            .collect()
    };
    let rule = |verbs: &[&str]| {
        let resources = ["etcdcopybackupstasks", "etcdopstasks", "etcds"];
        json!({ "apiGroups": ["druid.gardener.cloud"], "resources": resources, "verbs": verbs })
    };
    let scale_rule = |verbs: &[&str]| json!({ "apiGroups": ["druid.gardener.cloud"], "resources": ["etcds/scale"], "verbs": verbs });
    let read = [rule(&["get", "list", "watch"]), scale_rule(&["get"])];
    let write = [
        rule(&["create", "delete", "deletecollection", "patch", "update"]),
        scale_rule(&["patch", "update"]),
    ];
    for role in ["edit", "admin"] {
        assert_eq!(
            aggregated(&json!({}), role),
            [write.clone(), read.clone()].concat()
        );
    }
    assert_eq!(aggregated(&json!({}), "view"), read);
    let disabled = json!({ "aggregateRoles": false });
    assert_eq!(aggregated(&disabled, "admin"), Vec::<Value>::new());

    // Releases that are restricted to namespaces share a cluster, and Helm refuses an object of another release.
    let restricted = rendered(&json!({ "namespaces": ["a"] }));
    for (kind, name) in restricted.keys() {
        assert!(kind != "ClusterRole" || name.ends_with(NAMESPACE), "{name}");
    }
}

#[test]
fn chart_requires_a_supported_kubernetes_version() {
    for (version, is_supported) in [("1.28.9", false), ("1.29.0-eks-1", true)] {
        let output = helm(&["template", NAME, deploy::CHART, "--kube-version", version]);
        assert_eq!(output.status.success(), is_supported, "{output:?}");
    }
}

#[test]
fn lint_finds_nothing() {
    let output = helm(&["lint", deploy::CHART, "--strict"]);
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{text}");
    assert!(
        !text.contains("[WARNING]") && !text.contains("[ERROR]"),
        "{text}"
    );
}

#[test]
fn the_operator_gets_pod_labels_a_priority_and_service_account_annotations() {
    let objects = rendered(&json!({
        "podLabels": { "team": "storage" },
        "priorityClassName": "high",
        "serviceAccount": { "annotations": { "note": "2" } },
    }));

    let template = pod(&objects);
    let labels = json!({ "app.kubernetes.io/name": "druid", "team": "storage" });
    assert_eq!(template["metadata"]["labels"], labels);
    assert_eq!(template["spec"]["priorityClassName"], "high");
    let account = of(&objects, "ServiceAccount", "druid");
    assert_eq!(account["metadata"]["annotations"]["note"], "2");
}

#[test]
fn each_value_arrives_where_it_belongs() {
    let affinity = json!({ "nodeAffinity": {} });
    let tolerations = json!([{ "key": "a", "operator": "Exists" }]);
    let spread = json!([{
        "maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule",
        "labelSelector": { "matchLabels": { "app.kubernetes.io/name": "druid" } },
    }]);
    let images = json!({ "images": [{ "name": "alpine", "ref": "r.example/alpine:1" }] });
    let objects = rendered(&json!({
        "image": { "repository": "r.example/druid", "tag": "t", "imagePullPolicy": "Always" },
        "replicas": 3,
        "resources": { "limits": { "memory": "1Gi" }, "requests": { "cpu": "1" } },
        "nodeSelector": { "disk": "fast" },
        "affinity": affinity,
        "tolerations": tolerations,
        "topologySpreadConstraints": spread,
        "podAnnotations": { "note": "1" },
        "serviceAccount": { "name": "somebody" },
        "featureGates": { "UpgradeEtcdVersion": true },
        "imageVectorOverwrite": images,
        "operatorConfig": {
            "server": { "metrics": { "port": 9999 } },
            "controllers": { "compaction": { "eventsThreshold": 2_000_000 } },
        },
    }));
    assert_eq!(of(&objects, "Deployment", "druid")["spec"]["replicas"], 3);
    let template = pod(&objects);
    assert_eq!(template["metadata"]["annotations"]["note"], "1");
    let spec = &template["spec"];
    assert_eq!(spec["nodeSelector"], json!({ "disk": "fast" }));
    assert_eq!(spec["affinity"], affinity);
    assert_eq!(spec["tolerations"], tolerations);
    assert_eq!(spec["topologySpreadConstraints"], spread);
    assert_eq!(spec["serviceAccountName"], "somebody");
    let container = container(&objects);
    assert_eq!(container["image"], "r.example/druid:t");
    assert_eq!(container["imagePullPolicy"], "Always");
    // The given values are merged with the defaults.
    let resources = json!({
        "limits": { "memory": "1Gi" },
        "requests": { "cpu": "1", "memory": "64Mi" },
    });
    assert_eq!(container["resources"], resources);
    assert_eq!(container["ports"][0]["containerPort"], 9999);
    let service = of(&objects, "Service", "druid-metrics");
    assert_eq!(service["spec"]["ports"][0]["port"], 9999);
    of(&objects, "ServiceAccount", "somebody");
    let binding = of(&objects, "ClusterRoleBinding", "druid-operator");
    assert_eq!(binding["subjects"][0]["name"], "somebody");

    let config = config(&objects);
    // Helm must not render the integer as 2e+06.
    assert_eq!(
        config["controllers"]["compaction"]["eventsThreshold"],
        2_000_000
    );
    // The other fields keep their defaults.
    assert_eq!(config["leaderElection"]["enabled"], true);
    assert_eq!(config["featureGates"]["UpgradeEtcdVersion"], true);
    assert_eq!(Config::read(config).unwrap().warnings, []);

    let mounts = container["volumeMounts"].as_array().unwrap();
    let path = |name| mounts.iter().find(|it| it["name"] == name).unwrap()["mountPath"].clone();
    let environment = container["env"].as_array().unwrap();
    let vector = environment
        .iter()
        .find(|it| it["name"] == "IMAGEVECTOR_OVERWRITE")
        .unwrap();
    let file = vector["value"].as_str().unwrap();
    let directory = path("druid-images");
    let file = file.strip_prefix(directory.as_str().unwrap()).unwrap();
    let stored = &of(&objects, "ConfigMap", "druid-images")["data"][&file[1..]];
    let stored: Value = serde_saphyr::from_str(stored.as_str().unwrap()).unwrap();
    assert_eq!(stored, images);
}

/// Returns the entries of the image vector, sorted by name.
fn member_images(objects: &Objects) -> Vec<Value> {
    let file = &of(objects, "ConfigMap", "druid-images")["data"]["images.yaml"];
    let vector: Value = serde_saphyr::from_str(file.as_str().unwrap()).unwrap();
    let mut images = vector["images"].as_array().unwrap().clone();
    images.sort_by_key(|it| it["name"].to_string());
    images
}

#[test]
fn member_repository_selects_every_image_unless_it_is_overridden() {
    let build = Build::pulled("r.example:5000/druid");
    let expected = by_name(deploy::objects(None, Some(&build)).unwrap());
    let mut values = json!({ "memberImages": { "repository": build.repository } });
    let objects = rendered(&values);
    // `cargo xtask deploy` has images only of the versions that the tests run.
    let mut available = member_images(&objects);
    available.retain(|entry| {
        DEVELOPMENT_RELEASES
            .iter()
            .any(|it| entry["etcdVersion"] == *it)
    });
    assert_eq!(available, member_images(&expected));
    assert_eq!(container(&objects), container(&expected));

    let own = json!({ "name": "alpine", "tag": "3" });
    values["imageVectorOverwrite"] = json!({ "images": [own] });
    values["memberImages"]["tagSuffix"] = json!("-r2");
    let objects = rendered(&values);
    let images = member_images(&objects);
    assert_eq!(images[0], own);
    let operator_image = build.image(&format!("{OPERATOR_RELEASE}-r2"));
    assert_eq!(images[1]["ref"], operator_image);
    assert_eq!(images[3]["ref"], build.image("3.4.34-r2"));
    assert_eq!(container(&objects)["image"], operator_image);
}

/// Returns the images that the loop in local-cluster.md builds and loads.
fn locally_loaded_images() -> BTreeSet<String> {
    let path = testbed::root().join("docs/getting-started/local-cluster.md");
    let page = std::fs::read_to_string(path).unwrap();
    let between = |start, end| page.split_once(start).unwrap().1.split_once(end).unwrap().0;

    let name = between("--tag ", " ");
    assert_eq!(name, between("docker save ", " "));
    let mut shell = Command::new("sh");
    shell.args(["-c", &format!("echo {}", between("for etcd in ", ";"))]);
    xtask::command::output(shell.current_dir(testbed::root()))
        .unwrap()
        .split_whitespace()
        .map(|version| name.replace("$etcd", version))
        .collect()
}

#[test]
fn local_cluster_needs_only_the_loaded_images_and_allows_a_local_store() {
    let install = example(
        "getting-started/local-cluster.md",
        "helm install",
        &[(" install ", " template ")],
    );
    let install = arguments(&install);
    let output = helm(&install.iter().map(String::as_str).collect::<Vec<_>>());
    assert!(output.status.success(), "{output:?}");
    let objects = objects(output);

    let (operator, members) = (container(&objects), member_images(&objects));
    let selected: BTreeSet<_> = members
        .iter()
        .map(|entry| &entry["ref"])
        .chain([&operator["image"]])
        .map(|image| image.as_str().unwrap().to_owned())
        .collect();
    assert_eq!(selected, locally_loaded_images());
    assert_eq!(operator["imagePullPolicy"], "IfNotPresent");
    assert_eq!(
        config(&objects)["localStores"]["hostPaths"],
        json!(["/etc/gardener/local-backupbuckets"])
    );
}

/// Renders a copy of the chart in which `file` has this content.
fn rendered_with_file(file: &str, content: &str, values: &Value) -> Objects {
    let directory = tempfile::tempdir().unwrap();
    let (chart, values_file) = (
        directory.path().join("druid"),
        directory.path().join("values"),
    );
    let mut copy = Command::new("cp");
    copy.arg("-R").arg(testbed::root().join(deploy::CHART));
    xtask::command::succeed(copy.arg(&chart)).unwrap();
    std::fs::write(chart.join(file), content).unwrap();
    std::fs::write(&values_file, values.to_string()).unwrap();

    let [chart, values_file] = [&chart, &values_file].map(|it| it.to_str().unwrap());
    let output = helm(&["template", NAME, chart, "--values", values_file]);
    assert!(output.status.success(), "{output:?}");
    objects(output)
}

fn rendered_release(values: &Value) -> Objects {
    let digest = json!(format!("sha256:{}", "0".repeat(64)));
    let digests = DEVELOPMENT_RELEASES.map(|it| (it.to_owned(), digest.clone()));
    let release = json!({
        "repository": "r.example/release",
        "tagSuffix": concat!("-druid-", env!("CARGO_PKG_VERSION")),
        "digests": Map::from_iter(digests),
    });
    rendered_with_file("files/release.json", &release.to_string(), values)
}

#[test]
fn documented_values_add_a_patch_version_and_keep_the_other_images() {
    let [Block::Object(values)] = &blocks("guides/images.md")[..] else {
        panic!("images.md has more than the chart values");
    };
    let before = rendered_release(&json!({}));
    let after = rendered_release(&serde_saphyr::from_str(values).unwrap());

    let mut images = member_images(&after);
    let vector = ImageVector::parse(&json!({ "images": images })).unwrap();
    let versions: BTreeSet<_> = vector.later().iter().map(ToString::to_string).collect();
    let listed = DEVELOPMENT_RELEASES
        .into_iter()
        .filter(|it| !RELEASES.contains(it));
    let expected: BTreeSet<_> = listed.chain(["3.5.38"]).map(str::to_owned).collect();
    assert_eq!(versions, expected);

    images.retain(|entry| entry["name"] != "etcd-wrapper-3.5.38");
    assert_eq!(images, member_images(&before));
    assert_eq!(container(&after), container(&before));
}

#[test]
fn misspelled_entry_for_a_version_is_refused_by_name() {
    for name in [
        "etcd-3.5.38",
        "etcd-wrapper-v3.5.38",
        "etcd-wrapper-3.5",
        "etcd-wrapper-3.4.45",
    ] {
        let error = refusal(&format!("imageVectorOverwrite.images[0].name={name}"));

        let expected = format!("does not use the entry \"{name}\"");
        assert!(error.contains(&expected), "{error}");
    }
}

#[test]
fn listed_version_adds_one_entry_and_keeps_those_of_the_feature_gate() {
    let file = "files/etcd-versions.txt";
    let list = std::fs::read_to_string(testbed::root().join(deploy::CHART).join(file)).unwrap();
    let list = format!("{list}3.5.900 archive {0} {0}\n", "0".repeat(64));
    let values = json!({ "memberImages": { "repository": "r.example/druid" } });

    let images = member_images(&rendered_with_file(file, &list, &values));
    let (added, kept): (Vec<_>, Vec<_>) = images
        .into_iter()
        .partition(|entry| entry["name"] == "etcd-wrapper-3.5.900");
    assert_eq!(added[0]["ref"], "r.example/druid:etcd-3.5.900");
    assert_eq!(kept, member_images(&rendered(&values)));
}

#[test]
fn configuration_changes_replace_the_pod() {
    let template = |values: Value| pod(&rendered(&values)).clone();
    let first = template(json!({}));
    assert_eq!(first, template(json!({ "replicas": 2 })));
    let image = |name: &str| json!({ "imageVectorOverwrite": { "images": [{ "name": name }] } });
    assert_ne!(template(image("a")), template(image("b")));
    for values in [
        json!({ "featureGates": { "UpgradeEtcdVersion": true } }),
        json!({ "operatorConfig": { "logging": { "logLevel": "debug" } } }),
    ] {
        assert_ne!(first, template(values));
    }
}

#[test]
fn feature_gates_value_overrides_operator_config() {
    for (gate, file) in [(false, true), (true, false)] {
        let objects = rendered(&json!({
            "featureGates": { "UpgradeEtcdVersion": gate },
            "operatorConfig": { "featureGates": { "UpgradeEtcdVersion": file } },
        }));
        assert_eq!(config(&objects)["featureGates"]["UpgradeEtcdVersion"], gate);
    }
    let file = json!({ "operatorConfig": { "featureGates": { "UpgradeEtcdVersion": true } } });
    let config = config(&rendered(&file));
    assert_eq!(config["featureGates"]["UpgradeEtcdVersion"], true);
}

#[test]
fn only_multiple_replicas_get_a_disruption_budget() {
    let budget = |replicas: u32| {
        let objects = rendered(&json!({ "replicas": replicas }));
        let kind = "PodDisruptionBudget".to_owned();
        objects.get(&(kind, "druid".to_owned())).cloned()
    };
    assert_eq!(budget(1), None);
    let objects = rendered(&json!({ "replicas": 2 }));
    let spec = &budget(2).unwrap()["spec"];
    assert_eq!(spec["maxUnavailable"], 1);
    let labels = &pod(&objects)["metadata"]["labels"];
    assert_eq!(spec["selector"]["matchLabels"], *labels);
}

#[test]
fn without_an_election_there_are_never_two_operators() {
    let strategy = |enabled| {
        let election = json!({ "leaderElection": { "enabled": enabled } });
        let objects = rendered(&json!({ "operatorConfig": election }));
        of(&objects, "Deployment", "druid")["spec"]["strategy"].clone()
    };
    assert_eq!(strategy(false), json!({ "type": "Recreate" }));
    assert_eq!(strategy(true), json!(null));
    let why = refusal("replicas=2,operatorConfig.leaderElection.enabled=false");
    assert!(
        why.contains("replicas: 2 replicas require operatorConfig.leaderElection.enabled: true"),
        "{why}"
    );
}

#[test]
fn configuration_is_valid_without_the_default_sections() {
    let config = json!({
        "clientConnection": null, "controllers": null, "featureGates": null,
        "leaderElection": null, "logging": null, "server": null, "webhooks": null,
    });
    let objects = rendered(&json!({ "operatorConfig": config }));
    let loaded = Config::read(self::config(&objects)).unwrap();
    assert_eq!(loaded.warnings, []);
    let port = &container(&objects)["ports"][0]["containerPort"];
    assert_eq!(*port, loaded.config.metrics.port);
}

#[test]
fn unknown_or_invalid_values_are_rejected_by_name() {
    for (set, why) in [
        ("replica=2", "'replica' not allowed"),
        ("monitoring.enable=true", "'enable' not allowed"),
        ("replicas=two", "'/replicas'"),
        ("replicas=-1", "'/replicas'"),
        ("image.tags=a", "'/image': additional properties 'tags'"),
        ("image.repository=", "'/image/repository'"),
        ("image.imagePullPolicy=Ever", "'/image/imagePullPolicy'"),
        (
            "memberImages.repository=r.example/druid:1",
            "'/memberImages/repository'",
        ),
        ("nodeSelector.disk=true", "'/nodeSelector/disk'"),
        (
            r"podLabels.app\.kubernetes\.io/name=a",
            "podLabels: app.kubernetes.io/name is the selector",
        ),
        ("tolerations=all", "'/tolerations'"),
        ("serviceAccount.create=false", "'create' not allowed"),
        ("serviceAccount.name=", "'/serviceAccount/name'"),
        ("featureGates.Nonsense=true", "'Nonsense' not allowed"),
        (
            "featureGates.UpgradeEtcdVersion=yes",
            "'/featureGates/Upgrade",
        ),
        (
            "featureGates.UseEtcdWrapper=false",
            "'/featureGates/UseEtcd",
        ),
        ("imageVectorOverwrite.image=a", "'image' not allowed"),
        ("operatorConfig.apiVersion=v1", "'apiVersion' not allowed"),
        (
            "operatorConfig.controllers.etcd.concurrentSyncs=0",
            "'/operatorConfig/controllers/etcd/concurrentSyncs'",
        ),
        (
            "operatorConfig.leaderElection.leaseDuration=a while",
            "'/operatorConfig/leaderElection/leaseDuration'",
        ),
        (
            "operatorConfig.logging.logLevel=warn",
            "'/operatorConfig/logging/logLevel': value must be one of 'debug', 'info', 'error'",
        ),
        (
            "operatorConfig.server.metrics.port=0",
            "'/operatorConfig/server/metrics/port'",
        ),
    ] {
        let text = refusal(set);
        assert!(text.contains(why), "{set}: {text}");
    }
}

/// Unsupported values of etcd-druid's chart, with the expected remedies.
const UNSUPPORTED: [(&str, &str); 7] = [
    ("controllerManager", "move it to operatorConfig ("),
    ("controllers", "move it to operatorConfig.controllers"),
    ("enabledOperatorConfig", "remove it"),
    (
        "operatorConfig.clientConnection.acceptContentType",
        "rename it to acceptContentTypes",
    ),
    (
        "operatorConfig.logConfiguration",
        "move it to operatorConfig.logging",
    ),
    ("webhookPKI", "remove it"),
    ("webhooks", "move it to operatorConfig.webhooks"),
];

#[test]
fn etcd_druid_chart_values_are_accepted_or_rejected_with_a_remedy() {
    let path = testbed::root().join("dev/testbed/tests/data/etcd-druid-values.yaml");
    let mut values: Value =
        serde_saphyr::from_str(&std::fs::read_to_string(path).unwrap()).unwrap();
    let guide =
        std::fs::read_to_string(testbed::root().join("docs/reference/compatibility.md")).unwrap();
    let mut left = UNSUPPORTED.to_vec();
    let objects = loop {
        let output = template(&values);
        if output.status.success() {
            break objects(output);
        }
        let why = String::from_utf8(output.stderr).unwrap();
        let refused = |(name, _): &&(&str, &str)| why.contains(&format!("{name}: "));
        let (name, remedy) = *left.iter().find(refused).unwrap_or_else(|| panic!("{why}"));
        assert!(why.contains(remedy), "{why}");
        assert!(
            guide.contains(&format!("`{name}`")),
            "the guide does not say {name}"
        );
        left.retain(|(it, _)| *it != name);
        let pointer = format!("/{}", name.replace('.', "/"));
        let (parent, field) = pointer.rsplit_once('/').unwrap();
        map(values.pointer_mut(parent).unwrap())
            .remove(field)
            .unwrap();
    };
    assert_eq!(left, []);
    let loaded = Config::read(config(&objects)).unwrap();
    assert_eq!(loaded.warnings, []);
    assert!(loaded.config.election.is_none() && !loaded.config.etcd.auto_reconcile);
    of(&objects, "ServiceAccount", "etcd-druid");
}

#[test]
fn pull_secrets_reach_the_operator_and_by_default_its_members() {
    let secrets = json!([{ "name": "regcred" }]);
    let mut values = json!({ "imagePullSecrets": secrets });
    let objects = rendered(&values);
    assert_eq!(pod(&objects)["spec"]["imagePullSecrets"], secrets);
    let loaded = Config::read(config(&objects)).unwrap();
    assert_eq!(json!(loaded.config.image_pull_secrets), secrets);
    values["operatorConfig"]["imagePullSecrets"] = json!([]);
    assert_eq!(config(&rendered(&values))["imagePullSecrets"], json!([]));
    assert!(refusal("imagePullSecrets[0]=regcred").contains("imagePullSecrets"));
}
