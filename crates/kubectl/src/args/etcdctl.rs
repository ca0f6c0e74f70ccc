//! The arguments of `kubectl druid etcdctl`.

use std::ffi::OsString;

use super::EtcdArg;

/// Run your etcdctl against an Etcd.
///
/// Forwards a port on 127.0.0.1 to a ready member, and runs the etcdctl in your PATH with that endpoint. If the Etcd has
/// TLS, etcdctl also gets its CA and client certificate, in private temporary files.
#[derive(Clone, Debug, clap::Args)]
#[command(after_long_help = "\
Exit codes: etcdctl's exit code; 1 if etcdctl was not started; 128 + N if signal N ended etcdctl.

Examples:
  kubectl druid etcdctl main -- put /greeting hello
  kubectl druid etcdctl shoot/main -- get /registry --prefix --keys-only
  kubectl druid etcdctl main -- --user root user list")]
pub(crate) struct EtcdctlArgs {
    #[command(flatten)]
    pub(crate) etcd: EtcdArg,
    /// The command and the flags for etcdctl.
    #[arg(last = true, required = true, value_name = "ARGS")]
    pub(crate) arguments: Vec<OsString>,
}
