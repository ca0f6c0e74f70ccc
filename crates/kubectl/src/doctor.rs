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

use super::args::DoctorArgs;
use super::connect::Cluster;
use super::error::KubectlError;
use super::move_cluster::certificate_covers;
use super::output::{colours, show};
use crate::logic::EtcdObject;
use crate::logic::doctor::{Certificate, DoctorInputs, OverallHealth, diagnose};

/// The exit code when action is needed. `druid preflight` uses the same code for blockers.
pub(super) const ACTION: u8 = 3;

pub(super) async fn run(cluster: &Cluster, args: &DoctorArgs) -> Result<ExitCode, KubectlError> {
    let members = Members::new(&args.endpoints, &args.reach)?;
    let (cluster, name) = cluster.for_etcd(&args.etcd.name);
    let etcd = cluster.restored_etcd(&name).await?;
    let (
        pods,
        leases,
        election_leases,
        tasks,
        events,
        certificates,
        asked,
        access,
        has_several_nodes,
    ) = tokio::join!(
        cluster.pods(&name),
        cluster.leases(&name),
        cluster.election_leases(),
        cluster.namespace_tasks(),
        cluster.warnings(),
        cluster.certificates(etcd.etcd.as_deref().ok()),
        cluster.asked(members, args.reach.timeout, &etcd),
        cluster.access(&etcd),
        cluster.has_several_nodes(),
    );
    let now = clock::now();
    let observed = DoctorInputs {
        missing_name: cluster.missing_sidecar_name(&etcd).await,
        etcd,
        pods,
        leases,
        election_leases,
        certificates,
        tasks,
        events,
        live: asked.live,
        unasked: asked.unasked,
        access,
        has_several_nodes,
    };
    let report = diagnose(&observed, now);
    show(&report, args.output, || report.text(now, colours()));
    Ok(match report.verdict {
        OverallHealth::Healthy => ExitCode::SUCCESS,
        OverallHealth::Unknown => ExitCode::FAILURE,
        OverallHealth::Action => ACTION.into(),
    })
}

impl Cluster {
    /// Returns the Secret of the sidecars' certificate and the name to add, if the operator accepts none of its names.
    pub(super) async fn missing_sidecar_name(&self, etcd: &EtcdObject) -> Option<(String, String)> {
        let parsed = etcd.etcd.as_deref().ok()?;
        let name = Spec::parse(parsed).ok()?.pods.ok()?.backup_tls?.server;
        let sidecar = ops_task::Cluster::of(parsed).sidecar;
        let Lookup::Found(secret) = self.at(&etcd.namespace).secret(&name).await else {
            return None;
        };

        let host = sidecar.server_name();
        let is_accepted = certificate_covers(&secret, &host)?
            || certificate_covers(&secret, &sidecar.local_name())?;
        (!is_accepted).then_some((name, host))
    }

    async fn election_leases(&self) -> Vec<Lease> {
        let api = Api::<Lease>::all(self.client.clone());
        let named = ListParams::default().fields(&format!("metadata.name={DEFAULT_LEASE}"));
        self.listed("list Leases", &api, named)
            .await
            .unwrap_or_default()
    }

    async fn has_several_nodes(&self) -> bool {
        let (api, two) = (
            Api::<Node>::all(self.client.clone()),
            ListParams::default().limit(2),
        );
        let nodes = self.request("list nodes", api.list_metadata(&two)).await;
        nodes.is_ok_and(|it| it.items.len() > 1)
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
