//! Simulates the pods of an Etcd as local processes, without Kubernetes, and applies each [`Step`] to them.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::Child;
use std::time::{Duration, Instant};

use druid_backup_core::names::Name;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};

use super::plan::{Life, Step};
use super::writer::{Writer, ask, keys};
use crate::sidecar::leases::Leases;
use test_support::sidecar::{Pod, Pods, get, is_alive};

/// The poll interval.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The timeout for the cluster to become healthy.
const TIMEOUT: Duration = Duration::from_mins(4);
/// The termination grace period of a pod.
const GRACE: Duration = Duration::from_secs(3);

pub(crate) struct TestCluster {
    pub(super) pods: Pods,
    pub(super) leases: Leases,
    pub(super) writer: Writer,
    pub(super) size: usize,
    pub(super) stored: bool,
    /// Whether each pod should be running.
    pub(super) on: [bool; 3],
    hangs: [bool; 3],
    /// Whether each volume is intact.
    pub(super) intact: [bool; 3],
    /// How many recoveries there were.
    pub(super) tasks: usize,
}

fn flags(member: &Pod, store: Option<&str>) -> Vec<String> {
    let mut flags = vec![
        "--enable-member-lease-renewal=true".to_owned(),
        "--k8s-heartbeat-duration=1s".to_owned(),
    ];
    if let Some(store) = store {
        let home = member.home.display();
        flags.extend([
            "--storage-provider=Local".to_owned(),
            format!("--store-container={store}"),
            "--store-prefix=etcd-main".to_owned(),
            format!("--snapstore-temp-directory={home}/data/temp"),
            format!("--restoration-temp-snapshots-dir={home}/data/temp"),
            "--delta-snapshot-period=2s".to_owned(),
            "--garbage-collection-policy=LimitBased".to_owned(),
            "--max-backups=2".to_owned(),
            "--garbage-collection-period=2s".to_owned(),
        ]);
    }
    flags
}

impl TestCluster {
    /// Runs the steps, and returns the number of acknowledged writes.
    pub(crate) fn live(life: &Life) -> Result<u64, String> {
        let mut cluster = Self::new(life);
        let done = cluster.all(&life.steps);
        let said = done.map_err(|why| format!("{why}\n{}", cluster.said()));
        if said.is_err() {
            cluster.pods.dir.disable_cleanup(true);
        }
        said?;
        let count = cluster.writer.acknowledged().count;
        Ok(count)
    }

    fn new(life: &Life) -> Self {
        let mut pods = Pods::new(life.release, 3);
        let store = pods.dir.path().join("bkp");
        let leases = Leases::new(&["a-0", "a-1", "a-2"]);
        let kubeconfig = leases.kubeconfig(pods.dir.path());
        let shared = store.display().to_string();
        for member in &mut pods.members {
            member.kubeconfig = Some(kubeconfig.clone());
            leases.add_pod(member);
            member.server_args = flags(member, life.stored.then_some(&shared));
        }
        let ports = pods.members.iter().map(|it| it.client).collect();
        let mut cluster = Self {
            pods,
            leases,
            writer: Writer::start(ports),
            size: life.size,
            stored: life.stored,
            on: [false; 3],
            hangs: [false; 3],
            intact: [true; 3],
            tasks: 0,
        };
        cluster.mount();
        cluster.each(Self::start);
        cluster
    }

    fn all(&mut self, steps: &[Step]) -> Result<(), String> {
        // No faults are injected until the cluster has bootstrapped.
        self.check()?;
        for (at, step) in steps.iter().enumerate() {
            let done = self.take(*step);
            done.map_err(|why| format!("{why} at step {at}, {step:?}"))?;
            // Allow some writes, if any member is serving.
            self.pass(3);
        }
        self.check().map_err(|why| format!("{why} at the end"))?;
        self.restored()
            .map_err(|why| format!("{why} in the backup"))
    }

    fn take(&mut self, step: Step) -> Result<(), String> {
        let of = |member: usize| member % self.size;
        match step {
            Step::Kill(member) => self.kill(of(member)),
            Step::Stop(member) => self.stop(of(member)),
            Step::Start(member) => self.start(of(member)),
            Step::KillEtcd(member) => end(&mut self.pods.members[of(member)].etcd),
            Step::KillSidecar(member) => end(&mut self.pods.members[of(member)].server),
            Step::Hang(member) => self.hang(of(member), true),
            Step::Lose(member) => return self.lose(of(member)),
            Step::Full => self.snapshot("/snapshot/full"),
            Step::Delta => self.snapshot("/snapshot/delta"),
            Step::Store(there) => self.store(there),
            Step::Api(there) => self.leases.go_away(!there),
            Step::Hibernate => {
                (0..self.size).rev().for_each(|it| self.stop(it));
                self.each(Self::start);
            }
            Step::Scale(late) if self.size == 1 => return self.grow(late),
            Step::Scale(_) => return self.shrink(),
            Step::Recover(survivor) => return self.recover(of(survivor)),
            Step::Pass(tenths) => self.pass(tenths),
            Step::Check => return self.check(),
        }
        Ok(())
    }

    fn pass(&mut self, tenths: u8) {
        for _ in 0..tenths {
            self.run_kubelet();
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    pub(super) fn each(&mut self, act: impl Fn(&mut Self, usize)) {
        (0..self.size).for_each(|it| act(self, it));
    }

    pub(super) fn mount(&mut self) {
        self.pods.mount(self.size);
        self.pods.mounted["enable-grpc-gateway"] = json!(true);
        self.pods.write_mounted();
    }

    pub(super) fn start(&mut self, member: usize) {
        self.on[member] = true;
        self.hang(member, false);
        self.run_kubelet();
    }

    /// Restarts exited containers of running pods, like a kubelet.
    pub(super) fn run_kubelet(&mut self) {
        for (member, on) in self.pods.members.iter_mut().zip(self.on) {
            let over = |child: &mut Option<Child>| {
                let running = child.as_mut().map(|it| it.try_wait().unwrap());
                running.is_none_or(|status| status.is_some())
            };
            if on && over(&mut member.server) {
                member.start_server();
            }
            if on && over(&mut member.etcd) {
                member.start_etcd();
            }
        }
    }

    pub(super) fn kill(&mut self, member: usize) {
        self.on[member] = false;
        self.hangs[member] = false;
        let member = &mut self.pods.members[member];
        let etcd = children(member.etcd.as_ref());
        member.kill();
        // etcd exits shortly after its parent.
        while etcd.iter().any(|it| is_alive(it.as_raw()) && !is_dead(*it)) {
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    /// Terminates both containers, and kills them after a grace period.
    pub(super) fn stop(&mut self, member: usize) {
        self.hang(member, false);
        let pod = &mut self.pods.members[member];
        for child in [&pod.etcd, &pod.server].into_iter().flatten() {
            let _ = kill(pid(child), Signal::SIGTERM);
        }
        let end = Instant::now() + GRACE;
        let runs = |child: &mut Option<Child>| {
            let running = child.as_mut().map(|it| it.try_wait().unwrap());
            running.is_some_and(|status| status.is_none())
        };
        while (runs(&mut pod.etcd) || runs(&mut pod.server)) && Instant::now() < end {
            std::thread::sleep(Duration::from_millis(20));
        }
        self.kill(member);
    }

    fn hang(&mut self, member: usize, hangs: bool) {
        if hangs == self.hangs[member] {
            return;
        }
        self.hangs[member] = hangs;
        let signal = if hangs {
            Signal::SIGSTOP
        } else {
            Signal::SIGCONT
        };
        let pod = &self.pods.members[member];
        let mut all = children(pod.etcd.as_ref());
        all.extend([&pod.etcd, &pod.server].into_iter().flatten().map(pid));
        for process in all {
            let _ = kill(process, signal);
        }
    }

    /// Empties its volume.
    pub(super) fn empty(&mut self, member: usize) {
        self.kill(member);
        let volume = self.pods.members[member].home.join("data");
        fs::remove_dir_all(&volume).unwrap();
        fs::create_dir(volume).unwrap();
        self.intact[member] = false;
    }

    /// Simulates volume loss. Acknowledged writes must survive on other members or in the backup.
    fn lose(&mut self, member: usize) -> Result<(), String> {
        let others = (0..self.size)
            .filter(|it| *it != member && self.intact[*it])
            .count();
        if self.size == 3 && others < 2 {
            self.check()?;
        }
        if self.size == 3 {
            self.empty(member);
        } else {
            self.kill(member);
            let Some(covered) = self.covered() else {
                self.start(member);
                return Ok(());
            };
            self.writer.lose_after(covered);
            self.empty(member);
        }
        self.start(member);
        Ok(())
    }

    /// Returns the last backed-up revision according to the snapshot names.
    pub(super) fn covered(&self) -> Option<i64> {
        let (store, away) = (self.pods.dir.path().join("bkp"), self.away());
        let store = if away.exists() { away } else { store };
        let all = fs::read_dir(store.join("etcd-main/v2")).ok()?;
        let all = all.filter_map(|it| Name::parse(it.unwrap().file_name().to_str()?).ok());
        all.map(|it| it.last().get()).max()
    }

    fn away(&self) -> PathBuf {
        self.pods.dir.path().join("bkp-away")
    }

    /// A symbolic link to itself makes the store fail instead of appearing empty.
    fn store(&mut self, there: bool) {
        let (store, away) = (self.pods.dir.path().join("bkp"), self.away());
        if there && away.exists() {
            fs::remove_file(&store).unwrap();
            fs::rename(away, store).unwrap();
        } else if !there && store.exists() {
            fs::rename(&store, away).unwrap();
            symlink(&store, &store).unwrap();
        }
    }

    /// Requests a snapshot from the leader.
    fn snapshot(&self, path: &'static str) {
        let sidecars: Vec<_> = self.pods.members.iter().map(|it| it.sidecar).collect();
        std::thread::spawn(move || {
            let leads = |port: &&u16| get(**port, "/healthz").is_some_and(|it| it.status == 200);
            sidecars.iter().find(leads).map(|port| get(*port, path))
        });
    }

    pub(super) fn until(
        &mut self,
        what: &str,
        mut so: impl FnMut(&mut Self) -> Result<(), String>,
    ) -> Result<(), String> {
        let end = Instant::now() + TIMEOUT;
        loop {
            self.run_kubelet();
            let Err(why) = so(self) else { return Ok(()) };
            if Instant::now() > end {
                return Err(format!("{what}: not after {TIMEOUT:?}: {why}"));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Ends all faults.
    pub(super) fn repair(&mut self) {
        self.leases.go_away(false);
        self.store(true);
        self.each(Self::start);
    }

    /// Ends all faults, and checks that every acknowledged write exists.
    pub(super) fn check(&mut self) -> Result<(), String> {
        self.repair();
        self.until("all are members of one cluster", |it| it.whole())?;
        let paused = self.writer.pause(true);
        let compared = self.compare();
        self.writer.pause(paused);
        compared?;
        self.intact = [true; 3];
        Ok(())
    }

    /// Checks that each member has all acknowledged writes. Retries, because the machine may be busy.
    fn compare(&mut self) -> Result<(), String> {
        let mut there = Vec::new();
        self.until("all can be read", |it| {
            let members = it.pods.members[..it.size].iter();
            there = members
                .map(|it| keys(it.client))
                .collect::<Result<_, _>>()?;
            Ok(())
        })?;
        let acknowledged = self.writer.acknowledged();
        if let Some(fault) = &acknowledged.fault {
            return Err(fault.clone());
        }
        let mut members = self.pods.members.iter().zip(&there);
        members.try_for_each(|(member, there)| {
            let all = acknowledged.all_in(there);
            all.map_err(|why| format!("{}: {why}", member.name))
        })
    }

    fn whole(&self) -> Result<(), String> {
        let mut lists = Vec::new();
        for member in &self.pods.members[..self.size] {
            if !member.is_ready() {
                return Err(format!("{} is not ready", member.name));
            }
            let list = ask(member.client, "/v3/cluster/member/list", &json!({}), GRACE);
            let mut list = list.ok_or("no list of members")?["members"].take();
            let all = list.as_array_mut().ok_or("an empty list of members")?;
            let votes = |it: &Value| it["name"].is_string() && it["isLearner"] != json!(true);
            if all.len() != self.size || !all.iter().all(votes) {
                return Err(format!("{} lists {list}", member.name));
            }
            all.sort_by_key(|it| it["ID"].to_string());
            lists.push(list);
        }
        if lists.iter().all(|it| *it == lists[0]) {
            Ok(())
        } else {
            Err(format!("they list different members: {lists:?}"))
        }
    }

    /// A copy of the store restores what the cluster has.
    fn restored(&mut self) -> Result<(), String> {
        if !self.stored {
            return Ok(());
        }
        self.writer.pause(true);
        self.until("a delta is taken", |it| {
            let leader = it
                .pods
                .members
                .iter()
                .find(|it| it.leads())
                .ok_or("nobody leads")?;
            let said = get(leader.sidecar, "/snapshot/delta").ok_or("no answer")?;
            (said.status == 200).then_some(()).ok_or(said.body)
        })?;
        let mut expected = Err(String::new());
        self.until("all can be read", |it| {
            expected = keys(it.pods.members[0].client);
            expected.as_ref().map(drop).map_err(Clone::clone)
        })?;
        let expected = expected?;
        self.each(Self::kill);
        let mut new_pods = Pods::new(self.pods.members[0].release, 1);
        new_pods.mounted["enable-grpc-gateway"] = json!(true);
        new_pods.write_mounted();
        let store = self.pods.dir.path().join("bkp").display().to_string();
        let member = &mut new_pods.members[0];
        member.server_args = flags(member, Some(&store));
        member.start();
        let mut found = Err(String::new());
        self.until("the backup is restored", |_| {
            found = keys(new_pods.members[0].client);
            found.as_ref().map(drop).map_err(Clone::clone)
        })?;
        let found = found?;
        let (lacks, more) = (expected.difference(&found), found.difference(&expected));
        let (lacks, more) = (lacks.count(), more.count());
        if (lacks, more) == (0, 0) {
            return Ok(());
        }
        Err(format!(
            "{lacks} keys are missing and {more} are not the cluster's"
        ))
    }

    /// Returns the end of each sidecar's log.
    fn said(&self) -> String {
        let mut said = format!("see {}\n", self.pods.dir.path().display());
        for member in &self.pods.members {
            let log = member.log("server");
            let last: Vec<_> = log.lines().rev().take(4).collect();
            let last = last
                .iter()
                .rev()
                .map(|it| it.chars().take(300).collect::<String>());
            said.extend(last.map(|it| format!("{} {it}\n", member.name)));
        }
        said
    }
}

fn pid(child: &Child) -> Pid {
    Pid::from_raw(child.id().try_into().unwrap())
}

fn end(child: &mut Option<Child>) {
    if let Some(mut child) = child.take() {
        let _ = child.kill();
        let _ = child.wait();
    }
}

/// State and parent of a process.
fn stat(process: i32) -> Option<(String, i32)> {
    let stat = fs::read_to_string(format!("/proc/{process}/stat")).ok()?;
    let mut fields = stat.rsplit_once(") ")?.1.split(' ');
    Some((fields.next()?.to_owned(), fields.next()?.parse().ok()?))
}

fn is_dead(process: Pid) -> bool {
    stat(process.as_raw()).is_none_or(|(state, _)| state == "Z")
}

/// Returns the child processes of `start-etcd`.
fn children(parent: Option<&Child>) -> Vec<Pid> {
    let Some(parent) = parent.map(pid) else {
        return Vec::new();
    };
    let all = fs::read_dir("/proc").unwrap().flatten();
    let all = all.filter_map(|it| it.file_name().to_str()?.parse().ok());
    let its = |it: &i32| stat(*it).is_some_and(|(_, of)| of == parent.as_raw());
    all.filter(its).map(Pid::from_raw).collect()
}
