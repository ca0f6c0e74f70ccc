//! `druid crds`: prints the CRDs.

use std::process::ExitCode;

use clap::ValueEnum;
use druid_api::Kind;
use thiserror::Error;

/// Print the CRDs, for `kubectl apply --server-side -f -`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_long_help = "\
Examples:
  druid crds | kubectl apply --server-side -f -
  druid crds etcds etcdopstasks")]
pub struct Args {
    /// CRDs to print. Default: all.
    #[arg(value_enum)]
    names: Vec<Name>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Name {
    #[value(alias = "etcd", alias = "etcds.druid.gardener.cloud")]
    Etcds,
    #[value(
        alias = "etcdcopybackupstask",
        alias = "etcdcopybackupstasks.druid.gardener.cloud"
    )]
    Etcdcopybackupstasks,
    #[value(
        alias = "etcdopstask",
        alias = "eot",
        alias = "etcdopstasks.druid.gardener.cloud"
    )]
    Etcdopstasks,
}

impl Name {
    fn kind(self) -> Kind {
        match self {
            Self::Etcds => Kind::Etcd,
            Self::Etcdcopybackupstasks => Kind::EtcdCopyBackupsTask,
            Self::Etcdopstasks => Kind::EtcdOpsTask,
        }
    }
}

#[derive(Debug, Error)]
enum CrdsError {
    #[error("cannot generate the schema: {0}")]
    Schema(#[from] serde_json::Error),
    #[error("cannot serialize the schema as YAML: {0}")]
    Yaml(#[from] serde_saphyr::ser_error::Error),
}

/// Prints one YAML document per CRD.
pub fn run(args: &Args) -> ExitCode {
    let mut kinds: Vec<Kind> = args.names.iter().map(|name| name.kind()).collect();
    kinds.dedup();
    if kinds.is_empty() {
        kinds.extend(Kind::ALL);
    }
    let documents: Result<Vec<String>, CrdsError> = kinds
        .into_iter()
        .map(|kind| Ok(serde_saphyr::to_string(&kind.definition()?)?))
        .collect();
    match documents {
        Ok(documents) => {
            // A closed standard output is not an error.
            let _ = druid_common::output::document(&format!("---\n{}", documents.join("---\n")));
            ExitCode::SUCCESS
        }
        Err(error) => druid_common::exit::fail(format_args!("crds: {error}")),
    }
}
