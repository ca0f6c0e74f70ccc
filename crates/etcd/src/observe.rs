//! Collects the cluster state on which [`druid_upgrade`] decides. Every read has a timeout, and the members are queried
//! concurrently, so a hanging member delays each step by one timeout.

mod passwords;

use std::collections::BTreeMap;
use std::future::Future;
use std::time::Duration;

use druid_etcd_format::call::Call;
use druid_upgrade::etcd::cluster::{
    Answer, Answered, ClusterState, ForcedSnapshots, Hashes, Listed, PreflightReads, Switch,
};
use druid_upgrade::etcd::member::{MemberId, MemberName};
use druid_upgrade::etcd::version::Minor;
use tokio::task::JoinSet;
use tokio::time::sleep;

pub use self::passwords::has_passwords;
pub use crate::transport::PROBE_KEY;
use crate::transport::{Membership, Probe, Transport, call, status, status_reply};
use crate::{Client, Error, Member};

/// The interval between the two readings of the raft term.
const TERMS_APART: Duration = Duration::from_secs(1);

/// The members to query, by name.
pub type Members<T = Client> = [(MemberName, T)];

/// The cluster state, and the member list with its URLs.
#[derive(Clone, Debug)]
pub struct Survey {
    pub etcd: ClusterState,
    /// The member list; empty if it is not known.
    pub listed: Vec<Member>,
    /// Whether a member is silent because either side rejected a certificate.
    pub has_certificate_failure: bool,
}

impl Survey {
    /// Appends the reasons why members also failed to respond over another route.
    pub fn add_reasons(&mut self, other: &Self) {
        self.has_certificate_failure |= other.has_certificate_failure;

        for (name, answer) in &mut self.etcd.members {
            if let (Answer::Silent(why), Some(Answer::Silent(more))) =
                (answer, other.etcd.members.get(name))
                && why != more
            {
                *why = format!("{why}; {more}");
            }
        }
    }
}

/// Returns the cluster state. Takes at most four timeouts, however many members hang.
pub async fn etcd(members: &Members<impl Transport>, deadline: Duration) -> ClusterState {
    survey(members, deadline).await.etcd
}

/// Like [`etcd`], and also returns the members' URLs.
pub async fn survey(members: &Members<impl Transport>, deadline: Duration) -> Survey {
    let query = |client| async move { status_reply(&client, deadline).await };
    let replies = each(members, query).await;
    let has_certificate_failure = replies.values().any(|reply| reply.is_certificate_failure);
    let answers = replies
        .into_iter()
        .map(|(name, reply)| (name, reply.answer));

    let mut etcd = unlisted(answers.collect(), "no member responds".to_owned());
    let mut listed = Vec::new();

    // The alarms go through raft, so a member without a leader would block until the timeout.
    let mut led = etcd.members.clone();
    led.retain(|_, answer| {
        answer
            .status()
            .is_some_and(|it| it.leader != MemberId::NONE)
    });
    if led.is_empty() && etcd.answers().next().is_some() {
        etcd = unlisted(etcd.members, "no member has a leader".to_owned());
    }

    for client in healthy(members, &led).into_iter().take(2) {
        match call::<Membership>(&client, Call::Membership, deadline).await {
            Ok((members, alarms)) => {
                etcd.membership = Answered::Known(members.iter().map(line).collect());
                (etcd.alarms, listed) = (Answered::Known(alarms), members);
                break;
            }
            Err(error) => etcd = unlisted(etcd.members, error.to_string()),
        }
    }
    confirm_lag(members, &mut etcd, deadline).await;
    Survey {
        etcd,
        listed,
        has_certificate_failure,
    }
}

fn unlisted(members: BTreeMap<MemberName, Answer>, why: String) -> ClusterState {
    ClusterState {
        members,
        membership: Answered::Unknown(why.clone()),
        alarms: Answered::Unknown(why),
        has_new_pod: false,
    }
}

/// Separates raft lag from the skew of slow responses. Statuses that were read at different moments differ by the
/// writes in between, so under load the member that answered first always appears to lag. Each such member is
/// queried once more, and lags only if it still has not applied what was committed during the survey.
async fn confirm_lag(
    members: &Members<impl Transport>,
    seen: &mut ClusterState,
    deadline: Duration,
) {
    let lags = |name: &MemberName| seen.lag(seen.members.get(name)?.status()?);
    let suspects = members.iter().filter(|(name, _)| lags(name).is_some());
    let suspects: Vec<_> = suspects.cloned().collect();
    let committed = seen.committed();
    let query = |client| async move { status(&client, deadline).await };
    for (name, again) in each(&suspects, query).await {
        if let (Some(Answer::Status(first)), Some(again)) =
            (seen.members.get_mut(&name), again.status())
        {
            first.raft_applied_index = again.raft_applied_index.min(committed);
            first.raft_index = first.raft_index.max(first.raft_applied_index);
        }
    }
}

/// Performs the on-demand reads of the preflight checks. Takes one second, plus two timeouts if a member hangs. Writes
/// nothing unless `probe_writes` is set.
pub async fn deep(
    members: &Members<impl Transport>,
    seen: &Survey,
    hashes: Hashes,
    deadline: Duration,
    probe_writes: bool,
) -> PreflightReads {
    let first = healthy(members, &seen.etcd.members).into_iter().next();
    let auth = async {
        match &first {
            Some(client) => known(call(client, Call::Auth, deadline).await),
            None => Answered::Unknown("no member responds".to_owned()),
        }
    };
    let write = async {
        if probe_writes {
            Some(write_probe(members, &seen.etcd, deadline).await)
        } else {
            None
        }
    };
    let (auth, downgrade, terms, write) = tokio::join!(
        auth,
        downgrade_jobs(members, &seen.etcd, deadline),
        terms(members, &seen.etcd, deadline),
        write,
    );
    PreflightReads {
        hashes,
        auth,
        downgrade,
        terms,
        write,
        has_users: None,
        has_passwords: None,
        verifier: None,
        files: BTreeMap::new(),
        forced_snapshots: ForcedSnapshots::default(),
        corruption: BTreeMap::new(),
    }
}

/// Writes [`PROBE_KEY`] through a restarted member, and reads it through another member.
pub async fn write_through(
    name: &MemberName,
    members: &Members<impl Transport>,
    seen: &ClusterState,
    deadline: Duration,
) -> Answered<()> {
    let Some((_, client)) = members.iter().find(|(member, _)| member == name) else {
        return Answered::Unknown(format!("{name} is not a member"));
    };
    let mut others = healthy(members, &seen.members).into_iter();
    let reader = others.find(|other| other.endpoint() != client.endpoint());
    probe(
        client,
        &[reader.unwrap_or_else(|| client.clone())],
        deadline,
    )
    .await
}

/// Writes [`PROBE_KEY`], and confirms that every responding voter has applied the write.
pub async fn write_probe(
    members: &Members<impl Transport>,
    seen: &ClusterState,
    deadline: Duration,
) -> Answered<()> {
    let voters = healthy(&voters(members, seen), &seen.members);
    match voters.first() {
        Some(first) => probe(first, &voters, deadline).await,
        None => Answered::Unknown("no member responds".to_owned()),
    }
}

/// Returns the voting members that responded.
fn voters<T: Transport>(members: &Members<T>, seen: &ClusterState) -> Vec<(MemberName, T)> {
    let votes = |name: &MemberName| {
        let status = seen.members.get(name).and_then(Answer::status);
        status.is_some_and(|status| !status.learner)
    };
    let voters = members.iter().filter(|(name, _)| votes(name));
    voters.cloned().collect()
}

/// Returns the number of raft snapshots that each member has saved since it started.
pub async fn raft_snapshots(
    members: &Members<impl Transport>,
    deadline: Duration,
) -> BTreeMap<MemberName, Answered<u64>> {
    let ask = |client| async move {
        match call::<Option<u64>>(&client, Call::RaftSnapshots, deadline).await {
            Ok(Some(count)) => Answered::Known(count),
            Ok(None) => Answered::Unknown("the metric is missing".to_owned()),
            Err(error) => Answered::Unknown(error.to_string()),
        }
    };
    each(members, ask).await
}

async fn probe<T: Transport>(through: &T, readers: &[T], deadline: Duration) -> Answered<()> {
    let written: i64 = match call(through, Call::WriteProbe, deadline).await {
        Ok(revision) => revision,
        Err(error) => return Answered::Unknown(error.to_string()),
    };
    for reader in readers {
        match call::<Probe>(reader, Call::ReadProbe, deadline).await {
            Ok(read) if read.written >= Some(written) => {}
            Ok(_) => {
                return Answered::Unknown(format!(
                    "the write at revision {written} through {} could not be read through {}",
                    through.endpoint(),
                    reader.endpoint()
                ));
            }
            Err(error) => return Answered::Unknown(error.to_string()),
        }
    }
    Answered::Known(())
}

/// Returns whether etcd's downgrade job is running, for each responding member on 3.5 or later.
async fn downgrade_jobs(
    members: &Members<impl Transport>,
    seen: &ClusterState,
    deadline: Duration,
) -> BTreeMap<MemberName, Answered<Switch>> {
    let mut jobs = JoinSet::new();
    for (name, client) in members {
        let status = seen.members.get(name).and_then(Answer::status);
        let Some(status) = status.filter(|it| it.version.minor >= Minor::new(3, 5)) else {
            continue;
        };
        let (name, client, agreed) = (name.clone(), client.clone(), status.cluster_version);
        let status_has_job = status.storage_version.is_some();
        let job = if status.downgrade.is_some() {
            Switch::On
        } else {
            Switch::Off
        };
        jobs.spawn(async move {
            let job = match agreed {
                _ if status_has_job => Answered::Known(job),
                Some(agreed) => known(call(&client, Call::DowngradeJob(agreed), deadline).await),
                None => Answered::Unknown("the cluster has no version yet".to_owned()),
            };
            (name, job)
        });
    }
    jobs.join_all().await.into_iter().collect()
}

/// Returns the highest raft term in `seen`, and the highest term one second later.
async fn terms(
    members: &Members<impl Transport>,
    seen: &ClusterState,
    deadline: Duration,
) -> Answered<(u64, u64)> {
    sleep(TERMS_APART).await;
    let answered: Vec<_> = members
        .iter()
        .filter(|(name, _)| seen.members.get(name).and_then(Answer::status).is_some())
        .cloned()
        .collect();
    let again = each(&answered, |client| async move {
        status(&client, deadline).await
    })
    .await;
    let before = seen.answers().map(|(_, status)| status.term).max();
    let after = again
        .values()
        .filter_map(Answer::status)
        .map(|status| status.term)
        .max();
    let unknown = || Answered::Unknown("no member responded to the second request".to_owned());
    before.zip(after).map_or_else(unknown, Answered::Known)
}

/// Returns the members that responded, with ready voters first.
fn healthy<T: Transport>(members: &Members<T>, answers: &BTreeMap<MemberName, Answer>) -> Vec<T> {
    let mut found: Vec<_> = members
        .iter()
        .filter_map(|(name, client)| {
            let status = answers.get(name)?.status()?;
            Some((status.learner, status.ready.is_err(), client.clone()))
        })
        .collect();
    found.sort_by_key(|(learner, unready, _)| (*learner, *unready));
    found.into_iter().map(|(_, _, client)| client).collect()
}

/// Queries all members concurrently.
async fn each<M: Transport, T, F>(
    members: &Members<M>,
    ask: impl Fn(M) -> F,
) -> BTreeMap<MemberName, T>
where
    T: Send + 'static,
    F: Future<Output = T> + Send + 'static,
{
    let mut asking = JoinSet::new();
    for (name, client) in members {
        let (name, answer) = (name.clone(), ask(client.clone()));
        asking.spawn(async move { (name, answer.await) });
    }
    asking.join_all().await.into_iter().collect()
}

pub(crate) fn known<T>(answer: Result<T, Error>) -> Answered<T> {
    match answer {
        Ok(answer) => Answered::Known(answer),
        Err(error) => Answered::Unknown(error.to_string()),
    }
}

fn line(member: &Member) -> Listed {
    Listed {
        id: member.id,
        name: member.name.clone(),
        learner: member.learner,
    }
}

#[cfg(test)]
mod tests;
