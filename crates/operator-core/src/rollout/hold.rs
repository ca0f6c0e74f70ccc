//! Why a rollout starts no further upgrade, and the remedy.

use druid_api::names::EXCLUDE_FROM_ROLLOUT;
use jiff::Timestamp;
use thiserror::Error;

/// Why no further upgrade starts. Each `cause` names an Etcd and its problem.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Hold {
    #[error(
        "stopped: {count} failed or refused ({cause}); fix each Etcd and acknowledge its halt, if any, or annotate \
         it with {EXCLUDE_FROM_ROLLOUT} to continue without it"
    )]
    Failures { count: usize, cause: String },
    #[error(
        "stopped: {cause}; raise rollout.stop.writeGap, or annotate the Etcd with {EXCLUDE_FROM_ROLLOUT} to \
         continue without it"
    )]
    WriteGap { cause: String },
    #[error(
        "stopped: {cause}; remove the setting that rolled the Etcd back to retry its upgrade, or annotate it with \
         {EXCLUDE_FROM_ROLLOUT} to continue without it"
    )]
    RolledBack { cause: String },
    #[error(
        "stopped: {cause}; resume or fix the Etcd (see `kubectl druid doctor`), or annotate it with {EXCLUDE_FROM_ROLLOUT} \
         to continue without it"
    )]
    Unhealthy { cause: String },
    #[error(
        "stopped: no Etcd of wave {wave} has been upgraded and has soaked ({cause}); resume or fix an Etcd of that \
         wave, label another Etcd for it, or annotate all of its Etcds with {EXCLUDE_FROM_ROLLOUT} to skip it"
    )]
    NoEvidence { wave: String, cause: String },
    #[error(
        "stopped: all Etcds of wave {wave} were deleted or relabeled during the rollout; label another Etcd for \
         that wave, or remove the wave from rollout.waves"
    )]
    WaveEmptied { wave: String },
    #[error("the pause between waves ends at {until:.0}, after the soak time of {etcd}")]
    Pause { until: Timestamp, etcd: String },
    #[error("the next window opens at {0:.0}")]
    Window(Timestamp),
}

impl Hold {
    /// Returns the stable, machine-readable code.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Failures { .. } => "StoppedByFailures",
            Self::WriteGap { .. } => "StoppedByWriteGap",
            Self::RolledBack { .. } => "StoppedByRollback",
            Self::Unhealthy { .. } => "StoppedByUnhealthyEtcd",
            Self::NoEvidence { .. } => "StoppedByUnprovenWave",
            Self::WaveEmptied { .. } => "StoppedByEmptiedWave",
            Self::Pause { .. } => "PauseBetweenWaves",
            Self::Window(_) => "OutsideWindow",
        }
    }

    /// When the hold ends, if time alone ends it.
    pub fn ends(&self) -> Option<Timestamp> {
        match self {
            Self::Failures { .. }
            | Self::WriteGap { .. }
            | Self::RolledBack { .. }
            | Self::Unhealthy { .. }
            | Self::NoEvidence { .. }
            | Self::WaveEmptied { .. } => None,
            Self::Pause { until, .. } | Self::Window(until) => Some(*until),
        }
    }
}
