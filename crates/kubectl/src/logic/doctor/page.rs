//! The text output of the report.

use druid_api::Time;
use druid_operator_core::ops_task::State;
use druid_upgrade::etcd::cluster::Answered;
use druid_util::lines::{Line, Lines};
use druid_util::quantity::format_bytes;
use jiff::Timestamp;

use super::backups::Covered;
use super::members::Member;
use super::{Diagnosis, Expiry, Gap, OverallHealth, Report, Severity};
use crate::logic::TaskRow;
use crate::logic::age::age_of;
use crate::logic::colour::{Colours, Tone};
use crate::logic::table::{Cell, lines};

struct Page<'a> {
    report: &'a Report,
    now: Timestamp,
    colours: Colours,
    text: Lines,
}

impl Report {
    pub fn text(&self, now: Timestamp, colours: Colours) -> Lines {
        let mut page = Page {
            report: self,
            now,
            colours,
            text: Lines::default(),
        };
        page.line(&self.headline());
        page.findings();
        page.gaps("Could not be checked", &self.unknown);
        page.gaps("Skipped optional checks", &self.skipped);
        page.members();
        page.cluster();
        page.backups();
        page.databases();
        page.certificates();
        page.upgrade();
        page.known_issues();
        page.tasks();
        page.events();
        page.text
    }

    fn headline(&self) -> String {
        let (namespace, name) = (&self.namespace, &self.name);
        let count = |severity| {
            let all = self.findings.iter();
            all.filter(|it| it.severity == severity).count()
        };
        let mut message = match self.verdict {
            OverallHealth::Healthy if self.findings.iter().any(|it| it.finding.is_risk()) => {
                format!("{namespace}/{name} is healthy, but at risk: see the notes")
            }
            OverallHealth::Healthy => format!("{namespace}/{name} is healthy: no action needed"),
            OverallHealth::Unknown => {
                let doubt = describe_doubt(self.planned_outage.as_deref(), &self.unknown);
                format!("{namespace}/{name} {doubt}")
            }
            OverallHealth::Action => {
                let counted = [Severity::Critical, Severity::Warning].map(|it| (count(it), it));
                let words = counted.iter().filter(|(count, _)| *count > 0);
                let words: Vec<_> = words
                    .map(|(count, severity)| match (count, severity) {
                        (1, _) | (_, Severity::Critical) => format!("{count} {}", severity.word()),
                        (_, Severity::Warning | Severity::Note) => {
                            format!("{count} {}s", severity.word())
                        }
                    })
                    .collect();
                format!("{namespace}/{name} needs attention: {}", words.join(", "))
            }
        };
        if self.retired {
            message.push_str("; it is retired, because its cluster has moved to another Etcd");
        } else if self.replicas == 0 {
            message.push_str("; it is hibernated");
        } else if !self.members_asked && self.planned_outage.is_none() {
            message
                .push_str("; no member could be queried, so alarms and databases were not checked");
        }
        message
    }
}

impl Page<'_> {
    fn line(&mut self, text: &str) {
        self.text.add(text);
    }

    fn heading(&mut self, text: &str) {
        self.line("");
        self.line(text);
    }

    fn fact(&mut self, name: &str, text: &str) {
        self.line(&format!("  {name:<18}{text}"));
    }

    fn findings(&mut self) {
        let of = |it: &&Diagnosis, note: bool| (it.severity == Severity::Note) == note;
        let all = &self.report.findings;
        let urgent: Vec<_> = all.iter().filter(|it| of(it, false)).collect();
        if !urgent.is_empty() {
            self.heading("Problems");
        }
        for (at, reported) in urgent.into_iter().enumerate() {
            self.finding(&format!("{:>3}. ", at + 1), reported);
        }
        let notes: Vec<_> = all.iter().filter(|it| of(it, true)).collect();
        if !notes.is_empty() {
            self.heading("Notes");
        }
        for reported in notes {
            self.finding("   - ", reported);
        }
    }

    fn finding(&mut self, mark: &str, reported: &Diagnosis) {
        let tone = match reported.severity {
            Severity::Critical => Tone::Bad,
            Severity::Warning => Tone::Held,
            Severity::Note => Tone::Plain,
        };
        let paint = |it: &str| tone.paint(Line::new(it), self.colours);
        let mut line = Line::new(mark);
        line.push(&paint(reported.severity.word()));
        line.push(&Line::new(" "));
        line.push(&paint(reported.code));
        line.push(&Line::new(format_args!(": {}", reported.what)));
        self.text.push(&line);
        self.line(&format!("     evidence: {}", reported.known_from));
        for act in &reported.remedy {
            match &act.command {
                None => self.line(&format!("     > {}", act.say)),
                Some(command) => {
                    self.line(&format!("     > {}:", act.say));
                    self.line(&format!("         {command}"));
                }
            }
        }
    }

    fn gaps(&mut self, heading: &str, gaps: &[Gap]) {
        if !gaps.is_empty() {
            self.heading(heading);
        }
        for gap in gaps {
            self.line(&format!("   - {}: {}", gap.what, gap.why));
        }
    }

    fn members(&mut self) {
        if self.report.members.is_empty() {
            return;
        }
        self.heading("Members");
        let header = ["  MEMBER", "SERVING", "ROLE", "VERSION", "REASON", "POD"];
        let cells: Vec<_> = self.report.members.iter().map(cells).collect();
        for line in lines(header, &cells, self.colours) {
            self.text.push(&line);
        }
    }

    fn cluster(&mut self) {
        let cluster = &self.report.cluster;
        self.heading("Cluster");
        if self.report.replicas == 0 {
            self.fact("members", "none: spec.replicas is 0");
            return;
        }
        let yes = |it: &bool| if *it { "yes" } else { "no" }.to_owned();
        let quorum = describe(&cluster.quorum, yes);
        self.fact("quorum", &format!("{quorum}; evidence: {}", cluster.how));
        self.fact(
            "cluster version",
            &describe(&cluster.cluster_version, String::clone),
        );
        let alarms = |it: &Vec<String>| match it.as_slice() {
            [] => "none".to_owned(),
            some => some.join(", "),
        };
        self.fact("alarms", &describe(&cluster.alarms, alarms));
        self.fact(
            "revision",
            &describe(&cluster.revision, ToString::to_string),
        );
        let list = |it: &bool| match it {
            true => {
                "supported: kube-apiserver can serve consistent lists from its cache".to_owned()
            }
            false => {
                "not supported: kube-apiserver queries etcd for each consistent list".to_owned()
            }
        };
        self.fact(
            "consistent lists",
            &describe(&cluster.consistent_list_from_cache, list),
        );
    }

    fn backups(&mut self) {
        self.heading("Backups");
        let Some(backups) = &self.report.backups else {
            self.fact("store", "none: backups are disabled");
            return;
        };
        self.fact("store", &backups.store);
        let now = self.now;
        let snapshot = |it: &Option<Covered>| match it {
            None => "none recorded in the Lease".to_owned(),
            Some(it) => format!(
                "up to revision {}, {} ago",
                it.revision,
                age_of(it.at.as_ref(), now)
            ),
        };
        self.fact("full", &describe(&backups.full, snapshot));
        self.fact("delta", &describe(&backups.delta, snapshot));
        let covered =
            |it: &Option<i64>| it.map_or("nothing".to_owned(), |it| format!("revision {it}"));
        let text = describe(&backups.covered_revision, covered);
        let behind = match (&backups.covered_revision, &backups.revisions_behind) {
            (Answered::Known(None) | Answered::Unknown(_), _) => String::new(),
            (_, Answered::Known(0)) => ", the current revision".to_owned(),
            (_, Answered::Known(behind)) => format!(", {behind} behind the current revision"),
            (_, Answered::Unknown(why)) => format!("; lag unknown: {why}"),
        };
        self.fact("backed up to", &format!("{text}{behind}"));
        let ready = backups.ready.as_deref();
        self.fact(
            "on schedule",
            ready.unwrap_or("unknown: not reported by the operator"),
        );
    }

    fn databases(&mut self) {
        if self.report.replicas == 0 {
            return;
        }
        self.heading("Databases");
        match &self.report.databases {
            Answered::Unknown(why) => self.line(&format!("  unknown: {why}")),
            Answered::Known(all) => {
                let header = ["  MEMBER", "SIZE", "IN USE", "FREE", "QUOTA"];
                let cells: Vec<_> = all
                    .iter()
                    .map(|it| {
                        [
                            Cell::plain(&format!("  {}", it.member)),
                            Cell::plain(&format_bytes(it.size)),
                            Cell::plain(&format_bytes(it.in_use)),
                            Cell::plain(&format!("{} %", it.fragmentation_percent)),
                            Cell::known(it.quota.map(format_bytes).as_deref()),
                        ]
                    })
                    .collect();
                for line in lines(header, &cells, self.colours) {
                    self.text.push(&line);
                }
            }
        }
    }

    fn certificates(&mut self) {
        let all = &self.report.certificates;
        if all.is_empty() {
            return;
        }
        self.heading("Certificates");
        let now = self.now;
        for Expiry {
            secret,
            key,
            expires,
        } in all
        {
            let when = describe(expires, |at: &Time| match at.at() {
                Some(it) if it <= now => format!("expired {at}"),
                Some(it) => format!("expires in {}, {at}", age_of(Some(&Time::seconds(now)), it)),
                None => at.to_string(),
            });
            self.line(&format!("  {secret} {key}: {when}"));
        }
    }

    fn upgrade(&mut self) {
        self.heading("Upgrade");
        let Some(upgrade) = &self.report.upgrade else {
            self.line("  none started");
            return;
        };
        let since = age_of(upgrade.last_transition_time.as_ref(), self.now);
        let phase = upgrade.phase.as_deref().unwrap_or("none started");
        self.line(&format!(
            "  {}, {phase} for {since}  {}",
            upgrade.operation(),
            upgrade.bar()
        ));
        let has_finding = self
            .report
            .findings
            .iter()
            .any(|it| it.finding.is_of_upgrade());
        for note in upgrade.notes().iter().filter(|_| !has_finding) {
            self.line(&format!("  {note}"));
        }
    }

    fn known_issues(&mut self) {
        let issues = &self.report.known_issues;
        if !issues.is_empty() {
            self.heading("Known etcd bugs and vulnerabilities");
        }
        for issue in issues {
            self.fact(&format!("fixed in {}", issue.fixed_in), issue.what);
        }
    }

    fn tasks(&mut self) {
        self.heading("Tasks");
        match &self.report.tasks {
            Answered::Unknown(why) => self.line(&format!("  unknown: {why}")),
            Answered::Known(rows) => {
                let shown = |row: &&TaskRow| {
                    let state = row.state.as_deref().and_then(State::parse);
                    state != Some(State::Succeeded)
                };
                let shown: Vec<_> = rows.iter().filter(shown).collect();
                if shown.is_empty() {
                    self.line("  no running or failed tasks");
                }
                for row in shown {
                    let state = row.state.as_deref().unwrap_or("not processed yet");
                    let age = age_of(row.created.as_ref(), self.now);
                    let (kind, name) = (row.kind, &row.name);
                    self.line(&format!(
                        "  {kind} {name}, {age} old: {state}: {}",
                        row.says
                    ));
                }
            }
        }
    }

    fn events(&mut self) {
        let Answered::Known(all) = &self.report.events else {
            return;
        };
        if all.is_empty() {
            return;
        }
        self.heading("Warning Events in the last hour");
        for it in all {
            let ago = age_of(Some(&it.at), self.now);
            let times = if it.count > 1 {
                format!(" ({} times)", it.count)
            } else {
                String::new()
            };
            self.line(&format!(
                "  {ago} ago, {}: {}: {}{times}",
                it.object, it.reason, it.message
            ));
        }
    }
}

/// Completes a headline for the verdict "unknown". It starts with what is unknown, which can be an outage.
pub(crate) fn describe_doubt(planned_outage: Option<&str>, gaps: &[Gap]) -> String {
    match (planned_outage, gaps) {
        (Some(cause), _) => format!("serves no clients while {cause}"),
        (None, []) => "could not be checked".to_owned(),
        (None, [only]) => format!("could not be checked: {}", only.what),
        (None, [first, others @ ..]) => {
            format!(
                "could not be checked: {}, and {} more",
                first.what,
                others.len()
            )
        }
    }
}

pub(crate) fn describe<T>(answered: &Answered<T>, words: impl Fn(&T) -> String) -> String {
    match answered {
        Answered::Known(it) => words(it),
        Answered::Unknown(why) => format!("unknown: {why}"),
    }
}

fn cells(member: &Member) -> [Cell; 6] {
    let known = |it: &Answered<String>| match it {
        Answered::Known(text) => text.clone(),
        Answered::Unknown(_) => "unknown".to_owned(),
    };
    let (serves, tone) = match member.serves {
        Answered::Known(true) => ("yes", Tone::Good),
        Answered::Known(false) => ("no", Tone::Bad),
        Answered::Unknown(_) => ("unknown", Tone::Held),
    };
    let role = match member.role {
        Answered::Known(role) => role.word(),
        Answered::Unknown(_) => "unknown",
    };
    let version = match &member.version {
        Answered::Known(version) => version.to_string(),
        Answered::Unknown(_) => "unknown".to_owned(),
    };
    let why = match (&member.serves, &member.why) {
        (Answered::Unknown(why), _) | (Answered::Known(_), Some(why)) => why,
        (Answered::Known(_), None) => "",
    };
    [
        Cell::plain(&format!("  {}", member.name)),
        Cell::toned(serves, tone),
        Cell::plain(role),
        Cell::plain(&version),
        Cell::plain(why),
        Cell::plain(&known(&member.pod_state)),
    ]
}
