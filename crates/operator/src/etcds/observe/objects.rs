//! Reads an Etcd's StatefulSet, pods, Service endpoints and link probes, and queries its members.

use std::collections::BTreeMap;

use druid_api::names;
use druid_common::clock::now;
use druid_etcd::observe::Survey;
use druid_operator_core::etcds::{
    self, MemberEvidence, RevisionHistory, manually_changed_template, process, protect_voters,
};
use druid_operator_core::leases::link_probes;
use druid_operator_core::render::{Spec, check_ownership};
use druid_operator_core::tls::peer_stage::PeerStage;
use druid_sidecar_core::lease::Membership;
use druid_upgrade::etcd::cluster::{Answer, Answered, ClusterState, Process};
use druid_upgrade::etcd::links::LinkProbes;
use druid_upgrade::etcd::member::MemberName;
use druid_upgrade::etcd::member_template::{MemberTemplate, TemplateHash};
use druid_upgrade::etcd::version::Version;
use druid_util::quantity::Quantity;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Pod, PodSpec};
use kube::ResourceExt as _;

use crate::etcds::apis::Apis;
use crate::etcds::members::clients::{Certificates, Clients, ReachableMembers};
use crate::etcds::members::network::Network;
use crate::object_key::ObjectKey;
use crate::relay::Relay;
use crate::request::ApiError;

/// The objects as the API server returned them.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClusterObjects {
    /// The StatefulSet, if it exists and belongs to the Etcd.
    pub(crate) set: Option<StatefulSet>,
    pub(crate) pods: BTreeMap<String, Pod>,
    /// Whether pods with the Etcd's labels run outside that StatefulSet, for example before it adopts them.
    pub(crate) has_orphans: bool,
    /// The ready addresses of the client Service. `None` if they are not available: pod readiness then decides alone.
    ready_addresses: Option<Vec<String>>,
    /// The Leases are older than the members' answers in the same observation. A step lists them again only after a
    /// write, or if its decision needs the opposite order.
    pub(crate) leases: Vec<Lease>,
    link_probes: LinkProbes,
}

pub(crate) async fn cluster_objects(
    apis: &Apis,
    key: &ObjectKey,
    spec: &Spec,
) -> Result<ClusterObjects, ApiError> {
    let service = spec.identity.client_service();
    let (set, pods, ready_addresses, leases) = tokio::try_join!(
        apis.stateful_set(key),
        apis.pods(key),
        apis.ready_addresses(&key.namespace, &service),
        apis.leases(key),
    )?;
    let set = set.filter(|it| check_ownership(&it.metadata, &spec.identity).is_ok());
    let uid = set
        .as_ref()
        .and_then(kube::ResourceExt::uid)
        .unwrap_or_default();
    let (pods, others): (Vec<_>, Vec<_>) = pods
        .into_iter()
        .partition(|it| it.owner_references().iter().any(|it| it.uid == uid));
    let is_orphan = |it: &Pod| revision(it).is_some() && it.metadata.deletion_timestamp.is_none();

    let link_probes = if spec.replicas < 2 {
        LinkProbes::default()
    } else {
        link_probes(&leases)
    };
    Ok(ClusterObjects {
        set,
        pods: pods.into_iter().map(|it| (it.name_any(), it)).collect(),
        has_orphans: others.iter().any(is_orphan),
        ready_addresses,
        leases,
        link_probes,
    })
}

/// Returns the StatefulSet revision of a pod.
pub(crate) fn revision(pod: &Pod) -> Option<&str> {
    pod.labels().get(names::REVISION).map(String::as_str)
}

impl ClusterObjects {
    /// Returns the revision of new pods, or `None` until the StatefulSet controller has observed the latest template.
    pub(crate) fn update_revision(&self) -> Option<&str> {
        let set = self.set.as_ref()?;
        let status = set.status.as_ref()?;
        let seen = status.observed_generation >= set.metadata.generation;
        status.update_revision.as_deref().filter(|_| seen)
    }

    /// Returns the specs of the pod template and of the pods, which outlive a StatefulSet that is recreated.
    pub(crate) fn pod_specs(&self) -> impl Iterator<Item = &PodSpec> {
        let set = self.set.as_ref().and_then(|it| it.spec.as_ref());
        // A StatefulSet without a Service creates no pods, so its volumes were not checked.
        let set = set.filter(|it| it.service_name.as_ref().is_some_and(|it| !it.is_empty()));
        let template = set.and_then(|it| it.template.spec.as_ref());
        self.pods.values().flat_map(|it| &it.spec).chain(template)
    }

    /// Returns `spec.replicas` of the StatefulSet, or 0 if it does not exist.
    pub(crate) fn replicas(&self) -> u16 {
        let spec = self.set.as_ref().and_then(|it| it.spec.as_ref());
        let replicas = spec.and_then(|it| it.replicas).unwrap_or_default();
        u16::try_from(replicas).unwrap_or_default()
    }

    pub(crate) fn blocking_min_available(&self) -> Option<i32> {
        etcds::evictions::blocking_min_available(self.replicas(), self.pods.len())
    }

    /// Returns the template that a pod effectively runs. A pod whose image was changed manually matches no desired
    /// template. `reported` is the version that its member reports.
    pub(crate) fn effective_template(
        &self,
        pod: &Pod,
        revisions: &RevisionHistory,
        template: &MemberTemplate,
        reported: Option<Version>,
    ) -> MemberTemplate {
        let of_revision = self.revision_template(pod, revisions, template, reported);
        let newest = self
            .set
            .as_ref()
            .filter(|_| self.update_revision() == revision(pod));
        manually_changed_template(pod, newest, of_revision.version, reported).unwrap_or(of_revision)
    }

    /// Returns the template that a pod was created from. `template` belongs to the update revision. A pod of an unknown
    /// revision has the reported version, and counts as outdated.
    pub(crate) fn revision_template(
        &self,
        pod: &Pod,
        revisions: &RevisionHistory,
        template: &MemberTemplate,
        reported: Option<Version>,
    ) -> MemberTemplate {
        let revision = revision(pod).unwrap_or_default();
        if self.update_revision() == Some(revision) {
            return template.clone();
        }
        revisions
            .0
            .get(revision)
            .cloned()
            .unwrap_or_else(|| MemberTemplate {
                version: reported.unwrap_or(template.version),
                template: TemplateHash("unknown".to_owned()),
            })
    }

    /// Converts the pods into the engine's processes.
    pub(crate) fn processes(
        &self,
        spec: &Spec,
        etcd: &ClusterState,
        revisions: &RevisionHistory,
        template: &MemberTemplate,
        max_exits: u32,
    ) -> BTreeMap<MemberName, Process> {
        let all = (0..spec.replicas).map(|ordinal| {
            let name = MemberName(spec.member(ordinal));
            let pod = self.pods.get(&spec.pod(ordinal));
            let response = etcd.members.get(&name).and_then(Answer::status);
            let reported = response.map(|it| it.version);
            let member_template =
                pod.map(|it| self.effective_template(it, revisions, template, reported));
            let member_template = member_template.unwrap_or_else(|| template.clone());
            MemberEvidence {
                pod,
                process: process(pod, member_template, max_exits),
                response,
            }
        });

        let processes = protect_voters(&all.collect::<Vec<_>>());
        let names = (0..spec.replicas).map(|ordinal| MemberName(spec.member(ordinal)));
        names.zip(processes).collect()
    }

    /// Queries the members. A member whose pod receives no traffic counts as not ready, whatever it reports.
    pub(crate) async fn survey(
        &self,
        network: &dyn Network,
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
                // Two members in this state could not connect to each other, so the next restart must wait.
                let listed = survey
                    .listed
                    .iter()
                    .find(|it| it.name == name && spec.replicas > 1);
                if pod
                    .zip(listed)
                    .is_some_and(|(pod, it)| PeerStage::of_pod(pod).contradicts(&it.peer_urls))
                {
                    status.ready = Err("the scheme of its peer URL is not updated yet".to_owned());
                }
            }
        }
        let others = reached.others.iter();
        let silent = others.map(|(name, why)| (name.clone(), Answer::Silent(why.to_string())));
        survey.etcd.members.extend(silent);
        self.add_link_evidence(&mut survey.etcd);
        survey
    }

    /// Adds what the Leases and the pods show about the links between the members.
    pub(super) fn add_link_evidence(&self, cluster: &mut ClusterState) {
        cluster.correct_links(&self.link_probes);
        cluster.has_new_pod = self.pods.values().any(|pod| etcds::is_new(pod, now()));
    }

    /// Queries the members through their Leases, and leaves `clients` on that route. If a call to a serving member
    /// is lost, all members count as silent: a partial survey would report a healthy member as down.
    pub(crate) async fn survey_through_relay(
        &self,
        network: &dyn Network,
        client: &kube::Client,
        spec: &Spec,
        clients: &mut Clients,
        certificates: &Certificates,
    ) -> Result<Survey, ApiError> {
        let (namespace, name) = (&spec.identity.namespace, &spec.identity.name);
        let relay = Relay::open(client, namespace, name, network.timer()).await?;
        clients.relay = Some(Box::new(relay));
        let reached = clients.for_pods(spec, &self.pods, certificates);
        let mut survey = self.survey(network, spec, &reached).await;
        if let Some(why) = clients.relay.as_ref().and_then(|it| it.failure()) {
            for answer in survey.etcd.members.values_mut() {
                *answer = Answer::Silent(why.to_owned());
            }
            survey.etcd.membership = Answered::Unknown(why.to_owned());
            survey.etcd.alarms = Answered::Unknown(why.to_owned());
            survey.has_certificate_failure = false;
        }
        Ok(survey)
    }

    /// Returns the size in the StatefulSet's volume claim template, in bytes.
    pub(crate) fn capacity(&self) -> Option<i64> {
        let spec = self.set.as_ref()?.spec.as_ref()?;
        let template = spec.volume_claim_templates.as_ref()?.first()?;
        let resources = template.spec.as_ref()?.resources.as_ref()?;
        let storage = resources.requests.as_ref()?.get("storage")?;
        storage.0.parse::<Quantity>().ok().map(Quantity::value)
    }

    /// Returns the name of a pod's PVC.
    pub(crate) fn pvc_of(&self, pod: &str) -> Option<String> {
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
            Err("its pod is not yet an endpoint of the client Service".to_owned())
        }
    }
}

/// Returns whether a Lease marks its member as leaving or removed.
pub(crate) fn is_leaving(lease: &Lease) -> bool {
    Membership::of(lease.annotations()) != Membership::Stays
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_template_that_creates_no_pods_mounts_nothing() {
        for (service, expected) in [("main-peer", 1), ("", 0)] {
            let set = json!({ "spec": { "serviceName": service, "template": { "spec": {} } } });
            let objects = ClusterObjects {
                set: serde_json::from_value(set).unwrap(),
                ..ClusterObjects::default()
            };
            assert_eq!(objects.pod_specs().count(), expected);
        }
    }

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
