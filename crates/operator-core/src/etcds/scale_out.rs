//! Existing members take precedence over the members that a scale-out adds.
//!
//! - They are updated first. A new member starts from the new pod template. If that template enables peer TLS, the new
//!   member cannot connect to a member without it, and no rolling update can fix that while the new member is unhealthy.
//! - They get their nodes first. The scheduler treats all pods of a StatefulSet alike, so a pending new pod can take
//!   the only node on which a recreated member can run. The StatefulSet then shrinks to the members that have run.
//!
//! A scale-out that does not finish gets the reason `ScaleOutStalled`, under which the CRD's rules allow lowering
//! `replicas`. That revert is an ordinary scale-in.

use std::collections::BTreeMap;
use std::fmt;

use druid_api::{annotation, names};
use druid_upgrade::etcd::cluster::Listed;
use druid_upgrade::etcd::member_template::TemplateHash;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Pod;

use super::scale_in::RequiredHealth;
use super::{ready, registered_members};
use crate::render::Spec;

/// How long a member's pod may be unscheduled before new pods are withdrawn. A new member that has joined writes its
/// Lease within this time, and is then kept.
const SCHEDULING_GRACE: SignedDuration = SignedDuration::from_secs(10);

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
    /// Whether the StatefulSet has had the new number of replicas before. A new member may then be in the member list,
    /// and no rolling update could finish without its pod.
    pub has_started: bool,
    /// The Leases of the Etcd.
    pub leases: &'a [Lease],
}

/// The pods of an Etcd that is scaling, with the Leases that show which of their members have run.
#[derive(Clone, Copy, Debug)]
pub struct Placement<'a> {
    /// The spec with all members, including those that a scale-in removes.
    pub spec: &'a Spec,
    pub pods: &'a BTreeMap<String, Pod>,
    pub leases: &'a [Lease],
}

/// No member is added yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeferredScaleOut {
    /// The number of members until then.
    pub replicas: u16,
    target: u16,
    cause: Cause,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cause {
    Template,
    PeerUrls,
    Node,
    Replacement,
}

impl fmt::Display for DeferredScaleOut {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let until = match self.cause {
            Cause::Template => "run the new pod template",
            Cause::PeerUrls => "advertise peer URLs that match spec.etcd.peerUrlTls",
            Cause::Node => "are scheduled",
            Cause::Replacement => "have been replaced as requested",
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
        0 => registered_members(spec, inputs.leases),
        running => running,
    };
    if existing == 0 || existing >= spec.replicas || running > 0 && inputs.has_started {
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
        cause: if awaits_update {
            Cause::Template
        } else {
            Cause::PeerUrls
        },
    })
}

pub fn is_scheduled(pod: &Pod) -> bool {
    let node = pod.spec.as_ref().and_then(|it| it.node_name.as_deref());
    node.is_some_and(|it| !it.is_empty())
}

impl Placement<'_> {
    fn pod(&self, ordinal: u16) -> Option<&Pod> {
        self.pods.get(&self.spec.pod(ordinal))
    }

    /// Returns whether the member with this ordinal has ever served.
    pub fn has_run(&self, ordinal: u16) -> bool {
        let holder = self
            .lease(ordinal)
            .and_then(|it| it.spec.as_ref()?.holder_identity.as_ref());
        holder.is_some_and(|it| !it.is_empty()) || self.pod(ordinal).is_some_and(ready)
    }

    /// Returns the Lease of a member.
    pub fn lease(&self, ordinal: u16) -> Option<&Lease> {
        let name = Some(self.spec.member(ordinal));
        self.leases.iter().find(|it| it.metadata.name == name)
    }

    /// Decides whether the StatefulSet, which has `running` replicas, must go without the pods of new members.
    /// `replaced` is the pod name or member name in a running replacement, whose next pod will need a node.
    ///
    /// Nothing is removed from the member list, and no volume is deleted. The pods return once the existing members
    /// have nodes, without waiting for quorum, which could depend on a new member.
    pub fn withhold_new_pods(
        &self,
        running: u16,
        replaced: Option<&str>,
        now: Timestamp,
    ) -> Option<DeferredScaleOut> {
        let spec = self.spec;
        let has_new_pods = running >= spec.replicas;
        let have_run = (0..spec.replicas).filter(|it| self.has_run(*it));
        let existing = have_run.clone().max()? + 1;
        let replicas = if has_new_pods { existing } else { running };
        if running == 0 || replicas < existing || replicas >= spec.replicas {
            return None;
        }
        let lacks_node = |ordinal| match self.pod(ordinal) {
            Some(pod) if !is_scheduled(pod) => {
                let created = pod.metadata.creation_timestamp.as_ref();
                !has_new_pods
                    || created.is_some_and(|it| now.duration_since(it.0) >= SCHEDULING_GRACE)
            }
            Some(pod) => !has_new_pods && pod.metadata.deletion_timestamp.is_some(),
            None => !has_new_pods,
        };
        let is_replaced =
            |it| replaced.is_some_and(|name| name == spec.pod(it) || name == spec.member(it));
        // A member that has just started may already vote, although its Lease is still empty.
        let is_starting = |ordinal| {
            let created = self
                .pod(ordinal)
                .filter(|it| is_scheduled(it))
                .and_then(|it| it.metadata.creation_timestamp.as_ref());
            created.is_some_and(|it| now.duration_since(it.0) < SCHEDULING_GRACE)
        };
        let cause = if have_run.clone().any(is_replaced) && !(replicas..running).any(is_starting) {
            Cause::Replacement
        } else if have_run.clone().any(lacks_node) {
            Cause::Node
        } else {
            return None;
        };
        Some(DeferredScaleOut {
            replicas,
            target: spec.replicas,
            cause,
        })
    }

    /// Returns the pending pod of a new member that has never started.
    pub fn pending_new_pod(&self, ordinal: u16, listed: &[Listed], now: Timestamp) -> Option<&Pod> {
        let pod = self.pod(ordinal).filter(|it| !is_scheduled(it))?;
        let age = now.duration_since(pod.metadata.creation_timestamp.as_ref()?.0);
        let is_listed = listed
            .iter()
            .any(|it| it.name.0 == self.spec.member(ordinal));
        (age >= SCHEDULING_GRACE && !is_listed && !self.has_run(ordinal)).then_some(pod)
    }

    /// Returns how many of the `remaining` members a scale-in requires to be healthy.
    ///
    /// A new pod cannot be withdrawn if it, or a pod with a higher ordinal, has joined. The member whose node it took
    /// starts only after the revert, so the revert of an unfinished scale-out does not wait for unscheduled members.
    pub fn required_health(&self, remaining: u16) -> RequiredHealth {
        let surplus = || remaining..self.spec.replicas;
        let is_unfinished = surplus().any(|it| !self.has_run(it));
        let holds_node = surplus().any(|it| self.pod(it).is_some_and(is_scheduled));
        let is_unscheduled = |it| self.pod(it).is_some_and(|it| !is_scheduled(it));
        let is_displaced = (0..remaining).any(is_unscheduled)
            && (0..remaining).all(|it| is_unscheduled(it) || self.pod(it).is_some_and(ready));
        if is_unfinished && holds_node && is_displaced {
            RequiredHealth::Majority
        } else {
            RequiredHealth::All
        }
    }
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
            has_started: false,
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

    /// Builds five members from one letter each. An uppercase member has run. Its pod is `r`eady, `s`cheduled but not
    /// ready, `u`nscheduled for ten seconds, `n`ew and unscheduled, or `m`issing.
    fn placed<T>(members: &str, decide: impl FnOnce(Placement<'_>, Timestamp) -> T) -> T {
        let etcd = json!({
            "metadata": { "name": "m", "namespace": "n", "uid": "u" },
            "spec": { "replicas": 5, "labels": {}, "backup": {}, "etcd": {} },
        });
        let now = Timestamp::from_second(100).unwrap();
        let (mut pods, mut leases) = (BTreeMap::new(), Vec::new());
        for (ordinal, letter) in members.chars().enumerate() {
            let (name, state) = (format!("m-{ordinal}"), letter.to_ascii_lowercase());
            let holder = letter.is_uppercase().then_some("1:2:Member");
            let lease =
                json!({ "metadata": { "name": name }, "spec": { "holderIdentity": holder } });
            leases.push(serde_json::from_value(lease).unwrap());
            let age = SignedDuration::from_secs(if state == 'n' { 9 } else { 10 });
            let pod = json!({
                "metadata": { "creationTimestamp": (now - age).to_string() },
                "spec": { "containers": [], "nodeName": "rs".contains(state).then_some("node") },
                "status": { "conditions": [{ "type": "Ready", "status": if state == 'r' { "True" } else { "False" } }] },
            });
            if state != 'm' {
                pods.insert(name, serde_json::from_value(pod).unwrap());
            }
        }
        let placement = Placement {
            spec: &Spec::parse(&serde_json::from_value(etcd).unwrap()).unwrap(),
            pods: &pods,
            leases: &leases,
        };
        decide(placement, now)
    }

    #[test]
    fn new_pods_are_withheld_while_an_existing_member_has_no_node() {
        for (members, running, replaced, expected) in [
            ("RRRuu", 5, None, None),
            ("RURsu", 5, None, Some(3)),
            ("RUUss", 5, None, Some(3)),
            // An ordinary restart withdraws nothing.
            ("RNRsu", 5, None, None),
            ("RMRuu", 5, None, None),
            ("RSRuu", 5, None, None),
            // A member that may have joined keeps its pod.
            ("RURSu", 5, None, Some(4)),
            ("RURru", 5, None, Some(4)),
            ("RURsR", 5, None, None),
            ("RNRmm", 3, None, Some(3)),
            ("RMRmm", 3, None, Some(3)),
            // The pods return without quorum.
            ("SSSmm", 3, None, None),
            ("RURMm", 3, None, None),
            ("MMMmm", 0, None, None),
            ("uuuuu", 5, None, None),
            ("RSRsu", 5, Some("m-1"), Some(3)),
            ("RRRsu", 5, Some("m-3"), None),
        ] {
            let withheld = placed(members, |it, now| {
                it.withhold_new_pods(running, replaced, now)
            });
            assert_eq!(
                withheld.map(|it| it.replicas),
                expected,
                "{members} {running}"
            );
        }
    }

    #[test]
    fn only_the_revert_of_an_unfinished_scale_out_skips_an_unscheduled_member() {
        for (members, expected) in [
            ("RURsR", RequiredHealth::Majority),
            ("RURRu", RequiredHealth::Majority),
            ("RURRR", RequiredHealth::All),
            ("RURuu", RequiredHealth::All),
            ("RSRsR", RequiredHealth::All),
            ("RUSsR", RequiredHealth::All),
            ("RRRsR", RequiredHealth::All),
        ] {
            assert_eq!(
                placed(members, |it, _| it.required_health(3)),
                expected,
                "{members}"
            );
        }
    }
}
