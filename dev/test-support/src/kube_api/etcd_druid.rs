//! CRDs that behave like etcd-druid's, derived from druid's.

use druid_api::own_fields::OWN_FIELDS;
use serde_json::{Value, json};

/// The fields besides [`OWN_FIELDS`] that etcd-druid's CRDs lack, by kind.
const OTHER_FIELDS: [(&str, &str); 12] = [
    ("Etcd", "spec.etcd.additionalAdvertisedURLs"),
    ("Etcd", "status.bootstrap"),
    ("Etcd", "status.observedSpec"),
    ("Etcd", "status.upgrade"),
    ("Etcd", "status.version"),
    ("EtcdOpsTask", "spec.config.onDemandMaintenance"),
    ("EtcdOpsTask", "spec.config.onDemandSnapshotCompaction"),
    ("EtcdOpsTask", "spec.config.recoverFromQuorumLoss"),
    ("EtcdOpsTask", "spec.config.restore"),
    ("EtcdOpsTask", "spec.config.verifyBackup"),
    ("EtcdOpsTask", "status.failedAttempts"),
    ("EtcdOpsTask", "status.result"),
];

/// One of druid's CRDs without the fields that etcd-druid's lacks, and with etcd-druid's rule against scale-in.
pub fn like_etcd_druid(mut crd: Value) -> Value {
    let kind = crd["spec"]["names"]["kind"].clone();
    let root = &mut crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
    let own = OWN_FIELDS.map(|it| ("Etcd", it.path()));
    for (_, path) in own
        .iter()
        .chain(&OTHER_FIELDS)
        .filter(|(of, _)| kind == *of)
    {
        let (parents, field) = path.rsplit_once('.').unwrap();
        let mut schema = &mut *root;
        for parent in parents.split('.') {
            remove_rules_about(schema, field);
            schema = &mut schema["properties"][parent];
        }
        remove_rules_about(schema, field);
        let properties = schema["properties"].as_object_mut().unwrap();
        assert!(properties.remove(field).is_some(), "{path}");
    }
    if kind == "Etcd" {
        root["properties"]["spec"]["properties"]["replicas"]["x-kubernetes-validations"] = json!([{
            "rule": "self == 0 || self >= oldSelf",
            "message": "replicas can only increase, or drop to 0",
        }]);
    }
    let columns = crd.pointer_mut("/spec/versions/0/additionalPrinterColumns");
    if let Some(Value::Array(columns)) = columns {
        columns.retain(|it| !it["jsonPath"].to_string().contains(".upgrade"));
        columns.retain(|it| it["jsonPath"] != ".status.version");
    }
    crd
}

/// The API server rejects a rule that refers to a field that the schema does not have.
fn remove_rules_about(schema: &mut Value, field: &str) {
    if let Some(Value::Array(rules)) = schema.get_mut("x-kubernetes-validations") {
        rules.retain(|it| !it["rule"].to_string().contains(&format!(".{field}")));
    }
}
