//! `kubectl druid upgrade start` and `rollback`: decides the value of `spec.upgrade.version`, and predicts the path.
//!
//! The commands only set that field, so the operator performs every check and restart. They refuse a request that the
//! field cannot express, or that would move the cluster in the other direction than the command's name says.
//!
//! # Repeating a command
//!
//! A plain `rollback` has no argument that makes it idempotent. It returns to the origin of the last upgrade attempt, which
//! the operator keeps in `status.upgrade.history`, and it never raises the requested version. A second run therefore finds
//! that origin already requested, whether the operator has not seen the first run yet, is rolling back, or has finished.

mod refusal;
mod versions;
mod wait;

use druid_api::upgrade_settings::upgrade_settings;
use druid_api::{Etcd, Upgrade};
use druid_upgrade::etcd::version::{Minor, Version};
use druid_upgrade::etcd::version_selector::VersionSelector;
use druid_util::lines::Lines;
use kube_core::ResourceExt as _;
use serde::Serialize;
use serde_json::{Value, json};

pub use self::refusal::VersionRefusal;
use self::versions::requested_minor;
pub(super) use self::versions::{ReportedVersions, missing_image};
pub use self::wait::{VersionProgress, VersionWait};
use super::change::{ChangeResult, annotate_settings, annotated_settings};
use super::etcd_object::{is_halted, is_hibernated, is_paused, is_suspended, key, upgrade_status};
use super::stop::Stop;
use super::target::{Key, command, qualified_name};

/// The labels and annotations with which deployment tools mark their objects, and the tools' field managers. Flux comes
/// before Helm, because its releases have Helm's marks too.
const DEPLOYMENT_TOOLS: [(&str, &[&str]); 3] = [
    (
        "Argo CD",
        &[
            "argocd.argoproj.io/tracking-id",
            "argocd.argoproj.io/instance",
            "argocd-controller",
        ],
    ),
    (
        "Flux",
        &[
            "kustomize.toolkit.fluxcd.io/name",
            "helm.toolkit.fluxcd.io/name",
            "kustomize-controller",
            "helm-controller",
        ],
    ),
    ("Helm", &["meta.helm.sh/release-name", "helm"]),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VersionCommand {
    Start(VersionSelector),
    /// Without a version, returns to the minor version before the last upgrade attempt.
    Rollback(Option<VersionSelector>),
}

/// The planned result of a [`VersionCommand`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct VersionChange {
    pub namespace: String,
    pub name: String,
    pub outcome: ChangeResult,
    pub dry_run: bool,
    /// The value of `spec.upgrade.version`. `None` if another setting has already rolled the Etcd back.
    pub version: Option<Minor>,
    pub target_version: Version,
    /// The version that the members leave, followed by the version after each step.
    pub path: Vec<Version>,
    pub warnings: Vec<String>,
    #[serde(skip)]
    command: VersionCommand,
}

impl VersionCommand {
    pub fn plan(self, etcd: &Etcd, dry_run: bool) -> Result<VersionChange, VersionRefusal> {
        let versions = ReportedVersions::from_etcd(etcd)?;
        let version = match self {
            Self::Start(request) => Some(upgrade_to(&versions, request)?),
            Self::Rollback(Some(request)) => Some(roll_back_to(&versions, request)?),
            Self::Rollback(None) => undo_last_upgrade(&versions)?,
        };
        let target_version = match version {
            Some(minor) => versions.select(VersionSelector::Minor(minor))?,
            None => versions.target,
        };

        let (namespace, name) = key(etcd);
        let mut change = VersionChange {
            namespace,
            name,
            outcome: if version == versions.field {
                ChangeResult::Unchanged
            } else {
                ChangeResult::Changed
            },
            dry_run,
            version,
            target_version,
            path: versions.path_to(target_version)?,
            warnings: Vec::new(),
            command: self,
        };
        change.warnings = change.collect_warnings(etcd);
        Ok(change)
    }
}

fn upgrade_to(
    versions: &ReportedVersions,
    request: VersionSelector,
) -> Result<Minor, VersionRefusal> {
    let selected = versions.select(request)?;
    let running = versions.highest_running();
    if selected < running {
        return Err(VersionRefusal::EarlierVersion { selected, running });
    }
    Ok(selected.minor)
}

fn roll_back_to(
    versions: &ReportedVersions,
    request: VersionSelector,
) -> Result<Minor, VersionRefusal> {
    let running = versions.lowest_running();
    if let VersionSelector::Patch(patch) = request
        && patch.minor == running.minor
        && patch < running
    {
        return Err(VersionRefusal::PatchRollback {
            from: running,
            to: patch,
        });
    }

    let selected = versions.select(request)?;
    // The field selects the latest patch. That is acceptable only if it withdraws a later minor version, or is set already.
    let is_withdrawal = versions.requested() > selected.minor;
    let is_patch_acceptable = is_withdrawal || versions.field == Some(selected.minor);
    if selected.minor > running.minor || selected > running && !is_patch_acceptable {
        return Err(VersionRefusal::LaterVersion { selected, running });
    }
    Ok(selected.minor)
}

/// Returns the value for the field, which is its present value if there is nothing left to undo.
fn undo_last_upgrade(versions: &ReportedVersions) -> Result<Option<Minor>, VersionRefusal> {
    let Some(origin) = versions.upgrade_origin() else {
        let is_rolling_back = versions.requested() < versions.highest_running().minor;
        return if versions.was_rolled_back || is_rolling_back {
            Ok(versions.field)
        } else {
            Err(VersionRefusal::NoUpgrade)
        };
    };

    if versions.requested() > origin.minor || versions.lacks_requested_image() {
        // The field selects the latest patch, and a rollback must not upgrade the members to it unasked.
        let selected = versions.select(VersionSelector::Minor(origin.minor))?;
        if selected > origin && versions.highest_running().minor == origin.minor {
            return Err(VersionRefusal::PatchNotKept { origin, selected });
        }
        return Ok(Some(origin.minor));
    }

    // A rollback from a later minor version can also have a later patch version than the origin as its target.
    let minors = [
        versions.requested(),
        versions.target.minor,
        versions.highest_running().minor,
    ];
    let stays_in_minor = minors.iter().all(|minor| *minor == origin.minor);
    if stays_in_minor && versions.target > origin {
        return Err(VersionRefusal::PatchRollback {
            from: versions.target,
            to: origin,
        });
    }
    Ok(versions.field)
}

impl VersionChange {
    pub fn key(&self) -> Key {
        (self.namespace.clone(), self.name.clone())
    }

    /// Returns the merge patches to try in turn, until [`Self::is_kept`]. etcd-druid's CRD prunes `spec.upgrade`, and an
    /// annotation replaces it there.
    pub fn patches(&self, etcd: &Etcd) -> Vec<Value> {
        let mut patches = vec![json!({ "spec": { "upgrade": { "version": self.version } } })];
        if let Ok(settings) = annotated_settings(etcd) {
            patches.push(annotate_settings(&Upgrade {
                version: self.version.map(String::from),
                ..settings
            }));
        }
        patches
    }

    pub fn is_kept(&self, etcd: &Etcd) -> bool {
        requested_minor(etcd) == self.version
    }

    /// Returns the command that waits for this change again. It changes nothing while the field keeps its value.
    pub fn wait_command(&self) -> String {
        let subcommand = match self.command {
            VersionCommand::Start(_) => "upgrade start",
            VersionCommand::Rollback(_) => "upgrade rollback",
        };
        let start = command(subcommand, &self.key());
        match self.version {
            Some(minor) => format!("{start} --to {minor} --wait"),
            None => format!("{start} --wait"),
        }
    }

    pub fn text(&self) -> Lines {
        let etcd = qualified_name(&self.key());
        let mut text = Lines::default();
        text.add(format_args!("Etcd {etcd}: {}", describe_path(&self.path)));

        text.add(match (self.version, self.outcome, self.dry_run) {
            (Some(minor), ChangeResult::Changed, true) => {
                format!("spec.upgrade.version would be set to \"{minor}\" (dry run)")
            }
            (Some(minor), ChangeResult::Changed, false) => {
                format!("spec.upgrade.version is set to \"{minor}\"")
            }
            (Some(minor), ChangeResult::Unchanged | ChangeResult::Failed, _) => {
                format!("spec.upgrade.version is already \"{minor}\"; nothing was changed")
            }
            (None, _, _) => "nothing was changed".to_owned(),
        });

        let is_repeated_rollback = self.command == VersionCommand::Rollback(None)
            && self.outcome == ChangeResult::Unchanged;
        if is_repeated_rollback {
            text.add("The last upgrade request is already rolled back or withdrawn. To go to an earlier version, pass --to.");
        }
        text
    }

    /// Returns the cause, and then the commands that resume the change, each on its own line for copying.
    pub fn explain_stop(&self, stop: &Stop) -> Lines {
        let key = self.key();
        let remedy = stop.remedy(&key);

        let mut text = Lines::default();
        text.add(format_args!("error: {stop}"));
        // Without a command for the remedy, the only command that follows is the wait.
        let then_wait = if remedy.command.is_some() {
            ""
        } else {
            ". Then wait again"
        };
        text.add(format_args!(
            "Etcd {} has not reached etcd {}. To continue, {}{then_wait}:",
            qualified_name(&key),
            self.target_version,
            remedy.instruction
        ));
        for command in remedy.command.into_iter().chain([self.wait_command()]) {
            text.add(format_args!("  {command}"));
        }
        text
    }

    fn collect_warnings(&self, etcd: &Etcd) -> Vec<String> {
        let mut warnings = Vec::new();
        if self.outcome == ChangeResult::Changed {
            warnings.extend(self.deployment_tool_warning(etcd));
            warnings.extend(rollout_warning(etcd));
        }
        warnings.extend(self.later_patch_warning());

        let key = self.key();
        // A rollback starts a new attempt, which ends the halt.
        if matches!(self.command, VersionCommand::Start(_)) && is_halted(etcd) {
            warnings.push(format!(
                "the last attempt is halted; to see why: {}",
                command("upgrade status", &key)
            ));
        }
        if self.path.len() > 1 {
            let stops = self.foreseeable_stops(etcd);
            warnings.extend(stops.iter().map(|stop| stop.with_remedy(&key)));
        }
        warnings
    }

    /// The owner of the field is no evidence, because the first patch takes the field over while Git still sets it.
    fn deployment_tool_warning(&self, etcd: &Etcd) -> Option<String> {
        let (tool, _) = DEPLOYMENT_TOOLS
            .iter()
            .find(|(_, marks)| marks.iter().any(|mark| has_mark(etcd, mark)))?;
        Some(format!(
            "{tool} manages this Etcd and can revert spec.upgrade.version; set the field to \"{}\" in Git too",
            self.version?
        ))
    }

    fn later_patch_warning(&self) -> Option<String> {
        let first = *self.path.first()?;
        let is_rollback = matches!(self.command, VersionCommand::Rollback(_));
        if !is_rollback || self.target_version <= first {
            return None;
        }
        Some(format!(
            "spec.upgrade.version selects the latest patch version, {}; to stay on {first}, set spec.etcd.image to an \
             image of that version",
            self.target_version
        ))
    }

    /// Returns the settings that will stop the change.
    fn foreseeable_stops(&self, etcd: &Etcd) -> Vec<Stop> {
        let mut stops = Vec::new();
        if is_suspended(etcd) {
            stops.push(Stop::Suspended);
        }
        if is_hibernated(etcd) {
            stops.push(Stop::Hibernated);
        }
        if is_paused(etcd) {
            stops.push(Stop::Paused);
        }

        // A rollback ignores the hold.
        let is_upgrade = matches!(self.command, VersionCommand::Start(_));
        if is_upgrade && upgrade_settings(etcd).hold_last == Some(true) {
            stops.push(Stop::Held);
        }
        stops
    }
}

/// Describes a path that starts with the present version.
pub(super) fn describe_path(path: &[Version]) -> String {
    let versions: Vec<_> = path.iter().map(Version::to_string).collect();
    let direction = match path {
        [first, .., last] if last < first => "rollback",
        [_, _, ..] => "upgrade",
        [_] | [] => "stays on etcd",
    };
    format!("{direction} {}", versions.join(" -> "))
}

fn has_mark(etcd: &Etcd, mark: &str) -> bool {
    let mut managers = etcd.managed_fields().iter();
    etcd.labels().contains_key(mark)
        || etcd.annotations().contains_key(mark)
        || managers.any(|entry| entry.manager.as_deref() == Some(mark))
}

/// A rollout schedules only the Etcds that select no version themselves.
fn rollout_warning(etcd: &Etcd) -> Option<String> {
    let pending = upgrade_status(etcd)?.pending_version.as_ref()?;
    Some(format!(
        "with spec.upgrade.version, the Etcd no longer waits for its wave and window in the rollout of etcd {pending}"
    ))
}
