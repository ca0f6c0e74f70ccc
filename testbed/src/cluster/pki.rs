//! Creates a test cluster's CA and certificates.

use std::io;
use std::path::{Path, PathBuf};

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose,
};
use thiserror::Error;

use super::layout::{self, Layout};

/// The file stems of the keys and certificates.
pub(crate) const API_SERVER: &str = "apiserver";
pub(crate) const ADMIN: &str = "admin";
pub(crate) const SERVICE_ACCOUNT: &str = "service-account";
pub(crate) const KUBELET: &str = "kubelet";
pub(crate) const KUBELET_CLIENT: &str = "kubelet-client";
pub(crate) const CONTROLLER_MANAGER: &str = "kube-controller-manager";
pub(crate) const SCHEDULER: &str = "kube-scheduler";
pub(crate) const PROXY: &str = "kube-proxy";
pub(crate) const DNS: &str = "coredns";
const CA: &str = "ca";

/// The group with unrestricted access.
const MASTERS: &str = "system:masters";

/// The additional clients in a cluster with a node: file stem, user and group. Components have unrestricted access,
/// under distinct names for the audit log. The kubelet gets its permissions from the `Node` authorizer.
const NODE_CLIENTS: [(&str, &str, &str); 6] = [
    (KUBELET, "system:node:node-0", "system:nodes"),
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
        name: &'static str,
        source: rcgen::Error,
    },
    #[error("cannot write {}: {source}; free some space or choose another directory", path.display())]
    Write { path: PathBuf, source: io::Error },
}

/// Creates the keys and certificates in `pki/`. `names` are the API server's DNS names and IP addresses. If `node` is
/// set, the node's components get certificates too.
pub(crate) fn create(layout: &Layout, names: &[String], node: bool) -> Result<(), PkiError> {
    let authority = Authority::new(layout)?;
    authority.sign(API_SERVER, Holder::Server(names))?;
    let name = "druid-admin";
    let group = MASTERS;
    authority.sign(ADMIN, Holder::Client { name, group })?;
    if node {
        for (file, name, group) in NODE_CLIENTS {
            authority.sign(file, Holder::Client { name, group })?;
        }
    }
    let pair = generate(SERVICE_ACCOUNT)?;
    write(&layout.key(SERVICE_ACCOUNT), &pair.serialize_pem())?;
    write(&layout.service_account_public(), &pair.public_key_pem())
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
        let certificate = params
            .self_signed(&pair)
            .map_err(|source| PkiError::Make { name: CA, source })?;
        let pki = layout.pki();
        std::fs::create_dir_all(&pki).map_err(|source| PkiError::Write { path: pki, source })?;
        write(&layout.ca(), &certificate.pem())?;
        let issuer = Issuer::new(params, pair);
        Ok(Self { layout, issuer })
    }

    /// Signs a certificate and writes it beside its key.
    fn sign(&self, name: &'static str, holder: Holder<'_>) -> Result<(), PkiError> {
        let failed = |source| PkiError::Make { name, source };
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

fn generate(name: &'static str) -> Result<KeyPair, PkiError> {
    KeyPair::generate().map_err(|source| PkiError::Make { name, source })
}

fn write(path: &Path, text: &str) -> Result<(), PkiError> {
    layout::write_private(path, text).map_err(|source| PkiError::Write {
        path: path.to_owned(),
        source,
    })
}
