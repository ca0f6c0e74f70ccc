//! Checks that `deploy/` is up to date and that the chart agrees with the operator's code.

use std::collections::BTreeSet;

use druid_api::{Etcd, names};
use druid_operator_core::crd_check::{COPY_TASK_CRD, NEEDED};
use druid_operator_core::images::ImageVector;
use druid_operator_core::render::{
    BUCKETS, HostPaths, Release, RenderInputs, Settings, Spec, role_rules, stateful_set,
};
use druid_operator_core::webhook::certificate::{CONFIGURATION, SECRET};
use druid_operator_core::webhook::{Component, PATH};
use druid_operator_core::{Config, Gates};

use super::monitoring::monitors;
use super::*;

const HANDWRITTEN: [&str; 8] = [
    "argocd/health.yaml",
    "example.yaml",
    "images/images.yaml",
    "images/kustomization.yaml",
    "images/operator.yaml",
    "kustomization.yaml",
    "monitoring/kustomization.yaml",
    "namespace.yaml",
];

fn find(objects: &[Value], kind: &str) -> Value {
    objects
        .iter()
        .find(|it| it["kind"] == kind)
        .unwrap()
        .clone()
}

fn rules() -> Vec<Value> {
    serde_saphyr::from_str(&read("charts/druid/files/rules.yaml").unwrap()).unwrap()
}

#[test]
fn generated_files_are_up_to_date() {
    let root = crate::root();
    let mut expected = BTreeSet::from(HANDWRITTEN.map(|it| root.join("deploy").join(it)));
    for (path, text) in manifests().unwrap() {
        assert!(
            read(&path).unwrap_or_default() == text,
            "{path} is out of date; run `cargo xtask manifests`"
        );
        expected.insert(root.join(path));
    }
    let directories = [
        "deploy",
        "deploy/argocd",
        "deploy/images",
        "deploy/monitoring",
    ]
    .map(|it| root.join(it));
    for entry in directories.iter().flat_map(|it| it.read_dir().unwrap()) {
        let path = entry.unwrap().path();
        assert!(
            expected.contains(&path) || directories.contains(&path),
            "unexpected file {path:?}"
        );
    }
}

#[test]
fn kustomization_lists_the_installed_objects() {
    let kustomization = read_objects("deploy/kustomization.yaml").unwrap().remove(0);
    let mut listed = Vec::new();
    for file in kustomization["resources"].as_array().unwrap() {
        listed.extend(read_objects(&format!("deploy/{}", file.as_str().unwrap())).unwrap());
    }
    assert_eq!(listed, objects(None, None).unwrap());
}

#[test]
fn chart_version_and_image_match_the_build() {
    let chart = read_objects("charts/druid/Chart.yaml").unwrap().remove(0);
    for field in ["version", "appVersion"] {
        assert_eq!(chart[field], env!("CARGO_PKG_VERSION"), "{field}");
    }
    let deployment = find(&objects(None, None).unwrap(), "Deployment");
    let container = &deployment["spec"]["template"]["spec"]["containers"][0];
    assert_eq!(container["image"], image::name(OPERATOR_RELEASE));
}

#[test]
fn values_schema_matches_the_operator_configuration() {
    let mut config = Config::schema();
    let sections = &mut config["properties"];
    // A container port cannot be 0.
    for server in ["metrics", "webhooks"] {
        sections["server"]["properties"][server]["properties"]["port"]["minimum"] = json!(1);
    }
    // The schema accepts these fields so that the templates can reject them with a remedy.
    sections["logConfiguration"] = json!(true);
    sections["clientConnection"]["properties"]["acceptContentType"] = json!(true);
    let schema: Value =
        serde_json::from_str(&read("charts/druid/values.schema.json").unwrap()).unwrap();
    for (name, expected) in [
        ("operatorConfig", config),
        ("featureGates", Gates::schema()),
    ] {
        assert!(
            schema["properties"][name] == expected,
            "{name} in values.schema.json must be {expected:#}"
        );
    }
}

#[test]
fn operator_can_read_the_crds_that_it_checks() {
    let crds: Vec<_> = NEEDED
        .iter()
        .chain([&COPY_TASK_CRD])
        .map(|it| it.name)
        .collect();
    assert!(rules().iter().any(|it| it["resourceNames"] == json!(crds)));
}

#[test]
fn webhook_manifests_match_the_webhook_server() {
    let objects = webhook_objects();
    assert!(
        objects
            .iter()
            .all(|it| it["metadata"]["name"] == CONFIGURATION)
    );
    assert_eq!(
        find(&objects, "Role")["rules"][1]["resourceNames"],
        json!([SECRET])
    );
    let webhooks = objects.last().unwrap()["webhooks"].as_array().unwrap();
    assert_eq!(
        webhooks[0]["objectSelector"]["matchLabels"],
        json!({ names::MANAGED_BY: names::MANAGER })
    );
    let mut rules = Vec::new();
    for webhook in webhooks {
        assert_eq!(webhook["clientConfig"]["service"]["path"], PATH);
        rules.extend(webhook["rules"].as_array().unwrap());
    }
    assert_eq!(rules.len(), Component::ALL.len());
    for (group, resource, _, component) in Component::ALL {
        let (resource, operations) = if matches!(component, Component::Scale) {
            ("statefulsets/scale", json!(["UPDATE"]))
        } else if matches!(component, Component::PersistentVolumeClaim) {
            (resource, json!(["DELETE"]))
        } else {
            (resource, json!(["UPDATE", "DELETE"]))
        };
        let rule = rules
            .iter()
            .find(|it| it["resources"][0] == resource)
            .expect(resource);
        assert_eq!(rule["apiGroups"], json!([group]), "{resource}");
        assert_eq!(rule["operations"], operations, "{resource}");
    }
}

#[test]
fn kustomize_image_vector_matches_the_build() {
    let file = read("deploy/images/images.yaml").unwrap();
    let example: Value = serde_saphyr::from_str(&file).unwrap();
    assert_eq!(
        example,
        Build::pulled("registry.example/druid").image_vector()
    );
}

#[test]
fn image_vector_overrides_every_member_image() {
    let build = Build::pulled("r.example/a/druid");
    let vector = ImageVector::parse(&build.image_vector()).unwrap();
    let vector = ImageVector::default().overridden_by(vector);
    for (release, etcd) in [Release::Base, Release::Next].into_iter().zip(RELEASES) {
        let found = vector.images(release).unwrap();
        assert_eq!(found.etcd, format!("r.example/a/druid:etcd-{etcd}"));
        assert_eq!(found.backup_restore, build.image(OPERATOR_RELEASE));
        assert_eq!(found.init, build.image(OPERATOR_RELEASE));
        let version = vector.etcd_version(release).unwrap();
        assert_eq!(version.to_string(), etcd);
    }
}

#[test]
fn build_with_two_images_selects_no_other_image() {
    let build = Build::loaded("a".to_owned());
    let installed = json!([
        objects(None, Some(&build)).unwrap(),
        values(None, Some(&build))
    ]);
    let tag = image::tag(OPERATOR_RELEASE);
    assert!(!installed.to_string().contains(&tag));
}

#[test]
fn rbac_has_no_wildcards_and_cannot_delete_secrets() {
    for rule in rules() {
        let text = rule.to_string();
        assert!(!text.contains('*'), "{text}");
        let is = |resource: &str| rule["resources"] == json!([resource]);
        if is("secrets") {
            assert_eq!(
                rule["verbs"],
                json!(["create", "get", "list", "patch", "watch"])
            );
        }
    }
}

#[test]
fn operator_holds_the_permissions_that_it_grants_to_members() {
    let rules = rules();
    for granted in role_rules() {
        let covered = rules.iter().any(|rule| {
            let has = |verb: &String| {
                let verbs = rule["verbs"].as_array();
                verbs.is_some_and(|verbs| verbs.contains(&json!(verb)))
            };
            rule["apiGroups"] == json!(granted.api_groups)
                && rule["resources"] == json!(granted.resources)
                && granted.verbs.iter().all(has)
        });
        assert!(covered, "{granted:?}");
    }
}

#[test]
fn pod_monitor_matches_the_ports_and_labels_of_member_pods() {
    let text = include_str!("../../../../deploy/example.yaml");
    let mut etcd: Etcd = serde_saphyr::from_str(text).unwrap();
    etcd.metadata.uid = Some("u".to_owned());
    let spec = Spec::parse(&etcd).unwrap();
    let images = ImageVector::default().images(Release::Base).unwrap();
    let inputs = RenderInputs {
        release: Release::Base,
        images: &images,
        live_images: &images,
        settings: &Settings::default(),
        host_paths: &HostPaths::default(),
    };
    let set = json!(stateful_set(&spec, &inputs).unwrap());
    let template = &set["spec"]["template"];
    let monitor = &monitors()[1]["spec"];
    let wanted = monitor["selector"]["matchLabels"].as_object().unwrap();
    for (name, value) in wanted {
        assert_eq!(template["metadata"]["labels"][name], *value, "{name}");
    }
    assert!(template["metadata"]["labels"][names::PART_OF].is_string());
    for endpoint in monitor["podMetricsEndpoints"].as_array().unwrap() {
        let (port, name) = (&endpoint["port"], &endpoint["relabelings"][0]["regex"]);
        let containers = template["spec"]["containers"].as_array().unwrap();
        let container = containers.iter().find(|it| it["name"] == *name).unwrap();
        let ports = container["ports"].as_array().unwrap();
        let count = ports.iter().filter(|it| it["name"] == *port).count();
        assert_eq!(count, 1, "{port} of {name}");
    }
}

#[test]
fn configuration_loads_without_warnings() {
    for gate in [None, Some(false), Some(true)] {
        let map = find(&objects(gate, None).unwrap(), "ConfigMap");
        assert_eq!(gate_of(&map), gate);
        let file = serde_saphyr::from_str(map["data"]["config.yaml"].as_str().unwrap()).unwrap();
        let loaded = Config::read(file).unwrap();
        assert_eq!(loaded.warnings, []);
        let release = |on| if on { Release::Next } else { Release::Base };
        assert_eq!(loaded.config.gates.release(None), gate.map(release));
        assert_eq!(loaded.config.metrics.port, 8080);
        assert!(loaded.config.election.is_some());
        assert_eq!(loaded.config.local_stores, Some(vec![BUCKETS.to_owned()]));
        assert!(loaded.config.known_clients);
    }
}

#[test]
fn pod_template_changes_only_with_the_gate_or_the_build() {
    let build = |stamp: &str| Build::loaded(stamp.to_owned());
    let template = |gate: bool, build: &Build| {
        let deployment = find(&objects(gate, Some(build)).unwrap(), "Deployment");
        deployment["spec"]["template"].clone()
    };
    let first = template(false, &build("a"));
    assert_eq!(first, template(false, &build("a")));
    assert_ne!(first, template(true, &build("a")));
    assert_ne!(first, template(false, &build("b")));
}
