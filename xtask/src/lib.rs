//! What all developer commands share: how cargo is run, and where other programs come from.

pub mod cache;
pub mod command;
pub mod debian;
pub mod etcd;
pub mod fetch;
pub mod image;
pub mod packages;

use std::fmt::Write as _;
use std::path::PathBuf;

/// The directory of named test clusters, relative to the repository root.
pub const CLUSTERS: &str = "target/cluster";

/// The root of the repository.
pub fn root() -> PathBuf {
    let here = PathBuf::from(env!("CARGO_MANIFEST_DIR"));
    here.parent().map_or(here.clone(), PathBuf::from)
}

/// Bytes as people write digests.
pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        let _ = write!(text, "{byte:02x}");
        text
    })
}

/// The variable that tells tests that others run beside them.
pub const CROWDED: &str = "DRUID_CROWDED";

/// The flag for the load of a rehearsal then: at its usual rate it takes a processor for itself.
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
