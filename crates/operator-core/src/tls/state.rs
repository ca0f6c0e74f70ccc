//! What the operator remembers about the TLS setup of an Etcd, and how that changes the pod template.
//!
//! etcd reads its CAs only at start. A changed bundle therefore changes an annotation of the pod template, and the
//! engine replaces the pods.

use std::collections::{BTreeMap, BTreeSet};

use druid_api::{Etcd, EtcdSpec};
use druid_etcd_format::snapshot_file::hex;
use druid_util::sha256::Sha256;
use k8s_openapi::api::core::v1::{Pod, PodTemplateSpec};
use serde::{Deserialize, Serialize};

use super::peer_stage::{self, PeerStage};
use crate::pods::ready;
use crate::render::{Ca, PeerCa, PeerTls, Spec};

/// Annotation of the pod template that changes with each change of a CA bundle. It rules out an in-place restart, in
/// which etcd could read a volume that kubelet has not refreshed yet.
const CA_CHECKSUM: &str = "checksum/etcd-ca";

/// Empty for an Etcd that has never used TLS.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TlsState {
    /// The digest of each CA bundle that etcd reads, by `SECRET/KEY`.
    bundles: BTreeMap<String, String>,
    /// Additional annotations of the pod template.
    annotations: BTreeMap<String, String>,
    /// The members still need these Secrets while peer TLS is being disabled.
    peer: Option<Box<PeerSecrets>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct PeerSecrets {
    ca: String,
    ca_key: String,
    server: String,
    skip_san_verification: bool,
}

/// Returns a digest of DER certificates that ignores their order and duplicates.
pub fn bundle_digest(certificates: &[impl AsRef<[u8]>]) -> String {
    let distinct: BTreeSet<&[u8]> = certificates.iter().map(AsRef::as_ref).collect();
    let digest = distinct
        .into_iter()
        .fold(Sha256::new(), Sha256::chain_update);
    hex(&digest.finalize()[..8])
}

fn location(ca: &Ca) -> String {
    format!("{}/{}", ca.secret, ca.key)
}

impl TlsState {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns whether the bundle differs from the last one under this key. A bundle that is seen for the first time
    /// counts as loaded, so that a new operator restarts no member.
    pub fn has_changed(&self, ca: &Ca, digest: &str) -> bool {
        self.bundles
            .get(&location(ca))
            .is_some_and(|it| it != digest)
    }

    /// Returns whether the bundle is unchanged or, before any bundle is recorded, is mounted by a ready pod.
    pub fn is_loaded<'a>(
        &self,
        ca: &Ca,
        digest: &str,
        pods: impl Iterator<Item = &'a Pod>,
    ) -> bool {
        if !self.bundles.is_empty() {
            return self
                .bundles
                .get(&location(ca))
                .is_some_and(|it| it == digest);
        }
        let volumes = pods
            .filter(|it| ready(it))
            .filter_map(|it| it.spec.as_ref()?.volumes.as_ref());
        volumes
            .flatten()
            .filter_map(|it| it.secret.as_ref()?.secret_name.as_ref())
            .any(|it| *it == ca.secret)
    }

    /// Keeps the checksum of the existing pod template if the state was lost.
    pub fn adopt(&mut self, template: &PodTemplateSpec) {
        let checksum = template
            .metadata
            .as_ref()
            .and_then(|it| it.annotations.as_ref()?.get(CA_CHECKSUM));
        if let Some(checksum) = checksum.filter(|_| self.is_empty()) {
            self.annotations
                .insert(CA_CHECKSUM.to_owned(), checksum.clone());
        }
    }

    /// Records the digests of all bundles. A revert also yields a new checksum, because a container may have restarted
    /// with the reverted bundle.
    pub fn note_bundles(&mut self, digests: &[(&Ca, String)]) {
        if digests
            .iter()
            .any(|(ca, digest)| self.has_changed(ca, digest))
        {
            let checksum = self.annotations.entry(CA_CHECKSUM.to_owned()).or_default();
            let chain = digests
                .iter()
                .fold(checksum.clone(), |chain, (_, digest)| chain + digest);
            *checksum = bundle_digest(&[chain]);
        }
        self.bundles = digests
            .iter()
            .map(|(ca, digest)| (location(ca), digest.clone()))
            .collect();
    }

    /// Returns whether the pod template has, or is about to get, peer certificates.
    pub fn has_peer_tls(&self) -> bool {
        self.peer.is_some()
    }

    /// Replaces the peer TLS settings of `spec` with those of a stage.
    pub fn enter_stage(&mut self, stage: PeerStage, spec: &mut Spec) {
        let Ok(pods) = &mut spec.pods else { return };
        if let Some((tls, ca)) = pods.peer_tls.clone().zip(spec.config.peer_ca.as_ref()) {
            self.peer = Some(Box::new(PeerSecrets {
                ca: tls.ca.secret,
                ca_key: tls.ca.key,
                server: tls.server,
                skip_san_verification: ca.skip_san_verification,
            }));
        }
        self.peer.take_if(|_| stage == PeerStage::Off);
        self.annotations.remove(peer_stage::ANNOTATION);
        let is_final = stage == PeerStage::Listen && pods.peer_tls.is_some();
        let Some(peer) = self.peer.clone().filter(|_| !is_final) else {
            return;
        };
        self.annotations
            .insert(peer_stage::ANNOTATION.to_owned(), stage.word().to_owned());
        spec.config.peer_ca = Some(PeerCa {
            key: peer.ca_key.clone(),
            skip_san_verification: peer.skip_san_verification,
            listens: stage == PeerStage::Listen,
        });
        pods.peer_tls = Some(PeerTls {
            ca: Ca {
                secret: peer.ca,
                key: peer.ca_key,
            },
            server: peer.server,
        });
        for url in spec
            .config
            .peer_urls
            .values_mut()
            .flat_map(|it| &mut it.urls)
        {
            if let Some((_, address)) = url.split_once("://") {
                *url = format!("{}{address}", stage.url_prefix());
            }
        }
    }

    pub fn annotations(&self) -> &BTreeMap<String, String> {
        &self.annotations
    }

    /// Returns the spec whose fingerprint identifies the member template.
    pub fn template_spec(&self, etcd: &Etcd) -> EtcdSpec {
        let mut spec = etcd.expanded_spec().into_owned();
        if !self.annotations.is_empty() {
            spec.annotations
                .get_or_insert_default()
                .extend(self.annotations.clone());
        }
        spec
    }
}
