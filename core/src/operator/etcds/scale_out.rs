//! Existing members are updated before new members are added.
//!
//! A new member starts from the new pod template. If that template enables peer TLS, the new member cannot connect
//! to a member without it, and no rolling update can fix that while the new member is unhealthy.

use std::fmt;

use k8s_openapi::api::coordination::v1::Lease;

use crate::api::{annotation, names};
use crate::etcd::member_template::TemplateHash;
use crate::operator::render::Spec;

/// The cluster before members are added.
#[derive(Clone, Debug)]
pub struct ScaleOutInputs<'a> {
    /// The spec with the new number of replicas.
    pub spec: &'a Spec,
    /// The template of that spec.
    pub template: &'a TemplateHash,
    /// The replicas of the StatefulSet; 0 while the cluster is hibernated.
    pub running: u16,
    /// The template of each pod below `running`; `None` if the pod is missing or its revision is unknown.
    pub pods: Vec<Option<&'a TemplateHash>>,
    /// Whether a rolling update is waiting for a member to come back.
    pub is_replacing: bool,
    /// The Leases of the Etcd.
    pub leases: &'a [Lease],
}

/// No member is added yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeferredScaleOut {
    /// The number of members until then.
    pub replicas: u16,
    target: u16,
    awaits_peer_urls: bool,
}

impl fmt::Display for DeferredScaleOut {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let until = if self.awaits_peer_urls {
            "advertise peer URLs that match spec.etcd.peerUrlTls"
        } else {
            "run the new pod template"
        };
        let target = self.target;
        write!(
            f,
            "scaling out to {target} members waits until the existing members {until}"
        )
    }
}

/// Decides whether adding members has to wait.
pub fn defer_scale_out(inputs: &ScaleOutInputs<'_>) -> Option<DeferredScaleOut> {
    let ScaleOutInputs { spec, running, .. } = *inputs;
    // A hibernated cluster resumes on the new template at once, but its data still has the old peer URLs.
    let existing = match running {
        0 => super::registered_members(spec, inputs.leases),
        running => running,
    };
    if existing == 0 || existing >= spec.replicas {
        return None;
    }
    let peer_tls = spec.config.peer_ca.is_some().to_string();
    let awaits_peer_urls = (0..existing).any(|ordinal| {
        let name = Some(spec.member(ordinal));
        let lease = inputs.leases.iter().find(|it| it.metadata.name == name);
        let reported = lease.and_then(|it| annotation(&it.metadata, names::PEER_TLS_ENABLED));
        reported.is_some_and(|it| *it != peer_tls)
    });
    let is_outdated = inputs.pods.iter().any(|it| *it != Some(inputs.template));
    let awaits_update = running > 0 && (is_outdated || inputs.is_replacing);
    (awaits_update || awaits_peer_urls).then_some(DeferredScaleOut {
        replicas: existing,
        target: spec.replicas,
        awaits_peer_urls: !awaits_update,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Returns the number of members while scaling out from one to three members with peer TLS waits.
    fn deferred(running: u16, pod: Option<&str>, is_replacing: bool, tls: &str) -> Option<u16> {
        let secret = json!({ "name": "s" });
        let etcd = json!({
            "metadata": { "name": "main", "namespace": "n", "uid": "u" },
            "spec": { "replicas": 3, "labels": {}, "backup": {}, "etcd": {
                "peerUrlTls": { "tlsCASecretRef": secret, "serverTLSSecretRef": secret },
            } },
        });
        let lease = json!({
            "metadata": { "name": "main-0", "annotations": { names::PEER_TLS_ENABLED: tls } },
            "spec": { "holderIdentity": "1:2:Leader" },
        });
        let pod = pod.map(|it| TemplateHash(it.to_owned()));
        let deferred = defer_scale_out(&ScaleOutInputs {
            spec: &Spec::parse(&serde_json::from_value(etcd).unwrap()).unwrap(),
            template: &TemplateHash("new".to_owned()),
            running,
            pods: vec![pod.as_ref(); running.into()],
            is_replacing,
            leases: &[serde_json::from_value(lease).unwrap()],
        });
        deferred.map(|it| it.replicas)
    }

    #[test]
    fn members_are_added_once_the_existing_member_is_updated() {
        assert_eq!(deferred(1, Some("old"), false, "true"), Some(1));
        assert_eq!(deferred(1, None, false, "true"), Some(1));
        assert_eq!(deferred(1, Some("new"), true, "true"), Some(1));
        assert_eq!(deferred(1, Some("new"), false, "false"), Some(1));
        assert_eq!(deferred(1, Some("new"), false, "true"), None);
    }

    #[test]
    fn a_hibernated_member_resumes_alone_if_its_peer_url_has_to_change() {
        assert_eq!(deferred(0, None, false, "false"), Some(1));
        assert_eq!(deferred(0, None, false, "true"), None);
    }

    #[test]
    fn a_scale_out_that_has_started_is_not_taken_back() {
        assert_eq!(deferred(3, Some("old"), true, "false"), None);
    }
}
