//! Tests for `rollout`.

use druid_operator_core::config::{API_VERSION, Config, KIND};
use jiff::SignedDuration;
use serde_json::{Value, json};

use super::*;
use crate::logic::{Colours, EtcdObject};

fn plan(upgrade_of_first: &Value) -> Plan {
    let config = json!({
        "apiVersion": API_VERSION, "kind": KIND, "featureGates": { "UpgradeEtcdVersion": true },
        "rollout": {
            "waves": [{ "name": "dev", "selector": { "matchLabels": { "tier": "dev" } }, "atATime": 1 }],
            "windows": [{ "from": "22:00", "to": "23:00", "timeZone": "UTC" }],
            "pauseBetweenWaves": "1h",
        },
    });
    let etcds = [("a", "dev"), ("b", "dev"), ("c", "live")].map(|(name, tier)| {
        EtcdObject::from(json!({
            "metadata": { "name": name, "namespace": "n", "labels": { "tier": tier } },
            "spec": { "replicas": 3, "labels": {}, "etcd": {}, "backup": {} },
            "status": { "upgrade": (name == "a").then_some(upgrade_of_first) },
        }))
    });
    let config = &Config::read(config).unwrap().config;
    let inputs = PlanInputs {
        config,
        etcds: &etcds,
        workloads: None,
        each: SignedDuration::from_mins(10),
    };
    Plan::of(inputs, "2026-01-05T12:00Z".parse().unwrap())
}

#[test]
fn wave_paused_past_its_window_starts_the_next_day() {
    let plan = plan(&Value::Null);
    let begins: Vec<_> = plan
        .waves
        .iter()
        .flat_map(|it| &it.etcds)
        .map(|it| text::minute(it.begins))
        .collect();
    assert_eq!(
        begins,
        [
            "Mon 2026-01-05 22:00",
            "Mon 2026-01-05 22:10",
            "Tue 2026-01-06 22:00"
        ]
    );
    assert_eq!(
        plan.message,
        "the next window opens at 2026-01-05T22:00:00Z"
    );
    assert!(plan.is_clear());
}

#[test]
fn stop_reason_is_escaped() {
    let plan = plan(
        &json!({ "direction": "Upgrade", "phase": "RolledBack", "message": "<script>\u{1b}[2J" }),
    );
    assert!(plan.stopped && !plan.is_clear());
    let (page, text) = (plan.html(), plan.text(Colours::Off).to_string());
    assert!(
        page.contains("&lt;script&gt;") && !page.contains("<script"),
        "{page}"
    );
    assert!(
        text.contains("stopped: 1 failed") && !text.contains('\u{1b}'),
        "{text}"
    );
}

#[test]
fn a_paused_canary_on_an_older_patch_version_stops_the_plan_and_is_named() {
    let config = json!({
        "apiVersion": API_VERSION, "kind": KIND, "featureGates": { "UpgradeEtcdVersion": true },
        "rollout": { "waves": [{ "name": "dev", "selector": { "matchLabels": { "tier": "dev" } } }] },
    });
    let etcds = [("dev", None), ("live", Some("3.5.34"))].map(|(name, pending)| {
        let revisions = json!([{ "name": "r", "version": "3.5.27", "template": "" }]);
        EtcdObject::from(json!({
            "metadata": { "name": name, "namespace": "n", "labels": { "tier": name } },
            "spec": { "replicas": 3, "labels": {}, "etcd": {}, "backup": {}, "upgrade": { "paused": name == "dev" } },
            "status": { "upgrade": { "pendingVersion": pending, "revisions": revisions } },
        }))
    });
    let inputs = PlanInputs {
        config: &Config::read(config).unwrap().config,
        etcds: &etcds,
        workloads: None,
        each: SignedDuration::ZERO,
    };
    let plan = Plan::of(inputs, "2026-01-05T12:00Z".parse().unwrap());
    assert!(!plan.is_clear());
    assert_eq!(json!(plan)["reason"], "StoppedByUnprovenWave");
    assert!(
        plan.message.contains("n/dev: it is paused"),
        "{}",
        plan.message
    );
}
