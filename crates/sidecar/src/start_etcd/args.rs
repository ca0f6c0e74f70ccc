//! The flags of `druid start-etcd`: those of etcd-wrapper, and the path of the etcd binary.

use std::path::PathBuf;

use druid_util::duration::GoDuration;

const AFTER: &str = "\
Flags may have one dash or two.

Exit codes: 0 after a requested, clean shutdown, or a stop for a recovery or restore; 1 if etcd failed to start, \
exited unexpectedly with code 0, or had to be killed in any other shutdown; 128 + N if signal N terminated it \
unexpectedly; otherwise etcd's own exit code.";

/// Run as the etcd container's entrypoint: wait for the sidecar to initialize the data directory, then start etcd.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = AFTER)]
pub struct Args {
    /// Port for /readyz and /stop
    #[arg(long, default_value_t = 9095, value_name = "PORT")]
    pub(super) etcd_wrapper_port: u16,
    /// Connect to the sidecar with TLS
    #[arg(long, num_args = 0..=1, require_equals = true, default_value_t = false,
        default_missing_value = "true", action = clap::ArgAction::Set, value_parser = druid_common::text::boolean, value_name = "BOOL")]
    pub(super) backup_restore_tls_enabled: bool,
    /// Address of the sidecar, without a scheme
    #[arg(long, default_value = ":8080", value_name = "HOST:PORT")]
    pub(super) backup_restore_host_port: String,
    /// CA certificate for verifying the sidecar (PEM)
    #[arg(long, value_name = "FILE")]
    pub(super) backup_restore_ca_cert_bundle_path: Option<PathBuf>,
    /// Host name for connecting to etcd. It must match etcd's server certificate. Default: localhost
    #[arg(
        long,
        default_value = "",
        hide_default_value = true,
        value_name = "HOST"
    )]
    pub(super) etcd_server_name: String,
    /// Client port of etcd
    #[arg(long, default_value_t = 2379, value_name = "PORT")]
    pub(super) etcd_client_port: u16,
    /// Client certificate for etcd (PEM)
    #[arg(long, value_name = "FILE")]
    pub(super) etcd_client_cert_path: Option<PathBuf>,
    /// Private key for --etcd-client-cert-path (PEM)
    #[arg(long, value_name = "FILE")]
    pub(super) etcd_client_key_path: Option<PathBuf>,
    /// Log an error if etcd is not ready after this duration. 0 disables the check
    #[arg(long, default_value = "0s", value_name = "DURATION")]
    pub(super) etcd_ready_timeout: GoDuration,
    /// Path of the etcd binary. A name without a slash is looked up in PATH
    #[arg(long, env = "ETCD_BINARY", default_value = "etcd", value_name = "FILE")]
    pub(super) etcd_binary: PathBuf,
    /// Write the output of `etcd --version` to this file and exit
    #[arg(long, value_name = "FILE")]
    pub(super) write_version: Option<PathBuf>,
    /// Write the etcd version and the members that --data-dir records to this file as JSON, and exit
    #[arg(long, value_name = "FILE", requires = "data_dir")]
    pub(super) write_data_summary: Option<PathBuf>,
    /// Data directory for --write-data-summary
    #[arg(long, value_name = "DIRECTORY", requires = "write_data_summary")]
    pub(super) data_dir: Option<PathBuf>,
    /// Marker file that records a clean shutdown of etcd
    #[arg(long, default_value = "/var/etcd/data/exit_code", value_name = "FILE")]
    pub(super) exit_code_file: PathBuf,
}

impl Args {
    /// Returns the sidecar's base URL, without a trailing slash.
    pub(super) fn sidecar_url(&self) -> String {
        let scheme = if self.backup_restore_tls_enabled {
            "https"
        } else {
            "http"
        };
        let at = &self.backup_restore_host_port;
        if at.starts_with(':') {
            format!("{scheme}://localhost{at}")
        } else {
            format!("{scheme}://{at}")
        }
    }
}
