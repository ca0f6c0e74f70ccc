//! The objects of an Etcd at one moment, and what its members answer.

use std::collections::BTreeMap;

use druid_core::api::names;
use druid_core::etcd::cluster::{Answer, Answered, ClusterState, Process};
use druid_core::etcd::member::MemberName;
use druid_core::etcd::member_template::{MemberTemplate, TemplateHash};
use druid_core::etcd::version::Version;
use druid_core::operator::etcds::{self, RevisionHistory, changed_by_hand, process};
use druid_core::operator::render::Spec;
use druid_core::operator::render::is_its_own;
use druid_core::quantity::Quantity;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;

use super::apis::Apis;
use super::members::{Certificates, Clients, ReachableMembers};
use super::network::Network;
use crate::etcd::observe::Survey;
use crate::operator::object_key::ObjectKey;
use crate::operator::relay::Relay;
use crate::operator::request::ApiError;

/// What the API server has.
#[derive(Clone, Debug, Default)]
pub(super) struct ClusterObjects {
    /// The StatefulSet, if there is one and it is ours.
    pub(super) set: Option<StatefulSet>,
    pub(super) pods: BTreeMap<String, Pod>,
    /// Whether pods with its labels run that are not of that StatefulSet, such as those that are yet to be adopted.
    pub(super) has_orphans: bool,
    /// The ready addresses of the client Service. `None` if they are not available: pod readiness then decides alone.
    ready_addresses: Option<Vec<String>>,
}

/// Reads it from the API server.
pub(super) async fn cluster_objects(
    apis: &Apis,
    key: &ObjectKey,
    spec: &Spec,
) -> Result<ClusterObjects, ApiError> {
    let service = spec.identity.client_service();
    let (set, pods, ready_addresses) = tokio::try_join!(
        apis.stateful_set(key),
        apis.pods(key),
        apis.ready_addresses(&key.namespace, &service),
    )?;
    let set = set.filter(|it| is_its_own(&it.metadata, &spec.identity).is_ok());
    let uid = set
        .as_ref()
        .and_then(kube::ResourceExt::uid)
        .unwrap_or_default();
    let (pods, others): (Vec<_>, Vec<_>) = pods
        .into_iter()
        .partition(|it| it.owner_references().iter().any(|it| it.uid == uid));
    let is_orphan = |it: &Pod| revision(it).is_some() && it.metadata.deletion_timestamp.is_none();
    Ok(ClusterObjects {
        set,
        pods: pods.into_iter().map(|it| (it.name_any(), it)).collect(),
        has_orphans: others.iter().any(is_orphan),
        ready_addresses,
    })
}

/// Of which revision a pod is.
pub(super) fn revision(pod: &Pod) -> Option<&str> {
    pod.labels().get(names::REVISION).map(String::as_str)
}

impl ClusterObjects {
    /// The revision that pods get that are created now; `None` as long as the StatefulSet's
    /// controller has not seen its newest template.
    pub(super) fn newest(&self) -> Option<&str> {
        let set = self.set.as_ref()?;
        let status = set.status.as_ref()?;
        let seen = status.observed_generation >= set.metadata.generation;
        status.update_revision.as_deref().filter(|_| seen)
    }

    /// How many pods the StatefulSet is to have.
    pub(super) fn wanted(&self) -> u16 {
        let spec = self.set.as_ref().and_then(|it| it.spec.as_ref());
        let replicas = spec.and_then(|it| it.replicas).unwrap_or_default();
        u16::try_from(replicas).unwrap_or_default()
    }

    /// What a pod is made from. One whose image somebody has changed by hand has no template that is asked
    /// for. `says`: the release that its member runs.
    pub(super) fn effective_template(
        &self,
        pod: &Pod,
        revisions: &RevisionHistory,
        template: &MemberTemplate,
        says: Option<Version>,
    ) -> MemberTemplate {
        let of_revision = self.revision_template(pod, revisions, template, says);
        let newest = self.set.as_ref().filter(|_| self.newest() == revision(pod));
        changed_by_hand(pod, newest, of_revision.version, says).unwrap_or(of_revision)
    }

    /// What a pod was made from. `template`: what the newest revision makes. Of a revision that
    /// nobody knows, the member says which release it runs, and the rest is another than is wanted.
    pub(super) fn revision_template(
        &self,
        pod: &Pod,
        revisions: &RevisionHistory,
        template: &MemberTemplate,
        says: Option<Version>,
    ) -> MemberTemplate {
        let revision = revision(pod).unwrap_or_default();
        if self.newest() == Some(revision) {
            return template.clone();
        }
        revisions
            .0
            .get(revision)
            .cloned()
            .unwrap_or_else(|| MemberTemplate {
                version: says.unwrap_or(template.version),
                template: TemplateHash("unknown".to_owned()),
            })
    }

    /// The pods, as the engine sees them.
    pub(super) fn processes(
        &self,
        spec: &Spec,
        etcd: &ClusterState,
        revisions: &RevisionHistory,
        template: &MemberTemplate,
        enough: u32,
    ) -> BTreeMap<MemberName, Process> {
        let all = (0..spec.replicas).map(|ordinal| {
            let name = MemberName(spec.member(ordinal));
            let pod = self.pods.get(&spec.pod(ordinal));
            let says = etcd.members.get(&name).and_then(Answer::status);
            let says = says.map(|it| it.version);
            let member_template =
                pod.map(|it| self.effective_template(it, revisions, template, says));
            let member_template = member_template.unwrap_or_else(|| template.clone());
            (name, process(pod, member_template, enough))
        });
        all.collect()
    }

    /// Asks the members. One whose pod takes no traffic serves nobody, whatever it says.
    pub(super) async fn survey(
        &self,
        network: &Network,
        spec: &Spec,
        reached: &ReachableMembers,
    ) -> Survey {
        let mut survey = network.survey(&reached.members).await;
        for ordinal in 0..spec.replicas {
            let name = MemberName(spec.member(ordinal));
            let pod = self.pods.get(&spec.pod(ordinal));
            if let Some(Answer::Status(status)) = survey.etcd.members.get_mut(&name)
                && status.ready.is_ok()
            {
                status.ready = self.takes_traffic(pod);
            }
        }
        let others = reached.others.iter();
        let silent = others.map(|(name, why)| (name.clone(), Answer::Silent(why.clone())));
        survey.etcd.members.extend(silent);
        survey
    }

    /// Queries the members through their Leases, and leaves `clients` on that route. If a call to a serving member
    /// is lost, all members count as silent: a partial survey would report a healthy member as down.
    pub(super) async fn survey_through_relay(
        &self,
        network: &Network,
        client: &kube::Client,
        spec: &Spec,
        clients: &mut Clients,
        certificates: &Certificates,
    ) -> Result<Survey, ApiError> {
        let (namespace, name) = (&spec.identity.namespace, &spec.identity.name);
        let relay = Relay::open(client, namespace, name, network.timer()).await?;
        clients.relay = Some(Box::new(relay));
        let reached = clients.of(spec, &self.pods, certificates);
        let mut survey = self.survey(network, spec, &reached).await;
        if let Some(why) = clients.relay.as_ref().and_then(|it| it.failure()) {
            for answer in survey.etcd.members.values_mut() {
                *answer = Answer::Silent(why.to_owned());
            }
            survey.etcd.membership = Answered::Unknown(why.to_owned());
            survey.etcd.alarms = Answered::Unknown(why.to_owned());
        }
        Ok(survey)
    }

    /// The size of the volumes that the StatefulSet makes, bytes.
    pub(super) fn capacity(&self) -> Option<i64> {
        let spec = self.set.as_ref()?.spec.as_ref()?;
        let template = spec.volume_claim_templates.as_ref()?.first()?;
        let resources = template.spec.as_ref()?.resources.as_ref()?;
        let storage = resources.requests.as_ref()?.get("storage")?;
        storage.0.parse::<Quantity>().ok().map(Quantity::value)
    }

    /// The claim of a pod, by the name that its StatefulSet gives it.
    pub(super) fn claim_of(&self, pod: &str) -> Option<String> {
        let spec = self.set.as_ref()?.spec.as_ref()?;
        let template = spec.volume_claim_templates.as_ref()?.first()?;
        Some(format!("{}-{pod}", template.metadata.name.as_ref()?))
    }

    fn takes_traffic(&self, pod: Option<&Pod>) -> Result<(), String> {
        let Some(pod) = pod.filter(|it| etcds::ready(it)) else {
            return Err("its pod is not ready".to_owned());
        };
        let ready = self.ready_addresses.as_ref();
        if ready.is_none_or(|all| all.iter().any(|it| etcds::has_address(pod, it))) {
            Ok(())
        } else {
            Err("its pod is not behind the Service for clients yet".to_owned())
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_dual_stack_pod_takes_traffic_in_either_ip_family() {
        let pod: Pod = serde_json::from_value(json!({ "status": {
            "podIP": "10.0.0.1",
            "podIPs": [{ "ip": "10.0.0.1" }, { "ip": "fd00::1" }],
            "conditions": [{ "type": "Ready", "status": "True" }],
        } }))
        .unwrap();
        for (address, expected) in [("10.0.0.1", true), ("fd00::1", true), ("fd00::2", false)] {
            let objects = ClusterObjects {
                ready_addresses: Some(vec![address.to_owned()]),
                ..ClusterObjects::default()
            };
            assert_eq!(
                objects.takes_traffic(Some(&pod)).is_ok(),
                expected,
                "{address}"
            );
        }
    }
}
