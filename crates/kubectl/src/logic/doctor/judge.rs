//! Runs the checks and builds the report.

use std::collections::{BTreeMap, BTreeSet};

use druid_api::conditions::{self, Kind};
use druid_api::{Etcd, EtcdSpec, EtcdStatus, Time, names};
use druid_operator_core::etcds::risks::{Risk, RiskInputs, SeenNodes};
use druid_operator_core::maintenance::{NO_SPACE_ALARM, Reports, diverged_pods};
use druid_operator_core::render::Spec;
use druid_operator_core::status::operation::waiting_message;
use druid_operator_core::status::{Lookup, not_started};
use druid_upgrade::etcd::cluster::{AlarmKind, Answer, Answered};
use druid_upgrade::etcd::version::{Version, known_bad, known_issues, lists_from_cache};
use druid_upgrade::problem::Severity;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kube_core::ResourceExt as _;

use super::backups::backups;
use super::cluster::cluster;
use super::corruption::CorruptionInputs;
use super::finding::{EvidenceSource, Finding};
use super::members::{Member, live_state, members};
use super::remedy::Target;
use super::{
    CheckResult, Diagnosis, DoctorInputs, Gap, OverallHealth, Report, data_loss, databases,
    election, events, network, orders, store_access, tasks, upgrade,
};
use crate::logic::Progress;
use crate::logic::etcd_object::annotation;

/// Collects findings and gaps.
#[derive(Default)]
struct Judge {
    found: Vec<(Finding, EvidenceSource)>,
    gaps: Vec<Gap>,
}

pub(super) fn report(observed: &DoctorInputs, now: Timestamp) -> Report {
    let mut judge = Judge::default();
    let (namespace, name) = (&observed.etcd.namespace, &observed.etcd.name);
    let unreadable = || Box::new(Etcd::new(name, EtcdSpec::default()));
    let etcd = match &observed.etcd.etcd {
        Ok(etcd) => etcd.clone(),
        Err(why) => {
            judge.gap("the Etcd resource", &why.to_string());
            unreadable()
        }
    };
    let status = etcd.status.clone().unwrap_or_default();
    let mut members = members(observed, &etcd, &status, now);
    let cluster = cluster(observed, &status, &members);
    if cluster.quorum == Answered::Known(false) {
        members.iter_mut().for_each(Member::apply_quorum_loss);
    }
    let mut report = Report {
        namespace: namespace.clone(),
        name: name.clone(),
        at: Time::seconds(now),
        verdict: OverallHealth::Healthy,
        findings: Vec::new(),
        unknown: Vec::new(),
        members_asked: observed.live.is_some(),
        replicas: etcd.spec.replicas.0,
        backups: backups(observed, &etcd, &status, &cluster),
        databases: databases::databases(observed, &etcd),
        certificates: observed
            .certificates
            .iter()
            .map(super::Certificate::expiry)
            .collect(),
        upgrade: Progress::all([&observed.etcd])
            .pop()
            .filter(|it| it.phase.is_some() || it.paused),
        tasks: tasks::tasks(observed, name),
        events: events::events(observed, name, now),
        known_issues: versions(&members).flat_map(known_issues).collect(),
        members,
        cluster,
    };
    if observed.etcd.etcd.is_ok() {
        judge.all(observed, &etcd, &status, &report, now);
    }
    judge.conclude(&mut report);
    report
}

fn versions(members: &[Member]) -> impl Iterator<Item = Version> {
    members.iter().filter_map(|it| match it.version {
        Answered::Known(version) => Some(version),
        Answered::Unknown(_) => None,
    })
}

impl Judge {
    fn gap(&mut self, what: &str, why: &str) {
        self.gaps.push(Gap::new(what, why));
    }

    fn record(&mut self, result: CheckResult) {
        match result {
            Ok(finding) => self.found.extend(finding),
            Err(gap) => self.gaps.push(gap),
        }
    }

    fn add(&mut self, finding: Finding, how: EvidenceSource) {
        self.found.push((finding, how));
    }

    /// Runs all checks. Their order determines the order of findings with equal severity.
    fn all(
        &mut self,
        observed: &DoctorInputs,
        etcd: &Etcd,
        status: &EtcdStatus,
        report: &Report,
        now: Timestamp,
    ) {
        self.record(election::check(&observed.election_leases, now));
        self.operator(etcd, status);
        if report.replicas > 0 {
            let reports = maintenance_reports(observed, etcd);
            let corruption = CorruptionInputs {
                etcd,
                status,
                leases: &observed.leases,
                reports: &reports,
                report,
            };
            self.found.extend(corruption.finding());
            self.found.extend(network::unreachable_api_server(observed));
            self.check_conditions(status, &reports, &report.cluster.alarms);
            self.cluster(status, report);
            self.found.extend(network::broken_link(observed, status));
            self.check_blocked_join(observed, report);
            self.members(etcd, report);
        }
        self.found
            .extend(data_loss::findings(&observed.leases, now));
        let (orders, gaps) = orders::orders(observed);
        self.found.extend(orders);
        self.gaps.extend(gaps);
        self.backups(observed, (etcd, status), report, now);
        if let Answered::Known(databases) = &report.databases
            && !self.has_no_space()
        {
            self.found.extend(databases::finding(databases));
        }
        self.found
            .extend(report.upgrade.iter().flat_map(upgrade::findings));
        if let Lookup::Found((secret, host)) = observed.missing_name.clone() {
            let how = EvidenceSource::Secret(secret.clone());
            self.add(Finding::CertificateName { secret, host }, how);
        }
        for certificate in &observed.certificates {
            self.found.extend(certificate.finding(now));
            self.gaps.extend(certificate.gap());
        }
        match &report.tasks {
            Answered::Known(rows) => self.found.extend(tasks::findings(rows, now)),
            Answered::Unknown(why) => self.gap("tasks", why),
        }
        self.check_versions(report);
        self.check_risks(observed, etcd, report);
        self.record_unreadable_inputs(observed, report);
        self.check_requests(etcd);
        self.check_tls(etcd, report);
    }

    fn has_no_space(&self) -> bool {
        self.found.iter().any(|(it, _)| *it == Finding::NoSpace)
    }

    /// Checks that an operator reconciles the Etcd, and does so successfully.
    fn operator(&mut self, etcd: &Etcd, status: &EtcdStatus) {
        if !etcd.has_written_status() {
            let says = "the Etcd has no status".to_owned();
            self.add(
                Finding::OperatorSilent(says),
                EvidenceSource::Field("status"),
            );
        }
        let failed = status
            .last_operation
            .as_ref()
            .filter(|it| it.state == "Error");
        if let Some(operation) = failed {
            let errors = status.last_errors.iter().flatten();
            let errors: Vec<_> = errors.map(|it| it.description.clone()).collect();
            let says = if errors.is_empty() {
                operation.description.clone()
            } else {
                errors.join("; ")
            };
            self.add(
                Finding::OperatorFailed(says),
                EvidenceSource::Field("status.lastErrors"),
            );
        } else if let Some(condition) = conditions::find(status, Kind::Stalled) {
            self.add(
                Finding::Stalled(condition.message.clone()),
                EvidenceSource::condition(Kind::Stalled, condition),
            );
        }
        self.found.extend(operator_waiting(status));
        let problems = Spec::problems(etcd);
        for problem in problems {
            self.add(Finding::Spec(problem), EvidenceSource::Field("spec"));
        }
        if let Some(condition) = conditions::find(status, Kind::AllFieldsStored) {
            let says = condition.message.clone();
            let finding = if condition.status == "False" {
                Finding::FieldsPruned(says)
            } else {
                Finding::CrdPrunesFields(says)
            };
            self.add(
                finding,
                EvidenceSource::condition(Kind::AllFieldsStored, condition),
            );
        }
        let volumes = conditions::find(status, Kind::DataVolumesReady);
        if let Some(condition) = volumes.filter(|it| it.status == "False") {
            let finding = Finding::Volumes(condition.message.clone());
            self.add(
                finding,
                EvidenceSource::condition(Kind::DataVolumesReady, condition),
            );
        }
    }

    /// Reports the conditions whose messages describe the problem.
    fn check_conditions(
        &mut self,
        status: &EtcdStatus,
        reports: &Reports,
        alarms: &Answered<Vec<String>>,
    ) {
        let failed = |kind| {
            let condition = conditions::find(status, kind).filter(|it| it.status == "False")?;
            Some((
                condition.message.clone(),
                EvidenceSource::condition(kind, condition),
            ))
        };
        if let Some((says, how)) = failed(Kind::MemberDataConsistent) {
            let diverged = diverged_pods(reports, status);

            // `MemberCorrupt` already has the remedy for its members, which must not be replaced twice.
            let pods: Vec<_> = diverged
                .iter()
                .filter(|pod| reports.corrupt_pods().all(|corrupt| corrupt != **pod))
                .map(|pod| (*pod).to_owned())
                .collect();
            if diverged.is_empty() || !pods.is_empty() {
                self.add(Finding::DataDiverged { says, pods }, how);
            }
        }
        if let Some((why, (_, how))) = not_started(status).zip(failed(Kind::AllMembersReady)) {
            self.add(Finding::MemberNotStarted(why.to_owned()), how);
        }
        if let Some((says, how)) = failed(Kind::TlsHandshakeSucceeded) {
            self.add(Finding::TlsHandshakeFailed(says), how);
        }
        if let Some((says, how)) = failed(Kind::AuthenticationReady) {
            self.add(Finding::AuthenticationNotReady(says), how);
        }
        if let Some((says, how)) = failed(Kind::DatabaseSpaceAvailable)
            && !repeats_cleared_alarm(status, alarms)
        {
            self.add(Finding::DatabaseFull(says), how);
        }
        if let Some((says, how)) = failed(Kind::BackupVerified) {
            self.add(Finding::RestoreTestFailed(says), how);
        }
        if let Some((says, how)) = failed(Kind::SecondaryBackupReady) {
            self.add(Finding::SecondaryBackupFailing(says), how);
        }
        if let Some((says, how)) = failed(Kind::RestoreSpaceAvailable) {
            self.add(Finding::VolumeTooSmall(says), how);
        }
        let verified = conditions::find(status, Kind::BackupVerified);
        if let Some(condition) = verified.filter(|it| it.status == "Unknown") {
            let how = EvidenceSource::condition(Kind::BackupVerified, condition);
            self.add(
                Finding::RestoreTestInconclusive(condition.message.clone()),
                how,
            );
        }
    }

    fn cluster(&mut self, status: &EtcdStatus, report: &Report) {
        match &report.cluster.quorum {
            Answered::Known(true) => {}
            Answered::Known(false) => {
                let down = report.members.iter().filter(|it| !it.up);
                let down: Vec<_> = down.map(|it| it.pod.clone()).collect();
                let finding = Finding::QuorumLost {
                    up: report.members.len() - down.len(),
                    wanted: report.members.len(),
                    down,
                    running_task: tasks::running_recovery(&report.tasks),
                };
                self.add(finding, report.cluster.how.clone());
            }
            Answered::Unknown(why) => {
                self.gap("quorum", why);
                if report.members.iter().all(|it| it.pod_ready == Some(false)) {
                    self.add(Finding::NoPodReady, report.cluster.how.clone());
                }
            }
        }
        let mismatch = conditions::find(status, Kind::ClusterIdMismatch);
        if let Some(condition) = mismatch.filter(|it| it.status == "True") {
            let finding = Finding::ClusterIdMismatch(condition.message.clone());
            self.add(
                finding,
                EvidenceSource::condition(Kind::ClusterIdMismatch, condition),
            );
        }
        match &report.cluster.alarms {
            Answered::Known(alarms) => {
                let kinds = [
                    (AlarmKind::Corrupt, Finding::Corrupt),
                    (AlarmKind::NoSpace, Finding::NoSpace),
                    (AlarmKind::Unknown, Finding::UnknownAlarm),
                ];
                for (kind, finding) in kinds {
                    if alarms.contains(&kind.to_string()) {
                        self.add(finding, EvidenceSource::Answers);
                    }
                }
            }
            Answered::Unknown(why) if report.members_asked => {
                self.gap("alarms", why);
            }
            Answered::Unknown(_) => {}
        }
    }

    /// Checks each member. Without a quorum, `QuorumLost` replaces the `MemberDown` findings.
    fn members(&mut self, etcd: &Etcd, report: &Report) {
        let addresses = etcd.spec.externally_managed_member_addresses.as_ref();
        let can_replace = report.cluster.quorum == Answered::Known(true)
            && report.replicas > 1
            && addresses.is_none_or(Vec::is_empty)
            // The members that a restore or a recovery has stopped join again one at a time.
            && tasks::running_recovery(&report.tasks).is_none();
        let quorate = report.cluster.quorum != Answered::Known(false);
        let all = &report.members;
        let down = all.iter().filter(|it| it.is_down()).count();

        // A defragmentation takes one pod at a time out of the client Service.
        let unready = all.iter().filter(|it| it.pod_ready == Some(false)).count();
        let is_expected = unready == 1 && tasks::is_defragmenting(&report.tasks);

        for member in all.iter().filter(|it| !it.is_replacing) {
            match &member.serves {
                Answered::Known(false) if quorate => self.add(
                    Finding::MemberDown {
                        name: member.name.clone(),
                        pod: member.pod.clone(),
                        why: member.why_down(),
                        down,
                        members: all.len(),
                        is_replaceable: can_replace && !member.up,
                    },
                    report.cluster.how.clone(),
                ),
                Answered::Known(true) if member.pod_ready == Some(false) && !is_expected => {
                    let state = match &member.pod_state {
                        Answered::Known(state) | Answered::Unknown(state) => state.clone(),
                    };
                    let pod = member.pod.clone();
                    let how = EvidenceSource::Pod(pod.clone());
                    self.add(Finding::PodNotReady { pod, state }, how);
                }
                Answered::Known(_) => {}
                Answered::Unknown(why) => {
                    self.gap(&format!("health of member {}", member.name), why);
                }
            }
        }
    }

    /// Names the voting members that keep an unlisted member from joining.
    fn check_blocked_join(&mut self, observed: &DoctorInputs, report: &Report) {
        let Some(Answered::Known(listed)) = observed.live.as_ref().map(|it| &it.membership) else {
            return;
        };
        let entry = |member: &Member| listed.iter().find(|it| it.name == member.name);
        let Some(waiting) = report.members.iter().find(|it| entry(it).is_none()) else {
            return;
        };
        let blocks =
            |it: &&Member| it.is_down() && !it.up && entry(it).is_some_and(|it| !it.learner);
        for blocker in report.members.iter().filter(blocks) {
            let finding = Finding::JoinBlocked {
                waiting: waiting.name.clone(),
                blocker: blocker.pod.clone(),
            };
            self.add(finding, EvidenceSource::Answers);
        }
    }

    fn check_risks(&mut self, observed: &DoctorInputs, etcd: &Etcd, report: &Report) {
        let Ok(spec) = Spec::parse(etcd) else {
            return;
        };
        let is_member = |pod: &&Pod| {
            report
                .members
                .iter()
                .any(|member| member.pod == pod.name_any())
        };
        let pods: Vec<_> = match &observed.pods {
            Lookup::Found(pods) => pods.iter().filter(is_member).collect(),
            Lookup::Missing | Lookup::Unknown(_) => Vec::new(),
        };

        let mut nodes = SeenNodes::default();
        nodes.note(pods.iter().copied());
        let has_several_nodes = match nodes {
            SeenNodes::Several => &Lookup::Found(true),
            SeenNodes::None | SeenNodes::One(_) => &observed.has_several_nodes,
        };

        let inputs = RiskInputs {
            spec: &spec,
            version: versions(&report.members).map(|version| version.minor).max(),
            pods: &pods,
            has_several_nodes: *has_several_nodes != Lookup::Found(false),
        };
        for risk in inputs.risks() {
            let evidence = match (&risk, has_several_nodes) {
                // This warning changes the exit code, so it requires proof.
                (Risk::LocalStoreOnSeveralNodes, Lookup::Unknown(why)) => {
                    self.gap("whether the Local store spans several nodes", why);
                    continue;
                }
                (Risk::StoreWithoutProvider | Risk::LocalStoreOnSeveralNodes, _) => {
                    EvidenceSource::Field("spec.backup.store")
                }
                (Risk::EndOfLife(_), _) => EvidenceSource::Images,
                (Risk::QuorumOnOneNode { .. }, _) => EvidenceSource::Field("the pods"),
            };
            self.add(risk.into(), evidence);
        }
    }

    fn backups(
        &mut self,
        observed: &DoctorInputs,
        (etcd, status): (&Etcd, &EtcdStatus),
        report: &Report,
        now: Timestamp,
    ) {
        let Some(backups) = &report.backups else {
            self.add(Finding::NoStore, EvidenceSource::Field("spec.backup.store"));
            return;
        };
        if report.replicas == 0 {
            return;
        }
        for result in store_access::checks(etcd, &backups.store, &observed.access) {
            self.record(result);
        }
        let history = conditions::find(status, Kind::BackupHistoryConsistent);
        if let Some(condition) = history.filter(|it| it.status == "False") {
            self.add(
                Finding::BackupHistoryConflict(condition.message.clone()),
                EvidenceSource::condition(Kind::BackupHistoryConsistent, condition),
            );
        }
        let quorate = report.cluster.quorum != Answered::Known(false);
        let condition = conditions::find(status, Kind::BackupReady);
        let finding = backups.finding(etcd, condition, quorate, now);
        let found = finding.is_some();
        self.found.extend(finding);
        let what = "backup schedule";
        match condition {
            _ if found => {}
            Some(condition) if condition.status == "Unknown" => self.gap(what, &condition.message),
            Some(_) => {}
            None => self.gap(what, "the status has no condition BackupReady"),
        }
    }

    fn check_versions(&mut self, report: &Report) {
        let found: BTreeSet<_> = versions(&report.members).collect();
        let how = || {
            if all_answered(report) {
                EvidenceSource::Answers
            } else {
                EvidenceSource::Images
            }
        };
        if found.len() > 1 && !report.upgrade.as_ref().is_some_and(upgrade::is_under_way) {
            let found = found.iter().copied().collect();
            self.add(Finding::VersionsDiffer { found }, how());
        }
        for version in &found {
            if let Some(why) = known_bad(*version) {
                let version = *version;
                self.add(Finding::KnownBad { version, why }, how());
            }
        }
        let old = found.into_iter().filter(|it| !lists_from_cache(*it));
        let old: Vec<_> = old.collect();
        if !old.is_empty() {
            self.add(Finding::NoConsistentList { found: old }, how());
        }
    }

    /// Records a gap for each input that could not be read.
    fn record_unreadable_inputs(&mut self, observed: &DoctorInputs, report: &Report) {
        // The pattern is exhaustive, so that the failure of a new input cannot be forgotten.
        let DoctorInputs {
            state_error,
            pods,
            leases,
            missing_name,
            unreadable_tasks,
            events,
            live,
            // The checks of these inputs record their own gaps.
            etcd: _,
            election_leases: _,
            certificates: _,
            tasks: _,
            unasked: _,
            api_server_errors: _,
            access: _,
            has_several_nodes: _,
        } = observed;

        if let Some(why) = state_error {
            self.gap("upgrade progress and pauses", why);
        }
        if let Lookup::Unknown(why) = missing_name {
            self.gap("names in the sidecars' certificate", why);
        }
        for (task, why) in unreadable_tasks {
            self.gap(&format!("EtcdOpsTask {task}"), why);
        }
        if let Lookup::Unknown(why) = pods {
            self.gap("pods", why);
        }
        if let Lookup::Unknown(why) = leases {
            self.gap("Lease renewal and backup coverage", why);
        }
        if let Lookup::Unknown(why) = events {
            self.gap("Warning Events", why);
        }
        self.unasked(observed, report);
        let answers = live.iter().flat_map(|it| &it.members);
        for (name, answer) in answers {
            let shown = report.members.iter().any(|it| it.name == *name);
            match answer {
                Answer::Silent(why) if !shown || live_state(observed).is_none() => {
                    self.gap(&format!("status of the member at {name}"), why);
                }
                Answer::Silent(_) | Answer::Status(_) => {}
            }
        }
    }

    /// Records the members that could not be queried. If none could, they usually share a cause and form one gap.
    fn unasked(&mut self, observed: &DoctorInputs, report: &Report) {
        if report.members_asked {
            for (name, why) in &observed.unasked {
                self.gap(&format!("status of member {name}"), why);
            }
            return;
        }
        let mut whys: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for (name, why) in &observed.unasked {
            whys.entry(why).or_default().push(&name.0);
        }
        let what = "member status (alarms, databases, current revision)";
        match whys.into_iter().collect::<Vec<_>>().as_slice() {
            [] => {}
            [(why, _)] => self.gap(what, why),
            several => {
                let diagnoses = several
                    .iter()
                    .map(|(why, names)| format!("{}: {why}", names.join(", ")));
                self.gap(what, &diagnoses.collect::<Vec<_>>().join("; "));
            }
        }
    }

    /// Reports a deletion, a suspension or a pending spec change.
    fn check_requests(&mut self, etcd: &Etcd) {
        if etcd.metadata.deletion_timestamp.is_some() {
            self.add(
                Finding::Deleting,
                EvidenceSource::Field("metadata.deletionTimestamp"),
            );
        }
        if annotation(etcd, names::SUSPEND_RECONCILE).is_some() {
            self.add(
                Finding::Suspended,
                EvidenceSource::Field("metadata.annotations"),
            );
            return;
        }
        if etcd.has_written_status() && !etcd.is_spec_observed() {
            self.add(
                Finding::NotReconciled,
                EvidenceSource::Field("status.observedGeneration"),
            );
        }
    }

    fn check_tls(&mut self, etcd: &Etcd, report: &Report) {
        let member = &etcd.spec.etcd;
        let clients = member.client_url_tls.is_some();
        let peers = member.peer_url_tls.is_some() || report.replicas < 2;
        let sidecars = etcd.spec.backup.tls.is_some() || report.backups.is_none();
        let all = [
            (clients, "spec.etcd.clientUrlTls"),
            (peers, "spec.etcd.peerUrlTls"),
            (sidecars, "spec.backup.tls"),
        ];
        let plain = all.iter().filter(|(has_tls, _)| !has_tls);
        let fields: Vec<_> = plain.map(|(_, field)| *field).collect();
        if !fields.is_empty() && !etcd.spec.has_managed_tls() {
            self.add(Finding::NoTls { fields }, EvidenceSource::Field("spec"));
        }
    }

    fn conclude(mut self, report: &mut Report) {
        self.found
            .sort_by_key(|(finding, _)| (!is_repairable_cause(finding), finding.severity()));

        let of = Target {
            namespace: &report.namespace,
            name: &report.name,
        };
        let diagnoses = |(finding, how): (Finding, EvidenceSource)| Diagnosis {
            code: finding.code(),
            severity: finding.severity(),
            what: finding.to_string(),
            known_from: how.to_string(),
            remedy: finding.remedy(of),
            finding,
        };
        report.findings = self.found.into_iter().map(diagnoses).collect();
        report.unknown = self.gaps;
        let urgent = report
            .findings
            .iter()
            .any(|it| it.severity < Severity::Note);
        report.verdict = match (urgent, report.unknown.is_empty()) {
            (true, _) => OverallHealth::Action,
            (false, true) => OverallHealth::Healthy,
            (false, false) => OverallHealth::Unknown,
        };
    }
}

/// Returns whether a finding can cause an outage, and has a remedy that loses no data. Such a finding precedes
/// `QuorumLost`, whose last remedy is a recovery.
fn is_repairable_cause(finding: &Finding) -> bool {
    if let Finding::MemberNotStarted(report) = finding {
        // A sidecar's report has no code. Only the report on restored objects names this annotation, which is API.
        return report.contains(names::SKIP_VOLUME_CHECK);
    }
    matches!(
        finding,
        Finding::CertificateExpired { .. } | Finding::SecretMissing(_)
    )
}

/// Reports what the operator is waiting for, unless the upgrade status has the same message.
fn operator_waiting(status: &EtcdStatus) -> Option<(Finding, EvidenceSource)> {
    let operation = status.last_operation.as_ref()?;
    let message = waiting_message(operation)?;
    let upgrade_message = status.upgrade.as_ref().and_then(|it| it.message.as_deref());
    if upgrade_message == Some(message) {
        return None;
    }

    let finding = Finding::OperatorWaiting {
        says: message.to_owned(),
        from: operation.last_update_time.clone(),
    };
    Some((finding, EvidenceSource::Field("status.lastOperation")))
}

/// Returns the reports in the member Leases, or none if the Leases or the spec cannot be read.
fn maintenance_reports(observed: &DoctorInputs, etcd: &Etcd) -> Reports {
    match (&observed.leases, Spec::parse(etcd)) {
        (Lookup::Found(leases), Ok(spec)) => Reports::of(&spec, leases),
        _ => Reports::default(),
    }
}

/// Returns whether the versions come from the members rather than from images.
fn all_answered(report: &Report) -> bool {
    report.members_asked && matches!(report.cluster.revision, Answered::Known(_))
}

impl Member {
    fn is_down(&self) -> bool {
        self.serves == Answered::Known(false)
    }

    /// Adds the pod state, which often explains more than the member's error.
    fn why_down(&self) -> String {
        let why = self.why.clone().unwrap_or_default();
        match &self.pod_state {
            Answered::Known(state) if self.pod_ready == Some(false) => {
                format!("{why} (pod {}: {state})", self.pod)
            }
            Answered::Known(_) | Answered::Unknown(_) => why,
        }
    }
}

/// The condition follows the sidecars' periodic reports, so the members' responses are more recent.
fn repeats_cleared_alarm(status: &EtcdStatus, alarms: &Answered<Vec<String>>) -> bool {
    let is_cleared = matches!(alarms, Answered::Known(active) if !active.contains(&AlarmKind::NoSpace.to_string()));
    let condition = conditions::find(status, Kind::DatabaseSpaceAvailable);

    is_cleared && condition.is_some_and(|condition| condition.reason == NO_SPACE_ALARM)
}
