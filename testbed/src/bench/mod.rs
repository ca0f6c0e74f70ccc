//! What measures a release build: `cargo xtask bench`, and `cargo xtask order`, which puts it through the same work.

pub(crate) mod backup;
pub(crate) mod fleet;
pub(crate) mod operator;
pub(crate) mod order;
mod process;
mod simulated;
pub(crate) mod upgrade;

use std::path::PathBuf;

use clap::builder::RangedU64ValueParser;
use xtask::command::{CommandError, Profile, build_druid};

/// Which `druid` is measured.
#[derive(clap::Args)]
struct DruidArg {
    /// The program to measure; a release build of this checkout if left out
    #[arg(long, value_name = "FILE")]
    druid: Option<PathBuf>,
}

impl DruidArg {
    fn program(&self) -> Result<PathBuf, CommandError> {
        let named = self.druid.clone();
        named.map_or_else(|| build_druid(Profile::Release), Ok)
    }
}

/// How many members a simulated Etcd can have.
fn members() -> RangedU64ValueParser<usize> {
    (1..=7).into()
}
