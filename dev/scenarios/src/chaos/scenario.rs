//! Scripted node failures. They share the environment, the load and the verdict with the random plans.

use std::error::Error;
use std::time::Instant;

use druid_api::names::CONFIRM_RECOVERY;
use serde::Serialize;
use serde_json::json;
use testbed::cluster::{Partition, Worker};
use testbed::image::RELEASES;

use super::disk_markers::DiskMarkers;
use super::observed::Member;
use super::plan::Roll;
use super::replacement;
use super::requests::task_with_config;
use super::run::{Run, STEP_TIMEOUT};

/// Declares that a node is off, so that Kubernetes deletes its pods without the kubelet's confirmation.
const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service=nodeshutdown:NoExecute";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Scenario {
    /// Drain each node in turn during an upgrade
    Drain,
    /// Power off the leader's node during an upgrade, until its pod is evicted
    PowerOff,
    /// Partition the leader's node from the other nodes, and then from everything until its pod is evicted
    Partition,
    /// Destroy the leader's node and volume, and replace the member
    LoseNode,
    /// Power off both followers' nodes, recover from the quorum loss, and power them on with their old data
    LoseQuorum,
}

impl Scenario {
    pub(super) fn play(self, run: &mut Run<'_>) -> Result<(), Box<dyn Error>> {
        match self {
            Self::Drain => drain(run),
            Self::PowerOff => power_off(run),
            Self::Partition => partition(run),
            Self::LoseNode => lose_node(run),
            Self::LoseQuorum => lose_quorum(run),
        }
    }
}

/// Each drain starts before the previous member is back, so only the disruption budget protects the quorum.
fn drain(run: &mut Run<'_>) -> Result<(), Box<dyn Error>> {
    // Without a hold, the upgrade would finish while the first drain waits for the budget.
    let hold = |hold: bool| json!({ "spec": { "upgrade": { "holdLast": hold } } });
    run.environment.patch(&hold(true))?;
    start_upgrade(run)?;
    let mut nodes = run.environment.node.workers().to_vec();
    while let Some(node) = nodes.pop() {
        require_unfinished_upgrade(run)?;
        if nodes.is_empty() {
            run.environment.patch(&hold(false))?;
        }
        let name = node.name();
        run.mark_fault(&format!("draining {name}"));
        let drained = node.clone();
        let drain =
            std::thread::spawn(move || drained.drain(STEP_TIMEOUT).map_err(|it| it.to_string()));
        run.wait_until(&format!("the drain of {name} has ended"), |_| {
            drain.is_finished()
        })?;
        drain.join().map_err(|_| "the drain panicked")??;
        node.uncordon()?;
        run.mark_fault(&format!("uncordoned {name}"));
    }
    Ok(())
}

fn power_off(run: &mut Run<'_>) -> Result<(), Box<dyn Error>> {
    start_upgrade(run)?;
    let (leader, node) = find_leader(run)?;
    require_unfinished_upgrade(run)?;
    run.mark_fault(&format!(
        "powering off {} with {}",
        node.name(),
        leader.name()
    ));
    let markers = DiskMarkers::write(&node)?;
    node.power_off()?;
    await_eviction(run, &leader)?;
    run.mark_fault("powering on");
    node.power_on()?;
    markers.require_power_loss()
}

/// Clients and the backup store reach the old leader at first, so it could serve stale reads or write backups.
fn partition(run: &mut Run<'_>) -> Result<(), Box<dyn Error>> {
    let (leader, node) = find_leader(run)?;
    run.mark_fault(&format!(
        "partitioning {} with {} from the other nodes",
        node.name(),
        leader.name()
    ));
    node.partition(Partition::Nodes)?;
    let since = Instant::now();
    let followers = others(run, &leader);
    run.wait_until("the other members accept writes", |run| {
        followers
            .iter()
            .all(|it| run.probe.accepts_writes(it.ordinal, since))
    })?;
    if run.probe.accepts_writes(leader.ordinal, since) {
        return Err("the partitioned leader acknowledged a write".into());
    }
    run.mark_fault("dropping all packets of the node");
    node.partition(Partition::All)?;
    await_eviction(run, &leader)?;
    run.mark_fault("healing the partition");
    Ok(node.heal()?)
}

fn lose_node(run: &mut Run<'_>) -> Result<(), Box<dyn Error>> {
    const TASK: &str = "replace";
    let (leader, node) = find_leader(run)?;
    run.mark_fault(&format!(
        "destroying {} with {}",
        node.name(),
        leader.name()
    ));
    node.lose()?;
    run.wait_until("the member's new pod is pinned to the lost node", |run| {
        run.seen
            .member(leader.ordinal)
            .is_some_and(|it| it.node.is_empty())
    })?;
    run.mark_fault("replacing the member, and adding an empty node");
    run.environment.apply(&[replacement::task(TASK, &leader)])?;
    node.power_on()?;
    run.wait_for_success(TASK)
}

/// The leader survives, because only its log is certain to contain every acknowledged write.
fn lose_quorum(run: &mut Run<'_>) -> Result<(), Box<dyn Error>> {
    const TASK: &str = "recover";
    let (leader, _) = find_leader(run)?;
    let followers = others(run, &leader);
    let nodes = followers.iter().map(|it| run.environment.node_of(it));
    let nodes = nodes.collect::<Result<Vec<_>, _>>()?;
    run.mark_fault(&format!(
        "powering off all nodes except {} with {}",
        leader.node,
        leader.name()
    ));
    nodes.iter().try_for_each(Worker::power_off)?;
    let since = Instant::now();
    taint(run, &nodes, OUT_OF_SERVICE)?;
    run.wait_until("the lost pods are deleted and no member is ready", |run| {
        let mut members = run.seen.members().into_iter();
        members.all(|it| !it.ready && followers.iter().all(|lost| lost.uid != it.uid))
    })?;

    // The task waits this long for the lost members before it continues without them.
    let config =
        json!({ "allowDataLoss": true, "scaleDownTimeout": "40s", "podReadyTimeout": "30s" });
    let mut task = task_with_config(TASK, &json!({ "recoverFromQuorumLoss": config }));
    task["metadata"]["annotations"] = json!({ CONFIRM_RECOVERY: "true" });
    run.result.cluster_ids_before_recovery = Some(run.probe.cluster_ids().len());
    run.environment.apply(&[task])?;
    run.wait_for_task_step(TASK, "the survivor accepts writes", |run| {
        run.probe.accepts_writes(leader.ordinal, since)
    })?;

    run.mark_fault("powering on both nodes");
    nodes.iter().try_for_each(Worker::power_on)?;
    taint(run, &nodes, &format!("{OUT_OF_SERVICE}-"))?;
    run.wait_for_success(TASK)
}

fn start_upgrade(run: &mut Run<'_>) -> Result<(), Box<dyn Error>> {
    let [_, new] = RELEASES;
    run.rolls.request(Roll::Upgrade);
    run.wait_until("the first member has the new image", |run| {
        run.seen.members().iter().any(|it| it.image.ends_with(new))
    })
}

fn require_unfinished_upgrade(run: &Run<'_>) -> Result<(), Box<dyn Error>> {
    if run.rolls.done.is_empty() {
        return Ok(());
    }
    Err("the upgrade finished before the fault".into())
}

fn find_leader(run: &mut Run<'_>) -> Result<(Member, Worker), Box<dyn Error>> {
    let leader = run.wait_for("the leader is known", |run| run.seen.leader())?;
    let node = run.environment.node_of(&leader)?;
    Ok((leader, node))
}

fn others(run: &Run<'_>, member: &Member) -> Vec<Member> {
    run.seen
        .members()
        .into_iter()
        .filter(|it| it.ordinal != member.ordinal)
        .collect()
}

fn await_eviction(run: &mut Run<'_>, member: &Member) -> Result<(), Box<dyn Error>> {
    run.wait_until(&format!("{} is evicted", member.name()), |run| {
        run.seen
            .member(member.ordinal)
            .is_none_or(|it| it.terminating || it.uid != member.uid)
    })
}

fn taint(run: &Run<'_>, nodes: &[Worker], taint: &str) -> Result<(), Box<dyn Error>> {
    for node in nodes {
        run.environment
            .kubectl(&["taint", "node", node.name(), taint])?;
    }
    Ok(())
}
