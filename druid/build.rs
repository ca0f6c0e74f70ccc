//! Generates the etcd client from its proto file, with compilers written in Rust: building druid
//! takes no `protoc`. Tells the linker which functions a sidecar and the operator call, and
//! `druid-etcd` where its copies of etcd are.

use std::env;
use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};

fn main() -> Result<(), Box<dyn Error>> {
    order();
    skip_relocations();
    let generated = PathBuf::from(env::var("OUT_DIR")?);
    fs::write(generated.join("etcd.rs"), releases())?;
    println!("cargo:rerun-if-changed=proto/etcd.proto");
    let files = protox::compile(["etcd.proto"], ["proto"])?;
    tonic_prost_build::configure()
        .build_server(false)
        .bytes(".etcdserverpb.SnapshotResponse")
        .compile_fds(files)?;
    Ok(())
}

/// Puts the functions that a sidecar and the operator call next to each other (`cargo xtask order` writes the list).
/// The kernel maps sixteen pages for each one that is touched: scattered over the program, a megabyte
/// and a half of functions take eleven to twelve, and together they take three. A name has a hash of the
/// crates that it is made from, and one that is not there any more is passed over: after another release of
/// a dependency the list is made anew, and until then it costs a few megabytes and nothing else.
fn order() {
    println!("cargo:rerun-if-changed=functions.txt");
    // Where rustc links with LLD, unless somebody has chosen otherwise.
    let lld = is("TARGET", "x86_64-unknown-linux-gnu")
        && env::var_os("CARGO_ENCODED_RUSTFLAGS").is_none_or(|it| it.is_empty())
        && env::var_os("RUSTC_LINKER").is_none();
    if lld
        && is("PROFILE", "release")
        && let Ok(here) = env::var("CARGO_MANIFEST_DIR")
    {
        println!(
            "cargo:rustc-link-arg-bin=druid=-Wl,--symbol-ordering-file={here}/functions.txt,\
             --no-warn-symbol-ordering"
        );
    }
}

/// Links the programs of the dev profile to a fixed address: tests start thousands, and each would spend a third of
/// its start on 200,000 relocations.
fn skip_relocations() {
    if is("PROFILE", "debug") && is("TARGET", "x86_64-unknown-linux-gnu") {
        println!("cargo:rustc-link-arg=-no-pie");
    }
}

fn is(variable: &str, value: &str) -> bool {
    env::var(variable).is_ok_and(|it| it == value)
}

/// The releases of etcd that there are for the machine that this is built for.
fn releases() -> String {
    // The crates know the machine that builds.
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
