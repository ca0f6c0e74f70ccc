//! `kubectl druid doctor`.

use std::collections::BTreeMap;
use std::process::ExitCode;

use druid_api::Etcd;
use druid_common::clock;
use druid_common::expiry::expiry;
use druid_etcd::members::Members;
use druid_operator_core::election::DEFAULT_LEASE;
use druid_operator_core::ops_task;
use druid_operator_core::render::{CertificateReference, Spec, certificates};
use druid_operator_core::status::Lookup;
use futures_util::future::join_all;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Node;
use kube::api::{Api, ListParams};

use super::api::lookup;
use super::args::DoctorArgs;
use super::connect::Cluster;
use super::error::KubectlError;
use super::move_cluster::certificate_covers;
use super::output::{colours, show};
use super::sidecar::MemberAnswers;
use crate::logic::doctor::{Certificate, DoctorInputs, OverallHealth, diagnose};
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
            leases,
            election_leases,
            tasks,
            events,
            certificates,
            answers,
            access,
            has_several_nodes,
        ) = tokio::join!(
            self.pods(&etcd.name),
            self.leases(&etcd.name),
            self.election_leases(operator_lease),
            self.found_tasks(Some(&self.namespace)),
            self.warnings(),
            self.certificates(etcd.readable()),
            answers,
            self.access(etcd),
            self.has_several_nodes(),
        );
        let (tasks, unreadable_tasks) = match tasks {
            Ok(tasks) => (Lookup::Found(tasks.parsed), tasks.unreadable),
            Err(error) => (Lookup::Unknown(error.to_string()), BTreeMap::new()),
        };

        DoctorInputs {
            missing_name: self.missing_sidecar_name(etcd).await,
            etcd: etcd.clone(),
            state_error: subject.state_error.clone(),
            unreadable_tasks,
            pods,
            leases,
            election_leases,
            certificates,
            tasks,
            events,
            live: answers.live,
            unasked: answers.unasked,
            api_server_errors: answers.api_server_errors,
            access,
            has_several_nodes,
        }
    }

    /// Returns the Secret of the sidecars' certificate and the name to add, if the operator accepts none of its names.
    pub(super) async fn missing_sidecar_name(&self, etcd: &EtcdObject) -> Lookup<(String, String)> {
        let Some(parsed) = etcd.readable() else {
            return Lookup::Missing;
        };
        let spec = Spec::parse(parsed).ok();
        let Some(tls) = spec.and_then(|spec| spec.pods.ok()?.backup_tls) else {
            return Lookup::Missing;
        };
        let secret = match self.at(&etcd.namespace).secret(&tls.server).await {
            Lookup::Found(secret) => secret,
            Lookup::Missing => return Lookup::Missing,
            Lookup::Unknown(why) => return Lookup::Unknown(why),
        };

        let sidecar = ops_task::Cluster::of(parsed).sidecar;
        let hosts = [sidecar.server_name(), sidecar.local_name()];
        match hosts.map(|host| certificate_covers(&secret, &host)) {
            [Some(true), _] | [_, Some(true)] => Lookup::Missing,
            [Some(false), Some(false)] => Lookup::Found((tls.server, sidecar.server_name())),
            [None, _] | [_, None] => {
                Lookup::Unknown(format!("Secret {} has no valid certificate", tls.server))
            }
        }
    }

    async fn election_leases(&self, selected: Option<&Name>) -> Lookup<Vec<Lease>> {
        let namespace = selected.and_then(|lease| lease.namespace.as_deref());
        let name = selected.map_or(DEFAULT_LEASE, |lease| &lease.name);
        let named = ListParams::default().fields(&format!("metadata.name={name}"));
        lookup(self.listed("list Leases", &self.of(namespace), named).await)
    }

    async fn has_several_nodes(&self) -> Lookup<bool> {
        let (api, two) = (
            Api::<Node>::all(self.client.clone()),
            ListParams::default().limit(2),
        );
        let nodes = self.request("list nodes", api.list_metadata(&two)).await;
        lookup(nodes.map(|nodes| nodes.items.len() > 1))
    }

    /// Reads the expiry of the certificates that the pods mount, with one request per Secret.
    async fn certificates(&self, etcd: Option<&Etcd>) -> Vec<Certificate> {
        let pods = etcd.and_then(|it| Spec::parse(it).ok()?.pods.ok());
        let mut places: BTreeMap<&str, Vec<CertificateReference<'_>>> = BTreeMap::new();
        for of in pods.iter().flat_map(certificates) {
            places.entry(of.secret).or_default().push(of);
        }
        let each = places.into_iter().map(async |(name, places)| {
            let secret = self.secret(name).await;
            let certificate = |of: CertificateReference<'_>| Certificate {
                secret: name.to_owned(),
                key: of.key.to_owned(),
                expires: match &secret {
                    Lookup::Found(secret) => Lookup::Found(expiry(secret, of.key, of.of)),
                    Lookup::Missing => Lookup::Missing,
                    Lookup::Unknown(why) => Lookup::Unknown(why.clone()),
                },
            };
            places.into_iter().map(certificate).collect::<Vec<_>>()
        });
        join_all(each).await.into_iter().flatten().collect()
    }
}
