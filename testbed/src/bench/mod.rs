//! What measures a release build: `cargo xtask bench`, and `cargo xtask order`, which puts it through the same work.

pub(crate) mod backup;
pub(crate) mod fleet;
pub(crate) mod operator;
pub(crate) mod order;
mod process;
mod simulated;
pub(crate) mod upgrade;

use clap::builder::RangedU64ValueParser;

/// How many members a simulated Etcd can have.
fn members() -> RangedU64ValueParser<usize> {
    (1..=7).into()
}
