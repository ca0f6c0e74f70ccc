//! Identifies this build of druid.

use std::sync::OnceLock;

/// The version of the workspace.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

static COMMIT: OnceLock<&'static str> = OnceLock::new();

/// Records the commit from which the binary was built. The binary passes it in at its start, so that a new commit does not
/// recompile the libraries.
pub fn set_commit(commit: &'static str) {
    COMMIT.get_or_init(|| commit);
}

/// Returns the abbreviated commit, or `None` if the binary was built outside a Git checkout.
pub fn commit() -> Option<&'static str> {
    COMMIT.get().copied()
}

/// Returns the version, with the commit as its build metadata: `0.2.0+1a2b3c4d`.
pub fn full_version() -> String {
    match commit() {
        Some(commit) => format!("{VERSION}+{commit}"),
        None => VERSION.to_owned(),
    }
}
