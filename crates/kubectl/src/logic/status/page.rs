//! The text output of the status.

use druid_upgrade::etcd::cluster::Answered;
use druid_util::lines::{Line, Lines};
use druid_util::quantity::format_bytes;
use jiff::Timestamp;

use super::{MemberStatus, Operation, StatusReport};
use crate::logic::age::age_of;
use crate::logic::colour::{Colours, Tone};
use crate::logic::doctor::page::{describe, describe_doubt};
use crate::logic::doctor::{Diagnosis, Finding, Gap, Member, OverallHealth};
use crate::logic::fields::{abbreviate, add_field, add_unwrapped_field};
use crate::logic::table::{Cell, lines};

/// These limits keep the page on one screen. The JSON output is complete.
const MAX_OPERATIONS: usize = 2;
const MAX_PROBLEMS: usize = 3;

impl StatusReport {
    pub fn text(&self, now: Timestamp, colours: Colours) -> Lines {
        let mut text = Lines::from(self.headline(colours));
        text.add("");

        add_field(
            &mut text,
            "Endpoint",
            &describe(&self.endpoints, |urls| urls.join(" ")),
        );
        add_field(&mut text, "Version", &self.describe_versions());
        if !self.members.is_empty() {
            add_field(&mut text, "Quorum", &self.describe_quorum());
        }
        self.add_operations(&mut text, now);
        text.append(&self.backups.text(now));

        if !self.members.is_empty() {
            let rows: Vec<_> = self.members.iter().map(cells).collect();
            text.add("");
            for line in lines(["MEMBER", "ROLE", "SIZE", "LAG", "NODE"], &rows, colours) {
                text.push(&line);
            }
        }

        if self.verdict != OverallHealth::Healthy {
            text.add("");
            self.add_problems(&mut text);
        }
        if !self.skipped.is_empty() {
            add_field(&mut text, "Skipped", &list_checks(&self.skipped));
        }
        text
    }

    fn headline(&self, colours: Colours) -> Line {
        let health = match (self.verdict, self.hibernated) {
            (OverallHealth::Action, _) if self.retired => "is retired, and needs attention",
            (OverallHealth::Healthy | OverallHealth::Unknown, _) if self.retired => {
                "is retired: its cluster has moved to another Etcd"
            }
            (OverallHealth::Action, true) => "is hibernated, and needs attention",
            (OverallHealth::Healthy | OverallHealth::Unknown, true) => "is hibernated",
            (OverallHealth::Action, false) => "needs attention",
            (OverallHealth::Healthy, false) => "is healthy",
            (OverallHealth::Unknown, false) => {
                &describe_doubt(self.planned_outage.as_deref(), &self.unknown)
            }
        };
        let tone = match self.verdict {
            OverallHealth::Healthy => Tone::Good,
            OverallHealth::Unknown => Tone::Held,
            OverallHealth::Action => Tone::Bad,
        };
        tone.paint(
            Line::new(format_args!("{}/{} {health}", self.namespace, self.name)),
            colours,
        )
    }

    /// Names the members of each version if the versions differ.
    fn describe_versions(&self) -> String {
        if self.versions.is_empty() {
            return "unknown".to_owned();
        }

        let mut descriptions = Vec::new();
        for version in &self.versions {
            let members: Vec<&str> = self
                .members
                .iter()
                .filter(|status| status.member.version == Answered::Known(*version))
                .map(|status| status.member.name.0.as_str())
                .collect();

            descriptions.push(if members.is_empty() {
                format!("{version} (last reported)")
            } else if self.versions.len() == 1 {
                version.to_string()
            } else {
                format!("{version} ({})", members.join(", "))
            });
        }
        descriptions.join(", ")
    }

    fn describe_quorum(&self) -> String {
        match (&self.quorum, &self.revision) {
            (Answered::Known(true), Answered::Known(revision)) => {
                format!("yes, at revision {revision}")
            }
            (Answered::Known(true), Answered::Unknown(why)) => {
                format!("yes, according to the Kubernetes objects; {why}")
            }
            (Answered::Known(false), _) => "lost".to_owned(),
            (Answered::Unknown(why), _) => format!("unknown: {why}"),
        }
    }

    fn add_operations(&self, text: &mut Lines, now: Timestamp) {
        for operation in self.operations.iter().take(MAX_OPERATIONS) {
            add_field(text, "Operation", &describe_operation(operation, now));
            add_field(text, "", &operation.message);
        }
        add_omitted(text, self.operations.len(), MAX_OPERATIONS);

        match (self.operations.is_empty(), self.operations_complete) {
            (true, true) => add_field(text, "Operation", "none"),
            (true, false) => {
                add_field(text, "Operation", "unknown: some objects could not be read");
            }
            (false, false) => add_field(text, "", "possibly more: some objects could not be read"),
            (false, true) => {}
        }
    }

    fn add_problems(&self, text: &mut Lines) {
        for problem in self.problems.iter().take(MAX_PROBLEMS) {
            add_field(
                text,
                "Problem",
                &format!("{}: {}", problem.code, problem.what),
            );
        }
        add_omitted(text, self.problems.len(), MAX_PROBLEMS);

        if !self.unknown.is_empty() {
            add_field(text, "Not checked", &list_checks(&self.unknown));
        }

        let target = format!("{} -n {}", self.name, self.namespace);
        add_unwrapped_field(text, "Diagnose", &format!("kubectl druid doctor {target}"));
        if self.backups.store.is_some() && self.backups.blocker.is_some() {
            add_unwrapped_field(text, "", &format!("kubectl druid backups {target}"));
        }

        let is_halt =
            |problem: &Diagnosis| matches!(problem.finding, Finding::UpgradeHalted { .. });
        if self.problems.iter().any(is_halt) {
            let acknowledge = format!("kubectl druid upgrade acknowledge {target}");
            add_unwrapped_field(text, "Continue", &acknowledge);
        }
    }
}

fn list_checks(gaps: &[Gap]) -> String {
    let checks: Vec<&str> = gaps.iter().map(|gap| gap.what.as_str()).collect();
    abbreviate(&checks.join("; "))
}

fn add_omitted(text: &mut Lines, total: usize, limit: usize) {
    if total > limit {
        add_field(text, "", &format!("and {} more", total - limit));
    }
}

fn describe_operation(operation: &Operation, now: Timestamp) -> String {
    let Operation { kind, state, .. } = operation;
    let description = match &operation.task {
        Some(task) => format!("{kind} task {task}: {state}"),
        None => format!("{kind}: {state}"),
    };

    match &operation.since {
        Some(since) => format!("{description} ({})", age_of(Some(since), now)),
        None => description,
    }
}

fn cells(status: &MemberStatus) -> [Cell; 5] {
    [
        Cell::plain(&status.member.name.0),
        role_cell(&status.member),
        Cell::plain(&or_unknown(&status.size, |size| format_bytes(*size))),
        Cell::plain(&or_unknown(&status.lag, u64::to_string)),
        Cell::plain(&or_unknown(&status.node, |node| {
            node.clone().unwrap_or_default()
        })),
    ]
}

/// The health shares this column, which leaves space for the long node names of cloud providers.
fn role_cell(member: &Member) -> Cell {
    let role = or_unknown(&member.role, |role| role.word().to_owned());
    match member.serves {
        Answered::Known(true) => Cell::plain(&role),
        Answered::Known(false) => Cell::toned(&format!("{role} (not serving)"), Tone::Bad),
        Answered::Unknown(_) => Cell::toned(&format!("{role} (health unknown)"), Tone::Held),
    }
}

fn or_unknown<T>(value: &Answered<T>, format: impl FnOnce(&T) -> String) -> String {
    match value {
        Answered::Known(value) => format(value),
        Answered::Unknown(_) => "?".to_owned(),
    }
}
