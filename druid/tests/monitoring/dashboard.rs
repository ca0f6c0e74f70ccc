//! Evaluates the dashboard's queries with promtool.

use serde_json::{Value, json};
use testbed::deploy::monitoring;

use super::expression::Expression;
use super::{assert_promtool_passes, control_plane_series, tool};

/// Returns the query of every panel, with the panel's title.
pub(super) fn panel_queries(dashboard: &Value) -> Vec<(String, String)> {
    let text = |it: &Value| it.as_str().unwrap().to_owned();
    let mut queries = Vec::new();
    for panel in dashboard["panels"].as_array().unwrap() {
        for target in panel["targets"].as_array().into_iter().flatten() {
            queries.push((text(&panel["title"]), text(&target["expr"])));
        }
    }
    queries
}

/// Returns the queries as Grafana sends them while every variable is set to "All".
fn default_queries() -> Vec<String> {
    let dashboard = monitoring::dashboard();
    let mut queries = Vec::new();
    for (_, query) in panel_queries(&dashboard) {
        let mut query = query.replace("$__rate_interval", "5m");
        for variable in dashboard["templating"]["list"].as_array().unwrap() {
            if let Some(all) = variable["allValue"].as_str() {
                let name = variable["name"].as_str().unwrap();
                query = query.replace(&format!("\"${name}\""), &format!("\"{all}\""));
            }
        }
        queries.push(query);
    }
    queries
}

fn assert_results(series: &[Value], expectations: &[Value]) {
    let Some(promtool) = tool() else { return };
    let directory = tempfile::tempdir().unwrap();
    let test =
        json!({ "interval": "1m", "input_series": series, "promql_expr_test": expectations });
    let file = json!({ "tests": [test] });
    assert_promtool_passes(&promtool, directory.path(), "dashboard", &file);
}

#[test]
fn no_panel_shows_the_control_plane() {
    let expect_no_samples = |query: &String| {
        let query = query.trim_end_matches(" or vector(0)");
        json!({ "expr": query, "eval_time": "2h", "exp_samples": [] })
    };
    let expectations: Vec<_> = default_queries().iter().map(expect_no_samples).collect();
    assert_results(&control_plane_series(), &expectations);
}

/// The operator creates the series of a task or a compaction with its first event, which `increase` alone misses.
#[test]
fn panels_count_the_first_event_of_a_series() {
    let labels = r#"etcd_namespace="ns",etcd="a",type="restore",state="Failed",succeeded="true""#;
    let queries = default_queries();
    let mut counted = 0;
    for query in queries
        .iter()
        .filter(|it| it.contains("increase(etcddruid_"))
    {
        let metric = &Expression::parse(query).selectors[0].metric;
        let series = ["60", "+Inf"].map(|bound| {
            let series = format!("{metric}{{{labels},le=\"{bound}\"}}");
            json!({ "series": series, "values": "_x10 1x1600" })
        });
        let expect = |time: &str, samples: Value| {
            let query = format!("count(({query}) > 0)");
            json!({ "expr": query, "eval_time": time, "exp_samples": samples })
        };
        let shown = expect("30m", json!([{ "labels": "{}", "value": 1 }]));
        assert_results(&series, &[shown, expect("26h", json!([]))]);
        counted += 1;
    }
    assert!(counted >= 6, "{counted}");
}
