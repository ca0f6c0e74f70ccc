//! Reads the monitors, alerts and dashboard in `deploy/monitoring/`, for tests.
#![expect(clippy::missing_panics_doc, reason = "an invalid file fails the test")]

use serde_json::Value;

use super::{read, read_objects};

/// Returns the operator's `ServiceMonitor` and the members' `PodMonitor`, in that order.
pub fn monitors() -> Vec<Value> {
    read_objects("deploy/monitoring/monitors.yaml").expect("valid monitors")
}

/// Returns the `PrometheusRule` with all alerts.
pub fn rules() -> Value {
    read_objects("deploy/monitoring/rules.yaml")
        .expect("valid alerts")
        .remove(0)
}

/// Returns the Grafana dashboard.
pub fn dashboard() -> Value {
    let text = read("deploy/monitoring/dashboard.json").expect("a readable dashboard");
    serde_json::from_str(&text).expect("a valid dashboard")
}
