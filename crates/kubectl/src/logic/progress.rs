//! `kubectl druid upgrade status`.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use druid_api::{Etcd, Time, UpgradeMember, UpgradeSnapshot, UpgradeStatus};
use druid_operator_core::rollout::is_image_missing;
use druid_operator_core::upgrade_summary::StatusPhase;
use druid_upgrade::problem::Diagnostic as _;
use druid_util::lines::{Line, Lines};
use jiff::Timestamp;
use serde::Serialize;

use super::age::age_of;
use super::colour::{Colours, Tone};
use super::etcd_object::{
    EtcdObject, is_acknowledged, is_hibernated, is_paused, updated_members, upgrade_status,
};
use super::table::{Cell, lines};
use super::version_change::{VersionRefusal, missing_image};

const BAR_WIDTH: usize = 20;

/// The upgrade progress of an Etcd.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Progress {
    pub namespace: String,
    pub name: String,
    /// `Upgrade`, `Rollback` or `Roll`.
    pub direction: Option<String>,
    pub from: Option<String>,
    pub to: Option<String>,
    /// The version that the Etcd is to run in the end.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub target_version: Option<String>,
    /// The versions that the members still have to reach.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub path: Vec<String>,
    /// The version of the upgrade that the attempt has cancelled without a restart.
    #[serde(skip)]
    pub withdrawn_version: Option<String>,
    /// Set if the requested version has no image, and `message` is about something else.
    #[serde(skip)]
    pub missing_image: Option<VersionRefusal>,
    pub phase: Option<String>,
    pub reason: Option<String>,
    pub message: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waiting_since: Option<Time>,
    /// The end of the expected waiting time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waiting_until: Option<Time>,
    /// Whether the upgrade requires an acknowledgment to continue.
    pub halted: bool,
    /// Whether the current halt is acknowledged.
    pub acknowledged: bool,
    pub paused: bool,
    #[serde(skip)]
    pub latest_spec: LatestSpec,
    pub attempt: Option<i64>,
    pub members_done: usize,
    pub members: Vec<UpgradeMember>,
    /// The snapshot taken before the upgrade.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<UpgradeSnapshot>,
    pub started_at: Option<Time>,
    pub finished_at: Option<Time>,
    pub last_transition_time: Option<Time>,
    /// The parse error, if the object is invalid.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unreadable: Option<String>,
}

/// Whether the operator has applied the latest spec.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LatestSpec {
    #[default]
    Applied,
    /// For example, the change awaits approval, or the operator is still checking the images.
    Pending,
    /// No member runs, so no version changes.
    Hibernated,
}

impl LatestSpec {
    fn from_etcd(etcd: &Etcd) -> Self {
        if is_hibernated(etcd) {
            Self::Hibernated
        } else if etcd.is_spec_observed() {
            Self::Applied
        } else {
            Self::Pending
        }
    }
}

impl Progress {
    /// Returns the progress of each Etcd, sorted by namespace and name.
    pub fn all<'a>(found: impl IntoIterator<Item = &'a EtcdObject>) -> Vec<Self> {
        let mut all: Vec<_> = found.into_iter().map(Self::of).collect();
        all.sort_by(|a, b| (&a.namespace, &a.name).cmp(&(&b.namespace, &b.name)));
        all
    }

    fn of(found: &EtcdObject) -> Self {
        let bare = Self {
            namespace: found.namespace.clone(),
            name: found.name.clone(),
            unreadable: found.etcd.as_ref().err().map(ToString::to_string),
            ..Self::default()
        };
        let Some(etcd) = found.readable() else {
            return bare;
        };
        let unattempted = Self {
            paused: is_paused(etcd),
            missing_image: missing_image(etcd),
            latest_spec: LatestSpec::from_etcd(etcd),
            ..bare
        };
        let Some(upgrade) = upgrade_status(etcd) else {
            return unattempted;
        };
        let unattempted = Self {
            target_version: upgrade.target_version.clone(),
            path: upgrade.path.clone().unwrap_or_default(),
            ..unattempted
        };

        // An Etcd that was never upgraded has a `status.upgrade` without a phase.
        if upgrade.phase.is_none() {
            return unattempted;
        }
        // The versions and the members of an earlier attempt would look like the progress of the refused request.
        if is_image_missing(upgrade) {
            return Self {
                phase: upgrade.phase.clone(),
                reason: upgrade.reason.clone(),
                message: upgrade.message.clone(),
                last_transition_time: upgrade.last_transition_time.clone(),
                missing_image: None,
                ..unattempted
            };
        }
        unattempted.with_attempt(etcd, upgrade)
    }

    fn with_attempt(self, etcd: &Etcd, upgrade: &UpgradeStatus) -> Self {
        let UpgradeStatus {
            from,
            to,
            target_version: _,
            path: _,
            available_versions: _,
            direction,
            phase,
            reason,
            message,
            waiting_since,
            waiting_until,
            snapshot,
            attempts: _,
            members,
            started_at,
            finished_at,
            last_transition_time,
            record,
            revisions: _,
            pending_version: _,
            awaited_waves: _,
            history,
            longest_write_gap_milliseconds: _,
        } = upgrade.clone();
        let members = members.unwrap_or_default();
        // An earlier attempt of the rollback may have restarted all members.
        let rolled_back_from = history.and_then(|history| history.rolled_back_from);
        let has_restarted_member =
            record.as_ref().is_none_or(|it| it.touched) || rolled_back_from == from;
        let attempt = record.map(|it| it.attempt);
        let shown = phase.as_deref().and_then(StatusPhase::read);
        let is_finished_rollback =
            shown == Some(StatusPhase::Succeeded) && direction.as_deref() == Some("Rollback");
        let is_withdrawal = is_finished_rollback && !has_restarted_member;
        Self {
            withdrawn_version: if is_withdrawal { from.clone() } else { None },
            halted: shown.is_some_and(StatusPhase::is_halted),
            acknowledged: attempt.is_some_and(|it| is_acknowledged(etcd, it)),
            attempt,
            members_done: updated_members(&members),
            members,
            direction,
            from,
            to,
            phase,
            reason,
            message,
            waiting_since,
            waiting_until,
            snapshot,
            started_at,
            finished_at,
            last_transition_time,
            ..self
        }
    }

    fn is(&self, phase: StatusPhase) -> bool {
        self.phase.as_deref() == Some(phase.word())
    }

    /// Describes the direction and the versions.
    pub(crate) fn operation(&self) -> String {
        let text = |it: &Option<String>| it.clone().unwrap_or_else(|| "?".to_owned());
        let (from, to) = (text(&self.from), text(&self.to));
        if let Some(withdrawn) = &self.withdrawn_version {
            return format!("withdrawn upgrade {to} -> {withdrawn}");
        }
        match self.direction.as_deref() {
            None => "-".to_owned(),
            Some("Roll") => format!("restart on {to}"),
            Some(direction) => format!("{} {from} -> {to}", direction.to_lowercase()),
        }
    }

    /// Describes the way to the final target, unless the current attempt is all of it.
    pub(crate) fn remaining_path(&self) -> Option<String> {
        let target = self.path.last()?;
        let is_last_attempt = self.path.len() == 1 && self.to.as_ref() == Some(target);
        if is_last_attempt {
            return None;
        }
        Some(format!(
            "target {target}; remaining steps: {}",
            self.path.join(", ")
        ))
    }

    /// Returns the current step or blocker, and the commands that continue the upgrade.
    pub(crate) fn notes(&self) -> Vec<String> {
        let (namespace, name) = (&self.namespace, &self.name);
        let mut notes = Vec::new();
        if let Some(why) = &self.unreadable {
            notes.push(format!(
                "the Etcd cannot be read ({why}): update kubectl-druid"
            ));
        }
        notes.extend(self.remaining_path());
        if self.latest_spec == LatestSpec::Hibernated && !self.path.is_empty() {
            notes.push(
                "the Etcd is hibernated; its version changes once you raise spec.replicas"
                    .to_owned(),
            );
        }
        if let Some(refusal) = &self.missing_image {
            notes.push(format!("{}: {}", refusal.code(), refusal.with_remedy()));
        }
        if let Some(message) = self.message.as_ref().filter(|it| !it.is_empty())
            && !self.is(StatusPhase::Succeeded)
            // The last note reports the pause, with the command that ends it.
            && !(self.paused && self.is(StatusPhase::Paused))
        {
            notes.push(match &self.reason {
                Some(reason) => format!("{reason}: {message}"),
                None => message.clone(),
            });
        }
        // The previous success would otherwise look like the result of the latest request.
        if self.latest_spec == LatestSpec::Pending && self.is(StatusPhase::Succeeded) {
            notes.push(format!(
                "the latest spec change is not applied yet; to see why: kubectl druid status {name} -n {namespace}"
            ));
        }
        if self.halted && self.acknowledged {
            notes.push("acknowledged; waiting for the operator".to_owned());
        } else if self.halted {
            notes.push(format!(
                "to continue: kubectl druid upgrade acknowledge {name} -n {namespace}"
            ));
        }
        if self.paused {
            notes.push(format!(
                "upgrades are paused; to resume: kubectl druid upgrade resume {name} -n {namespace}"
            ));
        }
        notes
    }

    fn cells(&self, now: Timestamp) -> [Cell; 6] {
        let phase = self.phase.as_deref();
        let tone = Tone::of(phase);
        let since = self.last_transition_time.as_ref();
        let (phase, tone) = match &self.unreadable {
            Some(_) => ("unreadable", Tone::Bad),
            None => (phase.unwrap_or_default(), tone),
        };
        [
            Cell::plain(&self.namespace),
            Cell::plain(&self.name),
            Cell::toned(&self.bar(), tone),
            Cell::toned(phase, tone),
            Cell::plain(&self.operation()),
            Cell::plain(&age_of(since, now)),
        ]
    }

    pub fn bar(&self) -> String {
        bar(
            self.members_done,
            restarting_members(&self.members),
            self.members.len(),
        )
    }

    fn line(&self) -> Line {
        let mut line = format!("{}/{}", self.namespace, self.name);
        match &self.phase {
            Some(phase) => {
                let (done, all) = (self.members_done, self.members.len());
                let _ = write!(line, "  {}  {phase}  {done}/{all}", self.operation());
            }
            None => line.push_str("  no upgrade"),
        }
        for note in self.notes() {
            let _ = write!(line, "  {note}");
        }
        Line::new(line)
    }
}

/// Draws a progress bar with three segments: done, in progress and pending.
pub(super) fn bar(done: usize, under_way: usize, all: usize) -> String {
    if all == 0 {
        return String::new();
    }
    let (full, half) = (BAR_WIDTH * done / all, BAR_WIDTH * (done + under_way) / all);
    let mut bar = "\u{2588}".repeat(full);
    bar.push_str(&"\u{2592}".repeat(half - full));
    bar.push_str(&"\u{2591}".repeat(BAR_WIDTH - half));
    let _ = write!(bar, " {done}/{all}");
    bar
}

fn restarting_members(members: &[UpgradeMember]) -> usize {
    let is_restarting = |member: &&UpgradeMember| member.phase.as_deref() == Some("Replacing");
    members.iter().filter(is_restarting).count()
}

/// Renders a progress bar for each Etcd, followed by its notes.
pub fn bars(all: &[Progress], now: Timestamp, colours: Colours) -> Lines {
    let header = [
        "NAMESPACE",
        "NAME",
        "MEMBERS",
        "PHASE",
        "OPERATION",
        "SINCE",
    ];
    let cells: Vec<_> = all.iter().map(|it| it.cells(now)).collect();
    let mut lines = lines(header, &cells, colours).into_iter();
    let mut text = Lines::from_iter(lines.next());
    for (line, progress) in lines.zip(all) {
        text.push(&line);
        for note in progress.notes() {
            text.add(format_args!("  {note}"));
        }
    }
    text
}

/// Turns successive observations into one line per change.
#[derive(Clone, Debug, Default)]
pub struct Changes {
    printed: BTreeMap<(String, String), Line>,
}

impl Changes {
    /// Returns a timestamped line for each change since the last call.
    pub fn next(&mut self, all: &[Progress], now: Timestamp) -> Vec<Line> {
        let now = Time::seconds(now);
        let current: BTreeMap<_, _> = all
            .iter()
            .map(|it| ((it.namespace.clone(), it.name.clone()), it.line()))
            .collect();
        let is_new =
            |(key, line): &(&(String, String), &Line)| self.printed.get(*key) != Some(line);
        let mut new: Vec<_> = current
            .iter()
            .filter(is_new)
            .map(|(_, line)| Line::new(format_args!("{now}  {line}")))
            .collect();
        let gone = self.printed.keys().filter(|it| !current.contains_key(it));
        new.extend(gone.map(|(namespace, name)| {
            Line::new(format_args!("{now}  {namespace}/{name}  deleted"))
        }));
        self.printed = current;
        new
    }
}
