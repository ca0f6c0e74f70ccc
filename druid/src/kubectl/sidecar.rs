//! The sidecars in the pods of an Etcd, asked through the API server (the subresource `pods/proxy`): it needs
//! no way to the pods, and looks at no certificate of theirs
//! (<https://kubernetes.io/docs/tasks/access-application-cluster/access-cluster-services/>).

use std::collections::BTreeMap;
use std::time::Duration;

use druid_core::backup::access::Access;
use druid_core::etcd::cluster::ClusterState;
use druid_core::etcd::member::MemberName;
use druid_core::kubectl::EtcdObject;
use druid_core::kubectl::restore_plan::StoreReport;
use druid_core::operator::ops_task::{
    Latest, SidecarRole, TaskFailure, answering, chain, leading, restorable,
};
use druid_core::operator::render::Spec;
use druid_core::sidecar::member::{joined, parse_answer};
use futures_util::future::join_all;
use http::Request;
use kube::Client;
use kube::client::Body;

use super::connect::Cluster;
use super::output::eprint_line;
use crate::body_budget;
use crate::etcd::members::Members;

/// For a sidecar to say whether it leads.
const HEALTH: Duration = Duration::from_secs(5);
/// For it to ask its member.
const MEMBER: Duration = Duration::from_secs(8);
/// For it to list the store.
const LISTING: Duration = Duration::from_secs(15);
/// For the largest backup to be restored on trial.
const TRIAL: Duration = Duration::from_mins(30);
/// The longest answer that is read: a sidecar's image is the tenant's choice.
const LONGEST: usize = 16 << 20;

/// What members answered, asked in one way or another.
#[derive(Debug, Default)]
pub(super) struct MemberAnswers {
    /// Those that could be asked.
    pub(super) live: Option<ClusterState>,
    /// The others, and why not.
    pub(super) unasked: BTreeMap<MemberName, String>,
}

impl Cluster {
    /// What the members answer: at the addresses that were given, or else through their sidecars.
    pub(super) async fn asked(
        &self,
        named: Members,
        deadline: Duration,
        etcd: &EtcdObject,
    ) -> MemberAnswers {
        if let Some(live) = named.asked(deadline).await {
            return MemberAnswers {
                live: Some(live),
                unasked: BTreeMap::new(),
            };
        }
        let etcd = etcd.etcd.as_ref().ok();
        // What is wrong with the spec is told by itself.
        match etcd.and_then(|it| Spec::parse(it).ok()) {
            Some(spec) => self.members(&spec).await,
            None => MemberAnswers::default(),
        }
    }

    async fn members(&self, spec: &Spec) -> MemberAnswers {
        let client = self.direct().await.map_err(|error| error.to_string());
        let each = (0..spec.running()).map(async |at| {
            let request = async {
                let client = client.as_ref().map_err(Clone::clone)?;
                let pod = spec.pod(at);
                let answers = self.ask(client, spec, &pod, "member", MEMBER);
                answers
                    .await
                    .and_then(|(status, body)| parse_answer(status, &body))
            };
            (MemberName(spec.member(at)), request.await)
        });
        let mut answers = BTreeMap::new();
        let mut unasked = BTreeMap::new();
        for (name, request) in join_all(each).await {
            match request {
                Ok(request) => {
                    answers.insert(name, request);
                }
                Err(why) => {
                    unasked.insert(name, why);
                }
            }
        }
        MemberAnswers {
            live: joined(answers),
            unasked,
        }
    }

    /// Who may do more with the store than is needed, by the first sidecar that says it. An older one does not.
    pub(super) async fn access(&self, etcd: &EtcdObject) -> Access {
        let spec = etcd.etcd.as_ref().ok();
        let spec = spec.and_then(|it| Spec::parse(it).ok());
        let has_store = |spec: &Spec| spec.pods.as_ref().is_ok_and(|it| it.store.is_some());
        let Some(spec) = spec.filter(has_store) else {
            return Access::default();
        };
        let Ok(client) = self.direct().await else {
            return Access::default();
        };
        for at in 0..spec.running() {
            let pod = spec.pod(at);
            let answers = self.ask(&client, &spec, &pod, "backup/access", LISTING);
            if let Ok((200, body)) = answers.await
                && let Ok(access) = serde_json::from_slice(&body)
            {
                return access;
            }
        }
        Access::default()
    }

    /// What sidecars say of the store: the one beside the leading member, or else the first that restores the
    /// newest backup on trial.
    pub(super) async fn store_report(&self, spec: &Spec) -> StoreReport {
        let client = match self.direct().await {
            Ok(client) => client,
            Err(error) => return StoreReport::Silent(error.to_string()),
        };
        let pods = (0..spec.replicas).map(|at| spec.pod(at));
        let asked = pods.map(async |pod| {
            let says = match self.ask(&client, spec, &pod, "healthz", HEALTH).await {
                Ok((status, body)) => SidecarRole::through(status, &body),
                Err(why) => SidecarRole::Unknown(why),
            };
            (pod, says)
        });
        let answers: BTreeMap<_, _> = join_all(asked).await.into_iter().collect();
        let why = match self.listed_by(&client, spec, leading(&answers)).await {
            Ok(latest) => return StoreReport::Listed(latest),
            Err(problem) => problem.to_string(),
        };
        let mut all = why.clone();
        for pod in answering(&answers) {
            eprint_line(format_args!(
                "no leading sidecar has listed the store; that of {pod} restores the newest backup on trial"
            ));
            let answer = self.ask(&client, spec, pod, "backup/restorable", TRIAL);
            match answer
                .await
                .and_then(|(status, body)| restorable(status, &body).map_err(|it| it.to_string()))
            {
                Ok(covered) => {
                    let pod = pod.to_owned();
                    return StoreReport::Tried { pod, covered, why };
                }
                Err(error) => all = format!("{all}; a restore on trial: {pod}: {error}"),
            }
        }
        StoreReport::Silent(all)
    }

    async fn listed_by(
        &self,
        client: &Client,
        spec: &Spec,
        leader: Result<&str, TaskFailure>,
    ) -> Result<Latest, TaskFailure> {
        let listed = self.ask(client, spec, leader?, "snapshot/latest", LISTING);
        let (status, body) = listed.await.map_err(TaskFailure::BackupsUnknown)?;
        chain(status, &body)
    }

    async fn ask(
        &self,
        client: &Client,
        spec: &Spec,
        pod: &str,
        path: &str,
        deadline: Duration,
    ) -> Result<(u16, Vec<u8>), String> {
        let tls = spec.pods.as_ref().is_ok_and(|it| it.backup_tls.is_some());
        let scheme = if tls { "https:" } else { "" };
        let (namespace, port) = (&self.namespace, spec.ports.backup);
        let url = format!("/api/v1/namespaces/{namespace}/pods/{scheme}{pod}:{port}/proxy/{path}");
        let request = Request::get(url).body(Body::empty());
        let request = request.map_err(|it| it.to_string())?;
        let answered = tokio::time::timeout(deadline, async {
            let response = client.send(request).await;
            let response = response.map_err(|it| it.to_string())?;
            let status = response.status().as_u16();
            let body = body_budget::collect(response.into_body(), LONGEST).await;
            Ok((status, body.map_err(|it| it.to_string())?.to_vec()))
        });
        answered
            .await
            .map_err(|_| format!("no answer within {} s", deadline.as_secs()))?
    }
}
