//! The Secrets that an Etcd references, even if its spec is invalid.

use std::collections::BTreeSet;

use druid_api as api;
use druid_util::certificate::CertificateUsage;

use super::parse::{BACKUP_TLS, CLIENT_TLS, PEER_TLS};
use super::problem::SpecError;
use super::reader::Reader;
use super::spec::{Auth, Ca, Pods};
use super::{encryption, store};

/// The key of a certificate in a Secret of the type `kubernetes.io/tls`.
pub const TLS_CERTIFICATE: &str = "tls.crt";

/// A reference to a Secret in the namespace of the Etcd.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SecretReference {
    pub field: &'static str,
    pub name: String,
}

impl SecretReference {
    /// Returns whether the Etcd's backups cannot be decrypted without this Secret.
    pub fn holds_backup_key(&self) -> bool {
        self.field == encryption::OWN_SECRET
    }
}

/// Returns all references in field order. Each referenced Secret gets a finalizer.
pub fn secret_references(etcd: &api::Etcd) -> Vec<SecretReference> {
    let spec = etcd.expanded_spec();
    let (members, backup) = (&spec.etcd, &spec.backup);
    let mut found = Vec::new();
    let mut add = |field, name: Option<&String>| {
        if let Some(name) = name.filter(|it| !it.is_empty()) {
            let name = name.clone();
            found.push(SecretReference { field, name });
        }
    };
    let tls = [
        (&members.client_url_tls, CLIENT_TLS),
        (&backup.tls, BACKUP_TLS),
    ];
    for (tls, [ca, server, client]) in tls {
        if let Some(tls) = tls {
            add(ca, tls.ca.name.as_ref());
            add(server, tls.server.name.as_ref());
            add(client, tls.client.as_ref().and_then(|it| it.name.as_ref()));
        }
    }
    if let Some(tls) = &members.peer_url_tls {
        let [ca, server] = PEER_TLS;
        add(ca, tls.ca.name.as_ref());
        add(server, tls.server.name.as_ref());
    }
    let store = backup.store.as_ref().and_then(|it| it.secret_ref.as_ref());
    add(store::ETCD.secret, store.and_then(|it| it.name.as_ref()));
    if backup.store.is_some() {
        let keys = backup.encryption.as_ref();
        let keys = keys.filter(|it| it.enabled != Some(false));
        let keys = keys.and_then(|it| it.secret_ref.as_ref()?.name.as_ref());
        add(encryption::OWN_SECRET, keys);
        let secondary = backup.secondary_store.as_ref();
        let secondary = secondary.and_then(|it| it.secret_ref.as_ref()?.name.as_ref());
        add(store::SECONDARY.secret, secondary);
    }
    if let Some(auth) = Auth::parse(etcd, &mut Reader::default()) {
        for value in [&auth.own, &auth.root].into_iter().chain(&auth.jwt) {
            add(value.field, Some(&value.secret));
        }
    }
    let keys = etcd.pending_restore();
    let keys = keys.and_then(|it| it.encryption.as_ref()?.secret_ref.name.as_ref());
    add(encryption::BOOTSTRAP_SECRET, keys);
    let source = etcd
        .pending_restore()
        .and_then(|it| it.store.as_ref()?.secret_ref.as_ref());
    add(
        store::BOOTSTRAP.secret,
        source.and_then(|it| it.name.as_ref()),
    );
    found
}

/// Returns an error for each referenced Secret that is not in `existing`.
pub fn missing_secrets(etcd: &api::Etcd, existing: &BTreeSet<String>) -> Vec<SpecError> {
    secret_references(etcd)
        .into_iter()
        .filter(|it| !existing.contains(&it.name))
        .map(|it| SpecError::SecretMissing {
            field: it.field,
            name: it.name,
        })
        .collect()
}

/// A key with certificates, in a Secret in the Etcd's namespace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CertificateReference<'a> {
    pub secret: &'a str,
    pub key: &'a str,
    pub of: CertificateUsage,
}

/// Returns all certificates that the pods mount.
pub fn certificates(pods: &Pods) -> BTreeSet<CertificateReference<'_>> {
    let both = [&pods.client_tls, &pods.backup_tls];
    let both = both.into_iter().flatten();
    let peers = pods.peer_tls.iter();
    let own = both.clone().flat_map(|it| [&it.server, &it.client]);
    let own = own.chain(peers.clone().map(|it| &it.server));
    let trusted = both.map(|it| &it.ca).chain(peers.map(|it| &it.ca));
    let own = own.map(|secret| CertificateReference {
        secret,
        key: TLS_CERTIFICATE,
        of: CertificateUsage::Own,
    });
    let trusted = trusted.map(|ca: &Ca| CertificateReference {
        secret: &ca.secret,
        key: &ca.key,
        of: CertificateUsage::Trust,
    });
    own.chain(trusted).collect()
}
