//! The flags and the problem reports of the commands that decode Kubernetes objects.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use druid_backup_core::changes::Escaped;
use druid_common::text;
use druid_objects::{EncryptionKeys, ObjectProblem, Secrets, SizeLimit};
use druid_upgrade::problem::Diagnostic;
use druid_util::lines::Line;
use druid_util::units::counted;
use thiserror::Error;

use super::output;

const EXIT_INCOMPLETE: u8 = 2;

#[derive(Clone, Debug, clap::Args)]
pub(super) struct ProviderConfigArg {
    /// The API server's configuration file for encryption at rest. Supports aescbc, aesgcm and secretbox.
    #[arg(long, value_name = "FILE")]
    encryption_provider_config: Option<PathBuf>,
}

#[derive(Clone, Debug, clap::Args)]
pub(super) struct DecodingArgs {
    #[command(flatten)]
    provider_config: ProviderConfigArg,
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
}

impl ProviderConfigArg {
    pub(super) fn load(&self) -> Result<EncryptionKeys, ProviderConfigError> {
        match &self.encryption_provider_config {
            Some(path) => read_keys(path),
            None => Ok(EncryptionKeys::default()),
        }
    }
}

fn read_keys(path: &Path) -> Result<EncryptionKeys, ProviderConfigError> {
    let refuse = |why: &dyn ToString| ProviderConfigError {
        path: path.to_owned(),
        why: why.to_string(),
    };

    let content = text::read(path).map_err(|error| refuse(&error))?;
    let configuration = text::kubernetes_yaml(&content).map_err(|error| refuse(&error))?;
    EncryptionKeys::parse(&configuration).map_err(|error| refuse(&error))
}

impl DecodingArgs {
    pub(super) fn load(&self) -> Result<Decoding, ProviderConfigError> {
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
            keys: self.provider_config.load()?,
            secrets,
            limit,
        })
    }
}

/// Reports on standard error what a result lacks.
pub(super) struct Problems {
    command: &'static str,
    incomplete_keys: u64,
    lacks_unknown_keys: bool,
    /// The keys that share a message.
    groups: BTreeMap<String, KeyGroup>,
}

struct KeyGroup {
    first: Escaped,
    others: u64,
}

impl Problems {
    pub(super) fn new(command: &'static str) -> Self {
        Self {
            command,
            incomplete_keys: 0,
            lacks_unknown_keys: false,
            groups: BTreeMap::new(),
        }
    }

    pub(super) fn report(&mut self, key: &[u8], problems: &[ObjectProblem]) {
        self.incomplete_keys += u64::from(!problems.is_empty());

        for problem in problems {
            let key = Escaped(key.to_vec());
            output::warn_with_keys(self.command, &format!("{key}: {}", describe(problem)));
        }
    }

    /// Reports all keys that have the same problem in one message, at the end.
    pub(super) fn report_grouped(&mut self, key: &[u8], problem: &impl Diagnostic) {
        self.incomplete_keys += 1;
        self.add_to_group(key, describe(problem).into());
    }

    /// Like [`Self::report_grouped`], but the result still counts as complete.
    pub(super) fn warn_grouped(&mut self, key: &[u8], problem: &impl Diagnostic) {
        self.add_to_group(key, format!("warning: {}", describe(problem)));
    }

    /// Names the key at once. The result still counts as complete.
    pub(super) fn warn(&self, key: &[u8], problem: &impl Diagnostic) {
        let key = Escaped(key.to_vec());
        output::warn_with_keys(
            self.command,
            &format!("{key}: warning: {}", describe(problem)),
        );
    }

    pub(super) fn is_incomplete(&self) -> bool {
        self.incomplete_keys > 0 || self.lacks_unknown_keys
    }

    /// Reports a problem that may affect any key.
    pub(super) fn report_general(&mut self, problem: &impl Diagnostic) {
        self.lacks_unknown_keys = true;
        output::warn(self.command, &describe(problem));
    }

    fn add_to_group(&mut self, key: &[u8], message: String) {
        self.groups
            .entry(message)
            .and_modify(|group| group.others += 1)
            .or_insert_with(|| KeyGroup {
                first: Escaped(key.to_vec()),
                others: 0,
            });
    }

    /// Prints the remaining messages, and returns the exit code of an incomplete result.
    pub(super) fn finish(self) -> Option<ExitCode> {
        for (message, KeyGroup { first, others }) in self.groups {
            let keys = match others {
                0 => first.to_string(),
                _ => format!("{first} and {}", counted(others, "other key")),
            };
            output::warn_with_keys(self.command, &format!("{keys}: {message}"));
        }

        let verdict = match self.incomplete_keys {
            0 if self.lacks_unknown_keys => "the result may be incomplete".to_owned(),
            0 => return None,
            count => format!("the result is incomplete for {}", counted(count, "key")),
        };
        output::warn(self.command, &verdict);
        Some(EXIT_INCOMPLETE.into())
    }
}

/// The text is sanitized here, because it is printed next to a key.
fn describe(problem: &impl Diagnostic) -> Line {
    Line::new(format_args!("{}; {}", problem.problem(), problem.remedy()))
}
