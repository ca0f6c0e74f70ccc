//! Shared code of the developer commands: running cargo, downloading tools and building images.

pub mod cache;
pub mod chart;
pub mod command;
pub mod debian;
pub mod etcd;
pub mod etcd_versions;
pub mod fetch;
pub mod go;
pub mod image;
pub mod packages;
pub mod step_times;
pub mod tools;

use std::fmt::Write as _;
use std::path::PathBuf;

/// The directory of named test clusters, relative to the repository root.
pub const CLUSTERS: &str = "target/cluster";

/// Returns the repository root.
pub fn root() -> PathBuf {
    let here = PathBuf::from(env!("CARGO_MANIFEST_DIR"));
    here.ancestors().nth(2).map_or(here.clone(), PathBuf::from)
}

/// Encodes bytes as lowercase hexadecimal.
pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        let _ = write!(text, "{byte:02x}");
        text
    })
}

/// The environment variable that is set when tests run concurrently with other tests.
pub const CROWDED: &str = "DRUID_CROWDED";

/// Returns a flag that reduces a rehearsal's write rate if [`CROWDED`] is set. The default rate occupies a CPU.
pub fn light_load_if_crowded() -> Option<&'static str> {
    std::env::var_os(CROWDED).map(|_| "--writes-per-second=100")
}

/// Returns the environment for Go binaries in test clusters and test images. It trades memory for less garbage
/// collection, and passes on the caller's `GOMAXPROCS`.
pub fn go_environment() -> impl Iterator<Item = (&'static str, String)> {
    let memory = [("GOGC", "400"), ("GOMEMLIMIT", "14GiB")].map(|(name, it)| (name, it.to_owned()));
    let cpus = std::env::var("GOMAXPROCS")
        .ok()
        .map(|it| ("GOMAXPROCS", it));
    memory.into_iter().chain(cpus)
}
