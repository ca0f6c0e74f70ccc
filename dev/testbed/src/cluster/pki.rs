//! Creates a test cluster's CA and certificates.

use std::io;
use std::path::{Path, PathBuf};

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose,
};
use thiserror::Error;

use super::layout::{self, Layout};
use super::network::node_name;

/// The file stems of the keys and certificates.
pub(crate) const API_SERVER: &str = "apiserver";
pub(crate) const ADMIN: &str = "admin";
pub(crate) const SERVICE_ACCOUNT: &str = "service-account";
pub(crate) const KUBELET_CLIENT: &str = "kubelet-client";
pub(crate) const CONTROLLER_MANAGER: &str = "kube-controller-manager";
pub(crate) const SCHEDULER: &str = "kube-scheduler";
pub(crate) const PROXY: &str = "kube-proxy";
pub(crate) const DNS: &str = "coredns";
const CA: &str = "ca";

/// The group with unrestricted access.
const MASTERS: &str = "system:masters";

/// The additional clients in a cluster with a node: file stem, user and group. Components have unrestricted access,
/// under distinct names for the audit log.
const NODE_CLIENTS: [(&str, &str, &str); 5] = [
    (KUBELET_CLIENT, "kube-apiserver", MASTERS),
    (
        CONTROLLER_MANAGER,
        "system:kube-controller-manager",
        MASTERS,
    ),
    (SCHEDULER, "system:kube-scheduler", MASTERS),
    (PROXY, "system:kube-proxy", MASTERS),
    (DNS, "coredns", MASTERS),
];

#[derive(Debug, Error)]
pub enum PkiError {
    #[error("cannot create the certificate {name}: {source}")]
    Make {
        /// The file stem.
        name: String,
        source: rcgen::Error,
    },
    #[error("cannot write {}: {source}; free some space or choose another directory", path.display())]
    Write { path: PathBuf, source: io::Error },
}

/// Creates the keys and certificates in `pki/`. `names` are the API server's DNS names and IP addresses. If there are
/// `nodes`, their components get certificates too.
pub(crate) fn create(layout: &Layout, names: &[String], nodes: u8) -> Result<(), PkiError> {
    let authority = Authority::new(layout)?;
    authority.sign(API_SERVER, Holder::Server(names))?;
    let name = "druid-admin";
    let group = MASTERS;
    authority.sign(ADMIN, Holder::Client { name, group })?;
    for node in (0..nodes).map(node_name) {
        // A kubelet gets its permissions from the `Node` authorizer.
        let (name, group) = (&format!("system:node:{node}"), "system:nodes");
        authority.sign(&kubelet(&node), Holder::Client { name, group })?;
    }
    if nodes > 0 {
        for (file, name, group) in NODE_CLIENTS {
            authority.sign(file, Holder::Client { name, group })?;
        }
    }
    let pair = generate(SERVICE_ACCOUNT)?;
    write(&layout.key(SERVICE_ACCOUNT), &pair.serialize_pem())?;
    write(&layout.service_account_public(), &pair.public_key_pem())
}

/// Returns the file stem of a kubelet's key and certificate.
pub(crate) fn kubelet(node: &str) -> String {
    format!("kubelet-{node}")
}

/// The subject of a certificate.
#[derive(Clone, Copy)]
enum Holder<'a> {
    /// A server with these DNS names and IP addresses.
    Server(&'a [String]),
    /// A Kubernetes user in one group.
    Client { name: &'a str, group: &'a str },
}

struct Authority<'a> {
    layout: &'a Layout,
    issuer: Issuer<'static, KeyPair>,
}

impl<'a> Authority<'a> {
    fn new(layout: &'a Layout) -> Result<Self, PkiError> {
        let pair = generate(CA)?;
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        params.distinguished_name = DistinguishedName::new();
        params
            .distinguished_name
            .push(DnType::CommonName, "druid throwaway cluster");
        let certificate = params.self_signed(&pair).map_err(|source| PkiError::Make {
            name: CA.to_owned(),
            source,
        })?;
        let pki = layout.pki();
        std::fs::create_dir_all(&pki).map_err(|source| PkiError::Write { path: pki, source })?;
        write(&layout.ca(), &certificate.pem())?;
        let issuer = Issuer::new(params, pair);
        Ok(Self { layout, issuer })
    }

    /// Signs a certificate and writes it beside its key.
    fn sign(&self, name: &str, holder: Holder<'_>) -> Result<(), PkiError> {
        let failed = |source| PkiError::Make {
            name: name.to_owned(),
            source,
        };
        let pair = generate(name)?;
        let mut params = match holder {
            Holder::Server(names) => {
                let mut params = CertificateParams::new(names).map_err(failed)?;
                params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
                params.distinguished_name = DistinguishedName::new();
                params.distinguished_name.push(DnType::CommonName, name);
                params
            }
            Holder::Client { name, group } => {
                let mut params = CertificateParams::default();
                params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
                params.distinguished_name = DistinguishedName::new();
                params
                    .distinguished_name
                    .push(DnType::OrganizationName, group);
                params.distinguished_name.push(DnType::CommonName, name);
                params
            }
        };
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        let certificate = params.signed_by(&pair, &self.issuer).map_err(failed)?;
        write(&self.layout.certificate(name), &certificate.pem())?;
        write(&self.layout.key(name), &pair.serialize_pem())
    }
}

fn generate(name: &str) -> Result<KeyPair, PkiError> {
    KeyPair::generate().map_err(|source| PkiError::Make {
        name: name.to_owned(),
        source,
    })
}

fn write(path: &Path, text: &str) -> Result<(), PkiError> {
    layout::write_private(path, text).map_err(|source| PkiError::Write {
        path: path.to_owned(),
        source,
    })
}
