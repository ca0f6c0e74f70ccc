//! Renders a rollout plan as a self-contained HTML page, without scripts or external resources.

use std::fmt::Write as _;

use druid_util::lines::escape_html;

use super::plan::{Plan, PlannedEtcd, PlannedWave, Stage};
use super::text::minute;

impl Plan {
    pub fn html(&self) -> String {
        format!(
            "<!doctype html>\n<html lang=\"en\">\n<meta charset=\"utf-8\">\n\
             <meta name=\"viewport\" content=\"width=device-width\">\n<title>Rollout of etcd</title>\n\
             <style>\n{}</style>\n<h1>Rollout of etcd <small>{} UTC</small></h1>\n\
             <p class=\"{}\">{}</p>\n<p>{}</p>\n{}</html>\n",
            include_str!("page.css"),
            minute(Some(self.at)),
            if self.stopped { "stopped" } else { "" },
            escape_html(&self.message),
            self.outlook().unwrap_or_default(),
            self.waves.iter().map(section).collect::<String>(),
        )
    }
}

/// Renders a square for each Etcd, followed by the Etcds that need manual intervention.
fn section(wave: &PlannedWave) -> String {
    let mut html = format!(
        "<h2>{} <small>{} at a time</small></h2>\n<p>",
        escape_html(&wave.name),
        wave.at_a_time
    );
    for stage in Stage::ALL.into_iter().filter(|it| wave.count(*it) > 0) {
        let _ = write!(
            html,
            "<span><i class=\"{stage:?}\"></i> {} {stage:?}</span> ",
            wave.count(stage)
        );
    }
    html.push_str("</p>\n<div class=\"map\">");
    for etcd in &wave.etcds {
        let _ = write!(
            html,
            "<i class=\"{:?}\" title=\"{}\"></i>",
            etcd.state,
            name(etcd)
        );
    }
    let rows = |first: bool| -> String {
        wave.etcds
            .iter()
            .filter(|it| it.state.needs_intervention() == first)
            .map(row)
            .collect()
    };
    let _ = writeln!(
        html,
        "</div>\n<table>{}</table>\n<details><summary>List</summary><table>{}</table></details>",
        rows(true),
        rows(false)
    );
    html
}

fn name(etcd: &PlannedEtcd) -> String {
    escape_html(&format!("{}/{}", etcd.namespace, etcd.name))
}

fn row(etcd: &PlannedEtcd) -> String {
    let note = etcd
        .why
        .as_deref()
        .map_or_else(|| minute(etcd.begins), escape_html);
    let version = etcd.version.as_deref().unwrap_or_default();
    format!(
        "<tr><td>{}<td>{version}<td>{:?}<td>{note}\n",
        name(etcd),
        etcd.state
    )
}
