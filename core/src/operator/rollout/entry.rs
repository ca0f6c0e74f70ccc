//! What a rollout knows of one Etcd.

use jiff::{SignedDuration, Timestamp};
use kube_core::ResourceExt as _;

use super::policy::Policy;
use crate::api::upgrade_settings::upgrade_settings;
use crate::api::{Etcd, Time, UpgradeStatus, names};
use crate::etcd::version::Version;
use crate::upgrade::ShownPhase;

/// What the operator's configuration asks of Etcds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Target {
    /// The release that `controllers.etcd.etcdVersion` stands for.
    pub series: Option<Version>,
    /// The one that the feature gate stands for, if it is on.
    pub gate: Option<Version>,
    /// Whether a changed spec needs no approval.
    pub auto_reconcile: bool,
}

impl Target {
    /// The release that it asks of an Etcd. Nothing if the Etcd chooses its own: that one waits for no wave.
    pub fn of(&self, etcd: &Etcd) -> Option<Version> {
        let requested = upgrade_settings(etcd);
        match requested.enabled {
            _ if requested.version.is_some() || etcd.spec.etcd.image.is_some() => None,
            Some(false) => None,
            Some(true) => self.series.filter(|it| it.minor.minor > 4),
            None => self.series.or(self.gate),
        }
    }
}

/// An Etcd in a rollout.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The number of its wave.
    pub wave: usize,
    /// The earliest release among its members.
    pub runs: Option<Version>,
    /// How far it is.
    pub state: State,
}

/// How far an Etcd is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum State {
    /// No member has been touched.
    Pending,
    /// Members are being restarted.
    Rolling,
    /// It runs the release; since when, if that is known.
    Done(Option<Timestamp>),
    /// Something stands against it.
    Refused(String),
    /// Its upgrade has halted.
    Failed(String),
    /// It took no write for longer than the policy allows.
    WriteGap(SignedDuration),
    /// Nobody waits for it.
    Skipped(&'static str),
}

impl Entry {
    /// Reads an Etcd.
    pub fn of(etcd: &Etcd, policy: &Policy, target: Target) -> Self {
        let none = UpgradeStatus::default();
        let upgrade = etcd
            .status
            .as_ref()
            .and_then(|it| it.upgrade.as_ref())
            .unwrap_or(&none);
        let runs = upgrade
            .revisions
            .iter()
            .flatten()
            .filter_map(|it| it.version.parse().ok())
            .min();
        let state = match (target.of(etcd), skipped(etcd, upgrade)) {
            (None, _) => State::Skipped("the operator's configuration asks no later release of it"),
            (Some(_), Some(why)) => State::Skipped(why),
            (Some(wanted), None) => under_way(upgrade, policy).unwrap_or_else(|| {
                if runs >= Some(wanted) && upgrade.pending_version.is_none() {
                    State::Done(
                        upgrade
                            .finished_at
                            .as_ref()
                            .filter(|_| goes_up(upgrade))
                            .and_then(Time::at),
                    )
                } else {
                    refused(etcd, upgrade, target).map_or(State::Pending, State::Refused)
                }
            }),
        };
        Self {
            wave: policy.wave_of(etcd.labels()),
            runs,
            state,
        }
    }
}

fn goes_up(upgrade: &UpgradeStatus) -> bool {
    upgrade.direction.as_deref() == Some("Upgrade")
}

fn skipped(etcd: &Etcd, upgrade: &UpgradeStatus) -> Option<&'static str> {
    let annotated = |name| etcd.annotations().contains_key(name);
    let external = etcd
        .spec
        .externally_managed_member_addresses
        .as_ref()
        .is_some_and(|it| !it.is_empty());
    let reasons = [
        (
            etcd.metadata.deletion_timestamp.is_some(),
            "it is being deleted",
        ),
        (etcd.spec.replicas.0 == 0, "it is hibernated"),
        (
            external || annotated(names::DISABLE_RUNTIME_COMPONENTS),
            "somebody else runs its members",
        ),
        (
            annotated(names::SUSPEND_RECONCILE),
            "its reconciliation is suspended",
        ),
        (upgrade_settings(etcd).paused == Some(true), "it is paused"),
        (
            upgrade.reason.as_deref() == Some("HeldLast"),
            "its last member is held",
        ),
    ];
    reasons.into_iter().find_map(|(is, why)| is.then_some(why))
}

/// What its last upgrade has come to, unless that has touched nothing or has ended well.
fn under_way(upgrade: &UpgradeStatus, policy: &Policy) -> Option<State> {
    let phase = ShownPhase::read(upgrade.phase.as_deref()?).filter(|_| goes_up(upgrade))?;
    let gap = upgrade
        .longest_write_gap_milliseconds
        .map(SignedDuration::from_millis);
    if phase.is_halted() || phase == ShownPhase::PuttingBack {
        Some(State::Failed(upgrade.message.clone().unwrap_or_default()))
    } else if !upgrade.record.as_ref()?.touched {
        None
    } else if let Some((gap, _)) = gap
        .zip(policy.max_write_gap)
        .filter(|(gap, most)| gap > most)
    {
        Some(State::WriteGap(gap))
    } else {
        (phase != ShownPhase::Succeeded).then_some(State::Rolling)
    }
}

fn refused(etcd: &Etcd, upgrade: &UpgradeStatus, target: Target) -> Option<String> {
    let status = etcd.status.as_ref()?;
    if upgrade.phase.as_deref() == Some(ShownPhase::Refused.word()) {
        return upgrade.message.clone();
    }
    if let Some(failed) = status
        .last_operation
        .as_ref()
        .filter(|it| it.state == "Error")
    {
        return Some(failed.description.clone());
    }
    let approved =
        target.auto_reconcile || status.observed_generation? >= etcd.metadata.generation?;
    (!approved).then(|| {
        format!(
            "its spec is not approved: annotate it with {}=reconcile",
            names::OPERATION
        )
    })
}
