//! Exports and recreates objects on a real API server with its controllers, encryption at rest and encrypted backups.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use serde_json::{Value, json};
use test_support::docs::{example, run_in};
use test_support::etcd::Release;
use test_support::etcd_gateway as gateway;
use test_support::snapshotter::Live;
use testbed::cluster::ControlPlane;

use crate::encryption::has_age;

const FILES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/objects");
const KEYS: &str = "--encryption-key key.txt --encryption-provider-config encryption.yaml";
const APPLY: &str = "kubectl apply -n shop --server-side --field-manager helm";
const RECREATE: &str = "druid kubectl recreate";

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
             kubectl create -n shop -f widget.json
             {APPLY} -f {FILES}/applied.yaml"
        ));
        fixture.create_dependent();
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
        self.shell(
            "druid snapshot store --encryption-key key.txt --endpoints $ETCD --once delta \
             --schedule '0 0 1 1 *'",
        );
    }

    /// Runs a command of the runbook. A query reads the store directly, because this cluster cannot run its pod.
    fn runbook(&self, command: &str) -> String {
        let command = command
            .replace("kubectl druid recreate", RECREATE)
            .replace("kubectl druid", "druid")
            .replace("control-plane/main", "store --encryption-key key.txt")
            .replace("workload.kubeconfig", "$KUBECONFIG");
        self.shell(&command)
    }

    fn get(&self, object: &str) -> Value {
        self.json(&format!(
            "kubectl get -n shop --show-managed-fields {object}"
        ))
    }

    /// Creates a ConfigMap that has no field except its owner.
    fn create_dependent(&self) {
        let uid = self.get("widget a")["metadata"]["uid"].take();
        let owner = json!({ "apiVersion": "example.com/v1", "kind": "Widget", "name": "a", "uid": uid, "controller": true });
        let metadata = json!({ "name": "owned", "ownerReferences": [owner] });
        let dependent = json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata });
        self.shell(&format!("echo '{dependent}' | {APPLY} -f -"));
    }

    /// Exports the current objects, without the values that a recovery renews.
    fn comparable_export(&self) -> Vec<String> {
        let owner_uid = self.get("widget a")["metadata"]["uid"].take();
        self.back_up();
        let mut export = self.json(&format!(
            "druid objects store {KEYS} -n shop --export --show-secrets"
        ));

        let mut manifests = Vec::new();
        for object in export["items"].as_array_mut().unwrap() {
            if let Value::Array(managers) = &mut object["metadata"]["managedFields"] {
                // The API server sorts the managers by the time of their last write.
                managers.sort_by_key(|entry| entry["manager"].to_string());
                for entry in managers {
                    entry["time"] = Value::Null;
                }
            }
            manifests.push(
                object
                    .to_string()
                    .replace(owner_uid.as_str().unwrap(), "OWNER"),
            );
        }
        manifests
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

fn delete_and_recover_namespace(fixture: &Fixture) {
    let before = fixture.comparable_export();
    let service = fixture.get("svc fixed")["spec"].take();
    let address = &service["clusterIP"];
    let port = &service["ports"][1]["nodePort"];
    fixture.shell(&format!(
        "druid objects store {KEYS} -n shop --export --show-secrets > shop.yaml
         kubectl delete -n shop svc fixed
         kubectl create service clusterip takes-address --tcp=80 --clusterip={address}
         kubectl create service nodeport takes-port --tcp=80 --node-port={port}
         kubectl delete namespace shop --wait=false"
    ));

    // The first run waits for the deletion. It fails for the Widget, and so cannot complete the Widget's dependent.
    let first = fixture.shell(&format!("sed '/^kind: Widget$/{{n;s/$/\\n  typo: 1/}}' shop.yaml | {RECREATE} -f - 2>&1 || echo exit $?"));
    assert!(
        first.contains("OwnerNotCreated") && first.ends_with(", 2 failed\nexit 2\n"),
        "{first}"
    );

    let second = fixture.shell(&format!("{RECREATE} -f shop.yaml 2>&1"));
    assert!(
        second.contains("\n2 created, ") && !second.contains("ObjectDiffers"),
        "{second}"
    );

    let (_, release_volume) = second
        .lines()
        .find_map(|line| line.split_once("; run: "))
        .unwrap();
    fixture.shell(release_volume);
    fixture.await_controllers();

    let after = fixture.comparable_export();
    assert_eq!(after.len(), before.len());
    for (recovered, original) in after.iter().zip(&before) {
        assert_eq!(recovered, original);
    }
}

fn assert_next_deployment_changes_and_removes_fields(fixture: &Fixture) {
    fixture.shell(&format!(
        "sed 's/first/second/; /removed/d' {FILES}/applied.yaml | {APPLY} -f -
         sed 's/color: blue, //' {FILES}/shop.yaml | kubectl apply -n shop -f -"
    ));
    assert_eq!(
        fixture.get("cm applied")["data"],
        json!({ "release": "second" })
    );
    assert_eq!(
        fixture.get("cm settings")["data"],
        json!({ "url": "postgres://a:b@c/d" })
    );
}

fn change_and_overwrite_object(fixture: &Fixture) {
    let before = fixture.get("cm settings");
    let revision = gateway::put(fixture.live.url(), "marker", b"");
    fixture.shell(r#"kubectl patch -n shop cm settings -p '{"data":{"color":"red","added":""}}'"#);
    fixture.back_up();

    let history = fixture.runbook(&example(
        "runbooks/deleted-objects.md",
        "druid history",
        &[],
    ));
    assert!(history.contains("configmaps/shop/settings"), "{history}");

    let revision = [("4710", &*revision.to_string())];
    let patch = fixture.runbook(&example(
        "runbooks/deleted-objects.md",
        "druid diff",
        &revision,
    ));
    assert!(
        patch.contains("\n+  color: red\n") && !patch.contains("fieldsV1"),
        "{patch}"
    );

    fixture.runbook(&example(
        "runbooks/deleted-objects.md",
        "cm settings",
        &revision,
    ));
    let kept = fixture.shell(&format!("{RECREATE} -f settings.yaml 2>&1 || echo exit $?"));
    assert!(
        kept.contains("ObjectDiffers") && kept.ends_with("\nexit 2\n"),
        "{kept}"
    );
    assert_eq!(fixture.get("cm settings")["data"]["color"], "red");

    fixture.runbook(&example("runbooks/deleted-objects.md", "--overwrite", &[]));
    let mut after = fixture.get("cm settings");
    after["metadata"]["resourceVersion"] = before["metadata"]["resourceVersion"].clone();
    assert_eq!(after, before);

    assert_doubtful_exports_are_refused(fixture);
}

fn assert_doubtful_exports_are_refused(fixture: &Fixture) {
    fixture.back_up();
    let export = format!("druid objects store {KEYS} -n shop --export");
    let source = fixture.get("namespace kube-system")["metadata"]["uid"].take();
    fixture.shell(&format!(
        "sed 's/source cluster: /&other-/' settings.yaml > other-cluster.yaml
         {export} cm settings -o json | sed 's/{source}/\"other\"/' > other-cluster.json
         {export} cm,secrets > incomplete.yaml || test $? = 2
         {export} cm,secrets -o json > incomplete.json || test $? = 2
         kubectl replace --dry-run=server -f other-cluster.json -f incomplete.json"
    ));

    for file in [
        "other-cluster.yaml",
        "other-cluster.json",
        "incomplete.yaml",
        "incomplete.json",
    ] {
        let (doubt, _) = file.split_once('.').unwrap();
        let recreate = format!("{RECREATE} -f {file}");
        let refusal = fixture.shell(&format!("{recreate} 2>&1 || test $? = 1"));
        assert!(
            refusal.contains("nothing was created")
                && refusal.contains(&format!("--allow-{doubt}")),
            "{refusal}"
        );

        fixture.shell(&format!("{recreate} --allow-{doubt}"));
    }
}

fn assert_kubectl_stores_no_exported_ownership(fixture: &Fixture) {
    let created = fixture.shell(&format!(
        "druid objects store {KEYS} cm owned settings -n shop --export | sed 's/namespace: shop/namespace: default/' |
         kubectl create -f - --show-managed-fields -o yaml"
    ));
    for remnant in ["druid-export", "ownerReferences", "last-applied"] {
        assert!(!created.contains(remnant), "{created}");
    }
}

fn delete_and_recover_crd(fixture: &Fixture) {
    let definition = fixture.get("crd widgets.example.com");

    // The CRD does not serve `v1beta1`.
    fixture.shell(&format!(
        "kubectl delete crd widgets.example.com
         druid objects store {KEYS} crd,wg -A --export --show-secrets | sed 's|example.com/v1|&beta1|' |
         {RECREATE} -f -"
    ));
    assert_eq!(
        fixture.get("crd widgets.example.com")["spec"],
        definition["spec"]
    );
    assert_eq!(fixture.get("widget a")["spec"], widget()["spec"]);
}

#[test]
fn recovery_restores_objects_and_keeps_all_other_writes() {
    if !has_age() {
        return;
    }
    let fixture = &Fixture::start();
    assert_decodes_like_the_api(fixture);
    assert_hides_secrets(fixture);

    let written: String = std::thread::scope(|scope| {
        let recovery = scope.spawn(|| delete_and_recover_namespace(fixture));
        let numbers = (0..).take_while(|_| !recovery.is_finished());
        let write = |number| {
            fixture.shell(&format!(
                "kubectl create configmap other-{number} -o name; sleep 1"
            ))
        };
        numbers.map(write).collect()
    });
    let names = written.replace('\n', " ");
    assert_eq!(
        fixture.shell(&format!("kubectl get -o name {names}")),
        written
    );

    assert_eq!(
        fixture.get("secret password")["data"],
        json!({ "password": "c3dvcmRmaXNo", "empty": "" })
    );
    assert_eq!(
        fixture.get("svc fixed")["spec"]["ports"][0]["nodePort"],
        30001
    );
    assert_eq!(fixture.get("svc external")["spec"]["clusterIP"], "None");
    assert!(fixture.get("endpoints external")["subsets"].is_array());
    assert!(fixture.get("sa default")["imagePullSecrets"].is_array());

    change_and_overwrite_object(fixture);
    assert_kubectl_stores_no_exported_ownership(fixture);
    assert_next_deployment_changes_and_removes_fields(fixture);
    delete_and_recover_crd(fixture);
}
