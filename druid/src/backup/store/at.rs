//! Which store: named in one word, or by etcd-backup-restore's flags.

use std::path::Path;

use thiserror::Error;

use super::credentials::Env;
use super::flags::{Provider, ProviderFlag, StoreArgs, StoreFlags};
use super::location::{Location, OpenError};
use super::one_file::{NoSnapshot, OneFile};

/// `STORE`, or the flags.
#[derive(Clone, Debug, clap::Args)]
pub(crate) struct StoreAt {
    /// The store: the directory that v2/ is in, `PROVIDER://CONTAINER/PREFIX`, or one snapshot's file
    ///
    /// For example /backups/etcd-main or `s3://bucket/etcd-main`. The flags below say the same;
    /// credentials come from the environment as for etcd-backup-restore, for example
    /// `AWS_APPLICATION_CREDENTIALS=DIRECTORY`.
    #[arg(value_name = "STORE", conflicts_with_all = ["storage-provider", "store-container", "store-prefix"])]
    store: Option<String>,
    #[command(flatten)]
    flags: StoreArgs,
}

/// Why it is not known which store is meant.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub(crate) enum StoreAtError {
    /// Neither the one nor the other.
    #[error("no store is given: name one, /backups/etcd-main or s3://bucket/etcd-main for example")]
    Missing,
    #[error(
        "{scheme}:// is no store; there are s3, abs, gcs, swift, oss, ecs and ocs, and directories"
    )]
    Scheme { scheme: String },
    /// A provider and nothing more.
    #[error("{store} names no container: write {scheme}://CONTAINER/PREFIX")]
    Container { store: String, scheme: String },
    /// A store that is to be read, and is not there: a misspelled path is no empty store.
    #[error("{path} {why}")]
    NoSnapshot { path: String, why: NoSnapshot },
    /// It is known and cannot be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
}

impl StoreAt {
    /// The flags that say the same.
    pub(crate) fn flags(&self) -> Result<StoreFlags, StoreAtError> {
        let mut flags = self.flags.flags();
        match &self.store {
            Some(store) => name(store, &mut flags)?,
            None if flags.provider.is_none() => return Err(StoreAtError::Missing),
            None => {}
        }
        Ok(flags)
    }

    /// `--snapstore-temp-directory`.
    pub(crate) fn temporary(&self) -> &Path {
        self.flags.temporary()
    }

    /// Opens it, to read what is there. Nothing is sent yet.
    pub(crate) fn open(&self) -> Result<Location, StoreAtError> {
        to_read(&self.flags()?)
    }

    /// The same. A member's database that was copied is taken as it is, though it has no digest.
    pub(crate) fn open_or_copied(&self) -> Result<Location, StoreAtError> {
        let flags = self.flags()?;
        let path = Path::new(&flags.container);
        match OneFile::open(path) {
            Ok(file) if is_path(&flags) => Ok(Location::one_file(file.or_copied(path), path)),
            _ => to_read(&flags),
        }
    }
}

fn is_path(flags: &StoreFlags) -> bool {
    flags.provider == Some(Provider::Local) && flags.container.starts_with('/')
}

/// Opens a store, to read what is there. Nothing is sent yet.
pub(crate) fn to_read(flags: &StoreFlags) -> Result<Location, StoreAtError> {
    let path = Path::new(&flags.container);
    if is_path(flags) && !path.is_dir() {
        let no = |why| StoreAtError::NoSnapshot {
            path: flags.container.clone(),
            why,
        };
        OneFile::open(path).map_err(no)?;
    }
    Ok(flags.open(&Env::of_process())?)
}

/// Reads `STORE` into the flags that say the same.
pub(crate) fn name(store: &str, flags: &mut StoreFlags) -> Result<(), StoreAtError> {
    if store.trim().is_empty() {
        return Err(StoreAtError::Missing);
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
            return Err(StoreAtError::Scheme {
                scheme: other.to_owned(),
            });
        }
    };
    let (container, prefix) = rest.split_once('/').unwrap_or((rest, ""));
    if container.is_empty() {
        return Err(StoreAtError::Container {
            store: store.to_owned(),
            scheme: scheme.to_owned(),
        });
    }
    flags.provider = known.parse::<ProviderFlag>().ok().and_then(|it| it.0);
    container.clone_into(&mut flags.container);
    prefix.trim_end_matches('/').clone_into(&mut flags.prefix);
    Ok(())
}

/// A relative container would be looked for below HOME.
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
        at: StoreAt,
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
    fn what_is_no_store_is_said_with_a_remedy() {
        for (words, expected) in [
            (&[][..], "no store is given"),
            (&[""], "no store is given"),
            (&["ftp://x/y"], "ftp:// is no store"),
            (&["s3:///y"], "names no container"),
            (&["/b", "--store-container=c"], "cannot be used with"),
        ] {
            let error = flags(words).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
