//! Type-checks the plugin for macOS, so that a Linux-only call fails here and not in a release.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use std::path::Path;
use std::process::Command;

use xtask::command::{cargo, output, succeed};
use xtask::root;

const TARGET: &str = "aarch64-apple-darwin";

fn has_standard_library() -> bool {
    let mut rustc = Command::new(std::env::var_os("RUSTC").unwrap_or_else(|| "rustc".into()));
    rustc.args(["--print", "target-libdir", "--target", TARGET]);
    let directory = output(rustc.current_dir(root())).unwrap();
    Path::new(directory.trim_end()).is_dir()
}

#[test]
#[ignore = "nightly: checks all dependencies again for another target"]
fn plugin_and_release_command_type_check_for_macos() {
    if !has_standard_library() {
        return test_support::skip(format!("run `rustup target add {TARGET}`"));
    }

    let no_compiler = root().join("dev/xtask/tests/no-c-compiler.sh");
    // Each package is checked alone, because a release builds it with only its own features.
    for package in ["druid", "xtask"] {
        let mut check = cargo([
            "check",
            "--locked",
            "--package",
            package,
            "--target",
            TARGET,
        ]);
        check
            .env("CC_aarch64_apple_darwin", &no_compiler)
            .env("AR_aarch64_apple_darwin", &no_compiler)
            // Without these variables, build scripts query Xcode.
            .env("SDKROOT", "/")
            .env("MACOSX_DEPLOYMENT_TARGET", "11.0");
        succeed(&mut check).unwrap();
    }
}
