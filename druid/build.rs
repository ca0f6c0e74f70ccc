//! Generates the list of etcd binaries that `druid-etcd` embeds, and passes the commit to `druid version`.

use std::env;
use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

fn main() -> Result<(), Box<dyn Error>> {
    let generated = PathBuf::from(env::var("OUT_DIR")?);
    fs::write(generated.join("etcd.rs"), releases())?;
    println!("cargo:rerun-if-changed=build.rs");

    if let Some(commit) = commit() {
        println!("cargo:rustc-env=DRUID_COMMIT={commit}");
        // Git appends to this log whenever HEAD moves.
        if let Some(log) = git(&["rev-parse", "--git-path", "logs/HEAD"]) {
            println!("cargo:rerun-if-changed={log}");
        }
    }
    Ok(())
}

/// Returns the commit that is checked out. Sources that were unpacked inside another repository have none.
fn commit() -> Option<String> {
    git(&["ls-files", "--error-unmatch", "build.rs"])?;
    git(&["rev-parse", "--short=8", "HEAD"])
}

fn git(args: &[&str]) -> Option<String> {
    let output = Command::new("git").args(args).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_owned())
}

fn is(variable: &str, value: &str) -> bool {
    env::var(variable).is_ok_and(|it| it == value)
}

/// Returns the source of `RELEASES`: the etcd binaries that run on the target platform.
fn releases() -> String {
    // The vendoring crates provide binaries for the host only, so a cross build embeds none.
    let same = is("CARGO_CFG_TARGET_OS", env::consts::OS)
        && is("CARGO_CFG_TARGET_ARCH", env::consts::ARCH);
    let releases = [
        ("3.4.34", etcd34::etcd_bin_path().ok()),
        ("3.5.27", etcd35::etcd_bin_path().ok()),
    ];
    let entry = |(version, path): (&str, Option<&Path>)| {
        let path = path.filter(|_| same)?.to_str()?;
        Some(format!("({version:?}, include_bytes!({path:?})),\n"))
    };
    let entries: String = releases.into_iter().filter_map(entry).collect();
    format!("const RELEASES: &[(&str, &[u8])] = &[\n{entries}];\n")
}
