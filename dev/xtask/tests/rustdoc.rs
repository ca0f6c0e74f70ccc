//! Checks the links and the markup of all doc comments.

use xtask::command::{CommandError, cargo, succeed};

#[test]
#[ignore = "slow: documents the whole workspace"]
fn rustdoc_reports_no_warning() -> Result<(), CommandError> {
    let mut doc = cargo(["doc", "--workspace", "--locked"]);
    doc.args(["--no-deps", "--document-private-items"]);
    succeed(doc.env("RUSTDOCFLAGS", "--deny=warnings"))
}
