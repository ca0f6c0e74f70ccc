//! Skips that are decided at run time, which Rust's test harness would count as passed.

use std::fmt::Display;
use std::io::Write as _;

/// Reports that this machine cannot run the current test. The caller then returns from the test.
///
/// `cargo xtask test` counts the test as skipped.
pub fn skip(reason: impl Display) {
    // The test harness names each thread after its test.
    let thread = std::thread::current();
    let test = thread.name().expect("skip is called on the test's thread");
    let line = format!("\nSKIPPED {test}: {}\n", reason.to_string().trim());
    // `eprintln!` would be captured by the harness.
    std::io::stderr().write_all(line.as_bytes()).unwrap();
}
