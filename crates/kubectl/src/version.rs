//! `druid version` and `kubectl druid version`.

use std::env::consts::{ARCH, OS};

use druid_api::names;
use druid_common::build;
use druid_operator_core::render::MEMBER_LEASE;
use k8s_openapi::api::coordination::v1::Lease;
use kube::api::ListParams;

use super::args::VersionArgs;
use super::connect::{Cluster, Connection};
use super::error::KubectlError;
use super::output::{eprint_line, show};
use crate::logic::{Build, LeaseHolder};

/// Prints the version of this binary.
pub fn print_version(args: &VersionArgs) {
    print(&this_build(), args);
}

/// Also prints the versions of the operators, and of the sidecars in the namespace. A failed request is only a warning,
/// because users run this command to check their installation of the plugin.
pub(super) async fn print_versions(connection: &Connection, args: &VersionArgs) {
    let mut build = this_build();
    if !args.short {
        match connection.open().await {
            Ok(cluster) => {
                let (operators, sidecars) =
                    tokio::join!(cluster.election_leases(None), member_leases(&cluster));
                build.operators = holders("operator's version", operators);
                build.sidecars = holders("sidecars' versions", sidecars);
            }
            Err(error) => warn("operator's and the sidecars' versions", &error),
        }
    }
    print(&build, args);
}

fn this_build() -> Build {
    Build::new(build::VERSION, build::commit(), format!("{OS}/{ARCH}"))
}

fn print(build: &Build, args: &VersionArgs) {
    show(build, args.output, || build.text(args.short));
}

async fn member_leases(cluster: &Cluster) -> Result<Vec<Lease>, KubectlError> {
    let members = ListParams::default().labels(&format!("{}={MEMBER_LEASE}", names::COMPONENT));
    let api = cluster.of(Some(&cluster.namespace));
    cluster.listed("list Leases", &api, members).await
}

fn holders(what: &str, leases: Result<Vec<Lease>, KubectlError>) -> Option<Vec<LeaseHolder>> {
    let leases = leases.inspect_err(|error| warn(what, error)).ok()?;
    Some(leases.iter().filter_map(LeaseHolder::from_lease).collect())
}

fn warn(what: &str, error: &KubectlError) {
    eprint_line(format_args!("warning: cannot read the {what}: {error}"));
}
