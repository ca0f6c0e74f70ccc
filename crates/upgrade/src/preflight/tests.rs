//! Tests each preflight check on a modified healthy cluster.

use super::*;
use crate::etcd::cluster::Alarm;
use crate::etcd::member_files::{ConfState, MemberFiles};
use crate::problem::Diagnostic as _;

const OLD: Version = Version::new(3, 4, 34);
const NEW: Version = Version::new(3, 5, 27);

struct Scenario {
    ask: PreflightRequest,
    etcd: ClusterState,
    deep: PreflightReads,
}

fn status(id: u64, version: Version) -> Status {
    Status {
        id: MemberId(id),
        version,
        cluster_version: Some(version.minor),
        leader: MemberId(1),
        term: 5,
        raft_index: 1000,
        raft_applied_index: 1000,
        active_peers: None,
        revision: 900,
        db_size: 10,
        db_size_in_use: 5,
        quota: Some(100),
        storage_version: None,
        downgrade: None,
        learner: false,
        ready: Ok(()),
        errors: Vec::new(),
    }
}

fn listed(id: u64, name: &str) -> Listed {
    Listed {
        id: MemberId(id),
        name: name.into(),
        learner: false,
    }
}

/// Returns three healthy members, `m1` to `m3`, with `m1` as the leader.
fn healthy(from: Version, to: Version) -> Scenario {
    sized(3, from, to)
}

fn sized(members: u64, from: Version, to: Version) -> Scenario {
    let name = |id: u64| MemberName(format!("m{id}"));
    let asked = (1..=members).map(|id| (name(id), Answer::Status(status(id, from))));
    let jobs = (1..=members).map(|id| (name(id), Answered::Known(Switch::Off)));
    Scenario {
        ask: PreflightRequest {
            to,
            allowed_mixed: None,
        },
        etcd: ClusterState {
            members: asked.collect(),
            membership: Answered::Known((1..=members).map(|id| listed(id, &name(id).0)).collect()),
            alarms: Answered::Known(Vec::new()),
            has_new_pod: false,
        },
        deep: PreflightReads {
            hashes: Hashes::Equal { revision: 900 },
            auth: Answered::Known(Switch::Off),
            downgrade: jobs.filter(|_| from.minor >= Minor::new(3, 5)).collect(),
            terms: Answered::Known((5, 5)),
            write: None,
            has_users: None,
            has_passwords: None,
            verifier: None,
            files: BTreeMap::new(),
            forced_snapshots: ForcedSnapshots::default(),
            corruption: BTreeMap::new(),
        },
    }
}

impl Scenario {
    fn judge(&self) -> Preflight {
        evaluate(&self.ask, &self.etcd, &self.deep)
    }

    fn codes(&self) -> Vec<&'static str> {
        self.judge().refusals.iter().map(Refusal::code).collect()
    }

    fn member(&mut self, name: &str) -> &mut Status {
        match self.etcd.members.get_mut(&name.into()) {
            Some(Answer::Status(status)) => status,
            other => panic!("{name}: {other:?}"),
        }
    }

    fn list(&mut self) -> &mut Vec<Listed> {
        match &mut self.etcd.membership {
            Answered::Known(list) => list,
            Answered::Unknown(why) => panic!("{why}"),
        }
    }

    fn silence(&mut self, name: &str) {
        let silent = Answer::Silent("no answer within 1s".to_owned());
        self.etcd.members.insert(name.into(), silent);
    }

    fn raise(&mut self, kind: AlarmKind) {
        let member = MemberId(2);
        self.etcd.alarms = Answered::Known(vec![Alarm { member, kind }]);
    }
}

#[track_caller]
fn only(scenario: &Scenario, code: &str) {
    assert_eq!(scenario.codes(), [code], "{:#?}", scenario.judge());
    assert_eq!(scenario.judge().verdict(), PreflightVerdict::Refused);
}

#[track_caller]
fn unknown(scenario: &Scenario) {
    let found = scenario.judge();
    assert_eq!(found.verdict(), PreflightVerdict::Unknown, "{found:#?}");
    assert_eq!(found.unknowns.len(), 1, "{found:#?}");
}

#[track_caller]
fn allowed(scenario: &Scenario) {
    let found = scenario.judge();
    assert_eq!(found.verdict(), PreflightVerdict::Allowed, "{found:#?}");
}

/// A modification of a scenario.
type Mutation = fn(&mut Scenario);

#[test]
fn healthy_cluster_passes_in_both_directions() {
    for members in [1, 3, 5] {
        for (from, to) in [(OLD, NEW), (NEW, OLD)] {
            let found = sized(members, from, to).judge();
            let expected = Preflight {
                from: Some(from),
                warnings: version::advice(to).into_iter().collect(),
                ..Preflight::default()
            };
            assert_eq!(found, expected);
        }
    }
}

#[test]
fn unsupported_steps_are_refused() {
    for to in ["3.6.15", "3.3.0", "3.5.16"] {
        only(&healthy(OLD, to.parse().unwrap()), "VersionStepUnsupported");
    }
    only(
        &healthy(Version::new(3, 4, 31), NEW),
        "VersionStepUnsupported",
    );
}

#[test]
fn running_the_target_is_a_warning() {
    let scenario = healthy(NEW, NEW);
    allowed(&scenario);
    assert!(scenario.judge().warnings[0].contains("nothing to do"));
}

#[test]
fn same_version_update_is_allowed_on_any_version() {
    for version in ["3.3.27", "3.5.2", "3.7.1"] {
        let version = version.parse().unwrap();
        allowed(&healthy(version, version));
    }
}

/// Only findings that make a restart unsafe are blockers.
#[test]
fn same_version_update_is_refused_only_for_an_unhealthy_cluster() {
    let mut full = healthy(NEW, NEW);
    full.raise(AlarmKind::NoSpace);
    full.member("m3").db_size = 100;
    full.member("m2").quota = None;
    full.deep.auth = Answered::Known(Switch::On);
    allowed(&full);
    assert!(
        full.judge()
            .warnings
            .iter()
            .any(|text| text.contains("NOSPACE"))
    );
    full.deep.auth = Answered::Unknown("no answer".to_owned());
    allowed(&full);
    let table: [(&str, Mutation); 9] = [
        ("AlarmActive", |scenario| scenario.raise(AlarmKind::Corrupt)),
        ("AlarmActive", |scenario| scenario.raise(AlarmKind::Unknown)),
        ("MemberUnreachable", |scenario| scenario.silence("m3")),
        ("MemberUnreachable", |scenario| {
            scenario.member("m3").ready = Err("no".to_owned());
        }),
        ("LearnerPresent", |scenario| {
            scenario.list()[1].learner = true;
        }),
        ("MemberCountMismatch", |scenario| {
            scenario.list().push(listed(4, "m4"));
        }),
        ("NoStableLeader", |scenario| {
            scenario.deep.terms = Answered::Known((5, 6));
        }),
        ("HashMismatch", |scenario| {
            scenario.deep.hashes = Hashes::Different {
                revision: 9,
                hashes: BTreeMap::new(),
            };
        }),
        ("DowngradeInProgress", |scenario| {
            scenario
                .deep
                .downgrade
                .insert("m2".into(), Answered::Known(Switch::On));
        }),
    ];
    for (code, mutate) in table {
        let mut scenario = healthy(NEW, NEW);
        mutate(&mut scenario);
        only(&scenario, code);
    }
}

#[test]
fn version_skew_names_the_member() {
    let mut scenario = healthy(OLD, NEW);
    scenario.member("m2").version = Version::new(3, 4, 45);
    only(&scenario, "VersionSkew");
    assert_eq!(scenario.judge().refusals[0].member(), Some("m2"));
    assert_eq!(scenario.judge().from, Some(OLD));
}

#[test]
fn tie_selects_the_earlier_source_version() {
    let mut scenario = sized(2, OLD, NEW);
    scenario.member("m1").version = Version::new(3, 4, 45);
    assert_eq!(scenario.judge().from, Some(OLD));
}

#[test]
fn unfinished_attempt_allows_mixed_versions_in_both_directions() {
    for (to, cluster) in [(NEW, OLD), (OLD, OLD), (OLD, NEW), (NEW, NEW)] {
        let mut scenario = healthy(OLD, to);
        scenario.ask.allowed_mixed = Some((OLD, NEW));
        scenario.member("m3").version = NEW;
        let jobs = &mut scenario.deep.downgrade;
        jobs.insert("m3".into(), Answered::Known(Switch::Off));
        for name in ["m1", "m2", "m3"] {
            scenario.member(name).cluster_version = Some(cluster.minor);
        }
        allowed(&scenario);
        let other = if to == OLD { NEW } else { OLD };
        assert_eq!(scenario.judge().from, Some(other));
        scenario.member("m2").version = Version::new(3, 4, 45);
        only(&scenario, "VersionSkew");
    }
}

#[test]
fn third_version_must_be_reachable_from_both_mixed_versions() {
    let mut scenario = healthy(OLD, Version::new(3, 5, 34));
    scenario.ask.allowed_mixed = Some((OLD, NEW));
    allowed(&scenario);
    scenario.ask.to = Version::new(3, 6, 15);
    assert!(
        scenario
            .codes()
            .iter()
            .all(|code| *code == "VersionStepUnsupported")
    );
    assert_eq!(scenario.codes().len(), 2);
}

#[test]
fn cluster_version_must_match_the_members() {
    for found in [None, Some(Minor::new(3, 5)), Some(Minor::new(3, 3))] {
        let mut scenario = healthy(OLD, NEW);
        scenario.member("m3").cluster_version = found;
        only(&scenario, "ClusterVersionUnexpected");
    }
    let mut mixed = healthy(OLD, NEW);
    mixed.ask.allowed_mixed = Some((OLD, NEW));
    mixed.member("m3").cluster_version = None;
    only(&mixed, "ClusterVersionUnexpected");
}

#[test]
fn unresponsive_member_is_refused_by_name() {
    let mut scenario = healthy(OLD, NEW);
    scenario.silence("m3");
    only(&scenario, "MemberUnreachable");
    assert_eq!(scenario.judge().refusals[0].member(), Some("m3"));
}

#[test]
fn a_member_that_is_not_ready_is_refused() {
    let mut scenario = healthy(OLD, NEW);
    scenario.member("m2").ready = Err("[-]read_index failed".to_owned());
    only(&scenario, "MemberUnreachable");
}

#[test]
fn verdict_is_unknown_if_no_member_responds() {
    let mut scenario = healthy(OLD, NEW);
    for name in ["m1", "m2", "m3"] {
        scenario.silence(name);
    }
    let found = scenario.judge();
    assert_eq!(
        (found.verdict(), found.from),
        (PreflightVerdict::Unknown, None)
    );
    assert_eq!(found.unknowns.len(), 3);
    scenario.etcd.members.clear();
    unknown(&scenario);
}

#[test]
fn unspecified_member_is_reported() {
    let mut scenario = healthy(OLD, NEW);
    scenario.list().push(listed(4, "m4"));
    only(&scenario, "MemberCountMismatch");
    assert!(scenario.judge().refusals[0].to_string().contains("m4"));
    scenario.list()[3].name = "".into();
    assert!(
        scenario.judge().refusals[0]
            .to_string()
            .contains("4 (never started)")
    );
}

#[test]
fn duplicate_member_is_a_mismatch() {
    let mut scenario = healthy(OLD, NEW);
    scenario.member("m3").id = MemberId(2);
    scenario.list()[2].name = "m9".into();
    only(&scenario, "MemberCountMismatch");
}

#[test]
fn one_member_behind_two_endpoints_is_a_mismatch_despite_matching_names() {
    let mut scenario = healthy(OLD, NEW);
    scenario.member("m3").id = MemberId(2);
    only(&scenario, "MemberCountMismatch");
}

#[test]
fn a_member_of_another_cluster_is_a_mismatch() {
    let mut scenario = healthy(OLD, NEW);
    scenario.member("m3").id = MemberId(77);
    only(&scenario, "MemberCountMismatch");
}

#[test]
fn unresponsive_endpoint_accounts_for_one_missing_member() {
    let mut scenario = healthy(OLD, NEW);
    scenario.etcd.members.remove(&"m3".into());
    scenario.silence("http://10.0.0.3:2379");
    only(&scenario, "MemberUnreachable");

    scenario.etcd.members.remove(&"m2".into());
    scenario.silence("m1-again");
    scenario.list()[0].name = "m1-again".into();
    assert!(
        scenario.codes().contains(&"MemberCountMismatch"),
        "{:?}",
        scenario.judge()
    );
}

#[test]
fn endpoint_of_a_non_member_is_a_mismatch() {
    let mut scenario = healthy(OLD, NEW);
    scenario.silence("http://10.0.0.9:2379");
    assert_eq!(
        scenario.codes(),
        ["MemberUnreachable", "MemberCountMismatch"]
    );
}

#[test]
fn members_named_by_endpoint_are_matched_by_id() {
    let mut scenario = healthy(OLD, NEW);
    let members = std::mem::take(&mut scenario.etcd.members).into_iter();
    scenario.etcd.members = members
        .map(|(name, answer)| (MemberName(format!("http://{name}")), answer))
        .collect();
    allowed(&scenario);
    scenario.list()[1].learner = true;
    scenario.member("http://m2").learner = true;
    only(&scenario, "LearnerPresent");
}

#[test]
fn unavailable_member_list_is_inconclusive() {
    let mut scenario = healthy(OLD, NEW);
    scenario.etcd.membership = Answered::Unknown("no answer".to_owned());
    unknown(&scenario);
    scenario.member("m2").learner = true;
    assert_eq!(scenario.codes(), ["LearnerPresent"]);
}

#[test]
fn learner_is_reported_once_from_member_list_or_status() {
    let mut scenario = healthy(OLD, NEW);
    scenario.list()[1].learner = true;
    only(&scenario, "LearnerPresent");
    scenario.member("m2").learner = true;
    only(&scenario, "LearnerPresent");
    scenario.list()[1].learner = false;
    only(&scenario, "LearnerPresent");
    assert_eq!(scenario.judge().refusals[0].member(), Some("m2"));
}

#[test]
fn learner_does_not_count_toward_quorum() {
    let mut scenario = sized(2, OLD, NEW);
    scenario.list()[1].learner = true;
    scenario.member("m2").learner = true;
    only(&scenario, "LearnerPresent");
}

#[test]
fn learner_that_never_started_is_reported_by_id() {
    let mut scenario = healthy(OLD, NEW);
    let mut learner = listed(0xab, "");
    learner.learner = true;
    scenario.list().push(learner);
    assert_eq!(scenario.codes(), ["LearnerPresent", "MemberCountMismatch"]);
    assert_eq!(scenario.judge().refusals[0].member(), Some("ab"));
}

#[test]
fn known_issues_are_a_warning_that_names_the_fixed_version() {
    for (from, to, better) in [(OLD, NEW, "prefer 3.5.37"), (NEW, OLD, "3.4.42")] {
        let scenario = healthy(from, to);
        allowed(&scenario);
        let warnings = scenario.judge().warnings;
        assert!(warnings[0].contains(better), "{warnings:?}");
    }
    assert_eq!(healthy(NEW, NEW).judge().warnings.len(), 1);
    assert!(
        healthy(OLD, Version::new(3, 5, 37))
            .judge()
            .warnings
            .is_empty()
    );
}

#[test]
fn too_few_endpoints_cause_one_refusal() {
    let mut scenario = healthy(OLD, NEW);
    let one = scenario.etcd.members.pop_first().unwrap();
    scenario.etcd.members = [one].into();
    only(&scenario, "MemberCountMismatch");
}

#[test]
fn two_members_are_a_warning() {
    let scenario = sized(2, OLD, NEW);
    allowed(&scenario);
    assert_eq!(scenario.judge().warnings.len(), 2);
}

#[test]
fn members_must_agree_on_the_leader() {
    for leader in [MemberId::NONE, MemberId(2)] {
        let mut scenario = healthy(OLD, NEW);
        scenario.member("m3").leader = leader;
        only(&scenario, "NoStableLeader");
    }
    let mut nobody = healthy(OLD, NEW);
    for name in ["m1", "m2", "m3"] {
        nobody.member(name).leader = MemberId::NONE;
    }
    only(&nobody, "NoStableLeader");
}

#[test]
fn members_must_agree_on_the_term() {
    let mut scenario = healthy(OLD, NEW);
    scenario.member("m3").term = 4;
    only(&scenario, "NoStableLeader");
}

#[test]
fn minority_cannot_confirm_a_leader() {
    let mut scenario = healthy(OLD, NEW);
    scenario.silence("m2");
    scenario.silence("m3");
    let codes = scenario.codes();
    assert_eq!(
        codes,
        ["MemberUnreachable", "MemberUnreachable", "NoStableLeader"]
    );
}

#[test]
fn leader_need_not_be_among_the_endpoints() {
    let mut scenario = healthy(OLD, NEW);
    scenario.etcd.members.remove(&"m1".into());
    only(&scenario, "MemberCountMismatch");
}

#[test]
fn only_voters_confirm_a_leader() {
    let mut scenario = healthy(OLD, NEW);
    scenario.silence("m2");
    scenario.list()[2].learner = true;
    scenario.member("m3").learner = true;
    assert_eq!(
        scenario.codes(),
        ["MemberUnreachable", "LearnerPresent", "NoStableLeader"]
    );
}

#[test]
fn non_members_do_not_count_against_a_leader() {
    let mut scenario = sized(1, OLD, NEW);
    scenario.silence("http://10.0.0.9:2379");
    assert!(!scenario.codes().contains(&"NoStableLeader"));
}

#[test]
fn without_a_member_list_a_majority_of_endpoints_confirms_the_leader() {
    let mut scenario = healthy(OLD, NEW);
    scenario.etcd.membership = Answered::Unknown("no answer".to_owned());
    scenario.silence("m2");
    only(&scenario, "MemberUnreachable");
    scenario.silence("m3");
    assert!(scenario.codes().contains(&"NoStableLeader"));
}

#[test]
fn election_during_the_preflight_is_refused() {
    let mut scenario = healthy(OLD, NEW);
    scenario.deep.terms = Answered::Known((5, 6));
    only(&scenario, "NoStableLeader");
}

#[test]
fn a_lag_of_100_entries_is_allowed_and_101_are_not() {
    let mut scenario = healthy(OLD, NEW);
    scenario.member("m2").raft_applied_index = 900;
    allowed(&scenario);
    scenario.member("m2").raft_applied_index = 899;
    only(&scenario, "RaftLag");
}

#[test]
fn every_alarm_blocks_an_upgrade() {
    for kind in [AlarmKind::NoSpace, AlarmKind::Corrupt, AlarmKind::Unknown] {
        let mut scenario = healthy(OLD, NEW);
        scenario.raise(kind);
        only(&scenario, "AlarmActive");
    }
}

#[test]
fn only_nospace_allows_a_rollback() {
    let mut scenario = healthy(NEW, OLD);
    scenario.raise(AlarmKind::NoSpace);
    scenario.member("m2").errors = vec!["memberID:2 alarm:NOSPACE".to_owned()];
    allowed(&scenario);
    assert_eq!(scenario.judge().warnings.len(), 2);
    for kind in [AlarmKind::Corrupt, AlarmKind::Unknown] {
        scenario.raise(kind);
        only(&scenario, "AlarmActive");
    }
}

#[test]
fn unavailable_alarms_are_inconclusive() {
    let mut scenario = healthy(OLD, NEW);
    scenario.etcd.alarms = Answered::Unknown("no answer".to_owned());
    unknown(&scenario);
}

#[test]
fn status_errors_become_warnings() {
    let mut scenario = healthy(OLD, NEW);
    scenario.member("m2").errors = vec!["something new".to_owned()];
    assert_eq!(scenario.judge().warnings[0], "m2 reports: something new");
}

#[test]
fn different_data_is_refused_with_the_hashes() {
    let mut scenario = healthy(OLD, NEW);
    scenario.deep.hashes = Hashes::Different {
        revision: 9,
        hashes: BTreeMap::from([("m1".into(), 0x1a), ("m2".into(), 0x1b)]),
    };
    only(&scenario, "HashMismatch");
    let message = scenario.judge().refusals[0].to_string();
    assert!(message.ends_with("m1 0000001a, m2 0000001b"), "{message}");
}

#[test]
fn data_that_could_not_be_compared_is_not_equal() {
    let mut scenario = healthy(OLD, NEW);
    scenario.deep.hashes = Hashes::Unknown("compacting".to_owned());
    unknown(&scenario);
}

#[test]
fn exactly_80_percent_of_the_quota_is_allowed() {
    let mut scenario = healthy(OLD, NEW);
    scenario.member("m3").db_size = 80;
    allowed(&scenario);
    scenario.member("m3").db_size = 81;
    only(&scenario, "QuotaHeadroom");
}

#[test]
fn huge_quotas_do_not_overflow() {
    let mut scenario = healthy(OLD, NEW);
    scenario.member("m3").quota = Some(u64::MAX);
    scenario.member("m3").db_size = u64::MAX;
    only(&scenario, "QuotaHeadroom");
}

#[test]
fn rollback_needs_no_quota_headroom() {
    let mut scenario = healthy(NEW, OLD);
    scenario.member("m3").db_size = 100;
    scenario.member("m2").quota = None;
    allowed(&scenario);
}

#[test]
fn unreported_quota_is_unknown() {
    let mut scenario = healthy(OLD, NEW);
    scenario.member("m3").quota = None;
    unknown(&scenario);
}

#[test]
fn authentication_is_refused_in_both_directions() {
    for (from, to) in [(OLD, NEW), (NEW, OLD)] {
        let mut scenario = healthy(from, to);
        scenario.deep.auth = Answered::Known(Switch::On);
        only(&scenario, "AuthEnabled");
        scenario.deep.auth = Answered::Unknown("no answer".to_owned());
        unknown(&scenario);
    }
}

#[test]
fn authentication_is_allowed_only_if_all_users_are_known_to_have_no_password() {
    for (from, to) in [(OLD, NEW), (NEW, OLD)] {
        let mut scenario = healthy(from, to);
        scenario.deep.auth = Answered::Known(Switch::On);
        scenario.deep.has_users = Some(Answered::Known(true));

        scenario.deep.has_passwords = Some(Answered::Known(true));
        only(&scenario, "AuthEnabled");
        assert_eq!(auth::warning(from, to, &scenario.deep), None);

        scenario.deep.has_passwords = Some(Answered::Unknown("denied".to_owned()));
        only(&scenario, "AuthEnabled");
        assert_eq!(scenario.judge().unknowns, ["passwords of users: denied"]);

        scenario.deep.has_passwords = Some(Answered::Known(false));
        allowed(&scenario);
        let risks = auth::warning(OLD, Version::new(3, 5, 34), &scenario.deep).unwrap();
        assert!(risks.contains("--no-password") && risks.contains("permissions"));

        scenario.deep.auth = Answered::Unknown("no answer".to_owned());
        unknown(&scenario);
    }
}

#[test]
fn downgrade_job_is_refused_and_a_failed_query_is_unknown() {
    let mut scenario = healthy(NEW, OLD);
    let job = |scenario: &mut Scenario, answer| scenario.deep.downgrade.insert("m2".into(), answer);
    job(&mut scenario, Answered::Known(Switch::On));
    only(&scenario, "DowngradeInProgress");
    job(&mut scenario, Answered::Unknown("no answer".to_owned()));
    unknown(&scenario);
    scenario.deep.downgrade.remove(&"m2".into());
    unknown(&scenario);
}

#[test]
fn failed_probe_write_is_inconclusive() {
    let mut scenario = healthy(OLD, NEW);
    scenario.deep.write = Some(Answered::Known(()));
    allowed(&scenario);
    scenario.deep.write = Some(Answered::Unknown("no answer".to_owned()));
    unknown(&scenario);
}

#[test]
fn refusal_takes_precedence_over_unknown() {
    let mut scenario = healthy(OLD, NEW);
    scenario.deep.auth = Answered::Unknown("no answer".to_owned());
    scenario.raise(AlarmKind::Corrupt);
    only(&scenario, "AlarmActive");
}

#[test]
fn members_without_a_raft_snapshot_are_a_warning() {
    let mut saved = BTreeMap::from([
        ("m1".into(), Answered::Known(1)),
        ("m2".into(), Answered::Unknown("no answer".to_owned())),
    ]);
    assert_eq!(raft_snapshot_warning(&saved), None);
    saved.insert("m3".into(), Answered::Known(0));
    assert!(raft_snapshot_warning(&saved).is_some_and(|text| text.contains("m3")));
}

#[test]
fn upgrade_is_refused_without_a_snapshot_verifier() {
    let with = |from, to, verifier| {
        let mut scenario = healthy(from, to);
        scenario.deep.verifier = Some(verifier);
        scenario
    };
    allowed(&with(OLD, NEW, Answered::Known(Verifier::Able)));
    let foreign = || Answered::Known(Verifier::Foreign);
    only(&with(OLD, NEW, foreign()), "SidecarCannotVerify");
    unknown(&with(OLD, NEW, Answered::Unknown("refused".to_owned())));
    // These directions take no snapshot, and are needed to replace the sidecar.
    for to in [OLD, NEW] {
        allowed(&with(NEW, to, foreign()));
        allowed(&with(NEW, to, Answered::Unknown("refused".to_owned())));
    }
}

#[test]
fn corruption_refuses_only_the_versions_that_may_not_start() {
    let with = |to, failing: Version| {
        let mut scenario = healthy(OLD, to);
        let corruption = crate::etcd::cluster::Corruption {
            findings: "a page is corrupt".to_owned(),
            failing_versions: vec![failing.minor],
        };
        let member = MemberName("m1".to_owned());
        scenario.deep.corruption.insert(member, corruption);
        scenario
    };

    only(&with(NEW, OLD), "MemberDatabaseCorrupt");
    only(&with(NEW, NEW), "MemberDatabaseCorrupt");
    only(&with(OLD, OLD), "MemberDatabaseCorrupt");
    allowed(&with(OLD, NEW));
}

#[test]
fn sidecar_is_identified_by_its_http_status() {
    assert_eq!(Verifier::of(400), Answered::Known(Verifier::Able));
    assert_eq!(Verifier::of(404), Answered::Known(Verifier::Foreign));
    for odd in [200, 405, 429, 500, 503] {
        assert!(matches!(Verifier::of(odd), Answered::Unknown(_)), "{odd}");
    }
}

/// Returns a cluster before an upgrade to 3.6, with modified files for `m2`.
fn with_files(change: impl FnOnce(&mut MemberFiles)) -> Scenario {
    let mut scenario = healthy(Version::new(3, 5, 34), Version::new(3, 6, 15));
    let mut files = MemberFiles {
        member: MemberId(2),
        database: voting(3, 3),
        raft: Some(voting(3, 3)),
        v2_in_snapshot: false,
        v2_in_log: false,
        removed: Some([MemberId(9)].into()),
        v2_entries: Some(true),
    };
    change(&mut files);
    scenario
        .deep
        .files
        .insert("m2".into(), Answered::Known(files));
    scenario
}

fn voting(voters: u64, of: u64) -> ConfState {
    ConfState::of((1..=of).map(|id| (MemberId(id), id <= voters)))
}

#[test]
fn data_directory_defects_block_only_the_step_to_3_6() {
    assert_eq!(
        with_files(|_| {}).judge().verdict(),
        PreflightVerdict::Allowed
    );
    for (mut scenario, code, repairs) in [
        (
            with_files(|it| it.database = voting(4, 4)),
            "ZombieMember",
            0,
        ),
        (
            with_files(|it| it.database = voting(2, 3)),
            "PromotionLost",
            0,
        ),
        (
            with_files(|it| it.database = voting(2, 2)),
            "PromotionLost",
            0,
        ),
        (
            with_files(|it| it.raft = Some(voting(2, 3))),
            "LearnerFlagLost",
            1,
        ),
        (
            with_files(|it| it.raft = Some(voting(4, 4))),
            "RaftMembersDiffer",
            0,
        ),
        (
            with_files(|it| it.removed = Some([MemberId(3)].into())),
            "MemberMarkedRemoved",
            0,
        ),
        (with_files(|it| it.v2_in_log = true), "V2Data", 1),
        (with_files(|it| it.v2_in_snapshot = true), "V2Data", 0),
    ] {
        assert_eq!(scenario.codes(), [code]);
        assert_eq!(
            member_files::repairs(&scenario.judge().refusals).len(),
            repairs,
            "{code}"
        );
        scenario.silence("m3");
        assert_eq!(member_files::repairs(&scenario.judge().refusals), []);
        scenario.ask.to = OLD;
        assert_eq!(scenario.codes(), ["MemberUnreachable"]);
    }
    assert_eq!(
        with_files(|it| it.removed = None).judge().verdict(),
        PreflightVerdict::Unknown
    );
    let mut scenario = with_files(|_| {});
    scenario
        .deep
        .files
        .insert("m1".into(), Answered::Unknown("no answer".to_owned()));
    assert_eq!(scenario.judge().verdict(), PreflightVerdict::Unknown);
}

#[test]
fn only_a_clean_wal_or_a_forced_snapshot_allows_3_7() {
    for (v2_entries, is_saved, is_allowed) in [
        (Some(false), false, true),
        (Some(true), false, false),
        (Some(true), true, false),
        (None, false, false),
        (None, true, true),
    ] {
        let mut scenario = healthy(Version::new(3, 6, 15), Version::new(3, 7, 2));
        scenario.deep.files = with_files(|it| it.v2_entries = v2_entries).deep.files;
        scenario.deep.forced_snapshots.count(is_saved);
        let forces = |it: &Scenario| {
            wal_replay::forces_snapshot(&it.judge().refusals, it.deep.forced_snapshots)
        };
        assert_eq!(scenario.codes().is_empty(), is_allowed);
        assert_eq!(forces(&scenario), !is_allowed);
        scenario.raise(AlarmKind::NoSpace);
        assert!(!forces(&scenario));
    }
}

#[test]
fn users_block_only_the_rollback_to_3_4_and_changed_permission_checks_are_a_warning() {
    for (from, to, auth, refusals, warning) in [
        (
            "3.5.27",
            "3.4.34",
            Switch::Off,
            &[Refusal::UsersExist][..],
            None,
        ),
        (
            "3.4.34",
            "3.5.27",
            Switch::Off,
            &[],
            Some("set every password again"),
        ),
        ("3.4.34", "3.4.37", Switch::On, &[], None),
        ("3.5.27", "3.5.34", Switch::On, &[], Some("permissions")),
        ("3.5.27", "3.5.34", Switch::Off, &[], None),
        ("3.6.15", "3.6.10", Switch::On, &[], Some("permissions")),
        ("3.5.34", "3.6.15", Switch::On, &[], None),
        ("3.6.15", "3.7.2", Switch::On, &[], None),
    ] {
        let (mut reads, mut found) = (healthy(OLD, NEW).deep, Preflight::default());
        (reads.auth, reads.has_users) = (Answered::Known(auth), Some(Answered::Known(true)));
        check_auth(
            from.parse().unwrap(),
            to.parse().unwrap(),
            &reads,
            &mut found,
        );
        assert_eq!(found.refusals, refusals, "{from} {to}");
        assert_eq!(found.warnings.is_empty(), warning.is_none(), "{from} {to}");
        assert!(
            found
                .warnings
                .concat()
                .contains(warning.unwrap_or_default())
        );
    }
}
