//! The flags and the problem reports of the commands that decode Kubernetes objects.

use std::path::PathBuf;
use std::process::ExitCode;

use druid_backup_core::changes::Escaped;
use druid_common::text;
use druid_objects::{EncryptionKeys, ObjectProblem, Secrets, SizeLimit};
use druid_upgrade::problem::Diagnostic as _;
use thiserror::Error;

use super::output;

const EXIT_INCOMPLETE: u8 = 2;

#[derive(Clone, Debug, clap::Args)]
pub(super) struct DecodingArgs {
    /// The API server's configuration file for encryption at rest. Supports aescbc, aesgcm and secretbox.
    #[arg(long, value_name = "FILE")]
    encryption_provider_config: Option<PathBuf>,
    /// Print the values and annotations of Secrets, and of objects that were encrypted at rest.
    #[arg(long)]
    show_secrets: bool,
    /// Also print the objects that need more than 64 MiB of memory.
    #[arg(long)]
    allow_large_objects: bool,
}

#[derive(Debug, Error)]
#[error("--encryption-provider-config {}: {why}", path.display())]
pub(super) struct ProviderConfigError {
    path: PathBuf,
    why: String,
}

pub(super) struct Decoding {
    pub(super) keys: EncryptionKeys,
    pub(super) secrets: Secrets,
    pub(super) limit: SizeLimit,
    command: &'static str,
    incomplete: u64,
}

impl DecodingArgs {
    pub(super) fn load(&self, command: &'static str) -> Result<Decoding, ProviderConfigError> {
        let parse = |path: &PathBuf| {
            let configuration =
                text::kubernetes_yaml(&text::read(path).map_err(|it| it.to_string())?)
                    .map_err(|it| it.to_string())?;
            EncryptionKeys::parse(&configuration).map_err(|it| it.to_string())
        };
        let keys = match self.encryption_provider_config.clone() {
            Some(path) => parse(&path).map_err(|why| ProviderConfigError { path, why })?,
            None => EncryptionKeys::default(),
        };
        let secrets = if self.show_secrets {
            Secrets::Shown
        } else {
            Secrets::Hidden
        };
        let limit = if self.allow_large_objects {
            SizeLimit::Lifted
        } else {
            SizeLimit::Enforced
        };
        Ok(Decoding {
            keys,
            secrets,
            limit,
            command,
            incomplete: 0,
        })
    }
}

impl Decoding {
    pub(super) fn report(&mut self, key: &[u8], problems: &[ObjectProblem]) {
        self.incomplete += u64::from(!problems.is_empty());
        for problem in problems {
            let key = Escaped(key.to_vec());
            output::warn(
                self.command,
                &format!("{key}: {}; {}", problem.problem(), problem.remedy()),
            );
        }
    }

    /// Reports an incomplete result, and returns its exit code.
    pub(super) fn finish(&self) -> Option<ExitCode> {
        (self.incomplete > 0).then(|| {
            let keys = druid_common::units::counted(self.incomplete, "key");
            output::warn(
                self.command,
                &format!("the result is incomplete for {keys}"),
            );
            EXIT_INCOMPLETE.into()
        })
    }
}
