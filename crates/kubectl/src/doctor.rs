//! `kubectl druid doctor`.

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;

use druid_backup_core::catalog::Detail;
use druid_common::clock;
use druid_common::expiry::expiry;
use druid_etcd::members::Members;
use druid_operator_core::election::DEFAULT_LEASE;
use druid_operator_core::ops_task;
use druid_operator_core::render::{
    CertificateReference, SecretReference, certificates, secret_references,
};
use druid_operator_core::status::Lookup;
use druid_util::certificate::CertificateUsage;
use futures_util::future::join_all;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Node;
use kube::api::{Api, ListParams};

use super::api::lookup;
use super::args::DoctorArgs;
use super::certificate_check::check_certificate;
use super::connect::Cluster;
use super::error::KubectlError;
use super::move_cluster::certificate_covers;
use super::output::{colours, show};
use super::sidecar::MemberAnswers;
use crate::logic::doctor::{
    Certificate, DoctorInputs, OptionalCheck, OverallHealth, ReferencedSecret, diagnose,
};
use crate::logic::{EtcdObject, Name};

/// The exit code when action is needed. `druid preflight` uses the same code for blockers.
pub(super) const ACTION: u8 = 3;

pub(super) async fn run(cluster: &Cluster, args: &DoctorArgs) -> Result<ExitCode, KubectlError> {
    let members = Members::new(&args.endpoints, &args.reach)?;
    let (cluster, name) = cluster.for_etcd(&args.etcd.name);
    let subject = cluster.doctor_subject(&name).await?;

    let answers = cluster.asked(members, args.reach.timeout, &subject.etcd);
    let inputs = cluster.doctor_inputs(&subject, answers, args.operator_lease.as_ref());
    let observed = Box::pin(inputs).await;

    let now = clock::now();
    let report = diagnose(&observed, now);
    show(&report, args.output, || report.text(now, colours()));
    Ok(match report.verdict {
        OverallHealth::Healthy => ExitCode::SUCCESS,
        OverallHealth::Unknown => ExitCode::FAILURE,
        OverallHealth::Action => ACTION.into(),
    })
}

/// The Etcd to diagnose.
pub(super) struct DoctorSubject {
    pub(super) etcd: EtcdObject,
    /// Why the fields that the CRD prunes are missing from `etcd`.
    state_error: Option<String>,
}

impl Cluster {
    pub(super) async fn doctor_subject(&self, name: &str) -> Result<DoctorSubject, KubectlError> {
        let etcd = self.etcd(name).await?;
        Ok(match self.with_stored_state(etcd.clone()).await {
            Ok(etcd) => DoctorSubject {
                etcd,
                state_error: None,
            },
            Err(error) => DoctorSubject {
                etcd,
                state_error: Some(error.to_string()),
            },
        })
    }

    /// Reads the inputs of all checks, while it waits for the `answers` of the members.
    pub(super) async fn doctor_inputs(
        &self,
        subject: &DoctorSubject,
        answers: impl Future<Output = MemberAnswers>,
        operator_lease: Option<&Name>,
    ) -> DoctorInputs {
        let etcd = &subject.etcd;
        let (
            pods,
            pvcs,
            leases,
            election_leases,
            tasks,
            events,
            (certificates, secrets),
            answers,
            access,
            has_several_nodes,
            catalog,
        ) = tokio::join!(
            self.pods(&etcd.name),
            self.pvcs(),
            self.leases(&etcd.name),
            self.election_leases(operator_lease),
            self.found_tasks(Some(&self.namespace)),
            self.warnings(),
            self.secrets(etcd),
            answers,
            self.access(etcd),
            self.has_several_nodes(),
            self.catalog(etcd, Detail::Summary),
        );
        let (tasks, unreadable_tasks) = match tasks {
            Ok(tasks) => (Lookup::Found(tasks.parsed), tasks.unreadable),
            Err(error) => (Lookup::Unknown(error.to_string()), BTreeMap::new()),
        };

        // A user who selects the Lease expects its check to run.
        let mut forbidden = Vec::new();
        if is_forbidden(&election_leases) && operator_lease.is_none() {
            forbidden.push(OptionalCheck::Operator);
        }
        if is_forbidden(&has_several_nodes) {
            forbidden.push(OptionalCheck::Nodes);
        }
        if is_forbidden(&pvcs) {
            forbidden.push(OptionalCheck::Pvcs);
        }

        let inputs = DoctorInputs {
            missing_name: self.missing_sidecar_name(etcd).await,
            etcd: etcd.clone(),
            state_error: subject.state_error.clone(),
            unreadable_tasks,
            pods,
            pvcs: lookup(pvcs),
            leases,
            election_leases: lookup(election_leases),
            certificates,
            tasks,
            events,
            live: answers.live,
            unasked: answers.unasked,
            api_server_errors: answers.api_server_errors,
            access,
            has_several_nodes: lookup(has_several_nodes),
            catalog,
            secrets,
            forbidden,
        };
        inputs.with_cause_of_failed_queries()
    }

    /// Returns the Secret of the sidecars' certificate and the name to add, if the operator accepts none of its names.
    pub(super) async fn missing_sidecar_name(&self, etcd: &EtcdObject) -> Lookup<(String, String)> {
        // A takeover checks an Etcd that no operator of this kind has reconciled, for which this is the latest spec.
        let Ok(applied) = etcd.applied() else {
            return Lookup::Missing;
        };
        let Some(tls) = applied.spec.pods.ok().and_then(|pods| pods.backup_tls) else {
            return Lookup::Missing;
        };
        let secret = match self.at(&etcd.namespace).secret(&tls.server).await {
            Lookup::Found(secret) => secret,
            Lookup::Missing => return Lookup::Missing,
            Lookup::Unknown(why) => return Lookup::Unknown(why),
        };

        let sidecar = ops_task::Cluster::of(&applied.etcd).sidecar;
        let hosts = [sidecar.server_name(), sidecar.local_name()];
        match hosts.map(|host| certificate_covers(&secret, &host)) {
            [Some(true), _] | [_, Some(true)] => Lookup::Missing,
            [Some(false), Some(false)] => Lookup::Found((tls.server, sidecar.server_name())),
            [None, _] | [_, None] => {
                Lookup::Unknown(format!("Secret {} has no valid certificate", tls.server))
            }
        }
    }

    pub(super) async fn election_leases(
        &self,
        selected: Option<&Name>,
    ) -> Result<Vec<Lease>, KubectlError> {
        let namespace = selected.and_then(|lease| lease.namespace.as_deref());
        let name = selected.map_or(DEFAULT_LEASE, |lease| &lease.name);
        let named = ListParams::default().fields(&format!("metadata.name={name}"));
        self.listed("list Leases", &self.of(namespace), named).await
    }

    async fn has_several_nodes(&self) -> Result<bool, KubectlError> {
        let (api, two) = (
            Api::<Node>::all(self.client.clone()),
            ListParams::default().limit(2),
        );
        let nodes = self.request("list nodes", api.list_metadata(&two)).await;
        Ok(nodes?.items.len() > 1)
    }

    /// Reads each referenced Secret once. Returns the certificates that the pods mount, and the state of the Secrets.
    pub(super) async fn secrets(
        &self,
        etcd: &EtcdObject,
    ) -> (Vec<Certificate>, Vec<ReferencedSecret>) {
        let Ok(applied) = etcd.applied() else {
            return (Vec::new(), Vec::new());
        };
        let mut references = secret_references(&applied.etcd);
        references.sort_by(|one, other| one.name.cmp(&other.name));
        references.dedup_by(|one, other| one.name == other.name);

        let mut mounted: Vec<_> = applied.spec.pods.iter().flat_map(certificates).collect();
        mounted.sort_by_key(|place| place.secret);

        let names = references.iter().map(|reference| reference.name.as_str());
        let names: BTreeSet<_> = names.chain(mounted.iter().map(|it| it.secret)).collect();
        let reads = names
            .into_iter()
            .map(async |name| (name, self.secret(name).await));
        let secrets: BTreeMap<_, _> = join_all(reads).await.into_iter().collect();

        let found = |name: &str| match secrets.get(name)? {
            Lookup::Found(secret) => Some(secret),
            Lookup::Missing | Lookup::Unknown(_) => None,
        };
        let unusable = |place: &CertificateReference<'_>| {
            let pods = applied.spec.pods.as_ref().ok()?;
            let problem = check_certificate(place.secret, pods, found).err()?;
            (place.of == CertificateUsage::Own).then(|| problem.to_string())
        };
        let certificate = |place: &CertificateReference<'_>| Certificate {
            secret: place.secret.to_owned(),
            key: place.key.to_owned(),
            expires: secrets[place.secret].map(|secret| expiry(secret, place.key, place.of)),
            unusable: unusable(place),
        };
        let state = |reference: &SecretReference| ReferencedSecret {
            reference: reference.clone(),
            is_terminating: secrets[reference.name.as_str()]
                .map(|secret| secret.metadata.deletion_timestamp.is_some()),
        };
        (
            mounted.iter().map(certificate).collect(),
            references.iter().map(state).collect(),
        )
    }
}

fn is_forbidden<T>(result: &Result<T, KubectlError>) -> bool {
    matches!(result, Err(KubectlError::Forbidden { .. }))
}
