//! The faults that a rehearsal can inject, and the expected outcome of each.

use std::sync::Arc;
use std::time::Duration;

use clap::ValueEnum;
use druid_etcd::{self as etcd, Client};
use druid_upgrade::etcd::cluster::Switch;
use druid_upgrade::etcd::member::MemberName;
use thiserror::Error;

use crate::lab::cluster::{Lab, LabError};
use crate::logic::report::Outcome;

/// Timeout for a request that injects a fault. 3.5 takes 7 s to return "request timed out" for a downgrade that it
/// applied.
const DEADLINE: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum Fault {
    /// The leader is killed in the middle of each pass.
    KillLeader,
    /// The upgrade engine is killed before and after each action, and resumes from its state file.
    KillEngine,
    /// The new version exits at startup, so the first member must be reverted.
    BadImage,
    /// The pre-upgrade snapshot fails.
    SnapshotFails,
    /// One byte of the snapshot is flipped after it was taken.
    SnapshotCorrupt,
    /// A member is down when the upgrade is requested.
    MemberDown,
    /// One byte is flipped in one member's database.
    DivergedMember,
    /// The NOSPACE alarm is active.
    Alarm,
    /// Authentication is enabled.
    Auth,
    /// A learner has been added.
    Learner,
    /// The cluster starts on the new version, and a rollback is requested while etcd's downgrade job is running.
    DowngradeEnabled,
    /// A follower gets very little CPU time during the upgrade.
    SlowFollower,
}

#[derive(Debug, Error)]
pub(crate) enum FaultError {
    #[error(
        "--fault auth requires an upgrade from etcd 3.4 to 3.5, because authentication blocks no other"
    )]
    AuthAllowed,
    #[error("{0}")]
    Lab(#[from] LabError),
    #[error("{0}")]
    Etcd(#[from] etcd::Error),
    #[error("--fault {fault} needs a cluster of at least {needed} members: use --members {needed}")]
    TooFewMembers { fault: &'static str, needed: usize },
}

impl Fault {
    /// Returns the value of `--fault`.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::KillLeader => "kill-leader",
            Self::KillEngine => "kill-engine",
            Self::BadImage => "bad-image",
            Self::SnapshotFails => "snapshot-fails",
            Self::SnapshotCorrupt => "snapshot-corrupt",
            Self::MemberDown => "member-down",
            Self::DivergedMember => "diverged-member",
            Self::Alarm => "alarm",
            Self::Auth => "auth",
            Self::Learner => "learner",
            Self::DowngradeEnabled => "downgrade-enabled",
            Self::SlowFollower => "slow-follower",
        }
    }

    /// Returns the expected outcome.
    fn ends(self) -> Outcome {
        match self {
            Self::KillLeader | Self::KillEngine | Self::SlowFollower => Outcome::Passed,
            Self::BadImage => Outcome::PutBack,
            Self::SnapshotFails | Self::SnapshotCorrupt => Outcome::Halted,
            Self::MemberDown
            | Self::DivergedMember
            | Self::Alarm
            | Self::Auth
            | Self::Learner
            | Self::DowngradeEnabled => Outcome::Refused,
        }
    }

    /// Returns the minimum cluster size.
    pub(super) fn needs_members(self) -> usize {
        match self {
            Self::MemberDown | Self::DivergedMember | Self::SlowFollower => 3,
            Self::KillLeader
            | Self::KillEngine
            | Self::BadImage
            | Self::SnapshotFails
            | Self::SnapshotCorrupt
            | Self::Alarm
            | Self::Auth
            | Self::Learner
            | Self::DowngradeEnabled => 1,
        }
    }

    /// Returns whether the fault blocks clients, so that the load must be checked before the injection.
    pub(super) fn ends_the_load(self) -> bool {
        self.ends() == Outcome::Refused
    }
}

/// Returns the expected outcome of combined faults: the first safeguard reached decides.
pub(super) fn expected(faults: &[Fault]) -> Outcome {
    let has = |outcome| faults.iter().any(|fault| fault.ends() == outcome);
    [Outcome::Refused, Outcome::Halted, Outcome::PutBack]
        .into_iter()
        .find(|outcome| has(*outcome))
        .unwrap_or(Outcome::Passed)
}

/// Injects a fault that precedes the upgrade. The lab or the pass injects the other faults.
pub(super) async fn inject(
    fault: Fault,
    lab: &Lab,
    clients: &[(MemberName, Client)],
) -> Result<(), FaultError> {
    let Some((first, client)) = clients.first() else {
        return Ok(());
    };
    match fault {
        Fault::SnapshotFails => lab.snapshots().fail_takes(),
        Fault::SnapshotCorrupt => lab.snapshots().corrupt_after_take(),
        Fault::MemberDown => lab.hold_down(first).await?,
        Fault::DivergedMember => {
            lab.flip_byte(first).await?;
            until_all_answer(clients, 3 * DEADLINE + lab.read_allowance()).await;
        }
        Fault::Alarm => {
            let member = client.status(DEADLINE).await?.id;
            client.alarm_raise(member, DEADLINE).await?;
        }
        Fault::Auth => {
            client.auth_enable("rehearsal", DEADLINE).await?;
            until_all_authenticate(clients).await;
        }
        Fault::Learner => {
            let learner = lab.new_member(MemberName("learner".to_owned()))?;
            add_learner(client, &learner.peer_url()).await?;
            lab.add_member_process(learner)?;
        }
        Fault::DowngradeEnabled => {
            let before = lab.template().version.minor.before();
            // 3.5 applies the request and then reports a timeout.
            match client.set_downgrade_job(Some(before), DEADLINE).await {
                Err(error) if !error.is_ambiguous() => return Err(error.into()),
                Ok(()) | Err(_) => {}
            }
        }
        Fault::KillLeader | Fault::KillEngine | Fault::BadImage | Fault::SlowFollower => {}
    }
    Ok(())
}

/// Adds a learner. etcd's strict reconfiguration check requires all members to be connected for 5 s first.
async fn add_learner(client: &Client, peer_url: &str) -> Result<(), etcd::Error> {
    let give_up = tokio::time::Instant::now() + DEADLINE;
    loop {
        match client
            .member_add_learner(&[peer_url.to_owned()], DEADLINE)
            .await
        {
            Ok(_) => return Ok(()),
            Err(error) if tokio::time::Instant::now() > give_up => return Err(error),
            Err(_) => tokio::time::sleep(Duration::from_millis(250)).await,
        }
    }
}

/// Waits until all members require authentication. Enabling it during a `/readyz` check fails that check.
async fn until_all_authenticate(clients: &[(MemberName, Client)]) {
    let give_up = tokio::time::Instant::now() + DEADLINE;
    for (_, client) in clients {
        while client.auth_probe(DEADLINE).await == Ok(Switch::Off)
            && tokio::time::Instant::now() < give_up
        {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}

async fn until_all_answer(clients: &[(MemberName, Client)], timeout: Duration) {
    let give_up = tokio::time::Instant::now() + timeout;
    for (_, client) in clients {
        while tokio::time::Instant::now() < give_up {
            let answer = client
                .get(b"rehearse", true, Duration::from_millis(500))
                .await;
            if answer.is_ok() {
                break;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}

/// Pauses a member 80% of the time until the guard is dropped.
pub(super) fn slow(lab: &Arc<Lab>, member: MemberName) -> SlowMember {
    let at_work = lab.clone();
    let name = member.clone();
    let task = tokio::spawn(async move {
        loop {
            let _ = at_work.pause(&name);
            tokio::time::sleep(Duration::from_millis(80)).await;
            let _ = at_work.resume(&name);
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    });
    SlowMember {
        lab: lab.clone(),
        member,
        task,
    }
}

pub(super) struct SlowMember {
    lab: Arc<Lab>,
    member: MemberName,
    task: tokio::task::JoinHandle<()>,
}

impl Drop for SlowMember {
    fn drop(&mut self) {
        self.task.abort();
        let _ = self.lab.resume(&self.member);
    }
}
