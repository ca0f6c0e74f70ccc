//! Runs the health check for Argo CD in Lua 5.1, the language version that Argo CD implements.

use std::process::Command;

use druid_api::conditions::awaiting_operator;
use serde_json::{Value, json};
use testbed::debian::{self, NoProgram};

const PATCH: &str = include_str!("../../deploy/argocd/health.yaml");
const KINDS: [&str; 3] = ["Etcd", "EtcdOpsTask", "EtcdCopyBackupsTask"];

#[test]
fn the_health_follows_the_standard_conditions() {
    match debian::need("command -v lua5.1", "lua5.1") {
        Ok(()) => {}
        Err(why @ NoProgram::Install { .. }) => panic!("{why}"),
        Err(why) => return test_support::skip(why),
    }
    let with = |kind: &str| json!([{ "type": kind, "status": "True", "message": "cause" }]);
    let errors = json!([{ "code": "ERR" }]);

    for (status, expected) in [
        (
            json!({ "conditions": [awaiting_operator()] }),
            "Progressing",
        ),
        (
            json!({ "conditions": with("Reconciling") }),
            "Progressing: cause",
        ),
        (json!({ "conditions": with("Stalled") }), "Degraded: cause"),
        (
            json!({ "observedGeneration": 2, "conditions": with("Ready") }),
            "Healthy",
        ),
        (
            json!({ "observedGeneration": 1, "conditions": with("Ready") }),
            "Progressing",
        ),
        // The corrected spec has not been tried yet.
        (
            json!({ "observedGeneration": 1, "conditions": with("Stalled") }),
            "Progressing",
        ),
        (
            json!({ "observedGeneration": 1, "conditions": with("Stalled"), "lastErrors": errors }),
            "Degraded: cause",
        ),
    ] {
        for kind in KINDS {
            let health = health(
                kind,
                &json!({ "metadata": { "generation": 2 }, "status": status }),
            );
            assert!(health.starts_with(expected), "{kind} {status}: {health}");
        }
    }
}

/// Returns `STATUS: MESSAGE`.
fn health(kind: &str, object: &Value) -> String {
    let patch: Value = serde_saphyr::from_str(PATCH).unwrap();
    let key = format!("resource.customizations.health.druid.gardener.cloud_{kind}");
    let script = patch["data"][key].as_str().unwrap();

    // Argo CD opens no standard library by default.
    let program = format!(
        "local check = setfenv(function() {script} end, {{ obj = {}, ipairs = ipairs }})
         local health = check()
         io.write(health.status, ': ', health.message)",
        to_lua(object)
    );
    let output = Command::new("lua5.1")
        .args(["-e", &program])
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn to_lua(value: &Value) -> String {
    let entries: Vec<_> = match value {
        Value::Array(items) => items.iter().map(to_lua).collect(),
        Value::Object(fields) => fields
            .iter()
            .map(|(name, field)| format!("{name} = {}", to_lua(field)))
            .collect(),
        Value::Null => return "nil".to_owned(),
        Value::Bool(_) | Value::Number(_) | Value::String(_) => return value.to_string(),
    };
    format!("{{ {} }}", entries.join(", "))
}
