//! Generates the list of etcd binaries that `druid-etcd` embeds.

use std::env;
use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};

fn main() -> Result<(), Box<dyn Error>> {
    let generated = PathBuf::from(env::var("OUT_DIR")?);
    fs::write(generated.join("etcd.rs"), releases())?;
    println!("cargo:rerun-if-changed=build.rs");
    Ok(())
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
