//! The upgrade engine: observe, decide, persist the record, act. All decisions come from [`decide`], so the operator
//! and the rehearsal behave identically.
//!
//! An observation can be stale. Before a disruptive action, the engine therefore observes again, and acts only if that
//! leads to the same step. A restart names the observed process, and fails on any other.

use druid_common::clock;
use druid_upgrade::etcd::cluster::{Answered, ClusterState, Observation};
use druid_upgrade::{Act, Decision, DesiredState, Needs, Record, Step, decide, wal_replay};

/// Runs the members of a cluster and stores its record.
pub trait Platform {
    type Error;

    /// Observes the cluster and the named snapshot, including the additional reads in `needs`.
    async fn observe(&mut self, snapshot: &str, needs: &Needs) -> Result<Observation, Self::Error>;

    /// Writes the record to stable storage.
    async fn record(&mut self, record: &Record) -> Result<(), Self::Error>;

    /// Publishes the decision to the user.
    async fn report(&mut self, decision: &Decision, seen: &Observation) -> Result<(), Self::Error>;

    /// Ensures that the members have applied a write since their last membership change.
    async fn write_probe(&mut self, etcd: &ClusterState) -> Answered<()>;

    /// Executes an action. The same action can be requested more than once.
    async fn act(&mut self, act: &Act) -> Result<(), Self::Error>;
}

/// Runs one round and returns its step. A returned action has been executed. For [`Step::Observe`], the caller passes
/// the requested reads to the next round.
pub async fn round<P: Platform>(
    platform: &mut P,
    want: &DesiredState,
    record: &mut Record,
    needs: &Needs,
) -> Result<Step, P::Error> {
    let (mut decision, seen) = observe_and_decide(platform, want, record, needs).await?;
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
    // The first observation may be stale, so a disruptive action must be decided twice.
    if act.needs_live_observation() {
        let needs = record.needs_to_confirm(needs);
        let (confirmation, _) = observe_and_decide(platform, want, record, &needs).await?;
        if confirmation.step != decided {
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

/// Persists the new record before it returns, so that no action precedes its record.
async fn observe_and_decide<P: Platform>(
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
