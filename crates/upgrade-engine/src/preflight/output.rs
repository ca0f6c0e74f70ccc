//! Renders the preflight report as text or JSON.

use comfy_table::{Table, presets};
use druid_upgrade::etcd::cluster::{Answer, ClusterState};
use druid_upgrade::etcd::version::Version;
use druid_upgrade::member_files::repairs;
use druid_upgrade::preflight::{Preflight, PreflightVerdict};
use druid_upgrade::problem::Diagnostic as _;
use druid_upgrade::problem::Problem;
use druid_upgrade::refusal::Refusal;
use druid_util::lines::{Line, Lines};
use druid_util::quantity::format_bytes;
use serde::Serialize;

#[derive(Debug, Serialize)]
pub(super) struct Report {
    pub(super) verdict: PreflightVerdict,
    from: Option<Version>,
    to: Version,
    members: Vec<MemberReport>,
    refusals: Vec<Problem>,
    /// What `--repair` would do.
    repairs: Vec<String>,
    unknowns: Vec<String>,
    warnings: Vec<String>,
}

/// Only `name` is set for a member that does not respond.
#[derive(Debug, Default, Serialize)]
struct MemberReport {
    name: String,
    id: Option<String>,
    version: Option<Version>,
    leader: Option<bool>,
    learner: Option<bool>,
    db_size: Option<u64>,
    db_size_in_use: Option<u64>,
    raft_index: Option<u64>,
    raft_applied_index: Option<u64>,
}

impl Report {
    pub(super) fn new(to: Version, etcd: &ClusterState, found: &Preflight) -> Self {
        let members = etcd.members.iter().map(|(name, answer)| match answer {
            Answer::Silent(_) => MemberReport {
                name: name.to_string(),
                ..MemberReport::default()
            },
            Answer::Status(status) => MemberReport {
                name: name.to_string(),
                id: Some(status.id.to_string()),
                version: Some(status.version),
                leader: Some(status.leader == status.id),
                learner: Some(status.learner),
                db_size: Some(status.db_size),
                db_size_in_use: Some(status.db_size_in_use),
                raft_index: Some(status.raft_index),
                raft_applied_index: Some(status.raft_applied_index),
            },
        });
        Self {
            verdict: found.verdict(),
            from: found.from,
            to,
            members: members.collect(),
            refusals: found.refusals.iter().map(Refusal::problem).collect(),
            repairs: repairs(&found.refusals)
                .iter()
                .map(ToString::to_string)
                .collect(),
            unknowns: found.unknowns.clone(),
            warnings: found.warnings.clone(),
        }
    }

    pub(super) fn text(&self) -> Lines {
        let mut text = Lines::default();
        text.add(self.headline());
        text.add("");
        self.table().to_string().lines().for_each(|it| text.add(it));
        text.add("");
        for refusal in &self.refusals {
            let about = refusal.member.as_ref();
            let about = about.map_or_else(String::new, |member| format!(" [{member}]"));
            text.add(format_args!("{}{about}: {}", refusal.code, refusal.message));
            text.add(format_args!("  remedy: {}", refusal.remedy));
        }
        for repair in &self.repairs {
            text.add(format_args!("--repair would {repair}"));
        }
        for unknown in &self.unknowns {
            text.add(format_args!("could not check: {unknown}"));
        }
        for warning in &self.warnings {
            text.add(format_args!("warning: {warning}"));
        }
        text
    }

    fn headline(&self) -> String {
        let from = self
            .from
            .map_or_else(|| "unknown version".to_owned(), |from| from.to_string());
        let step = format!("{from} -> {}", self.to);
        match self.verdict {
            PreflightVerdict::Allowed => format!("ALLOWED: {step}"),
            PreflightVerdict::Refused => match self.refusals.len() {
                1 => format!("REFUSED: {step}, 1 blocker"),
                count => format!("REFUSED: {step}, {count} blockers"),
            },
            PreflightVerdict::Unknown => {
                format!("UNKNOWN: {step}, some checks could not be completed")
            }
        }
    }

    fn table(&self) -> Table {
        let mut table = Table::new();
        table.load_style(presets::NOTHING).set_header([
            "MEMBER",
            "ID",
            "VERSION",
            "ROLE",
            "DB SIZE",
            "IN USE",
            "RAFT INDEX",
            "APPLIED",
        ]);
        for member in &self.members {
            let number = |n: Option<u64>| n.map_or_else(|| "-".to_owned(), |n| n.to_string());
            let bytes = |n: Option<u64>| n.map_or_else(|| "-".to_owned(), format_bytes);
            let text = |t: Option<String>| t.unwrap_or_else(|| "-".to_owned());
            let role = match (member.leader, member.learner) {
                (Some(true), _) => "leader",
                (Some(false), Some(true)) => "learner",
                (Some(false), _) => "follower",
                (None, _) => "unreachable",
            };
            table.add_row([
                Line::new(&member.name).into(),
                text(member.id.clone()),
                text(member.version.map(|version| version.to_string())),
                role.to_owned(),
                bytes(member.db_size),
                bytes(member.db_size_in_use),
                number(member.raft_index),
                number(member.raft_applied_index),
            ]);
        }
        table
    }
}
