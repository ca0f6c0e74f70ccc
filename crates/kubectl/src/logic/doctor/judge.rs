//! Runs the checks and builds the report.

use std::collections::{BTreeMap, BTreeSet};

use druid_api::conditions::{self, Kind, Truth};
use druid_api::{Etcd, EtcdSpec, EtcdStatus, Time, names};
use druid_common::schedule::CronSchedule;
use druid_operator_core::assessed::{Assessed, Objects};
use druid_operator_core::assessment::{BACKUP_FAILED, BackupHealth};
use druid_operator_core::etcds::risks::{Risk, RiskInputs, SeenNodes};
use druid_operator_core::etcds::sharing::Role;
use druid_operator_core::maintenance::{NO_SPACE_ALARM, Reports, diverged_pods};
use druid_operator_core::ops_task::Task;
use druid_operator_core::render::{Spec, SpecError};
use druid_operator_core::status::operation::{Code, error_cause, waiting_message};
use druid_operator_core::status::{Lookup, not_started};
use druid_upgrade::etcd::cluster::{AlarmKind, Answer, Answered};
use druid_upgrade::etcd::member::MemberName;
use druid_upgrade::etcd::version::{Version, known_bad, known_issues, lists_from_cache};
use druid_upgrade::problem::Severity;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use kube_core::ResourceExt as _;

use super::availability::Availability;
use super::backups::{Backups, SOURCE_TAKES_SNAPSHOTS, backups, is_empty_move_target};
use super::cluster::cluster;
use super::corruption::CorruptionInputs;
use super::finding::{BackupFault, EvidenceSource, Finding};
use super::members::{Member, live_state, members};
use super::remedy::Target;
use super::tasks::MAX_UNPROCESSED_AGE;
use super::{
    CheckResult, Diagnosis, DoctorInputs, Gap, OptionalCheck, OverallHealth, Report, data_loss,
    databases, election, events, network, orders, store_access, tasks, upgrade, volumes,
};
use crate::logic::Progress;
use crate::logic::etcd_object::is_suspended;
use crate::logic::no_catalog::NoCatalog;

/// Collects findings and gaps.
#[derive(Default)]
struct Judge {
    found: Vec<(Finding, EvidenceSource)>,
    gaps: Vec<Gap>,
    skipped: Vec<Gap>,
}

/// What the checks read.
#[derive(Clone, Copy)]
struct Subject<'a> {
    observed: &'a DoctorInputs,
    latest: &'a Etcd,
    /// The Etcd with the spec that its members run.
    in_effect: &'a Etcd,
    status: &'a EtcdStatus,
    /// `None` if the Etcd is hibernated, or has never had a valid spec.
    assessed: Option<&'a Assessed>,
    report: &'a Report,
    now: Timestamp,
}

impl Subject<'_> {
    /// Returns whether the operator has had no time to reconcile a new Etcd.
    fn is_just_created(&self) -> bool {
        self.is_young() && !self.latest.has_written_status()
    }

    /// Returns whether the first reconcile, which creates some of the Secrets, is still due. A clone has a status before it.
    fn awaits_secrets(&self) -> bool {
        !self.latest.has_written_status() || self.is_young() && !self.latest.is_spec_observed()
    }

    fn is_young(&self) -> bool {
        let created = self.observed.etcd.created;
        created.is_some_and(|at| self.now.duration_since(at) <= MAX_UNPROCESSED_AGE)
    }

    /// Returns whether the user has requested members, but the spec in effect still has none.
    fn is_resumption_pending(&self) -> bool {
        self.in_effect.spec.replicas.0 == 0 && self.latest.spec.replicas.0 > 0
    }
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

    // The members run the spec that is in effect, even if the latest spec is refused or awaits approval.
    let applied = observed.etcd.applied().ok();
    let in_effect = applied.as_ref().map_or(&*etcd, |applied| &applied.etcd);
    let spec = applied.as_ref().map(|applied| &applied.spec);
    let running = spec.filter(|spec| spec.replicas > 0);
    let assessed = running.map(|spec| assess(observed, &etcd, spec, now));
    let assessment = assessed.as_ref().map(|assessed| &assessed.assessment);

    let has_pods = spec.is_some_and(Spec::has_pods);
    let members = match &assessed {
        Some(assessed) => members(observed, &status, assessed, has_pods),
        None => Vec::new(),
    };
    let cluster = cluster(observed, assessment, &members);
    let has_absent_member = assessment.is_some_and(|it| it.absent_members().next().is_some());
    let are_start_problems_over = !has_absent_member || not_started(&status).is_none();

    let mut report = Report {
        namespace: namespace.clone(),
        name: name.clone(),
        at: Time::seconds(now),
        verdict: OverallHealth::Healthy,
        findings: Vec::new(),
        unknown: Vec::new(),
        skipped: Vec::new(),
        planned_outage: assessment.and_then(|it| Some(it.planned_outage()?.to_string())),
        members_asked: observed.live.is_some(),
        replicas: in_effect.spec.replicas.0,
        retired: Role::recorded(Some(&status)) == Role::Retired,
        backups: backups(observed, in_effect, &status, &cluster),
        databases: databases::databases(observed, in_effect),
        certificates: observed
            .certificates
            .iter()
            .map(super::Certificate::expiry)
            .collect(),
        upgrade: Progress::all([&observed.etcd])
            .pop()
            .filter(|it| it.phase.is_some() || it.paused),
        tasks: tasks::tasks(observed, name),
        events: events::events(observed, name, are_start_problems_over, now),
        known_issues: versions(&members).flat_map(known_issues).collect(),
        members,
        cluster,
    };
    if observed.etcd.etcd.is_ok() {
        judge.all(&Subject {
            observed,
            latest: &etcd,
            in_effect,
            status: &status,
            assessed: assessed.as_ref(),
            report: &report,
            now,
        });
    }
    judge.conclude(&mut report, in_effect);
    report
}

fn assess(observed: &DoctorInputs, latest: &Etcd, spec: &Spec, now: Timestamp) -> Assessed {
    let tasks = readable(&observed.tasks).unwrap_or_default();
    let objects = Objects {
        latest,
        spec,
        pods: readable(&observed.pods),
        leases: readable(&observed.leases),
        tasks: &tasks.iter().map(Task::of).collect::<Vec<_>>(),
        live: observed.live.as_ref(),
        catalog: observed.catalog.as_ref().ok(),
    };
    Assessed::new(&objects, |text| CronSchedule::parse(text, now).ok(), now)
}

fn readable<T>(lookup: &Lookup<Vec<T>>) -> Option<&[T]> {
    match lookup {
        Lookup::Found(all) => Some(all),
        Lookup::Missing => Some(&[]),
        Lookup::Unknown(_) => None,
    }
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
    fn all(&mut self, subject: &Subject<'_>) {
        let Subject {
            observed,
            in_effect: etcd,
            report,
            now,
            ..
        } = *subject;

        let election = election::check(&observed.election_leases, now);
        self.record_optional(OptionalCheck::Operator, election, observed);
        self.operator(subject);
        if let Some(assessed) = subject.assessed {
            self.running_members(subject, assessed);
        } else if subject.is_resumption_pending() {
            let why = "no member serves clients until the operator has resumed the Etcd";
            self.gap("client requests", why);
        }
        self.found
            .extend(data_loss::findings(&observed.leases, now));
        let (orders, gaps) = orders::orders(observed);
        self.found.extend(orders);
        self.gaps.extend(gaps);
        self.backups(subject);
        if let Answered::Known(databases) = &report.databases
            && !self.has_no_space()
        {
            self.found.extend(databases::finding(databases));
        }
        self.check_volumes(subject);
        self.found
            .extend(report.upgrade.iter().flat_map(upgrade::findings));
        if let Lookup::Found((secret, host)) = observed.missing_name.clone() {
            let how = EvidenceSource::Secret(secret.clone());
            self.add(Finding::CertificateName { secret, host }, how);
        }
        if !subject.awaits_secrets() {
            self.check_secrets(observed, now);
        }
        match &report.tasks {
            Answered::Known(rows) => self.found.extend(tasks::findings(observed, rows, now)),
            Answered::Unknown(why) => self.gap("tasks", why),
        }
        self.check_versions(report);
        self.check_risks(observed, etcd, report);
        self.record_unreadable_inputs(observed, report);
        self.check_requests(subject.latest);
        self.check_tls(etcd, report);
    }

    /// An optional check that RBAC has denied does not affect the verdict.
    fn record_optional(
        &mut self,
        check: OptionalCheck,
        result: CheckResult,
        observed: &DoctorInputs,
    ) {
        match result {
            Err(gap) if observed.forbidden.contains(&check) => {
                self.skipped.push(Gap::new(&gap.what, check.why_skipped()));
            }
            result => self.record(result),
        }
    }

    fn running_members(&mut self, subject: &Subject<'_>, assessed: &Assessed) {
        let Subject {
            observed,
            in_effect: etcd,
            status,
            report,
            now,
            ..
        } = *subject;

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

        // A restore or a recovery holds the members, and its task reports its own failures.
        if tasks::running_recovery(&report.tasks).is_none() {
            self.found.extend(member_not_started(status));
        }
        self.check_conditions(status, &reports, &report.cluster.alarms);

        let availability = Availability {
            observed,
            status,
            assessed,
            report,
            diverged_pods: &diverged_pods(&reports, status),
            now,
        };
        self.found.extend(availability.findings());
        self.gaps.extend(availability.gaps());
        self.cluster(status, report);
        self.found
            .extend(network::broken_link(observed, status, assessed, now));
    }

    fn check_secrets(&mut self, observed: &DoctorInputs, now: Timestamp) {
        for certificate in &observed.certificates {
            // A Secret can hold several certificates, but is missing only once.
            let finding = certificate
                .finding(now)
                .filter(|new| !self.found.contains(new));
            self.found.extend(finding);
            self.gaps.extend(certificate.gap());
        }

        for secret in &observed.secrets {
            // The check of a certificate has reported a Secret that is missing or unreadable.
            let mut certificates = observed.certificates.iter();
            let has_certificate = certificates.any(|it| it.secret == secret.reference.name);
            if !has_certificate || secret.is_terminating == Lookup::Found(true) {
                self.record(secret.check());
            }
        }
    }

    fn check_volumes(&mut self, subject: &Subject<'_>) {
        let observed = subject.observed;
        if let Lookup::Unknown(why) = &observed.pvcs {
            let gap = Gap::new("the sizes of the PVCs", why);
            self.record_optional(OptionalCheck::Pvcs, Err(gap), observed);
        }

        // Without the PVCs, the quota is still compared with the size in the spec.
        let pvcs = readable(&observed.pvcs).unwrap_or_default();
        if let Ok(spec) = Spec::parse(subject.in_effect) {
            self.found
                .extend(volumes::findings(&spec, pvcs, &subject.report.databases));
        }
    }

    fn has_no_space(&self) -> bool {
        self.found.iter().any(|(it, _)| *it == Finding::NoSpace)
    }

    /// Checks that an operator reconciles the Etcd, and does so successfully.
    /// `description` is that of the failed operation, for a status without errors.
    fn check_last_errors(&mut self, subject: &Subject<'_>, description: &str) {
        let errors = subject.status.last_errors.as_deref().unwrap_or_default();

        // The finding `UpgradeHalted` has the full cause and the remedy, unless the CRD prunes `status.upgrade`.
        let halt_code = Code::UpgradeHalted.to_string();
        let causes: Vec<_> = errors
            .iter()
            .filter(|error| error.code != halt_code || subject.report.upgrade.is_none())
            .map(|error| error_cause(&error.description))
            .collect();

        let message = match (errors, causes.as_slice()) {
            ([], _) => description.to_owned(),
            (_, []) => return,
            (_, causes) => causes.join("; "),
        };
        let evidence = EvidenceSource::Field("status.lastErrors");
        self.add(Finding::OperatorFailed(message), evidence);
    }

    fn operator(&mut self, subject: &Subject<'_>) {
        let Subject {
            latest: etcd,
            status,
            ..
        } = *subject;

        if !etcd.has_written_status() && !subject.is_just_created() {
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
            self.check_last_errors(subject, &operation.description);
        } else if let Some(condition) = conditions::find(status, Kind::Stalled) {
            self.add(
                Finding::Stalled(condition.message.clone()),
                EvidenceSource::condition(Kind::Stalled, condition),
            );
        }
        self.found.extend(operator_waiting(status));
        for problem in spec_problems(subject) {
            self.add(Finding::Spec(problem), EvidenceSource::Field("spec"));
        }
        if let Some(condition) = conditions::find(status, Kind::AllFieldsStored) {
            let says = condition.message.clone();
            let finding = if condition.is_false() {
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
        if let Some(condition) = volumes.filter(|it| it.is_false()) {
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
            let condition = conditions::find(status, kind).filter(|it| it.is_false())?;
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
        let mismatch = conditions::find(status, Kind::ClusterIdMismatch);
        if let Some(condition) = mismatch.filter(|it| it.is_true()) {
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
                    let gap = Gap::new("whether the Local store spans several nodes", why);
                    self.record_optional(OptionalCheck::Nodes, Err(gap), observed);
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

    fn backups(&mut self, subject: &Subject<'_>) {
        let Subject {
            observed,
            in_effect: etcd,
            status,
            report,
            ..
        } = *subject;

        let Some(backups) = &report.backups else {
            self.add(Finding::NoStore, EvidenceSource::Field("spec.backup.store"));
            return;
        };
        let Some(assessed) = subject.assessed else {
            return self.check_hibernated_backup(status);
        };

        // A snapshot that the target has attempted and failed is still a finding.
        let health = assessed.assessment.backups.as_ref();
        let is_failing = health.is_some_and(|health| health.truth() == Truth::False);
        let relies_on_source =
            is_empty_move_target(&observed.etcd, &observed.catalog) && !is_failing;
        if relies_on_source {
            self.gap("the backups of the move's source", SOURCE_TAKES_SNAPSHOTS);
        }

        self.check_catalog(observed);
        for result in store_access::checks(etcd, &backups.store, &observed.access) {
            self.record(result);
        }
        let history = conditions::find(status, Kind::BackupHistoryConsistent);
        if let Some(condition) = history.filter(|it| it.is_false()) {
            self.add(
                Finding::BackupHistoryConflict(condition.message.clone()),
                EvidenceSource::condition(Kind::BackupHistoryConsistent, condition),
            );
        }
        // No snapshot is taken during a planned outage.
        if report.planned_outage.is_none() && !relies_on_source {
            self.check_backup_health(subject, assessed, backups);
        }
    }

    fn check_catalog(&mut self, observed: &DoctorInputs) {
        const WHAT: &str = "the backup store";

        match &observed.catalog {
            Ok(catalog) if catalog.undecryptable > 0 => {
                let finding = Finding::BackupKeyMissing {
                    snapshots: catalog.undecryptable,
                };
                self.add(finding, EvidenceSource::Listing);
            }
            Err(why @ (NoCatalog::Unreachable(_) | NoCatalog::QueryFailed(_))) => {
                self.gap(WHAT, &why.to_string());
            }
            Err(why @ (NoCatalog::Unsupported | NoCatalog::NoPods)) => {
                self.skipped.push(Gap::new(WHAT, why.to_string()));
            }
            Ok(_) | Err(NoCatalog::Spec(_) | NoCatalog::NoStore | NoCatalog::Hibernated) => {}
        }
    }

    fn check_hibernated_backup(&mut self, status: &EtcdStatus) {
        let condition = conditions::find(status, Kind::BackupReady);
        if let Some(condition) = condition.filter(|it| it.reason == BACKUP_FAILED) {
            let cause = BackupFault::Hibernated(condition.message.clone());
            let evidence = EvidenceSource::condition(Kind::BackupReady, condition);
            self.add(
                Finding::BackupOld {
                    cause,
                    quorate: false,
                },
                evidence,
            );
        }
    }

    fn check_backup_health(
        &mut self,
        subject: &Subject<'_>,
        assessed: &Assessed,
        backups: &Backups,
    ) {
        let Some(health) = &assessed.assessment.backups else {
            return;
        };
        let quorate = subject.report.cluster.quorum != Answered::Known(false);

        if let Some(finding) = backups.finding(health, quorate, subject.now) {
            let evidence = match health {
                BackupHealth::Unrestorable(_) => EvidenceSource::Listing,
                BackupHealth::Failing(_) => EvidenceSource::SidecarReport,
                BackupHealth::Current
                | BackupHealth::DeltasCurrent
                | BackupHealth::Undetermined
                | BackupHealth::DeltasNotStarted
                | BackupHealth::FullOverdue
                | BackupHealth::DeltasLate => EvidenceSource::SnapshotLeases,
            };
            return self.add(finding, evidence);
        }
        if health.truth() == Truth::True {
            return;
        }

        // An observer that may not read the Leases relies on the operator, which has.
        let stored = conditions::find(subject.status, Kind::BackupReady);
        let stored = stored.filter(|_| matches!(subject.observed.leases, Lookup::Unknown(_)));
        match stored {
            Some(condition) if condition.is_false() => {
                let cause = BackupFault::Reported(condition.message.clone());
                let evidence = EvidenceSource::condition(Kind::BackupReady, condition);
                self.add(Finding::BackupOld { cause, quorate }, evidence);
            }
            Some(_) => {}
            None => self.gap("backup schedule", &health.condition().message),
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
            pvcs: _,
            election_leases: _,
            certificates: _,
            tasks: _,
            unasked: _,
            api_server_errors: _,
            access: _,
            has_several_nodes: _,
            catalog: _,
            secrets: _,
            forbidden: _,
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
        // A pod that is not ready is reported with its cause, and its sidecar is not expected to respond.
        let is_expected = |name: &MemberName| {
            let mut members = report.members.iter();
            members.any(|member| member.name == *name && member.pod_ready == Some(false))
        };
        let unasked = observed
            .unasked
            .iter()
            .filter(|(name, _)| !is_expected(name));

        if report.members_asked {
            for (name, why) in unasked {
                self.gap(&format!("status of member {name}"), why);
            }
            return;
        }
        let mut whys: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for (name, why) in unasked {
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
        if is_suspended(etcd) {
            self.add(
                Finding::Suspended,
                EvidenceSource::Field("metadata.annotations"),
            );
            return;
        }

        // Another reconcile cannot apply a refused spec.
        let is_refused = self
            .found
            .iter()
            .any(|(it, _)| matches!(it, Finding::Spec(_)));
        if !etcd.has_written_status() || etcd.is_spec_observed() || is_refused {
            return;
        }

        // Another reconcile does not speed up a change of the replicas either.
        let kind = Kind::ScaleOperationComplete;
        let scaling = etcd
            .status
            .as_ref()
            .and_then(|it| conditions::find(it, kind));
        let Some(scaling) = scaling.filter(|it| it.is_false()) else {
            let evidence = EvidenceSource::Field("status.observedGeneration");
            self.add(Finding::NotReconciled, evidence);
            return;
        };

        let is_reported = self
            .found
            .iter()
            .any(|(it, _)| matches!(it, Finding::OperatorWaiting { .. }));
        if !is_reported {
            let finding = Finding::OperatorWaiting {
                says: scaling.message.clone(),
                from: scaling.last_transition_time.clone(),
            };
            self.add(finding, EvidenceSource::condition(kind, scaling));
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

    fn conclude(mut self, report: &mut Report, in_effect: &Etcd) {
        // Only several members can get their quorum back by other means than a member's own remedy.
        let mut findings = self.found.iter().map(|(finding, _)| finding);
        let may_regain_quorum =
            report.replicas > 1 && findings.any(|it| matches!(it, Finding::QuorumLost { .. }));

        self.found.sort_by_key(|(finding, _)| {
            let is_cause = is_repairable_cause(finding)
                || (matches!(finding, Finding::MemberNotStarted(_)) && !may_regain_quorum);
            // A stall is only the symptom of any other problem.
            let is_stall = matches!(finding, Finding::Stalled(_));
            (!is_cause, finding.severity(), is_stall)
        });

        let of = Target {
            namespace: &report.namespace,
            name: &report.name,
            has_managed_tls: in_effect.spec.has_managed_tls(),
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
        report.skipped = self.skipped;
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
        Finding::CertificateExpired { .. }
            | Finding::CertificateUnusable { .. }
            | Finding::SecretMissing { .. }
            | Finding::SidecarUnresponsive { .. }
    )
}

/// Returns the errors in the latest spec, including the changes that the operator refuses.
fn spec_problems(subject: &Subject<'_>) -> Vec<SpecError> {
    let mut problems = Spec::problems(subject.latest);

    let applied = subject.observed.etcd.applied();
    for problem in applied.into_iter().flat_map(|applied| applied.problems) {
        if !problems.contains(&problem) {
            problems.push(problem);
        }
    }
    problems
}

/// Reports why the sidecars or Kubernetes do not start members.
fn member_not_started(status: &EtcdStatus) -> Option<(Finding, EvidenceSource)> {
    let kind = Kind::AllMembersReady;
    let condition = conditions::find(status, kind).filter(|it| it.is_false())?;

    let finding = Finding::MemberNotStarted(not_started(status)?.to_owned());
    Some((finding, EvidenceSource::condition(kind, condition)))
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

/// The condition follows the sidecars' periodic reports, so the members' responses are more recent.
fn repeats_cleared_alarm(status: &EtcdStatus, alarms: &Answered<Vec<String>>) -> bool {
    let is_cleared = matches!(alarms, Answered::Known(active) if !active.contains(&AlarmKind::NoSpace.to_string()));
    let condition = conditions::find(status, Kind::DatabaseSpaceAvailable);

    is_cleared && condition.is_some_and(|condition| condition.reason == NO_SPACE_ALARM)
}
