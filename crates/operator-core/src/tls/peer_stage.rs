//! Enables or disables peer TLS on a running cluster, in two rolling updates.
//!
//! A member listens with one scheme, and dials each peer with the scheme in the member list. It can dial `https` only
//! if it has the certificates. Therefore all members have the certificates while any member listens with TLS, and the
//! member list follows each restart before the next member restarts.

use druid_api::names;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Pod, PodSpec, PodTemplateSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use strum::IntoStaticStr;

use crate::pods::ready;
use crate::render::JWT_VOLUME;
use crate::render::Spec;

/// Annotation of the pod template: its stage, if that differs from the spec.
pub(super) const ANNOTATION: &str = "druid.gardener.cloud/peer-tls-stage";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub enum PeerStage {
    /// The member has no peer certificates.
    Off,
    /// The member has the certificates, but listens in plaintext.
    Dial,
    /// The member listens with TLS.
    Listen,
}

impl PeerStage {
    pub fn of_pod(pod: &Pod) -> Self {
        Self::of(Some(&pod.metadata), pod.spec.as_ref())
    }

    pub fn of_template(template: &PodTemplateSpec) -> Self {
        Self::of(template.metadata.as_ref(), template.spec.as_ref())
    }

    pub fn of_spec(spec: &Spec) -> Self {
        match &spec.config.peer_ca {
            None => Self::Off,
            Some(ca) if ca.listens => Self::Listen,
            Some(_) => Self::Dial,
        }
    }

    fn of(metadata: Option<&ObjectMeta>, pod: Option<&PodSpec>) -> Self {
        let annotation = metadata.and_then(|it| it.annotations.as_ref()?.get(ANNOTATION));
        if !has_volume(pod, "etcd-peer-ca") {
            Self::Off
        } else if annotation.is_some_and(|it| it == Self::Dial.word()) {
            Self::Dial
        } else {
            Self::Listen
        }
    }

    pub(super) fn word(self) -> &'static str {
        self.into()
    }

    pub(super) fn url_prefix(self) -> &'static str {
        match self {
            Self::Off | Self::Dial => "http://",
            Self::Listen => "https://",
        }
    }

    /// Returns whether all URLs of a member in this stage have the wrong scheme, so that no peer can dial it.
    pub fn contradicts(self, peer_urls: &[String]) -> bool {
        !peer_urls.is_empty() && !peer_urls.iter().any(|it| it.starts_with(self.url_prefix()))
    }
}

fn has_volume(pod: Option<&PodSpec>, name: &str) -> bool {
    pod.and_then(|it| it.volumes.as_ref())
        .is_some_and(|all| all.iter().any(|it| it.name == name))
}

/// Returns whether the etcd configuration of `spec` uses TLS in another way than the pods of `template` do.
pub fn changes_tls(template: &PodTemplateSpec, spec: &Spec) -> bool {
    PeerStage::of_template(template) != PeerStage::of_spec(spec)
        || has_volume(template.spec.as_ref(), "etcd-ca") != spec.config.client_ca.is_some()
        || has_volume(template.spec.as_ref(), JWT_VOLUME) != spec.jwt_key().is_some()
}

/// One member of an existing cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Peer {
    /// `None` without a pod.
    stage: Option<PeerStage>,
    is_ready: bool,
    /// Whether the member list has `https` URLs for the member, if its Lease reports that.
    is_listed_with_tls: Option<bool>,
}

impl Peer {
    pub fn of(pod: Option<&Pod>, lease: Option<&Lease>) -> Self {
        let reported = lease.and_then(|it| {
            it.metadata
                .annotations
                .as_ref()?
                .get(names::PEER_TLS_ENABLED)
        });
        Self {
            stage: pod.map(PeerStage::of_pod),
            is_ready: pod.is_some_and(ready),
            is_listed_with_tls: reported.and_then(|it| it.parse().ok()),
        }
    }
}

/// Returns the next stage of the pod template on its way to `target`.
pub fn next_stage(current: PeerStage, target: PeerStage, peers: &[Peer]) -> PeerStage {
    use PeerStage::{Dial, Listen, Off};
    if peers.len() < 2 {
        return target;
    }
    let most_are_listed = |tls| {
        2 * peers
            .iter()
            .filter(|it| it.is_listed_with_tls == Some(tls))
            .count()
            > peers.len()
    };
    let all_can_dial = peers.iter().all(|it| it.is_ready && it.stage >= Some(Dial));
    let any_listens = peers
        .iter()
        .any(|it| it.stage == Some(Listen) || it.is_listed_with_tls == Some(true));
    // Members that start together, as after hibernation, need a quorum before the member list can change.
    let is_down = !peers.iter().any(|it| it.is_ready);
    if most_are_listed(true) && (is_down || target == Listen) {
        return Listen;
    }
    match (current, target) {
        (Listen, _) if is_down && most_are_listed(false) => Dial,
        (Listen, Off) if all_can_dial || most_are_listed(false) => Dial,
        (Listen, _) => Listen,
        (Dial, Listen) if all_can_dial => Listen,
        (Off | Dial, Off) if !any_listens => Off,
        (Off | Dial, _) => Dial,
    }
}

#[cfg(test)]
mod tests;
