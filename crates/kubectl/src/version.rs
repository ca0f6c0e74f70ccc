//! `druid version` and `kubectl druid version`.

use std::env::consts::{ARCH, OS};

use super::args::VersionArgs;
use super::output::show;
use crate::logic::Build;

pub fn print_version(args: &VersionArgs) {
    let build = Build::new(env!("CARGO_PKG_VERSION"), format!("{OS}/{ARCH}"));
    show(&build, args.output, || build.text(args.short));
}
