//! Validates `spec.auth`, and mounts its Secrets. No password is part of a rendered object.

use std::fmt;

use druid_api as api;
use druid_sidecar_core::auth::{OWN_USER, ROOT};
use k8s_openapi::api::core::v1::{
    Container, KeyToPath, ProjectedVolumeSource, SecretProjection, Volume, VolumeMount,
    VolumeProjection,
};

use super::reader::Reader;
use super::spec::{Auth, SecretKey, Spec};
use super::store::{PRIVATE, mount};

const PASSWORDS_VOLUME: &str = "etcd-auth-passwords";
pub(crate) const JWT_VOLUME: &str = "etcd-auth-jwt";

impl fmt::Display for SecretKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "key `{}` of Secret {}", self.key, self.secret)
    }
}

impl Auth {
    pub(super) fn parse(etcd: &api::Etcd, reader: &mut Reader) -> Option<Box<Self>> {
        let (spec, wanted) = (&etcd.spec, etcd.spec.auth.as_ref()?);
        // Only pods can mount the credentials.
        super::bootstrap::require_pods("spec.auth", etcd, reader);
        let reserved = spec
            .volumes
            .iter()
            .flatten()
            .map(|it| &it.name)
            .filter(|it| [PASSWORDS_VOLUME, JWT_VOLUME].contains(&it.as_str()));
        super::conflicts::report_conflicts(reader, "spec.volumes", reserved);
        let mut value = |field, it: &api::SecretKeyReference, key| SecretKey {
            field,
            secret: reader.secret(field, Some(&it.name)),
            key: it.key.as_deref().unwrap_or(key).to_owned(),
        };
        let own = api::SecretKeyReference {
            name: format!(
                "{}-{OWN_USER}",
                etcd.metadata.name.as_deref().unwrap_or_default()
            ),
            key: None,
        };
        Some(Box::new(Self {
            is_enabled: wanted.enabled != Some(false),
            own: value("spec.auth", &own, "password"),
            root: value(
                "spec.auth.rootPasswordSecretRef.name",
                &wanted.root_password_secret_ref,
                "password",
            ),
            jwt: wanted
                .jwt_key_secret_ref
                .as_ref()
                .map(|it| value("spec.auth.jwtKeySecretRef.name", it, "jwt-token.pem")),
        }))
    }

    /// Returns the users as which druid logs in, in order.
    pub fn passwords(&self) -> [(&'static str, &SecretKey); 2] {
        [(OWN_USER, &self.own), (ROOT, &self.root)]
    }

    pub(super) fn add_to_sidecar(&self, spec: &Spec, sidecar: &mut Container) {
        let (passwords, args) = (
            mounted(PASSWORDS_VOLUME),
            sidecar.args.get_or_insert_default(),
        );
        args.push(format!("--auth-enabled={}", self.is_enabled));
        args.push(format!("--auth-passwords={}", passwords.mount_path));
        if let Some(names) = &spec.managed_tls {
            args.push(format!("--auth-application-user={}", names.client));
        }
        sidecar
            .volume_mounts
            .get_or_insert_default()
            .push(passwords);
    }

    pub(super) fn etcd_mount(&self) -> Option<VolumeMount> {
        self.jwt.as_ref().map(|_| mounted(JWT_VOLUME))
    }

    pub(super) fn volumes(&self) -> impl Iterator<Item = Volume> {
        let jwt = self
            .jwt
            .as_ref()
            .map(|it| volume(JWT_VOLUME, &[("key.pem", it)]));
        jwt.into_iter()
            .chain([volume(PASSWORDS_VOLUME, &self.passwords())])
    }
}

fn mounted(volume: &str) -> VolumeMount {
    mount(volume, format!("/var/{volume}"))
}

fn volume(name: &str, files: &[(&str, &SecretKey)]) -> Volume {
    let source = |(path, value): &(&str, &SecretKey)| VolumeProjection {
        secret: Some(SecretProjection {
            name: value.secret.clone(),
            items: Some(vec![KeyToPath {
                key: value.key.clone(),
                path: (*path).to_owned(),
                mode: None,
            }]),
            // A missing password must not keep a member from starting.
            optional: Some(name == PASSWORDS_VOLUME),
        }),
        ..VolumeProjection::default()
    };
    Volume {
        name: name.to_owned(),
        projected: Some(ProjectedVolumeSource {
            default_mode: Some(PRIVATE),
            sources: Some(files.iter().map(source).collect()),
        }),
        ..Volume::default()
    }
}
