//! Tests that the alerts and the dashboard query only exported metrics, and that each alert fires when expected.

mod dashboard;
pub(crate) mod exported;
mod expression;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use druid_api::names::{ETCD_SCHEME, SIDECAR_SCHEME};
use exported::Exported;
use expression::Expression;
use serde_json::{Value, json};
use test_support::cluster::Cluster;
use testbed::deploy::monitoring;
use testbed::promtool::{NoPromtool, promtool};

/// The target labels that the Prometheus operator adds to every series of a pod.
const TARGET_LABELS: [&str; 6] = [
    "container",
    "endpoint",
    "instance",
    "job",
    "namespace",
    "pod",
];

/// Returns the metrics of each scrape target, with its target labels.
fn sources() -> [(Exported, Vec<String>); 3] {
    let monitors = monitoring::monitors();
    let endpoints = monitors[1]["spec"]["podMetricsEndpoints"]
        .as_array()
        .unwrap();
    let of_member = |index: usize| {
        let relabelings = endpoints[index]["relabelings"].as_array().unwrap();
        let added = relabelings
            .iter()
            .filter_map(|it| it["targetLabel"].as_str());
        let added = added.map(str::to_owned);
        TARGET_LABELS
            .map(str::to_owned)
            .into_iter()
            .chain(added)
            .collect()
    };
    [
        (
            exported::operator(),
            TARGET_LABELS.map(str::to_owned).into(),
        ),
        (exported::etcd(), of_member(0)),
        (exported::sidecar(), of_member(1)),
    ]
}

fn alerts() -> Vec<Value> {
    let rule = monitoring::rules();
    let groups = rule["spec"]["groups"].as_array().unwrap();
    let rules = groups.iter().flat_map(|it| it["rules"].as_array().unwrap());
    rules.cloned().collect()
}

/// Returns every expression, with the name of its alert, panel or variable.
fn expressions() -> Vec<(String, String)> {
    let text = |it: &Value| it.as_str().unwrap().to_owned();
    let mut all: Vec<_> = alerts()
        .iter()
        .map(|it| (text(&it["alert"]), text(&it["expr"])))
        .collect();
    let dashboard = monitoring::dashboard();
    all.extend(dashboard::panel_queries(&dashboard));
    for variable in dashboard["templating"]["list"].as_array().unwrap() {
        if let Some(query) = variable["query"]["query"].as_str() {
            all.push((text(&variable["name"]), query.to_owned()));
        }
    }
    all
}

#[test]
fn alerts_and_dashboard_query_only_exported_metrics() {
    let sources = sources();
    let find = |metric: &str| {
        let mut found = sources
            .iter()
            .filter_map(|(exported, added)| Some((exported.labels(metric)?, added)));
        found.next()
    };
    let expressions = expressions();
    assert!(expressions.len() > 40, "{}", expressions.len());
    for (place, text) in &expressions {
        let parsed = Expression::parse(text);
        let mut known = BTreeSet::new();
        for selector in &parsed.selectors {
            let metric = &selector.metric;
            let (labels, added) =
                find(metric).unwrap_or_else(|| panic!("{place}: {metric} is not exported"));
            known.extend(labels.keys().chain(added));
            for (label, value) in &selector.matchers {
                if added.contains(label) {
                    continue;
                }
                let values = labels
                    .get(label)
                    .unwrap_or_else(|| panic!("{place}: {metric} has no label {label}"));
                // A dashboard variable.
                let chosen = value.starts_with('$');
                assert!(
                    chosen || values.contains(value),
                    "{place}: {label} of {metric} is never {value}, but one of {values:?}"
                );
            }
        }
        assert!(!parsed.selectors.is_empty(), "{place}: {text}");
        for label in &parsed.labels {
            assert!(known.contains(label), "{place}: no {label} in {text}");
        }
    }
}

#[test]
fn metric_labels_do_not_collide_with_target_labels() {
    for (exported, added) in [
        (
            exported::operator(),
            TARGET_LABELS.map(str::to_owned).to_vec(),
        ),
        (exported::sidecar(), sources()[2].1.clone()),
    ] {
        for metric in exported.names() {
            let labels = exported.labels(metric).unwrap();
            let mut hidden: BTreeSet<_> = labels.keys().filter(|it| added.contains(it)).collect();
            if metric.starts_with("etcdbr_defragmentation_") {
                // etcd-backup-restore's label. It is scraped as `exported_endpoint`.
                assert!(hidden.remove(&"endpoint".to_owned()));
            }
            assert_eq!(hidden, BTreeSet::new(), "{metric}");
        }
    }
}

#[test]
fn runbook_commands_exist() {
    let mut reported = BTreeSet::new();
    for alert in alerts() {
        let runbook = alert["annotations"]["runbook"].as_str().unwrap();
        let commands = runbook.split('`').skip(1).step_by(2);
        reported.extend(
            commands
                .filter_map(|it| it.strip_prefix("kubectl druid "))
                .map(|it| expand(it, &example_labels())),
        );
    }
    assert!(reported.len() >= 4, "{reported:?}");
    for command in reported {
        let output = assert_cmd::Command::new(test_support::druid_binary())
            .arg("kubectl")
            .args(command.split_whitespace())
            .arg("--help")
            .output()
            .unwrap();
        assert!(output.status.success(), "{command}: {output:?}");
    }
}

fn example_labels() -> BTreeMap<String, String> {
    ["etcd_namespace", "etcd", "pod", "secret", "key"]
        .map(|it| (it.to_owned(), it.replace('_', "-")))
        .into()
}

/// Substitutes labels in an annotation, as Prometheus does.
fn expand(text: &str, labels: &BTreeMap<String, String>) -> String {
    let mut text = text.to_owned();
    for (label, value) in labels {
        text = text.replace(&format!("{{{{ $labels.{label} }}}}"), value);
    }
    assert!(!text.contains("{{"), "a label is missing: {text}");
    text
}

/// Returns promtool, or skips the test if it cannot be installed.
fn tool() -> Option<PathBuf> {
    match promtool() {
        Ok(found) => Some(found),
        Err(why @ (NoPromtool::NotRoot | NoPromtool::NoPackages)) => {
            test_support::skip(why);
            None
        }
        Err(why) => panic!("{why}"),
    }
}

/// Returns the `container` label and the URL of each target that Prometheus derives from a pod. `tls` are its annotations.
fn targets(promtool: &Path, tls: &[&str]) -> Vec<String> {
    let monitors = monitoring::monitors();
    let mut found = Vec::new();
    for endpoint in monitors[1]["spec"]["podMetricsEndpoints"]
        .as_array()
        .unwrap()
    {
        let ports = [
            ("etcd", "client", 2379),
            ("etcd", "server", 2380),
            ("backup-restore", "server", 8080),
        ];
        let discovered = ports.iter().filter(|it| endpoint["port"] == it.1).map(|(container, _, port)| {
            let mut labels = json!({ "container": container, "__meta_kubernetes_pod_container_name": container });
            for name in tls {
                let name = name.replace(['.', '/', '-'], "_");
                labels[format!("__meta_kubernetes_pod_annotation_{name}")] = json!("https");
            }
            json!({ "targets": [format!("localhost:{port}")], "labels": labels })
        });
        let config = json!({ "scrape_configs": [{
            "job_name": "job", "metrics_path": endpoint["path"], "relabel_configs": endpoint["relabelings"],
            "static_configs": discovered.collect::<Vec<_>>(),
        }] });
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, config.to_string().replace("Label", "_label")).unwrap();
        let mut check = Command::new(promtool);
        check.args(["check", "service-discovery", "--timeout=1s"]);
        let output = check.arg(file.path()).arg("job").output().unwrap();
        let all: Vec<Value> = serde_json::from_slice(&output.stdout).unwrap();
        found.extend(all.iter().filter_map(|target| {
            let label = |name: &str| target["labels"][name].as_str();
            let (scheme, address, path) = (
                label("__scheme__")?,
                label("__address__")?,
                label("__metrics_path__")?,
            );
            Some(format!(
                "{} {scheme}://{address}{path}",
                label("container")?
            ))
        }));
    }
    found
}

#[test]
fn prometheus_scrapes_each_container_once_without_a_client_certificate() {
    let Some(promtool) = tool() else { return };
    assert_eq!(
        targets(&promtool, &[]),
        [
            "etcd http://localhost:2379/metrics",
            "backup-restore http://localhost:8080/metrics"
        ]
    );
    assert_eq!(
        targets(&promtool, &[ETCD_SCHEME, SIDECAR_SCHEME]),
        [
            "backup-restore https://localhost:8080/metrics",
            "etcd https://localhost:8080/member/metrics"
        ]
    );
}

/// Writes a Prometheus rule file.
fn write_rules(directory: &Path, rules: &Value) -> PathBuf {
    let path = directory.join("rules.yaml");
    let text = serde_saphyr::to_string(rules).unwrap();
    fs::write(&path, text).unwrap();
    path
}

fn output_text(output: &Output) -> String {
    [&output.stdout, &output.stderr]
        .map(|it| String::from_utf8_lossy(it).into_owned())
        .concat()
}

#[test]
fn prometheus_accepts_the_rules() {
    let Some(promtool) = tool() else { return };
    let directory = tempfile::tempdir().unwrap();
    let rules = write_rules(directory.path(), &monitoring::rules()["spec"]);
    let output = Command::new(promtool)
        .args(["check", "rules", "--lint-fatal"])
        .arg(rules)
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", output_text(&output));
    let found = format!("SUCCESS: {} rules found", alerts().len());
    assert!(
        output_text(&output).contains(&found),
        "{}",
        output_text(&output)
    );
}

#[test]
fn every_alert_fires_when_it_should_and_not_when_it_should_not() {
    let Some(promtool) = tool() else { return };
    let directory = tempfile::tempdir().unwrap();
    let control_plane = control_plane_series();
    let cases = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/monitoring/alerts");
    let alerts = alerts();
    let files = fs::read_dir(&cases).unwrap().count();
    assert_eq!(files, alerts.len(), "each alert has a file in {cases:?}");
    for alert in &alerts {
        let name = alert["alert"].as_str().unwrap();
        let text = fs::read_to_string(cases.join(format!("{name}.yaml"))).unwrap();
        let mut file: Value = serde_saphyr::from_str(&text).unwrap();
        assert_cases_complete(&file, alert);
        annotate(&mut file, alert);
        for test in file["tests"].as_array_mut().unwrap() {
            let series = test["input_series"].as_array_mut().unwrap();
            series.extend_from_slice(&control_plane);
        }
        // The rules are independent, and promtool would evaluate all of them for each minute.
        let alone = json!({ "groups": [{ "name": name, "rules": [alert] }] });
        write_rules(directory.path(), &alone);
        assert_promtool_passes(&promtool, directory.path(), name, &file);
    }
}

/// Runs a promtool test file in a directory that has its rule files.
fn assert_promtool_passes(promtool: &Path, directory: &Path, name: &str, file: &Value) {
    let path = directory.join(format!("{name}.yaml"));
    fs::write(&path, serde_saphyr::to_string(file).unwrap()).unwrap();
    let output = Command::new(promtool)
        .args(["test", "rules"])
        .arg(&path)
        .output()
        .unwrap();
    assert!(output.status.success(), "{name}: {}", output_text(&output));
}

/// Returns the input series that stand for the other targets of a shared Prometheus.
fn control_plane_series() -> Vec<Value> {
    serde_saphyr::from_str(include_str!("monitoring/control-plane.yaml")).unwrap()
}

#[test]
fn control_plane_series_include_every_queried_metric_that_is_not_specific_to_druid() {
    let control_plane = control_plane_series();
    let exported: BTreeSet<_> = control_plane
        .iter()
        .filter_map(|it| Some(it["series"].as_str()?.split_once('{')?.0))
        .collect();
    for (place, text) in expressions() {
        for selector in Expression::parse(&text).selectors {
            let metric = selector.metric.as_str();
            let prefixes = ["druid_", "etcddruid_", "etcdbr_"];
            let is_specific = prefixes.iter().any(|it| metric.starts_with(it));
            assert!(
                is_specific || exported.contains(metric),
                "{place}: add {metric} to control-plane.yaml"
            );
        }
    }
}

/// Checks that an alert has firing and silent test cases, including a hibernated Etcd.
fn assert_cases_complete(file: &Value, alert: &Value) {
    let name = alert["alert"].as_str().unwrap();
    let tests = file["tests"].as_array().unwrap();
    let cases = tests
        .iter()
        .flat_map(|it| it["alert_rule_test"].as_array().unwrap());
    let fires = |case: &Value| {
        case["exp_alerts"]
            .as_array()
            .is_some_and(|it| !it.is_empty())
    };
    let (mut fire, mut silent) = (false, false);
    for case in cases {
        assert_eq!(case["alertname"], *name);
        fire |= fires(case);
        silent |= !fires(case);
    }
    assert!(fire && silent, "{name} needs a firing and a silent case");
    let mut promised = vec!["hibernated"];
    if name.contains("Backup") {
        promised.push("without a store");
    }
    for word in promised {
        let mut of_it = tests
            .iter()
            .filter(|it| it["name"].as_str().unwrap().contains(word))
            .peekable();
        assert!(of_it.peek().is_some(), "{name}: {word}");
        for test in of_it {
            let cases = test["alert_rule_test"].as_array().unwrap();
            assert!(!cases.iter().any(fires), "{name} fires: {word}");
        }
    }
}

/// Fills in the expected annotations from the rule, because promtool compares them.
fn annotate(file: &mut Value, alert: &Value) {
    let texts = alert["annotations"].as_object().unwrap();
    for test in file["tests"].as_array_mut().unwrap() {
        for case in test["alert_rule_test"].as_array_mut().unwrap() {
            for expected in case["exp_alerts"].as_array_mut().into_iter().flatten() {
                let labels: BTreeMap<String, String> =
                    serde_json::from_value(expected["exp_labels"].clone()).unwrap();
                let reported = texts.iter().map(|(name, text)| {
                    let text = expand(text.as_str().unwrap(), &labels);
                    (name.clone(), Value::from(text))
                });
                expected["exp_annotations"] = reported.collect::<serde_json::Map<_, _>>().into();
            }
        }
    }
}

#[test]
fn the_component_adds_rules_monitors_and_dashboard_to_what_is_deployed() {
    let cluster = Cluster::shared();
    let directory = tempfile::tempdir().unwrap();
    let copied = directory.path().join("deploy");
    let mut copy = Command::new("cp");
    copy.arg("-R").arg(testbed::root().join("deploy"));
    assert!(copy.arg(&copied).status().unwrap().success());
    let build = |directory: &Path| {
        let text = cluster.kubectl(&["kustomize", directory.to_str().unwrap()]);
        serde_saphyr::from_multiple::<Value>(&text).unwrap()
    };
    let count =
        |objects: &[Value], kind: &str| objects.iter().filter(|it| it["kind"] == kind).count();
    let plain = build(&copied);
    let ours = ["PrometheusRule", "ServiceMonitor", "PodMonitor"];
    assert_eq!(ours.map(|it| count(&plain, it)), [0, 0, 0]);
    let with = "resources: [deploy]\ncomponents: [deploy/monitoring]\n";
    fs::write(directory.path().join("kustomization.yaml"), with).unwrap();
    let watched = build(directory.path());
    assert_eq!(ours.map(|it| count(&watched, it)), [1, 1, 1]);
    assert_eq!(watched.len(), plain.len() + 4);
    let dashboard = watched
        .iter()
        .find(|it| it["metadata"]["name"] == "druid-dashboard")
        .unwrap();
    assert_eq!(dashboard["metadata"]["labels"]["grafana_dashboard"], "1");
    let text = dashboard["data"]["dashboard.json"].as_str().unwrap();
    let imported: Value = serde_json::from_str(text).unwrap();
    assert_eq!(imported, monitoring::dashboard());
}

#[test]
fn dashboard_panels_do_not_overlap() {
    let dashboard = monitoring::dashboard();
    let mut taken = BTreeSet::new();
    let mut ids = BTreeSet::new();
    for panel in dashboard["panels"].as_array().unwrap() {
        assert!(ids.insert(panel["id"].as_u64().unwrap()), "{panel}");
        let [x, y, w, h] = ["x", "y", "w", "h"].map(|it| panel["gridPos"][it].as_u64().unwrap());
        assert!(x + w <= 24, "{panel}");
        for place in (x..x + w).flat_map(|x| (y..y + h).map(move |y| (x, y))) {
            assert!(taken.insert(place), "{panel}");
        }
    }
}
