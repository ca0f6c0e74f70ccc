//! `druid preflight`: checks any etcd cluster for blockers of an upgrade or a rollback.

mod config;
mod output;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::ValueEnum;
use druid_etcd::Endpoint;
use druid_etcd::data_dir::{DataDir, DataDirError};
use druid_etcd::etcdctl::{self, LoginArgs, SettingsError};
use druid_etcd::members::{ConnectionArgs, Members, MembersError};
use druid_etcd::observe;
use druid_upgrade::auth::changes_password_format;
use druid_upgrade::etcd::cluster::{Answered, ClusterState, Switch};
use druid_upgrade::etcd::member::MemberName;
use druid_upgrade::etcd::member_files::MemberFiles;
use druid_upgrade::etcd::version::Version;
use druid_upgrade::etcd::version_selector::VersionSelector;
use druid_upgrade::preflight::{self, Preflight, PreflightVerdict};
use druid_upgrade::{manual, member_files};
use thiserror::Error;

use config::MemberSettings;
use output::Report;

const EXAMPLES: &str = "\
Examples:
  Check a local cluster for an upgrade to 3.5:
    druid preflight --to 3.5 \\
      --endpoints http://127.0.0.1:2379,http://127.0.0.1:22379,http://127.0.0.1:32379

  Connect with TLS, also check the members' configuration file, and print JSON:
    druid preflight --to 3.5 \\
      --endpoints https://etcd-0:2379,https://etcd-1:2379,https://etcd-2:2379 \\
      --cacert ca.crt --cert client.crt --key client.key --config etcd.yaml --output json

  Check kubeadm's etcd for an upgrade to 3.6 (run before each node's turn, and add the TLS flags):
    druid preflight --to 3.6 \\
      --endpoints https://10.0.0.1:2379,https://10.0.0.2:2379,https://10.0.0.3:2379 \\
      --config /etc/kubernetes/manifests/etcd.yaml --data-dir /var/lib/etcd

Exit codes:
   0  allowed
   1  a check could not be completed
   3  refused; each blocker is listed with its remedy
  64  invalid command line

The TLS flags default to ETCDCTL_CACERT, ETCDCTL_CERT and ETCDCTL_KEY.
The command is read-only unless --probe-writes or --repair is set.";

/// Check whether an etcd cluster can be upgraded or rolled back to another version.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    /// Comma-separated client URLs or unix sockets of all members. Default: `ETCDCTL_ENDPOINTS`
    #[arg(long, value_parser = Endpoint::url_or_socket, value_delimiter = ',', value_name = "URL")]
    endpoints: Vec<Endpoint>,
    /// Target etcd version, such as 3.6 or 3.6.18. A minor version selects its latest known patch
    #[arg(long, value_name = "VERSION")]
    to: VersionSelector,
    #[command(flatten)]
    connection: ConnectionArgs,
    #[command(flatten)]
    login: LoginArgs,
    /// The settings with which the next member will start: etcd's configuration file, a pod or StatefulSet manifest, an
    /// environment file, a systemd unit, or a file with one flag per line
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Data directory of a member, which may be running; repeat for each member on this machine. It is checked for
    /// blockers of 3.6 and 3.7: wrong membership records, v2 data and v2 entries in the WAL
    #[arg(long, value_name = "DIRECTORY")]
    data_dir: Vec<PathBuf>,
    /// Run the listed repairs and check again. In the data directory of a stopped member, clear false removal marks
    #[arg(long, requires = "data_dir")]
    repair: bool,
    /// Also write the key druid.gardener.cloud/probe through one member and read it through every member
    #[arg(long)]
    probe_writes: bool,
    /// Output format
    #[arg(long, short, value_enum, default_value_t)]
    output: Output,
}

#[derive(Clone, Copy, Debug, Default, ValueEnum)]
enum Output {
    /// Human-readable text
    #[default]
    Text,
    /// Machine-readable JSON
    Json,
}

/// An invalid command line.
#[derive(Debug, Error)]
enum UsageError {
    #[error("no members specified; set --endpoints or ETCDCTL_ENDPOINTS")]
    NoEndpoints,
    #[error(transparent)]
    Settings(#[from] SettingsError),
    #[error(transparent)]
    Members(#[from] MembersError),
    #[error(transparent)]
    Config(#[from] config::ConfigError),
}

struct Inputs {
    members: Members,
    /// The content of `--config`.
    config: Option<MemberSettings>,
}

/// The result of one run of the checks.
struct Checked {
    /// The patch version that `--to` selects.
    to: Version,
    cluster: ClusterState,
    preflight: Preflight,
}

/// Prints the report and returns the exit code of its verdict.
pub async fn run(args: Args) -> ExitCode {
    let inputs = match read_inputs(&args) {
        Ok(inputs) => inputs,
        Err(error) => {
            druid_common::output::eprint_line(format_args!("error: {error}"));
            return ExitCode::from(druid_common::exit::USAGE);
        }
    };
    if args.repair {
        clear_removal_marks(&args.data_dir);
    }
    let mut checked = run_checks(&inputs, &args).await;
    let repairs = member_files::repairs(&checked.preflight.refusals);
    if args.repair && !repairs.is_empty() {
        let (members, _) = inputs.members.survey(args.connection.timeout).await;
        for repair in &repairs {
            druid_common::output::eprint_line(format_args!("repair: {repair}"));
            if let Err(why) = super::repair::repair(repair, &members).await {
                druid_common::output::eprint_line(format_args!("error: {why}"));
                break;
            }
        }
        checked = run_checks(&inputs, &args).await;
    }
    let report = Report::new(checked.to, &checked.cluster, &checked.preflight);
    // `exit::after_output` reports a failure.
    let _ = match args.output {
        Output::Text => druid_common::output::say(report.text()),
        Output::Json => druid_common::output::document(&druid_common::output::json(&report)),
    };
    ExitCode::from(match report.verdict {
        PreflightVerdict::Allowed => 0,
        PreflightVerdict::Unknown => 1,
        PreflightVerdict::Refused => 3,
    })
}

/// Repairs the data directories of stopped members. A running member is skipped; its remedy is to stop it first.
fn clear_removal_marks(paths: &[PathBuf]) {
    for path in paths {
        match DataDir::new(path).and_then(|it| it.clear_removal_marks()) {
            Ok(members) => {
                for id in members {
                    druid_common::output::eprint_line(format_args!(
                        "repair: cleared the removal mark of the live member {id} in {}",
                        path.display()
                    ));
                }
            }
            Err(DataDirError::Locked { .. }) => {}
            Err(error) => druid_common::output::eprint_line(format_args!("error: {error}")),
        }
    }
}

fn read_inputs(args: &Args) -> Result<Inputs, UsageError> {
    etcdctl::warn_unsupported();
    let endpoints = etcdctl::endpoints(&args.endpoints)?;
    if endpoints.is_empty() {
        return Err(UsageError::NoEndpoints);
    }
    let (tls, login) = (etcdctl::tls(args.connection.tls()), args.login.login()?);
    let members = Members::with_credentials(&endpoints, &args.connection, &tls, login.as_ref())?;
    Ok(Inputs {
        members: members.with_optional_http(),
        config: args.config.as_deref().map(config::read).transpose()?,
    })
}

/// From this database size on, the hashes can take long enough to report their progress.
const MIN_REPORTED_BYTES: u64 = 128 << 20;

async fn run_checks(inputs: &Inputs, args: &Args) -> Checked {
    let timeout = args.connection.timeout;
    let (members, seen) = inputs.members.survey(timeout).await;
    let running: Vec<_> = seen.etcd.answers().map(|(_, it)| it.version).collect();
    let to = args.to.target_for(&running);

    let is_slow = seen.etcd.database_bytes() >= Some(MIN_REPORTED_BYTES);
    let progress = |step| {
        if is_slow {
            druid_common::output::eprint_line(step);
        }
    };
    let hashes = druid_etcd::compare::hashes(&members, &seen.etcd, None, &progress).await;
    let (mut deep, saved) = tokio::join!(
        observe::deep(&members, &seen, hashes, timeout, args.probe_writes),
        observe::raft_snapshots(&members, timeout),
    );
    let unread;
    (deep.files, unread) = read_data_directories(&args.data_dir, &seen.etcd);
    let crosses = |name| {
        seen.etcd
            .answers()
            .any(|(member, it)| member == name && changes_password_format(it.version, to))
    };
    if let Some((_, client)) = members.iter().find(|it| crosses(&it.0)) {
        deep.has_users = Some(client.has_users(timeout).await);
        if deep.auth == Answered::Known(Switch::On) {
            deep.has_passwords = Some(observe::has_passwords(client, timeout).await);
        }
    }
    let settings = inputs.config.as_ref().map(|it| it.settings.as_slice());
    let mut found = manual::evaluate(to, &seen.etcd, &deep, settings);
    found.unknowns.extend(unread);
    found
        .warnings
        .extend(preflight::raft_snapshot_warning(&saved));
    found
        .warnings
        .extend(inputs.config.iter().flat_map(MemberSettings::warnings));
    if found
        .from
        .is_some_and(|from| member_files::are_required(from, to))
    {
        let warning = member_files::unchecked_warning(to, &seen.etcd, &deep.files);
        found.warnings.extend(warning);
    }
    Checked {
        to,
        cluster: seen.etcd,
        preflight: found,
    }
}

/// Returns the contents of the data directories by member, and an error for each unusable directory.
fn read_data_directories(
    paths: &[PathBuf],
    etcd: &ClusterState,
) -> (BTreeMap<MemberName, Answered<MemberFiles>>, Vec<String>) {
    let read = |path| {
        let files = DataDir::new(path)
            .map_err(|it| it.to_string())?
            .member_files()
            .map_err(|error| error.to_string())?;
        match etcd.answers().find(|(_, it)| it.id == files.member) {
            Some((name, _)) => Ok((name.clone(), Answered::Known(files))),
            None => Err(format!(
                "the directory belongs to member {}, which is not among the responding members",
                files.member
            )),
        }
    };
    let (mut files, mut unread) = (BTreeMap::new(), Vec::new());
    for path in paths {
        match read(path) {
            Ok(found) => files.extend([found]),
            Err(why) => unread.push(format!("--data-dir {}: {why}", path.display())),
        }
    }
    (files, unread)
}
