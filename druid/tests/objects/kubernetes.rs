//! Follows the runbook on a real API server with its controllers, encryption at rest and encrypted backups.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use serde_json::{Value, json};
use test_support::docs::{examples::examples, run_in};
use test_support::etcd::Release;
use test_support::etcd_gateway as gateway;
use test_support::snapshotter::Live;
use test_support::wait::eventually;
use testbed::cluster::ControlPlane;

use crate::encryption::has_age;

const FILES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/objects");
const KEYS: &str = "--encryption-key key.txt --encryption-provider-config encryption.yaml";

struct Fixture {
    server: ControlPlane,
    live: Live,
}

impl Fixture {
    fn start() -> Self {
        let live = Live::start(Release::V3_5_27);
        let flags = [format!(
            "--encryption-provider-config={FILES}/encryption.yaml"
        )];
        let mut server =
            ControlPlane::start_with_etcd(&live.workdir.path(""), live.url().to_owned(), &flags)
                .unwrap();
        server.start_controllers().unwrap();
        fs::write(live.workdir.path("widget.json"), widget().to_string()).unwrap();
        let fixture = Self { server, live };
        fixture.shell(&format!(
            "age-keygen -o key.txt; cp {FILES}/encryption.yaml .
             druid snapshot store --encryption-key key.txt --endpoints $ETCD --once full
             kubectl create -f {FILES}/cluster.yaml; kubectl create namespace shop
             kubectl apply -n shop -f {FILES}/shop.yaml
             kubectl wait --for=condition=Established crd/widgets.example.com --timeout=3m
             kubectl create -n shop -f widget.json"
        ));
        fixture.await_controllers();
        fixture
    }

    fn shell(&self, commands: &str) -> String {
        let (kubectl, kubeconfig) = (self.server.kubectl(), self.server.layout().kubeconfig());
        let script = format!(
            "export PATH={}:$PATH KUBECONFIG={} KUBECACHEDIR=$PWD/cache KUBERC=off ETCD={}\n{commands}",
            Path::new(kubectl.get_program()).parent().unwrap().display(),
            kubeconfig.display(),
            self.live.url()
        );
        run_in(&self.live.workdir.path(""), &script, 0)
    }

    fn json(&self, command: &str) -> Value {
        serde_json::from_str(&self.shell(&format!("{command} -o json"))).unwrap()
    }

    fn back_up(&self) {
        self.shell("druid snapshot store --encryption-key key.txt --endpoints $ETCD --once delta");
    }

    fn runbook(&self, commands: &[&str], revision: i64) -> String {
        let script = commands
            .join("\n")
            .replace("s3://my-bucket/production", "store");
        self.shell(&script.replace("4710", &revision.to_string()))
    }

    fn await_controllers(&self) {
        for (object, state) in [
            ("pvc/data", "{.status.phase}=Bound"),
            ("deploy/web", "{.status.replicas}=1"),
            ("secret/token", "{.data.token}"),
        ] {
            self.shell(&format!(
                "kubectl wait -n shop {object} --for='jsonpath={state}' --timeout=3m"
            ));
        }
    }
}

/// Has every string of up to three parts that a YAML parser could misread, as a key and as a value.
fn widget() -> Value {
    let parts = [
        "", "a", "y", "0", "e", "-", ".", ":", " ", "\n", "\t", "#", "---",
    ];
    let mut texts: Vec<_> = parts
        .iter()
        .flat_map(|a| parts.map(|b| parts.map(|c| format!("{a}{b}{c}"))))
        .flatten()
        .collect();
    let others = "<<|=|~|Null|OFF|0x1f|1_0|.inf|2001-01-01|a\r\nb|a\n\n \n\tb\n|a\n\u{feff}b|\u{85}\u{202e}\u{ffff}\x7f\x1b|'\"\\|😀\nü";
    texts.extend(
        others
            .split('|')
            .map(str::to_owned)
            .chain(["k".repeat(2000)]),
    );
    let map: BTreeMap<_, _> = texts.iter().zip(&texts).collect();
    let spec = json!({ "list": [texts], "map": map, "ratio": 0.000_123_456_789_012_345_67, "large": i64::MAX });
    json!({ "apiVersion": "example.com/v1", "kind": "Widget", "metadata": { "name": "a" }, "spec": spec })
}

fn remove_nulls(value: &mut Value) {
    if let Value::Object(map) = value {
        map.retain(|_, it| !it.is_null());
        map.values_mut().for_each(remove_nulls);
    }
    value
        .as_array_mut()
        .into_iter()
        .flatten()
        .for_each(remove_nulls);
}

/// Compares each object that has the same API version and resource version in both lists.
fn assert_decodes_like_the_api(it: &Fixture) {
    let identity =
        |it: &Value| format!("{} {}", it["apiVersion"], it["metadata"]["resourceVersion"]);
    // Reading `componentstatuses` would make the API server probe other ports.
    let types = "$(kubectl api-resources --verbs=watch -o name | paste -sd,)";
    let mut served = it.json(&format!("kubectl get {types} -A --show-managed-fields"));
    remove_nulls(&mut served);
    it.back_up();
    let mut stored = it.json(&format!(
        "druid objects store {KEYS} {types} -A --show-managed-fields --show-secrets"
    ));
    remove_nulls(&mut stored);
    let stored: BTreeMap<_, _> = stored["items"]
        .as_array()
        .unwrap()
        .iter()
        .map(|it| (identity(it), it))
        .collect();
    let mut kinds = BTreeSet::new();
    for served in served["items"].as_array().unwrap() {
        if let Some(stored) = stored.get(&identity(served)) {
            assert_eq!(stored.to_string(), served.to_string());
            kinds.insert(served["kind"].as_str().unwrap());
        }
    }
    eprintln!("{} kinds are equal: {kinds:?}", kinds.len());
    assert!(
        kinds.len() >= 30
            && kinds.is_superset(
                &[
                    "PersistentVolumeClaim",
                    "Secret",
                    "Service",
                    "StatefulSet",
                    "Widget"
                ]
                .into()
            )
    );
    let short_names = "$(kubectl api-resources --verbs=watch --no-headers | awk 'NF == 5 { print $2 }' | paste -sd,)";
    it.shell(&format!("druid objects store {KEYS} {short_names} -A"));
}

fn assert_hides_secrets(it: &Fixture) {
    let printed = it.shell(&format!(
        "exec 2>&1; druid objects store {KEYS} secrets -A -o yaml
         druid diff store {KEYS} --from-revision 301 --patch"
    ));
    assert!(
        printed.contains("+  password: \"<hidden>\"")
            && !printed.contains("swordfish")
            && !printed.contains("c3dvcmRmaXNo"),
        "{printed}"
    );
    assert_eq!(
        it.shell(&format!(
            "druid objects store {KEYS} secrets -n shop --export || echo $?"
        )),
        "2\n"
    );
}

/// Returns the exported revision.
fn delete_and_recover_namespace(it: &Fixture, history: &str, recovery: &[&str]) -> i64 {
    let export = || {
        it.back_up();
        it.shell(&format!(
            "druid objects store {KEYS} -n shop --export --show-secrets"
        ))
    };
    let (before, service) = (
        export(),
        it.json("kubectl get -n shop svc fixed")["spec"].take(),
    );
    it.shell("kubectl delete namespace shop --timeout=5m");
    let (address, port) = (&service["clusterIP"], &service["ports"][1]["nodePort"]);
    it.shell(&format!(
        "kubectl create service clusterip takes-address --tcp=80 --clusterip={address}
         kubectl create service nodeport takes-port --tcp=80 --node-port={port}"
    ));
    it.back_up();
    // The header and the creation precede the start of the deletion.
    let history = it.runbook(&[history], 0);
    let marked = history
        .lines()
        .nth(2)
        .unwrap()
        .split_whitespace()
        .next()
        .unwrap();
    let revision = marked.parse::<i64>().unwrap() - 1;
    it.runbook(recovery, revision);
    it.await_controllers();
    assert_eq!(export(), before);
    it.shell(&format!("kubectl apply -n shop -f {FILES}/shop.yaml"));
    revision
}

#[test]
fn runbook_recovers_objects_and_keeps_all_other_writes() {
    if !has_age() {
        return;
    }
    let commands = examples("runbooks/deleted-objects.md");
    let commands: Vec<_> = commands.iter().map(String::as_str).collect();
    let [history, namespace @ .., diff, list, export, replace] = &commands[..] else {
        panic!("{commands:?}");
    };
    let it = &Fixture::start();
    assert_decodes_like_the_api(it);
    assert_hides_secrets(it);
    let (revision, written) = std::thread::scope(|scope| {
        let recovery = scope.spawn(|| delete_and_recover_namespace(it, history, namespace));
        let numbers = (0..).take_while(|_| !recovery.is_finished());
        let written = numbers.map(|n| {
            it.shell(&format!(
                "kubectl create configmap other-{n} -o name; sleep 1"
            ))
        });
        let written: String = written.collect();
        (recovery.join().unwrap(), written)
    });
    assert_eq!(
        it.shell(&format!(
            "kubectl get -o name {}",
            written.replace('\n', " ")
        )),
        written
    );
    let get = |object| it.json(&format!("kubectl get -n shop {object}"));
    assert_eq!(
        get("secret password")["data"],
        json!({ "password": "c3dvcmRmaXNo", "empty": "" })
    );
    assert_eq!(get("svc fixed")["spec"]["ports"][0]["nodePort"], 30001);
    assert_eq!(get("svc external")["spec"]["clusterIP"], "None");
    assert!(get("endpoints external")["subsets"].is_array());

    it.shell(r#"kubectl patch -n shop cm settings -p '{"data":{"color":"red"}}'"#);
    it.back_up();
    let patch = it.runbook(&[diff], revision);
    assert!(
        patch.contains("\n-  color: blue\n+  color: red\n") && !patch.contains("fieldsV1"),
        "{patch}"
    );
    assert_eq!(it.runbook(&[list], revision).lines().count(), 4);
    it.runbook(&[export, replace], revision);
    assert_eq!(
        get("cm settings")["data"],
        json!({ "color": "blue", "url": "postgres://a:b@c/d" })
    );
    delete_and_recover_crd(it);
}

fn delete_and_recover_crd(it: &Fixture) {
    let get = |object| it.json(&format!("kubectl get -n shop {object}"));
    let (definition, revision) = (
        get("crd widgets.example.com"),
        gateway::put(it.live.url(), "marker", b""),
    );
    it.shell("kubectl delete crd widgets.example.com");
    it.back_up();
    it.shell(&format!(
        "druid objects store {KEYS} crd,wg -A --to-revision {revision} --export > widgets.yaml"
    ));
    eventually("the custom resource is created", || {
        it.shell("kubectl create -f widgets.yaml || true")
            .contains("widget.example.com/a created")
            .then_some(())
    });
    assert_eq!(get("crd widgets.example.com")["spec"], definition["spec"]);
    assert_eq!(get("widget a")["spec"], widget()["spec"]);
}
