//! The Secrets of `spec.tls.managed`. The CA Secret is the source of the others, and no pod mounts it.
//!
//! Like PVCs, the Secrets have no owner reference: applications still trust a recreated Etcd.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use druid_api::{ManagedSecret, names};
use druid_common::web::certificates::{certificates, key, provider};
use druid_operator_core::render::{Identity, Spec, TLS_CERTIFICATE, owner_labels};
use druid_operator_core::tls::cluster_domain::names_in_cluster_domain;
use druid_operator_core::tls::managed::{common_name, is_renewal_due, subject_names};
use druid_operator_core::tls::rotation::{Generation, Phase, Rotation};
use druid_util::certificate::not_after;
use jiff::Timestamp;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt as _;
use kube::api::{Api, ObjectMeta, Patch, PatchParams, PostParams};
use rustls::sign::CertifiedKey;
use serde_json::json;
use thiserror::Error;
use webpki::KeyUsage;

use super::authority::Pair;
use super::bundle::Bundle;
use super::value;
use crate::merge_patch::changes;
use crate::request::{ApiError, with_timeout};

const COMPONENT: &str = "etcd-certificates";
const BUNDLE: &str = "ca.crt";
const KEY: &str = "tls.key";
const ROTATION: &str = "rotation.json";
/// Annotation of a Secret: the names that its certificate was issued for.
const ISSUED_FOR: &str = "druid.gardener.cloud/issued-for";
/// One Secret of each CA.
const ONE_PER_CA: [ManagedSecret; 2] = [ManagedSecret::Server, ManagedSecret::Peer];

/// Without this file, the cluster has the default domain as far as the operator knows.
static RESOLV_CONF: LazyLock<String> =
    LazyLock::new(|| std::fs::read_to_string("/etc/resolv.conf").unwrap_or_default());

#[derive(Debug, Error)]
pub(crate) enum SecretsError {
    #[error(transparent)]
    Api(#[from] ApiError),
    #[error(
        "cannot write Secret {0} ({1}); spec.tls.managed requires the RBAC permissions to create and patch Secrets"
    )]
    Rejected(String, ApiError),
    #[error(
        "Secret {0} was not created for this Etcd, and spec.tls.managed needs its name; move its content to another name"
    )]
    Foreign(String),
    #[error("Secret {0} is missing")]
    CaMissing(String),
    #[error("Secret {0} is damaged, or does not hold the CAs that the members trust")]
    CaUnusable(String),
    #[error("cannot generate a certificate: {0}")]
    Generate(#[from] rcgen::Error),
}

/// The Secrets as they were last read or written.
pub(crate) struct ManagedSecrets<'a> {
    api: Api<Secret>,
    etcd: &'a Identity,
    leaves: Vec<ManagedSecret>,
    /// The existing Secrets, by name.
    pub(crate) stored: BTreeMap<String, Secret>,
}

impl<'a> ManagedSecrets<'a> {
    pub(crate) async fn read(client: &kube::Client, spec: &'a Spec) -> Result<Self, SecretsError> {
        let (etcd, leaves) = (
            &spec.identity,
            ManagedSecret::all(spec.auth.is_some(), spec.config.grpc_gateway),
        );
        let api = Api::<Secret>::namespaced(client.clone(), &etcd.namespace);
        let mut stored = BTreeMap::new();
        // The CA Secret comes last, so a write that is based on an outdated phase conflicts.
        let names: Vec<_> = leaves.iter().map(|it| it.name(&etcd.name)).collect();
        for name in names
            .into_iter()
            .chain([ManagedSecret::ca_name(&etcd.name)])
        {
            let Some(secret) = with_timeout("get a Secret", api.get_opt(&name)).await? else {
                continue;
            };
            if labels(etcd)
                .iter()
                .any(|(label, value)| secret.labels().get(label) != Some(value))
            {
                return Err(SecretsError::Foreign(name));
            }
            stored.insert(name, secret);
        }
        Ok(Self {
            api,
            etcd,
            leaves,
            stored,
        })
    }

    /// Creates, renews and repairs the Secrets. While members are serving, their CAs are never replaced.
    pub(crate) async fn sync(
        &mut self,
        dns_names: &[String],
        is_serving: bool,
        now: Timestamp,
    ) -> Result<(), SecretsError> {
        if !self.stored.contains_key(&self.ca_name()) {
            if is_serving || !self.stored.is_empty() {
                return Err(SecretsError::CaMissing(self.ca_name()));
            }
            let mut secret = self.ca_secret();
            generate_cas(&mut secret, Generation::Current, now)?;
            self.write(secret).await?;
        }
        if is_serving && self.has_unrelated_cas() {
            return Err(self.unusable());
        }
        for secret in self.outdated(dns_names, now)? {
            self.write(secret).await?;
        }
        Ok(())
    }

    /// Returns the new content of each leaf Secret that needs a write.
    pub(crate) fn outdated(
        &self,
        dns_names: &[String],
        now: Timestamp,
    ) -> Result<Vec<Secret>, SecretsError> {
        let phase = self.rotation()?.phase;
        let additional_names =
            [dns_names, &names_in_cluster_domain(self.etcd, &RESOLV_CONF)].concat();

        let mut outdated = Vec::new();
        for &leaf in &self.leaves {
            let mut secret = self.leaf_secret(leaf);
            let bundle: Vec<_> = phase
                .trusted()
                .iter()
                .flat_map(|it| self.ca(leaf, *it).certificate)
                .collect();
            Bundle::parse(&bundle).map_err(|_| self.unusable())?;
            set(&mut secret, BUNDLE, bundle);
            let (ca, names) = (
                self.ca(leaf, phase.signer()),
                subject_names(leaf, self.etcd, &additional_names),
            );
            let has_names = secret.annotations().get(ISSUED_FOR) == Some(&names.join(","));
            if !has_names || !is_fresh(&leaf_pair(&secret), &ca, now) {
                match ca.issue(common_name(leaf, self.etcd).as_deref(), &names, now) {
                    Ok(pair) if is_fresh(&pair, &ca, now) => {
                        set(&mut secret, TLS_CERTIFICATE, pair.certificate);
                        set(&mut secret, KEY, pair.key);
                        secret
                            .annotations_mut()
                            .insert(ISSUED_FOR.to_owned(), names.join(","));
                    }
                    // The rotation that replaces a lost key issues the certificate in its next phase.
                    Ok(_) | Err(_) if phase == Phase::TrustBoth => {}
                    Ok(_) | Err(_) => return Err(self.unusable()),
                }
            }
            if self.stored.get(&secret.name_any()) != Some(&secret) {
                outdated.push(secret);
            }
        }
        Ok(outdated)
    }

    pub(crate) fn rotation(&self) -> Result<Rotation, SecretsError> {
        match value(&self.ca_secret(), ROTATION) {
            [] => Ok(Rotation::default()),
            json => serde_json::from_slice(json).map_err(|_| self.unusable()),
        }
    }

    /// Stores the next state of a rotation, together with the CAs that it needs.
    pub(crate) async fn advance(
        &mut self,
        next: &Rotation,
        now: Timestamp,
    ) -> Result<(), SecretsError> {
        let mut secret = self.ca_secret();
        if self.rotation()?.phase == Phase::Stable {
            generate_cas(&mut secret, Generation::Next, now)?;
            // If the old CA keys are lost, only these certificates can show that the members have dropped the old CAs.
            for leaf in ONE_PER_CA {
                let old = leaf_pair(&self.leaf_secret(leaf));
                set(
                    &mut secret,
                    &leaf.name("old"),
                    [old.certificate, old.key].concat(),
                );
            }
        } else if next.phase == Phase::Stable {
            secret.data = None;
            for leaf in ONE_PER_CA {
                set_ca(
                    &mut secret,
                    leaf,
                    Generation::Current,
                    self.ca(leaf, Generation::Next),
                );
            }
        }
        set(&mut secret, ROTATION, json!(next).to_string().into());
        self.write(secret).await
    }

    /// Returns the CA of a leaf certificate.
    pub(crate) fn ca(&self, leaf: ManagedSecret, generation: Generation) -> Pair {
        let secret = self.ca_secret();
        let [certificate, key] = ca_keys(leaf, generation).map(|it| value(&secret, &it).to_vec());
        Pair { certificate, key }
    }

    /// Returns a client certificate from a CA, or `None` if no such certificate is stored and the CA's key is lost.
    pub(crate) fn credentials(
        &self,
        leaf: ManagedSecret,
        generation: Generation,
        now: Timestamp,
    ) -> Option<Pair> {
        let (ca, stored) = (
            self.ca(leaf, generation),
            leaf_pair(&self.leaf_secret(leaf)),
        );
        let old = value(&self.ca_secret(), &leaf.name("old")).to_vec();
        let old = Pair {
            certificate: old.clone(),
            key: old,
        };
        let found = [stored, old]
            .into_iter()
            .find(|it| is_issued_by(it, &ca, now));
        found.or_else(|| ca.issue(None, &[], now).ok())
    }

    /// Detects a CA Secret that was restored from before a rotation.
    fn has_unrelated_cas(&self) -> bool {
        let is_related = |leaf| {
            let published = Bundle::parse(value(&self.leaf_secret(leaf), BUNDLE)).ok()?;
            let cas =
                [Generation::Current, Generation::Next].map(|it| self.ca(leaf, it).certificate);
            Some(Bundle::parse(&cas.concat()).ok()?.overlaps(&published))
        };
        self.leaves.iter().copied().filter_map(is_related).max() == Some(false)
    }

    fn ca_name(&self) -> String {
        ManagedSecret::ca_name(&self.etcd.name)
    }

    fn unusable(&self) -> SecretsError {
        SecretsError::CaUnusable(self.ca_name())
    }

    /// Returns the CA Secret. A lost one is rebuilt from the published bundles, because a rotation needs no old key.
    fn ca_secret(&self) -> Secret {
        self.stored
            .get(&self.ca_name())
            .cloned()
            .unwrap_or_else(|| {
                let mut secret = self.new_secret(self.ca_name(), "Opaque");
                for leaf in ONE_PER_CA {
                    let [certificate, _] = ca_keys(leaf, Generation::Current);
                    set(
                        &mut secret,
                        &certificate,
                        value(&self.leaf_secret(leaf), BUNDLE).to_vec(),
                    );
                }
                secret
            })
    }

    fn leaf_secret(&self, leaf: ManagedSecret) -> Secret {
        let name = leaf.name(&self.etcd.name);
        self.stored
            .get(&name)
            .cloned()
            .unwrap_or_else(|| self.new_secret(name, "kubernetes.io/tls"))
    }

    fn new_secret(&self, name: String, kind: &str) -> Secret {
        Secret {
            metadata: ObjectMeta {
                name: Some(name),
                labels: Some(labels(self.etcd)),
                finalizers: Some(vec![names::FINALIZER.to_owned()]),
                ..ObjectMeta::default()
            },
            type_: Some(kind.to_owned()),
            ..Secret::default()
        }
    }

    /// Writes a Secret, unless it has changed since it was read.
    async fn write(&mut self, secret: Secret) -> Result<(), SecretsError> {
        let name = secret.name_any();
        let written = if let Some(before) = self.stored.get(&name) {
            let mut patch = changes(&json!(before), &json!(secret));
            patch["metadata"]["resourceVersion"] = json!(before.metadata.resource_version);
            with_timeout(
                "patch a Secret",
                self.api
                    .patch(&name, &PatchParams::default(), &Patch::Merge(patch)),
            )
            .await
        } else {
            with_timeout(
                "create a Secret",
                self.api.create(&PostParams::default(), &secret),
            )
            .await
        };
        let written = written.map_err(|error| match error.status() {
            Some(400 | 403 | 422) => SecretsError::Rejected(name.clone(), error),
            Some(_) | None => error.into(),
        })?;
        tracing::info!(
            namespace = self.etcd.namespace,
            secret = name,
            "managed certificates updated"
        );
        self.stored.insert(name, written);
        Ok(())
    }
}

fn labels(etcd: &Identity) -> BTreeMap<String, String> {
    let mut labels = owner_labels(&etcd.name);
    labels.insert(names::COMPONENT.to_owned(), COMPONENT.to_owned());
    labels
}

/// Returns the keys of a CA's certificate and private key in the CA Secret.
fn ca_keys(leaf: ManagedSecret, generation: Generation) -> [String; 2] {
    let prefix = if generation == Generation::Next {
        "next-"
    } else {
        ""
    };
    let purpose = if leaf == ManagedSecret::Peer {
        "peer"
    } else {
        "client"
    };
    ["crt", "key"].map(|extension| format!("{prefix}{purpose}-ca.{extension}"))
}

fn set(secret: &mut Secret, key: &str, value: Vec<u8>) {
    secret
        .data
        .get_or_insert_default()
        .insert(key.to_owned(), ByteString(value));
}

fn set_ca(secret: &mut Secret, leaf: ManagedSecret, generation: Generation, ca: Pair) {
    let [certificate, key] = ca_keys(leaf, generation);
    set(secret, &certificate, ca.certificate);
    set(secret, &key, ca.key);
}

fn generate_cas(
    secret: &mut Secret,
    generation: Generation,
    now: Timestamp,
) -> Result<(), rcgen::Error> {
    for leaf in ONE_PER_CA {
        set_ca(secret, leaf, generation, Pair::new_ca(now)?);
    }
    Ok(())
}

fn leaf_pair(secret: &Secret) -> Pair {
    let [certificate, key] = [TLS_CERTIFICATE, KEY].map(|it| value(secret, it).to_vec());
    Pair { certificate, key }
}

fn is_issued_by(leaf: &Pair, ca: &Pair, now: Timestamp) -> bool {
    Bundle::parse(&ca.certificate).is_ok_and(|it| {
        it.verify(&leaf.certificate, KeyUsage::client_auth(), now)
            .is_ok()
    })
}

/// Returns whether a certificate comes from the CA, matches its key, and is not due for renewal.
fn is_fresh(leaf: &Pair, ca: &Pair, now: Timestamp) -> bool {
    let (Ok(chain), Ok(key)) = (certificates(&leaf.certificate), key(&leaf.key)) else {
        return false;
    };
    chain
        .iter()
        .all(|it| not_after(it).is_ok_and(|expires| !is_renewal_due(expires, now)))
        && CertifiedKey::from_der(chain, key, &provider()).is_ok()
        && is_issued_by(leaf, ca, now)
}
