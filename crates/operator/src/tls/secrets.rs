//! The Secrets of `spec.tls.managed`. The CA Secret is the source of the others, and no pod mounts it.
//!
//! Like PVCs, the Secrets have no owner reference: applications still trust a recreated Etcd.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use druid_api::{ManagedSecret, names};
use druid_common::expiry::expiry;
use druid_common::web::certificates::{certificates, key, provider};
use druid_operator_core::etcds::sharing::Role;
use druid_operator_core::render::{Identity, ManagedNames, Spec, TLS_CERTIFICATE};
use druid_operator_core::tls::cluster_domain::names_in_cluster_domain;
use druid_operator_core::tls::managed::{
    ONE_PER_CA, ca_keys, common_name, is_renewal_due, secret_labels, subject_names,
};
use druid_operator_core::tls::rotation::{Generation, Phase, Rotation};
use druid_sidecar_core::auth::OWN_USER;
use druid_util::certificate::{CertificateUsage, not_after};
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

const BUNDLE: &str = "ca.crt";
const KEY: &str = "tls.key";
const ROTATION: &str = "rotation.json";
/// Annotation of a Secret: the names that its certificate was issued for.
const ISSUED_FOR: &str = "druid.gardener.cloud/issued-for";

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
    #[error(
        "Secret {0} does not exist; copy the CAs of the source into it (docs/reference/move.md#shared-secrets)"
    )]
    CaNotCopied(String),
    #[error("Secret {0} is damaged, or does not hold the CAs that the members trust")]
    CaUnusable(String),
    #[error("the managed CAs have expired")]
    CaExpired,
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
            if secret_labels(&etcd.name)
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

    /// Creates, renews and repairs the Secrets. CAs are never replaced while members serve with them, or while
    /// another Etcd shares them.
    pub(crate) async fn sync(
        &mut self,
        names: &ManagedNames,
        is_serving: bool,
        role: Role,
        now: Timestamp,
    ) -> Result<(), SecretsError> {
        let are_cas_in_use = is_serving || role.is_shared();
        if !self.stored.contains_key(&self.ca_name()) {
            if role == Role::Target && !is_serving {
                return Err(SecretsError::CaNotCopied(self.ca_name()));
            }
            if are_cas_in_use || !self.stored.is_empty() {
                return Err(SecretsError::CaMissing(self.ca_name()));
            }
            self.write_new_cas(now).await?;
        }
        if is_serving && self.has_unrelated_cas() {
            return Err(self.unusable());
        }

        // A rotation needs working connections, so it cannot replace an expired CA.
        if self.has_expired_ca(now) {
            if are_cas_in_use {
                return Err(SecretsError::CaExpired);
            }
            self.write_new_cas(now).await?;
        }

        for secret in self.outdated(names, now)? {
            self.write(secret).await?;
        }
        Ok(())
    }

    /// Replaces the content of the CA Secret, including an unfinished rotation.
    async fn write_new_cas(&mut self, now: Timestamp) -> Result<(), SecretsError> {
        let mut secret = self.ca_secret();
        secret.data = None;
        generate_cas(&mut secret, Generation::Current, now)?;
        self.write(secret).await
    }

    /// Returns whether a CA that signs the current certificates has expired. A damaged CA does not count.
    pub(crate) fn has_expired_ca(&self, now: Timestamp) -> bool {
        let Ok(rotation) = self.rotation() else {
            return false;
        };

        let secret = self.ca_secret();
        ONE_PER_CA.into_iter().any(|leaf| {
            let [certificate, _] = ca_keys(leaf, rotation.phase.signer());
            expiry(&secret, &certificate, CertificateUsage::Trust).is_some_and(|at| at <= now)
        })
    }

    /// Returns the new content of each leaf Secret that needs a write.
    pub(crate) fn outdated(
        &self,
        wanted: &ManagedNames,
        now: Timestamp,
    ) -> Result<Vec<Secret>, SecretsError> {
        let phase = self.rotation()?.phase;
        let mut additional_names = wanted.dns_names.clone();
        additional_names.extend(names_in_cluster_domain(self.etcd, &RESOLV_CONF));

        let mut outdated = Vec::new();
        for &leaf in &self.leaves {
            let mut secret = self.leaf_secret(leaf);
            let bundle = self.bundle(leaf, phase);
            Bundle::parse(&bundle).map_err(|_| self.unusable())?;
            set(&mut secret, BUNDLE, bundle);
            let (ca, names) = (
                self.ca(leaf, phase.signer()),
                subject_names(leaf, self.etcd, &additional_names),
            );
            let common_name = common_name(leaf, self.etcd, wanted);
            let issued_for = issued_for(&secret, common_name.as_deref(), &names);
            let has_names = secret.annotations().get(ISSUED_FOR) == Some(&issued_for);
            if !has_names || !is_fresh(&leaf_pair(&secret), &ca, now) {
                match ca.issue(common_name.as_deref(), &names, now) {
                    Ok(pair) if is_fresh(&pair, &ca, now) => {
                        set(&mut secret, TLS_CERTIFICATE, pair.certificate);
                        set(&mut secret, KEY, pair.key);
                        secret
                            .annotations_mut()
                            .insert(ISSUED_FOR.to_owned(), issued_for);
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

    /// Returns whether another Etcd has the same CAs, in the same phase of a rotation.
    pub(crate) fn has_same_cas(&self, other: &ManagedSecrets<'_>) -> bool {
        let (Ok(own_rotation), Ok(other_rotation)) = (self.rotation(), other.rotation()) else {
            return false;
        };
        let phase = own_rotation.phase;
        let has_same_bundle = |leaf| self.bundle(leaf, phase) == other.bundle(leaf, phase);
        phase == other_rotation.phase && ONE_PER_CA.into_iter().all(has_same_bundle)
    }

    /// Returns the certificates of the CAs that are trusted in a phase.
    fn bundle(&self, leaf: ManagedSecret, phase: Phase) -> Vec<u8> {
        let trusted = phase.trusted().iter();
        trusted
            .flat_map(|generation| self.ca(leaf, *generation).certificate)
            .collect()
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
                labels: Some(secret_labels(&self.etcd.name)),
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

/// Returns the value of [`ISSUED_FOR`]. It omits the default common name, as the Secrets of earlier versions do.
fn issued_for(secret: &Secret, common_name: Option<&str>, names: &[String]) -> String {
    let is_default = |name: &&str| *name == secret.name_any() || *name == OWN_USER;
    let specified = common_name.filter(|name| !is_default(name));

    let mut all: Vec<_> = names.iter().map(String::as_str).collect();
    all.extend(specified);
    all.join(",")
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
