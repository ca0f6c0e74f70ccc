//! Selects a backup store from the `STORE` argument or from the flags of etcd-backup-restore.

use std::path::Path;

use druid_common::output;
use thiserror::Error;

use super::StoreError;
use super::credentials::Env;
use super::flags::{Provider, ProviderFlag, StoreArgs, StoreFlags};
use super::location::{Location, OpenError};
use super::one_file::{NoSnapshot, OneFile};
use crate::encryption::{EncryptionArgs, Keys};

/// The value of `STORE` that selects standard input or output.
const PIPE: &str = "-";

/// `STORE`, or the flags.
#[derive(Clone, Debug, clap::Args)]
pub struct StoreSelection {
    /// Backup store: the directory that contains v2/, `PROVIDER://CONTAINER/PREFIX`, or a snapshot file
    ///
    /// For example, /backups/etcd-main or `s3://bucket/etcd-main`. The store flags are an alternative to this argument.
    /// The commands that only read also accept the URL of one snapshot in a bucket, and `-` for standard input.
    /// Credentials are read from the same environment variables as in etcd-backup-restore, for example
    /// `AWS_APPLICATION_CREDENTIALS=DIRECTORY`.
    #[arg(value_name = "STORE", conflicts_with_all = ["storage-provider", "store-container", "store-prefix"])]
    store: Option<String>,
    #[command(flatten)]
    flags: StoreArgs,
    // Otherwise the command's own arguments would be listed under the heading of the store flags.
    #[command(flatten, next_help_heading = None::<&str>)]
    encryption: EncryptionArgs,
}

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum StoreSelectionError {
    #[error(
        "no backup store specified: pass a path or URL, for example /backups/etcd-main or s3://bucket/etcd-main"
    )]
    Missing,
    #[error(
        "unknown store scheme {scheme}://; use s3, abs, gcs, swift, oss, ecs, ocs or a directory"
    )]
    Scheme { scheme: String },
    #[error("{store} has no container: use {scheme}://CONTAINER/PREFIX")]
    Container { store: String, scheme: String },
    /// The path is neither a directory nor a snapshot. A misspelled path must not be read as an empty store.
    #[error("{path} {why}")]
    NoSnapshot { path: String, why: NoSnapshot },
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(
        "this command needs a backup store and cannot use a pipe (-): specify a directory or a URL"
    )]
    Pipe,
}

impl StoreSelection {
    /// Returns the equivalent store flags.
    pub fn flags(&self) -> Result<StoreFlags, StoreSelectionError> {
        let mut flags = self.flags.flags().with_keys(self.keys());
        match &self.store {
            Some(store) => name(store, &mut flags)?,
            None if flags.provider.is_none() => return Err(StoreSelectionError::Missing),
            None => {}
        }
        Ok(flags)
    }

    pub fn keys(&self) -> Option<Keys> {
        self.encryption.keys()
    }

    /// `--snapstore-temp-directory`.
    pub fn temporary(&self) -> &Path {
        self.flags.temporary()
    }

    /// Returns `--snapstore-temp-directory`, unless it has its default value.
    pub fn specified_temporary(&self) -> Option<&Path> {
        Some(self.temporary()).filter(|it| *it != Path::new("/tmp"))
    }

    /// Returns `STORE` as the user spelled it.
    pub(crate) fn spelled(&self) -> Option<&str> {
        self.store.as_deref()
    }

    /// If the flags select the store, `STORE` has received the command's next argument. Removes and returns it.
    pub fn take_other_argument(&mut self) -> Option<String> {
        self.store
            .take_if(|_| self.flags.flags().provider.is_some())
    }

    /// Returns the selection of another `STORE` with the same settings, unless the flags select the store.
    pub fn with_store(&self, store: String) -> Option<Self> {
        self.store.is_some().then(|| Self {
            store: Some(store),
            ..self.clone()
        })
    }

    /// Returns whether `STORE` selects standard input or output.
    pub fn is_pipe(&self) -> bool {
        self.spelled() == Some(PIPE)
    }

    /// Opens an existing store. Sends no request. Commands that only read use [`Self::read`].
    pub fn open(&self) -> Result<Location, StoreSelectionError> {
        open_existing(&self.flags()?, self.spelled())
    }

    /// Prints a warning if a store flag has no effect on this provider.
    pub fn warn_unused(&self) {
        let provider = self.flags().ok().and_then(|it| it.provider);
        let has_endpoint = matches!(provider, Some(Provider::S3 | Provider::Abs | Provider::Gcs));
        if !has_endpoint && !self.flags.flags().endpoint.is_empty() {
            output::eprint_line(
                "druid: --store-endpoint-override has no effect: it applies only to S3, ABS and GCS",
            );
        }
    }

    /// Prints a warning for each flag that has no effect on a command that only reads, and that keeps its temporary files
    /// in `temporary`.
    pub(super) fn warn_upload_flags(&self, temporary: &Path) {
        let given = self.flags.flags();
        let default = StoreFlags::named(given.store_role);
        for (flag, is_set) in [
            (
                "max-parallel-chunk-uploads",
                given.parallel != default.parallel,
            ),
            ("store-sse-kms-key-id", !given.kms_key.is_empty()),
            (
                "encryption-recipient",
                !self.encryption.encryption_recipient.is_empty(),
            ),
            ("min-chunk-size", given.min_chunk != default.min_chunk),
            (
                "snapstore-temp-directory",
                self.specified_temporary().is_some_and(|it| it != temporary),
            ),
        ] {
            if is_set {
                output::eprint_line(format_args!(
                    "druid: --{flag} has no effect: this command uploads nothing"
                ));
            }
        }
    }
}

/// Returns the local path, if the flags name one that is not a directory.
pub(super) fn file_path(flags: &StoreFlags) -> Option<&Path> {
    let path = Path::new(&flags.container);
    (flags.provider == Some(Provider::Local) && path.is_absolute() && !path.is_dir())
        .then_some(path)
}

/// Opens a store for reading. Sends no request.
pub fn to_read(flags: &StoreFlags) -> Result<Location, StoreSelectionError> {
    open_existing(flags, None)
}

fn open_existing(
    flags: &StoreFlags,
    spelled: Option<&str>,
) -> Result<Location, StoreSelectionError> {
    if let Some(path) = file_path(flags) {
        let file = OneFile::open_with(path, flags.keys.as_ref(), &std::env::temp_dir());
        let file = file.map_err(|why| StoreSelectionError::NoSnapshot {
            path: spelled.unwrap_or(&flags.container).to_owned(),
            why,
        })?;
        if flags.keys.is_some() {
            return Ok(Location::one_file(file, path));
        }
    }
    Ok(flags.open(&Env::of_process())?)
}

/// Parses `STORE` into the equivalent flags.
pub fn name(store: &str, flags: &mut StoreFlags) -> Result<(), StoreSelectionError> {
    if store.trim().is_empty() {
        return Err(StoreSelectionError::Missing);
    }
    if store == PIPE {
        return Err(StoreSelectionError::Pipe);
    }
    let schemes = ["file://", "file:", "local://"];
    let path = schemes.iter().find_map(|it| store.strip_prefix(it));
    let store = path.unwrap_or(store);
    let Some((scheme, rest)) = store.split_once("://") else {
        flags.provider = "Local".parse::<ProviderFlag>().ok().and_then(|it| it.0);
        flags.container = absolute(store);
        flags.prefix = String::new();
        return Ok(());
    };
    let known = match scheme.to_ascii_lowercase().as_str() {
        "s3" => "S3",
        "abs" | "az" | "azure" => "ABS",
        "gcs" | "gs" => "GCS",
        "swift" => "Swift",
        "oss" => "OSS",
        "ecs" => "ECS",
        "ocs" => "OCS",
        other => {
            return Err(StoreSelectionError::Scheme {
                scheme: other.to_owned(),
            });
        }
    };
    let (container, prefix) = rest.split_once('/').unwrap_or((rest, ""));
    if container.is_empty() {
        return Err(StoreSelectionError::Container {
            store: store.to_owned(),
            scheme: scheme.to_owned(),
        });
    }
    flags.provider = known.parse::<ProviderFlag>().ok().and_then(|it| it.0);
    container.clone_into(&mut flags.container);
    prefix.trim_end_matches('/').clone_into(&mut flags.prefix);
    Ok(())
}

/// Makes a path absolute, because a relative container would be resolved against `HOME`.
fn absolute(path: &str) -> String {
    let absolute = std::path::absolute(path);
    absolute.map_or_else(|_| path.to_owned(), |it| it.to_string_lossy().into_owned())
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;

    #[derive(clap::Parser)]
    struct Cli {
        #[command(flatten)]
        at: StoreSelection,
    }

    fn flags(words: &[&str]) -> Result<(String, String, String), String> {
        let cli = Cli::try_parse_from(std::iter::once(&"druid").chain(words));
        let cli = cli.map_err(|it| it.to_string())?;
        let flags = cli.at.flags().map_err(|it| it.to_string())?;
        let provider = flags.provider.map_or(String::new(), |it| it.to_string());
        Ok((provider, flags.container, flags.prefix))
    }

    type Named = Result<(String, String, String), String>;

    #[expect(clippy::unnecessary_wraps, reason = "compared with a result")]
    fn is(provider: &str, container: &str, prefix: &str) -> Named {
        Ok((provider.to_owned(), container.to_owned(), prefix.to_owned()))
    }

    #[test]
    fn a_store_is_a_directory_or_a_provider_with_its_container() {
        for path in ["/backups/p", "file:///backups/p", "file:/backups/p"] {
            assert_eq!(flags(&[path]), is("Local", "/backups/p", ""));
        }
        assert_eq!(flags(&["s3://bucket/a/b/"]), is("S3", "bucket", "a/b"));
        assert_eq!(flags(&["gs://bucket"]), is("GCS", "bucket", ""));
        assert_eq!(flags(&["azure://c/p"]), is("ABS", "c", "p"));
        let flagged = [
            "--storage-provider=S3",
            "--store-container=c",
            "--store-prefix=p",
        ];
        assert_eq!(flags(&flagged), is("S3", "c", "p"));
    }

    #[test]
    fn invalid_store_is_reported_with_a_remedy() {
        for (words, expected) in [
            (&[][..], "no backup store specified"),
            (&[""], "no backup store specified"),
            (&["-"], "cannot use a pipe"),
            (&["ftp://x/y"], "unknown store scheme ftp://"),
            (&["s3:///y"], "has no container"),
            (&["/b", "--store-container=c"], "cannot be used with"),
        ] {
            let error = flags(words).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
