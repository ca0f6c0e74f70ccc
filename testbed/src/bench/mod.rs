//! What measures a release build: `cargo xtask bench`, and `cargo xtask order`, which puts it through the same work.

pub(crate) mod backup;
pub(crate) mod operator;
pub(crate) mod order;
mod process;
pub(crate) mod upgrade;
