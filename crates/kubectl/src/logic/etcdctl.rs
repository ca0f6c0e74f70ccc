//! `kubectl druid etcdctl`: selects the members and the certificate with which etcdctl connects.

mod problem;

use std::ffi::OsString;

use druid_api::ManagedSecret;
use druid_operator_core::pods::ready;
use druid_operator_core::render::{Spec, TLS_CERTIFICATE};
use k8s_openapi::api::core::v1::Pod;
use kube_core::ResourceExt as _;

use super::EtcdObject;
use super::target::qualified_name;
pub use problem::EtcdctlProblem;

const TLS_KEY: &str = "tls.key";
/// The flag with which etcdctl accepts any name in the server's certificate.
const SKIP_VERIFICATION: &str = "--insecure-skip-tls-verify";

/// How clients connect to the members of an Etcd.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientAccess {
    /// `NAMESPACE/NAME`.
    pub etcd: String,
    pub port: u16,
    /// `None` for plaintext.
    pub tls: Option<ClientTls>,
    member_pods: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientTls {
    pub files: [CredentialFile; 3],
    /// The Secret of a server certificate that the user has issued, and that may not be valid for the loopback address.
    pub own_server_secret: Option<String>,
}

/// A value in a Secret that etcdctl reads from a file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CredentialFile {
    /// etcdctl's flag for the file, without dashes.
    pub flag: &'static str,
    pub secret: String,
    pub key: String,
}

impl ClientAccess {
    /// Uses the spec in effect, because the members do not have the TLS settings of a pending edit.
    pub fn from_etcd(object: &EtcdObject) -> Result<Self, EtcdctlProblem> {
        let etcd = qualified_name(&object.key());
        let spec = match object.applied() {
            Ok(applied) => applied.spec,
            Err(cause) => {
                let cause = cause.to_string();
                return Err(EtcdctlProblem::UnusableSpec { etcd, cause });
            }
        };
        if !spec.has_pods() {
            return Err(EtcdctlProblem::NoPods { etcd });
        }
        if spec.replicas == 0 {
            return Err(EtcdctlProblem::Hibernated { etcd });
        }

        Ok(Self {
            etcd,
            port: spec.ports.client,
            tls: ClientTls::from_spec(&spec),
            member_pods: (0..spec.replicas)
                .map(|ordinal| spec.pod(ordinal))
                .collect(),
        })
    }

    /// Returns the pod for a connection, which is counted from 0.
    ///
    /// Only ready members qualify, as in the client Service, because any other member may have outdated or wrong data. They
    /// take turns, so that etcdctl's retry avoids a member whose failure the kubelet has not reported yet.
    pub fn select_pod(&self, pods: &[Pod], connection: usize) -> Result<String, EtcdctlProblem> {
        let ready_members: Vec<_> = pods
            .iter()
            .filter(|pod| ready(pod))
            .map(Pod::name_any)
            .filter(|name| self.member_pods.contains(name))
            .collect();

        match connection.checked_rem(ready_members.len()) {
            Some(index) => Ok(ready_members[index].clone()),
            None => Err(EtcdctlProblem::NoReadyMember {
                etcd: self.etcd.clone(),
            }),
        }
    }

    pub fn scheme(&self) -> &'static str {
        if self.tls.is_some() { "https" } else { "http" }
    }
}

impl ClientTls {
    fn from_spec(spec: &Spec) -> Option<Self> {
        let tls = spec.pods.as_ref().ok()?.client_tls.as_ref()?;

        // With managed certificates, the spec refers to the server's Secret and, with `spec.auth`, to druid's own certificate,
        // which has the root role. The Secret for applications needs neither.
        if spec.managed_tls.is_some() {
            let secret = ManagedSecret::Client.name(&spec.identity.name);
            return Some(Self {
                files: credential_files(&secret, &tls.ca.key, &secret),
                own_server_secret: None,
            });
        }
        Some(Self {
            files: credential_files(&tls.ca.secret, &tls.ca.key, &tls.client),
            own_server_secret: Some(tls.server.clone()),
        })
    }
}

fn credential_files(ca_secret: &str, ca_key: &str, client_secret: &str) -> [CredentialFile; 3] {
    let file = |flag, secret: &str, key: &str| CredentialFile {
        flag,
        secret: secret.to_owned(),
        key: key.to_owned(),
    };
    [
        file("cacert", ca_secret, ca_key),
        file("cert", client_secret, TLS_CERTIFICATE),
        file("key", client_secret, TLS_KEY),
    ]
}

/// Returns whether the user has told etcdctl not to verify the server's certificate.
pub fn skips_verification(arguments: &[OsString]) -> bool {
    let mut words = arguments.iter().filter_map(|argument| argument.to_str());
    words.any(|word| word.starts_with(SKIP_VERIFICATION))
}
