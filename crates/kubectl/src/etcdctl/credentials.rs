//! Copies the CA and the client certificate from their Secrets into private temporary files.

use std::ffi::OsString;
use std::fs::{File, Permissions};
use std::io::{self, Write as _};
use std::net::Ipv4Addr;
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};

use druid_operator_core::status::Lookup;
use k8s_openapi::api::core::v1::Secret;
use tempfile::TempDir;

use crate::connect::Cluster;
use crate::error::KubectlError;
use crate::logic::etcdctl::{ClientAccess, CredentialFile, EtcdctlProblem, skips_verification};
use crate::move_cluster::certificate_covers;

/// The content of each file, with etcdctl's flag for it. Empty for plaintext. It holds a key, so it has no `Debug`.
pub(super) struct Credentials(Vec<(&'static str, Vec<u8>)>);

/// The files exist until this value is dropped.
#[derive(Default)]
pub(super) struct CredentialFiles {
    /// The flags that pass the paths to etcdctl.
    pub(super) flags: Vec<OsString>,
    _directory: Option<TempDir>,
}

impl Credentials {
    pub(super) async fn fetch(
        cluster: &Cluster,
        access: &ClientAccess,
        arguments: &[OsString],
    ) -> Result<Self, KubectlError> {
        let Some(tls) = &access.tls else {
            return Ok(Self(Vec::new()));
        };
        if let Some(secret) = &tls.own_server_secret
            && !skips_verification(arguments)
        {
            require_loopback_address(cluster, secret).await?;
        }

        // Each Secret is read once, so that a renewal cannot pair a certificate with another key.
        let mut contents = Vec::new();
        for files in tls.files.chunk_by(|one, other| one.secret == other.secret) {
            let secret = get_secret(cluster, &files[0].secret).await?;
            for file in files {
                contents.push((file.flag, content(access, secret.as_ref(), file)?));
            }
        }
        Ok(Self(contents))
    }

    pub(super) fn write(&self) -> Result<CredentialFiles, EtcdctlProblem> {
        if self.0.is_empty() {
            return Ok(CredentialFiles::default());
        }
        self.write_private_files()
            .map_err(|error| EtcdctlProblem::LocalSetupFailed {
                what: "write the client certificate to a temporary directory",
                cause: error.to_string(),
            })
    }

    fn write_private_files(&self) -> io::Result<CredentialFiles> {
        let directory = tempfile::Builder::new()
            .prefix("druid-etcdctl-")
            .permissions(Permissions::from_mode(0o700))
            .tempdir()?;

        let mut flags = Vec::new();
        for (flag, content) in &self.0 {
            let path = directory.path().join(flag);
            let mut file = File::options()
                .write(true)
                .create_new(true)
                .mode(0o600)
                .open(&path)?;
            file.write_all(content)?;

            let mut argument = OsString::from(format!("--{flag}="));
            argument.push(path);
            flags.push(argument);
        }
        Ok(CredentialFiles {
            flags,
            _directory: Some(directory),
        })
    }
}

/// etcdctl has no flag for another server name. The Secret is optional here, because a client needs no access to it.
async fn require_loopback_address(cluster: &Cluster, name: &str) -> Result<(), EtcdctlProblem> {
    if let Lookup::Found(secret) = cluster.secret(name).await
        && certificate_covers(&secret, &Ipv4Addr::LOCALHOST.to_string()) == Some(false)
    {
        let secret = name.to_owned();
        return Err(EtcdctlProblem::LoopbackNotInCertificate { secret });
    }
    Ok(())
}

/// A Role can grant access to single Secrets, so only the request itself shows whether the user has that permission.
async fn get_secret(cluster: &Cluster, name: &str) -> Result<Option<Secret>, KubectlError> {
    let api = cluster.of::<Secret>(Some(&cluster.namespace));
    match cluster.request("get the Secret", api.get_opt(name)).await {
        Err(KubectlError::Forbidden { .. }) => Err(EtcdctlProblem::Forbidden {
            namespace: cluster.namespace.clone(),
            missing: vec![format!("get secrets/{name}")],
        }
        .into()),
        result => result,
    }
}

fn content(
    access: &ClientAccess,
    secret: Option<&Secret>,
    file: &CredentialFile,
) -> Result<Vec<u8>, EtcdctlProblem> {
    match secret.and_then(|secret| secret.data.as_ref()?.get(&file.key)) {
        Some(value) => Ok(value.0.clone()),
        None => Err(EtcdctlProblem::CredentialMissing {
            etcd: access.etcd.clone(),
            secret: file.secret.clone(),
            key: file.key.clone(),
        }),
    }
}
