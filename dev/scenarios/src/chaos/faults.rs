//! The fault lane: injects one fault at a time and undoes it before the next.

mod node;

use std::collections::VecDeque;
use std::error::Error;
use std::net::IpAddr;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use nix::unistd::Pid;
use serde_json::{Value, json};
use testbed::cluster::processes;
use testbed::relay::Mode;

use super::RunLog;
use super::environment::{Environment, MEMBERS};
use super::fault_admission::admit;
use super::observed::{ETCD, Member, ObservedObjects};
use super::plan::{Change, Fault, NodeFault, Plan, Turn};
use super::replacement::Replacement;
use super::verdict::FaultResult;
use node::DisruptedNode;
use xtask::command::output;

/// How long a fault may be postponed, or its target be missing, before the fault is skipped.
const TIMEOUT: Duration = Duration::from_secs(90);
const API_SERVER: &str = "kube-apiserver";

/// How to undo an ongoing fault.
#[derive(Debug)]
enum Undo {
    /// Send SIGCONT.
    Resume(Vec<Pid>),
    /// Remove the blackhole routes to these addresses from the processes' network namespaces.
    Connect(Vec<(Pid, IpAddr)>),
    StartApiServer,
    ResumeApiServer,
    /// Make the object store available again.
    Store,
    /// Reset the operator's clock.
    Clock,
    /// Free the disk space.
    DiskSpace,
    Node(Box<DisruptedNode>),
    /// Send this patch for the Etcd.
    Revert(Value),
}

#[derive(Debug)]
enum State {
    Resting(Instant),
    Waiting(Fault, Instant),
    Lasting(Undo, Instant),
}

pub(super) struct Faults {
    turns: VecDeque<Turn<Fault>>,
    state: State,
    pub(super) replacement: Replacement,
    /// Every fault that was injected or skipped.
    pub(super) seen: Vec<FaultResult>,
}

type InjectionError = Box<dyn Error>;

impl Faults {
    pub(super) fn new(plan: &Plan) -> Self {
        let turns: VecDeque<_> = plan.faults.iter().copied().collect();
        let rest = turns.front().map_or(0, |it| it.rest);
        Self {
            turns,
            state: State::Resting(Instant::now() + Duration::from_secs(rest.into())),
            replacement: Replacement::default(),
            seen: Vec::new(),
        }
    }

    /// Returns whether the current fault makes the API server unavailable.
    pub(super) fn hides_api_server(&self) -> bool {
        matches!(
            self.state,
            State::Lasting(Undo::StartApiServer | Undo::ResumeApiServer, _)
        )
    }

    /// Returns whether the Etcd has a change that will be reverted. The revert would also undo other changes.
    pub(super) fn awaits_revert(&self) -> bool {
        matches!(self.state, State::Lasting(Undo::Revert(_), _))
    }

    /// Advances the lane if its next step is due.
    pub(super) fn go_on(
        &mut self,
        environment: &mut Environment,
        seen: &ObservedObjects,
        log: &mut RunLog,
    ) -> Result<(), Box<dyn Error>> {
        let now = Instant::now();
        match &self.state {
            State::Resting(until) if *until <= now => match self.turns.pop_front() {
                Some(turn) => self.state = State::Waiting(turn.what, now),
                None => self.rest(),
            },
            State::Waiting(fault, since) => {
                let (fault, since) = (*fault, *since);
                let injected = self
                    .check(fault, seen)
                    .and_then(|()| inject(fault, environment, seen));
                match injected {
                    Ok(undo) => self.begin(fault, undo, seen, log),
                    Err(why) if since.elapsed() > TIMEOUT => self.skip(fault, &why, log),
                    Err(_) => {}
                }
            }
            State::Lasting(_, until) if *until <= now => self.end(environment, log)?,
            State::Resting(_) | State::Lasting(..) => {}
        }
        Ok(())
    }

    /// Fails if the fault must be postponed.
    fn check(&self, fault: Fault, seen: &ObservedObjects) -> Result<(), InjectionError> {
        if !fault.destroys() {
            return Ok(());
        }
        if let Some(why) = self.replacement.missing() {
            return Err(why.into());
        }
        Ok(admit(
            fault,
            usize::try_from(seen.replicas())?,
            &seen.health(),
        )?)
    }

    fn begin(
        &mut self,
        fault: Fault,
        undo: Option<Undo>,
        seen: &ObservedObjects,
        log: &mut RunLog,
    ) {
        log.say(&format!("fault: {}", named(fault, seen)));
        self.note(fault, None);
        if let Fault::Node {
            member,
            fault: NodeFault::Lose,
            ..
        } = fault
            && let Some(member) = seen.member(member)
        {
            self.replacement.request(member);
        }
        let seconds = Duration::from_secs(fault.seconds().unwrap_or(0).into());
        match undo {
            Some(undo) => self.state = State::Lasting(undo, Instant::now() + seconds),
            None => self.rest(),
        }
    }

    fn skip(&mut self, fault: Fault, why: &dyn std::fmt::Display, log: &mut RunLog) {
        log.say(&format!("skipped: {fault}: {why}"));
        self.note(fault, Some(why.to_string()));
        self.rest();
    }

    fn note(&mut self, fault: Fault, skipped: Option<String>) {
        self.seen.push(FaultResult { fault, skipped });
    }

    /// Undoes the ongoing fault, if any.
    pub(super) fn end(
        &mut self,
        environment: &mut Environment,
        log: &mut RunLog,
    ) -> Result<(), Box<dyn Error>> {
        if let State::Lasting(undo, _) = &mut self.state {
            heal(undo, environment, log)?;
            log.say("  fault cleared");
        }
        self.rest();
        Ok(())
    }

    fn rest(&mut self) {
        // Once the plan is exhausted, the lane only idles.
        let rest = self.turns.front().map_or(60, |it| it.rest);
        self.state = State::Resting(Instant::now() + Duration::from_secs(rest.into()));
    }
}

/// Describes a fault, including the pod that its member number currently selects.
fn named(fault: Fault, seen: &ObservedObjects) -> String {
    let ordinal = |number: u32| number % seen.replicas().max(1);
    match fault.member() {
        Some(number) => format!("{fault} ({number} is {ETCD}-{})", ordinal(number)),
        None => fault.to_string(),
    }
}

/// Finds a pod's processes by binary name and, optionally, first argument.
fn running(uid: &str, program: &str, argument: Option<&str>) -> Result<Vec<Pid>, InjectionError> {
    let its: Vec<_> = processes::of_pod(uid, program)
        .into_iter()
        .filter(|it| argument.is_none_or(|argument| processes::runs(*it, argument)))
        .collect();
    if its.is_empty() {
        return Err("the process is not running".into());
    }
    Ok(its)
}

fn signal(all: &[Pid], signal: Signal) {
    for process in all {
        processes::signal(*process, signal);
    }
}

/// Kills a pod's processes, which leaves nothing to undo.
fn kill(uid: &str, program: &str, argument: Option<&str>) -> Result<Option<Undo>, InjectionError> {
    signal(&running(uid, program, argument)?, Signal::SIGKILL);
    Ok(None)
}

/// Injects a fault. Returns how to undo it unless it is instantaneous.
fn inject(
    fault: Fault,
    environment: &Environment,
    seen: &ObservedObjects,
) -> Result<Option<Undo>, InjectionError> {
    let member = |number: u32| {
        let member = seen.member(number);
        member.ok_or_else(|| InjectionError::from("the member has no pod"))
    };
    let undo = match fault {
        Fault::KillMember { member: number } => kill(&member(number)?.uid, "etcd", None)?,
        Fault::HangMember { member: number, .. } => {
            let etcd = running(&member(number)?.uid, "etcd", None)?;
            signal(&etcd, Signal::SIGSTOP);
            Some(Undo::Resume(etcd))
        }
        Fault::KillStarter { member: number } => {
            kill(&member(number)?.uid, "druid", Some("start-etcd"))?
        }
        Fault::KillSidecar { member: number } => {
            kill(&member(number)?.uid, "druid", Some("server"))?
        }
        Fault::DeletePod { member: number } => {
            let pod = member(number)?.name();
            environment.kubectl(&["delete", "pod", &pod, "--wait=false"])?;
            None
        }
        Fault::LoseVolume { member: number } => {
            let pod = member(number)?.name();
            let claim = format!("{ETCD}-{pod}");
            environment.kubectl(&["delete", "pvc", &claim, "--wait=false"])?;
            let delete = ["delete", "pod", &pod, "--grace-period=1", "--wait=false"];
            environment.kubectl(&delete)?;
            None
        }
        Fault::Isolate { member: number, .. } => {
            let it = member(number)?;
            let others = seen.members().into_iter();
            let others = others.filter(|other| other.ordinal != it.ordinal);
            Some(Undo::Connect(part(&it, &others.collect::<Vec<_>>())?))
        }
        Fault::Part { member: number, .. } => {
            let it = member(number)?;
            let other = member(number + 1)?;
            Some(Undo::Connect(part(&it, &[other])?))
        }
        Fault::Node {
            member: number,
            fault,
            seconds,
        } => {
            let worker = environment.node_of(&member(number)?)?;
            Some(Undo::Node(Box::new(DisruptedNode::disrupt(
                worker, fault, seconds,
            )?)))
        }
        Fault::KillOperator
        | Fault::Revert { .. }
        | Fault::SkewOperator { .. }
        | Fault::RestartApiServer { .. }
        | Fault::HangApiServer { .. }
        | Fault::StoreBusy { .. }
        | Fault::StoreMute { .. }
        | Fault::FullDisk { .. } => return inject_global(fault, environment, seen),
    };
    Ok(undo)
}

/// Injects a fault that does not target a single member.
fn inject_global(
    fault: Fault,
    environment: &Environment,
    seen: &ObservedObjects,
) -> Result<Option<Undo>, InjectionError> {
    use rustix::process::Signal as Whole;
    let undo = match fault {
        Fault::KillOperator => {
            let all = seen.operators();
            let uid = all.first().ok_or("the operator has no pod")?;
            kill(uid, "druid", Some("operator"))?
        }
        Fault::SkewOperator { by, .. } => {
            environment.set_clock(by)?;
            Some(Undo::Clock)
        }
        Fault::RestartApiServer { .. } => {
            environment.node.signal(API_SERVER, Whole::KILL)?;
            Some(Undo::StartApiServer)
        }
        Fault::HangApiServer { .. } => {
            environment.node.signal(API_SERVER, Whole::STOP)?;
            Some(Undo::ResumeApiServer)
        }
        Fault::StoreBusy { .. } => {
            environment.store.set_mode(Mode::Busy);
            Some(Undo::Store)
        }
        Fault::StoreMute { .. } => {
            environment.store.set_mode(Mode::Mute);
            Some(Undo::Store)
        }
        Fault::FullDisk { .. } => {
            environment.fill_volumes()?;
            Some(Undo::DiskSpace)
        }
        Fault::Revert { change, .. } => {
            // The last observation may predate the latest upgrade request.
            let [change, revert] = patches(change, &environment.observe()?);
            environment.patch(&change)?;
            Some(Undo::Revert(revert))
        }
        Fault::KillMember { .. }
        | Fault::HangMember { .. }
        | Fault::KillStarter { .. }
        | Fault::KillSidecar { .. }
        | Fault::DeletePod { .. }
        | Fault::LoseVolume { .. }
        | Fault::Isolate { .. }
        | Fault::Node { .. }
        | Fault::Part { .. } => None,
    };
    Ok(undo)
}

/// Returns the patches that apply and revert a change.
fn patches(change: Change, seen: &ObservedObjects) -> [Value; 2] {
    let specs = match change {
        Change::Version => {
            let enabled = seen.etcd["spec"]["upgrade"]["enabled"] == true;
            [!enabled, enabled].map(|it| json!({ "upgrade": { "enabled": it } }))
        }
        Change::Replicas => [MEMBERS + 2, MEMBERS].map(|it| json!({ "replicas": it })),
        Change::Resources => [json!({ "requests": { "cpu": "1000" } }), Value::Null]
            .map(|it| json!({ "etcd": { "resources": it } })),
    };
    specs.map(|spec| json!({ "spec": spec }))
}

/// Drops a pod's traffic to `others`. Adds either all routes or none.
fn part(it: &Member, others: &[Member]) -> Result<Vec<(Pid, IpAddr)>, InjectionError> {
    // The pause process keeps the pod's network namespace alive across container restarts.
    let pause_pid = *running(&it.uid, "pause", None)?.first().ok_or("no pod")?;
    let addresses = others.iter().map(|other| other.ip);
    let addresses: Option<Vec<_>> = addresses.collect();
    let addresses = addresses.ok_or("a peer has no IP address")?;
    for (created, ip) in addresses.iter().enumerate() {
        if let Err(why) = route(pause_pid, "add", *ip) {
            for ip in &addresses[..created] {
                route(pause_pid, "del", *ip)?;
            }
            return Err(why);
        }
    }
    Ok(addresses.into_iter().map(|ip| (pause_pid, ip)).collect())
}

fn route(pause_pid: Pid, verb: &str, ip: IpAddr) -> Result<(), InjectionError> {
    let mut command = Command::new("nsenter");
    command.args([
        &format!("--target={pause_pid}"),
        "--net",
        "--",
        "ip",
        "route",
    ]);
    command.args([verb, "blackhole", &format!("{ip}/32")]);
    output(command.stdin(Stdio::null()))?;
    Ok(())
}

fn heal(
    undo: &mut Undo,
    environment: &mut Environment,
    log: &mut RunLog,
) -> Result<(), Box<dyn Error>> {
    match undo {
        Undo::Resume(all) => signal(all, Signal::SIGCONT),
        Undo::Connect(all) => {
            for (pause_pid, ip) in all {
                let healed = route(*pause_pid, "del", *ip);
                // The pod may have been replaced, along with its network namespace.
                if processes::is_there(*pause_pid) {
                    healed?;
                }
            }
        }
        Undo::StartApiServer => environment.node.start_again(API_SERVER)?,
        Undo::ResumeApiServer => environment
            .node
            .signal(API_SERVER, rustix::process::Signal::CONT)?,
        Undo::Store => environment.store.set_mode(Mode::Up),
        Undo::Clock => environment.set_clock(0)?,
        Undo::DiskSpace => environment.free_volumes()?,
        Undo::Node(node) => node.heal(log)?,
        Undo::Revert(patch) => revert(patch, environment)?,
    }
    Ok(())
}

/// Retries, as a deployment tool does. The API server accepts the revert of a scale-out only after it has stalled.
fn revert(patch: &Value, environment: &Environment) -> Result<(), Box<dyn Error>> {
    let start = Instant::now();
    loop {
        match environment.patch(patch) {
            Err(_) if start.elapsed() < TIMEOUT => std::thread::sleep(Duration::from_secs(3)),
            result => return result,
        }
    }
}
