//! The driver of every upgrade: observe, decide, record, act. It makes no choice of its own.

use druid_core::etcd::cluster::{Answered, ClusterState, Observation};
use druid_core::upgrade::{Act, Decision, DesiredState, Needs, Record, Step, decide, wal_replay};

use crate::clock;

/// What a cluster runs on, and where its record is kept.
pub(crate) trait Platform {
    /// Why it could not do what it was asked to.
    type Error;

    /// Observes the cluster, the snapshot of this name, and what the decision needs beyond that.
    async fn observe(&mut self, snapshot: &str, needs: &Needs) -> Result<Observation, Self::Error>;

    /// Puts the record on stable storage.
    async fn record(&mut self, record: &Record) -> Result<(), Self::Error>;

    /// Tells whoever watches.
    async fn report(&mut self, decision: &Decision, seen: &Observation) -> Result<(), Self::Error>;

    /// Makes sure that the members have applied a write since their last membership change.
    async fn write_probe(&mut self, etcd: &ClusterState) -> Answered<()>;

    /// Does what was decided.
    async fn act(&mut self, act: &Act) -> Result<(), Self::Error>;
}

/// One round. The step that comes back has been carried out if it was an act; an `Observe` is for the
/// next round to take.
pub(crate) async fn round<P: Platform>(
    platform: &mut P,
    want: &DesiredState,
    record: &mut Record,
    needs: &Needs,
) -> Result<Step, P::Error> {
    let (mut decision, seen) = consider(platform, want, record, needs).await?;
    if let Some(member) = wal_replay::member_to_probe(&decision, &seen)
        && let Answered::Unknown(why) = platform.write_probe(&seen.etcd).await
    {
        decision.step =
            wal_replay::after_failed_probe(member, &why, record, &want.limits, clock::now());
        platform.report(&decision, &seen).await?;
    }
    let decided = decision.step;
    let Step::Act(act) = &decided else {
        return Ok(decided);
    };
    if act.needs_live_observation() {
        let needs = record.needs_to_confirm(needs);
        let (again, _) = consider(platform, want, record, &needs).await?;
        if again.step != decided {
            return Ok(Step::Observe(Needs::Nothing));
        }
    }
    platform.act(act).await?;
    if let Some(after) = record.after_act(act) {
        platform.record(&after).await?;
        *record = after;
    }
    Ok(decided)
}

async fn consider<P: Platform>(
    platform: &mut P,
    want: &DesiredState,
    record: &mut Record,
    needs: &Needs,
) -> Result<(Decision, Observation), P::Error> {
    let seen = platform.observe(&record.snapshot_name(), needs).await?;
    let decision = decide(want, record, &seen, clock::now());
    if decision.record != *record {
        platform.record(&decision.record).await?;
        record.clone_from(&decision.record);
    }
    platform.report(&decision, &seen).await?;
    Ok((decision, seen))
}

#[cfg(test)]
mod tests;
