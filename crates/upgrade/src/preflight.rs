//! The checks before an upgrade, a rollback or a rolling update. All checks evaluate the same observation, and a check
//! that could not be made never counts as passed.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::auth;
use crate::etcd::cluster::{
    AlarmKind, Answer, Answered, ClusterState, ForcedSnapshots, Hashes, Listed, MAX_RAFT_LAG,
    PreflightReads, Status, Switch, Verifier,
};
use crate::etcd::member::{MemberId, MemberName};
use crate::etcd::quorum::is_majority;
use crate::etcd::version::{self, Direction, Minor, Version};
use crate::refusal::{MAX_QUOTA_PERCENT, Refusal};
use crate::{member_files, wal_replay};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PreflightRequest {
    /// The target version. For a same-version update, the running version.
    pub to: Version,
    /// The two versions of an unfinished attempt. The members and the cluster version may be on either.
    pub allowed_mixed: Option<(Version, Version)>,
}

/// The findings of a preflight.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Preflight {
    /// The running version, or `None` if no member responded.
    pub from: Option<Version>,
    pub refusals: Vec<Refusal>,
    /// The checks that could not be made.
    pub unknowns: Vec<String>,
    /// Findings that do not block the attempt.
    pub warnings: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PreflightVerdict {
    /// Every check passed.
    Allowed,
    /// At least one check failed.
    Refused,
    /// No check failed, but at least one could not be made.
    Unknown,
}

impl Preflight {
    /// Returns the verdict. A refusal takes precedence over a check that could not be made.
    pub fn verdict(&self) -> PreflightVerdict {
        if !self.refusals.is_empty() {
            PreflightVerdict::Refused
        } else if !self.unknowns.is_empty() {
            PreflightVerdict::Unknown
        } else {
            PreflightVerdict::Allowed
        }
    }
}

/// Returns the blockers that show without the on-demand reads, which may hash gigabytes of data.
pub fn quick_refusals(request: &PreflightRequest, etcd: &ClusterState) -> Vec<Refusal> {
    let hashes = Hashes::Unknown("not queried".to_owned());
    let no_reads = PreflightReads {
        hashes,
        auth: Answered::Known(Switch::Off),
        downgrade: BTreeMap::new(),
        terms: Answered::Unknown("not queried".to_owned()),
        write: None,
        has_users: None,
        has_passwords: None,
        verifier: None,
        files: BTreeMap::new(),
        forced_snapshots: ForcedSnapshots::default(),
        corruption: BTreeMap::new(),
    };
    evaluate(request, etcd, &no_reads).refusals
}

/// Runs all checks.
pub fn evaluate(
    request: &PreflightRequest,
    etcd: &ClusterState,
    reads: &PreflightReads,
) -> Preflight {
    let mut found = Preflight::default();
    if etcd.answers().next().is_none() {
        report_unreachable(etcd, &mut found);
        return found;
    }
    let from = source_version(request, etcd);
    found.from = Some(from);
    let direction = Direction::between(from, request.to);
    check_version_step(request, from, &mut found);
    check_readiness(etcd, &mut found);
    check_versions(request, from, etcd, &mut found);
    check_membership(etcd, &mut found);
    check_leader(etcd, reads, &mut found);
    check_raft_lag(etcd, &mut found);
    // Only the start of an upgrade needs free space. Once a member is upgraded, a larger quota can reach the others only
    // with their upgrade, so a refusal would block its own remedy.
    let is_halfway =
        request.allowed_mixed.is_some() && etcd.answers().any(|(_, it)| it.version == request.to);
    let needs_space = direction == Direction::Upgrade && !is_halfway;
    check_alarms(needs_space, etcd, &mut found);
    check_hashes(&reads.hashes, &mut found);
    check_corruption(from, request.to, reads, &mut found);
    if needs_space {
        check_quota(etcd, &mut found);
    }
    check_auth(from, request.to, reads, &mut found);
    check_downgrade_job(etcd, reads, &mut found);
    check_probe_write(reads, &mut found);
    check_verifier(direction, reads, &mut found);
    check_data_directories(request, from, etcd, reads, &mut found);
    if direction != Direction::Same {
        found.warnings.extend(version::advice(request.to));
    }
    found
}

fn report_unreachable(etcd: &ClusterState, found: &mut Preflight) {
    let silent = etcd
        .members
        .iter()
        .filter_map(|(name, answer)| match answer {
            Answer::Silent(why) => Some(format!("{name} does not respond: {why}")),
            Answer::Status(_) => None,
        });
    found.unknowns.extend(silent);
    if found.unknowns.is_empty() {
        found
            .unknowns
            .push("there is no member to query".to_owned());
    }
}

/// Returns the version that most members run, or the earlier version on a tie. For an unfinished attempt, returns the
/// one of its two versions that is not the target.
fn source_version(request: &PreflightRequest, etcd: &ClusterState) -> Version {
    if let Some((one, other)) = request.allowed_mixed {
        return if request.to == one { other } else { one };
    }
    let mut counts: BTreeMap<Version, usize> = BTreeMap::new();
    for (_, status) in etcd.answers() {
        *counts.entry(status.version).or_default() += 1;
    }
    let max_count = counts.values().copied().max().unwrap_or_default();
    let first = counts.into_iter().find(|(_, count)| *count == max_count);
    first.map_or(request.to, |(version, _)| version)
}

fn check_version_step(request: &PreflightRequest, from: Version, found: &mut Preflight) {
    let starts = match request.allowed_mixed {
        Some((one, other)) => BTreeSet::from([one, other]),
        None => BTreeSet::from([from]),
    };
    for start in starts.into_iter().filter(|start| *start != request.to) {
        if let Err(why) = version::step(start, request.to) {
            found.refusals.push(Refusal::VersionStepUnsupported(why));
        }
    }
    if from == request.to {
        let warning = format!("the cluster already runs {from}: nothing to do");
        found.warnings.push(warning);
    }
}

fn check_readiness(etcd: &ClusterState, found: &mut Preflight) {
    for (name, answer) in &etcd.members {
        let member = name.clone();
        match answer {
            Answer::Silent(why) => found.refusals.push(Refusal::MemberUnreachable {
                member,
                why: why.clone(),
            }),
            Answer::Status(Status {
                ready: Err(why), ..
            }) => {
                found.refusals.push(Refusal::MemberNotReady {
                    member,
                    why: why.clone(),
                });
            }
            Answer::Status(Status { ready: Ok(()), .. }) => {}
        }
    }
}

fn check_versions(
    request: &PreflightRequest,
    from: Version,
    etcd: &ClusterState,
    found: &mut Preflight,
) {
    let (members, cluster): (BTreeSet<Version>, BTreeSet<Minor>) = match request.allowed_mixed {
        Some((one, other)) => ([one, other].into(), [one.minor, other.minor].into()),
        None => ([from].into(), [from.minor].into()),
    };
    for (name, status) in etcd.answers() {
        if !members.contains(&status.version) {
            found.refusals.push(Refusal::VersionSkew {
                member: name.clone(),
                found: status.version,
                expected: from,
            });
        }
        if !status.cluster_version.is_some_and(|v| cluster.contains(&v)) {
            found.refusals.push(Refusal::ClusterVersionUnexpected {
                member: name.clone(),
                found: status.cluster_version,
                expected: from.minor,
            });
        }
    }
}

fn check_membership(etcd: &ClusterState, found: &mut Preflight) {
    let listed = match &etcd.membership {
        Answered::Known(listed) => listed,
        Answered::Unknown(why) => {
            found.unknowns.push(format!("the member list: {why}"));
            found.refusals.extend(learners(etcd, &[]));
            return;
        }
    };
    found.refusals.extend(learners(etcd, listed));
    found.refusals.extend(count_mismatch(etcd, listed));
    if listed.iter().filter(|member| !member.learner).count() == 2 {
        let warning = "a two-member cluster loses quorum whenever a member restarts";
        found.warnings.push(warning.to_owned());
    }
}

fn learners(etcd: &ClusterState, listed: &[Listed]) -> Vec<Refusal> {
    let name_of = |member: &Listed| match member.name.0.as_str() {
        "" => MemberName(member.id.to_string()),
        _ => member.name.clone(),
    };
    let by_list = listed.iter().filter(|member| member.learner).map(name_of);
    let unlisted = |id| {
        !listed
            .iter()
            .any(|member| member.learner && member.id == id)
    };
    let self_reported = etcd
        .answers()
        .filter(|(_, status)| status.learner && unlisted(status.id))
        .map(|(name, _)| name.clone());
    let members: BTreeSet<_> = by_list.chain(self_reported).collect();
    members
        .into_iter()
        .map(|member| Refusal::LearnerPresent { member })
        .collect()
}

/// Checks that every listed member was queried exactly once. An unresponsive endpoint without a listed name can stand
/// for any member that is not accounted for.
fn count_mismatch(etcd: &ClusterState, listed: &[Listed]) -> Option<Refusal> {
    let ids: BTreeSet<MemberId> = etcd.answers().map(|(_, status)| status.id).collect();
    let absent: Vec<&Listed> = listed
        .iter()
        .filter(|member| !ids.contains(&member.id) && !etcd.members.contains_key(&member.name))
        .collect();
    let listed_name = |name: &MemberName| listed.iter().any(|member| member.name == *name);
    let nameless = etcd
        .members
        .iter()
        .filter(|(name, answer)| answer.status().is_none() && !listed_name(name))
        .count();
    let has_duplicate = etcd.answers().count() != ids.len();
    let has_unlisted = ids.iter().any(|id| !listed.iter().any(|m| m.id == *id));
    let is_mismatch = listed.len() != etcd.members.len()
        || has_duplicate
        || has_unlisted
        || absent.len() > nameless;
    is_mismatch.then(|| Refusal::MemberCountMismatch {
        listed: listed.len(),
        given: etcd.members.len(),
        absent: absent
            .into_iter()
            .map(|member| match member.name.0.as_str() {
                "" => format!("{} (never started)", member.id),
                name => name.to_owned(),
            })
            .collect(),
    })
}

fn check_leader(etcd: &ClusterState, reads: &PreflightReads, found: &mut Preflight) {
    let statuses = || etcd.answers().map(|(_, status)| status);
    let leaders: BTreeSet<MemberId> = statuses().map(|status| status.leader).collect();
    let terms: BTreeSet<u64> = statuses().map(|status| status.term).collect();
    let cluster_size = match &etcd.membership {
        Answered::Known(listed) => listed.iter().filter(|member| !member.learner).count(),
        Answered::Unknown(_) => etcd.members.len(),
    };
    let voters = statuses().filter(|status| !status.learner).count();
    let why = if leaders.contains(&MemberId::NONE) {
        "a member has no leader".to_owned()
    } else if leaders.len() > 1 {
        format!("the members report {} different leaders", leaders.len())
    } else if terms.len() > 1 {
        "members are in different raft terms".to_owned()
    } else if !is_majority(etcd.members.len(), cluster_size) {
        // Too few members were queried, which `MemberCountMismatch` already reports.
        return;
    } else if !is_majority(voters, cluster_size) {
        "no leader is reported by a majority of the members".to_owned()
    } else {
        match &reads.terms {
            Answered::Known((before, after)) if before == after => return,
            Answered::Known((before, after)) => {
                format!(
                    "an election took place during the preflight (raft term {before} -> {after})"
                )
            }
            Answered::Unknown(why) => return found.unknowns.push(format!("the raft term: {why}")),
        }
    };
    found.refusals.push(Refusal::NoStableLeader { why });
}

fn check_raft_lag(etcd: &ClusterState, found: &mut Preflight) {
    for (name, status) in etcd.answers() {
        if let Some(behind) = etcd.lag(status) {
            found.refusals.push(Refusal::RaftLag {
                member: name.clone(),
                behind,
                allowed: MAX_RAFT_LAG,
            });
        }
    }
}

/// etcd starts under a NOSPACE alarm, and raising the quota requires a restart.
fn check_alarms(needs_space: bool, etcd: &ClusterState, found: &mut Preflight) {
    let raised = match &etcd.alarms {
        Answered::Known(raised) => raised,
        Answered::Unknown(why) => {
            found.unknowns.push(format!("alarms: {why}"));
            return;
        }
    };
    for alarm in raised {
        let refusal = Refusal::AlarmActive {
            member: alarm.member,
            kind: alarm.kind,
        };
        if alarm.kind == AlarmKind::NoSpace && !needs_space {
            found.warnings.push(refusal.to_string());
        } else {
            found.refusals.push(refusal);
        }
    }
    let warnings = etcd.answers().flat_map(|(name, status)| {
        let is_new = |text: &&String| !text.contains("alarm:") && !text.contains("no leader");
        let errors = status.errors.iter().filter(is_new);
        errors.map(move |text| format!("{name} reports: {text}"))
    });
    found.warnings.extend(warnings);
}

fn check_hashes(hashes: &Hashes, found: &mut Preflight) {
    match hashes {
        Hashes::Equal { .. } => {}
        Hashes::Different { revision, hashes } => {
            let each: Vec<_> = hashes
                .iter()
                .map(|(name, hash)| format!("{name} {hash:08x}"))
                .collect();
            found.refusals.push(Refusal::HashMismatch {
                revision: *revision,
                hashes: each.join(", "),
            });
        }
        Hashes::Unknown(why) => found.unknowns.push(format!("HashKV: {why}")),
    }
}

fn check_quota(etcd: &ClusterState, found: &mut Preflight) {
    for (name, status) in etcd.answers() {
        match status.quota {
            None => found
                .unknowns
                .push(format!("{name} does not report its database quota")),
            Some(quota) => {
                let used = u128::from(status.db_size) * 100;
                if used > u128::from(quota) * u128::from(MAX_QUOTA_PERCENT) {
                    found.refusals.push(Refusal::QuotaHeadroom {
                        member: name.clone(),
                        db_size: status.db_size,
                        quota,
                    });
                }
            }
        }
    }
}

fn check_auth(from: Version, to: Version, reads: &PreflightReads, found: &mut Preflight) {
    found.warnings.extend(auth::warning(from, to, reads));
    if !auth::changes_password_format(from, to) || auth::is_passwordless(reads) {
        return;
    }

    if let Some(Answered::Unknown(why)) = &reads.has_passwords {
        found.unknowns.push(format!("passwords of users: {why}"));
    }
    match (&reads.auth, reads.has_users.as_ref().filter(|_| to < from)) {
        (Answered::Known(Switch::On), _) => found.refusals.push(Refusal::AuthEnabled),
        (Answered::Unknown(why), _) | (_, Some(Answered::Unknown(why))) => {
            found.unknowns.push(format!("authentication: {why}"));
        }
        (_, Some(Answered::Known(true))) => found.refusals.push(Refusal::UsersExist),
        (_, Some(Answered::Known(false)) | None) => {}
    }
}

/// Skips members on 3.4, which has no downgrade job.
fn check_downgrade_job(etcd: &ClusterState, reads: &PreflightReads, found: &mut Preflight) {
    for (name, answer) in &reads.downgrade {
        match answer {
            Answered::Known(Switch::Off) => {}
            Answered::Known(Switch::On) => found.refusals.push(Refusal::DowngradeInProgress {
                member: name.clone(),
            }),
            Answered::Unknown(why) => {
                found
                    .unknowns
                    .push(format!("downgrade job of {name}: {why}"));
            }
        }
    }
    let unqueried = etcd.answers().filter(|(name, status)| {
        status.version.minor >= Minor::new(3, 5) && !reads.downgrade.contains_key(name)
    });
    let unqueried = unqueried.map(|(name, _)| format!("downgrade job of {name}: not queried"));
    found.unknowns.extend(unqueried);
}

fn check_probe_write(reads: &PreflightReads, found: &mut Preflight) {
    match &reads.write {
        None | Some(Answered::Known(())) => {}
        Some(Answered::Unknown(why)) => {
            found.unknowns.push(format!("the probe write: {why}"));
        }
    }
}

/// Only an upgrade takes a snapshot, which the leader's sidecar must be able to verify.
/// A corrupt member serves until it restarts. It must be able to start on the target, and on its current version after a rollback.
fn check_corruption(from: Version, to: Version, reads: &PreflightReads, found: &mut Preflight) {
    for (member, corruption) in &reads.corruption {
        let failing = &corruption.failing_versions;
        if failing.contains(&from.minor) || failing.contains(&to.minor) {
            found.refusals.push(Refusal::MemberDatabaseCorrupt {
                member: member.clone(),
                findings: corruption.findings.clone(),
            });
        }
    }
}

fn check_verifier(direction: Direction, reads: &PreflightReads, found: &mut Preflight) {
    if direction != Direction::Upgrade {
        return;
    }
    match &reads.verifier {
        None | Some(Answered::Known(Verifier::Able)) => {}
        Some(Answered::Known(Verifier::Foreign)) => {
            found.refusals.push(Refusal::SidecarCannotVerify);
        }
        Some(Answered::Unknown(why)) => {
            let what = format!("whether the leader's sidecar can verify a snapshot: {why}");
            found.unknowns.push(what);
        }
    }
}

/// A finding that stops 3.6 refuses the step to 3.6, and is a warning on any other step.
fn check_data_directories(
    request: &PreflightRequest,
    from: Version,
    etcd: &ClusterState,
    reads: &PreflightReads,
    found: &mut Preflight,
) {
    if wal_replay::reaches_3_7(from, request.to) {
        found.refusals.extend(wal_replay::v2_entries(etcd, reads));
    }
    let refusals = member_files::find_defects(etcd, &reads.files);
    if !member_files::reaches_3_6(from, request.to) {
        found
            .warnings
            .extend(refusals.iter().map(Refusal::to_string));
        return;
    }
    found.refusals.extend(refusals);
    for (name, files) in &reads.files {
        let why = match files {
            Answered::Unknown(why) => why,
            Answered::Known(it) if it.removed.is_none() => {
                "its sidecar reports no removal marks; update the sidecar"
            }
            Answered::Known(_) => continue,
        };
        found
            .unknowns
            .push(format!("the data directory of {name}: {why}"));
    }
}

/// Returns a warning about members that have saved no raft snapshot since they started. etcd's initial corruption check
/// depends on such a snapshot.
pub fn raft_snapshot_warning(saved: &BTreeMap<MemberName, Answered<u64>>) -> Option<String> {
    let without: Vec<_> = saved
        .iter()
        .filter(|(_, saved)| **saved == Answered::Known(0))
        .map(|(name, _)| name.to_string())
        .collect();
    (!without.is_empty()).then(|| {
        format!(
            "no raft snapshot was saved since the start of {}: etcd's initial corruption check is \
             ineffective without a raft snapshot",
            without.join(", ")
        )
    })
}

#[cfg(test)]
mod tests;
