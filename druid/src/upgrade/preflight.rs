//! `druid preflight`: may this cluster, any cluster, be upgraded or taken back?

mod config;
mod output;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::ValueEnum;
use druid_core::etcd::cluster::{Answered, ClusterState};
use druid_core::etcd::member::MemberName;
use druid_core::etcd::member_files::MemberFiles;
use druid_core::etcd::version::Version;
use druid_core::upgrade::config_keys::{self, Config};
use druid_core::upgrade::preflight::{self, Preflight, PreflightRequest, PreflightVerdict};
use druid_core::upgrade::{flags, manual, member_files};
use thiserror::Error;

use crate::etcd::Endpoint;
use crate::etcd::data_dir::{DataDir, DataDirError};
use crate::etcd::members::{ConnectionArgs, Members, MembersError};
use crate::etcd::observe;
use config::Settings;
use output::Report;

const EXAMPLES: &str = "\
Examples:
  May a local cluster go to 3.5.27?
    druid preflight --to 3.5.27 \\
      --endpoints http://127.0.0.1:2379,http://127.0.0.1:22379,http://127.0.0.1:32379

  The same with TLS and the members' configuration file, for a program:
    druid preflight --to 3.5.27 --endpoints https://etcd-0:2379,https://etcd-1:2379,https://etcd-2:2379 \\
      --cacert ca.crt --cert client.crt --key client.key --config etcd.yaml --output json

  May kubeadm's etcd go to 3.6? On each node of the control plane, with the flags of TLS:
    druid preflight --to 3.6.15 --endpoints https://10.0.0.1:2379,https://10.0.0.2:2379,https://10.0.0.3:2379 \\
      --config /etc/kubernetes/manifests/etcd.yaml --data-dir /var/lib/etcd

Exit status:
   0  allowed
   1  could not find out
   3  refused; every reason comes with its remedy
  64  the command line is wrong

Nothing is written to the cluster, unless --probe-writes or --repair is given.";

/// Check whether an etcd cluster may be upgraded, or taken back, to another release.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Args {
    /// The client URL of every member, separated by commas
    #[arg(long, required = true, value_delimiter = ',', value_name = "URL")]
    endpoints: Vec<Endpoint>,
    /// The release to go to, for example 3.5.27
    #[arg(long, value_name = "VERSION")]
    to: Version,
    #[command(flatten)]
    reach: ConnectionArgs,
    /// The members' configuration file, or the manifest of their pod; keys and flags are checked against both releases
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// The data directory of a member, which may be running; repeat it for each member on this machine. It is checked
    /// for blockers of 3.6 and 3.7: wrong membership records, v2 data and v2 entries in the write-ahead log
    #[arg(long, value_name = "DIRECTORY")]
    data_dir: Vec<PathBuf>,
    /// Run the listed repairs and check again. In the data directory of a stopped member, clear false removal marks
    #[arg(long, requires = "data_dir")]
    repair: bool,
    /// Also write the key druid.gardener.cloud/probe through one member and read it through every member
    #[arg(long)]
    probe_writes: bool,
    /// How to print the result
    #[arg(long, value_enum, default_value_t)]
    output: Output,
}

#[derive(Clone, Copy, Debug, Default, ValueEnum)]
enum Output {
    /// For people
    #[default]
    Text,
    /// For programs
    Json,
}

/// A command line that cannot be carried out.
#[derive(Debug, Error)]
enum UsageError {
    #[error(transparent)]
    Members(#[from] MembersError),
    #[error(transparent)]
    Config(#[from] config::ConfigError),
}

struct Question {
    members: Members,
    ask: PreflightRequest,
    /// The command line of the members, where that is known.
    flags: Option<Config>,
}

/// Prints the answer, and gives the exit status that goes with it.
pub(crate) async fn run(args: Args) -> ExitCode {
    let question = match question(&args) {
        Ok(question) => question,
        Err(error) => {
            crate::output::eprint_line(format_args!("error: {error}"));
            return ExitCode::from(crate::exit::USAGE);
        }
    };
    if args.repair {
        clear_removal_marks(&args.data_dir);
    }
    let (mut seen, mut found) = answer(&question, &args).await;
    let repairs = member_files::repairs(&found.refusals);
    if args.repair && !repairs.is_empty() {
        let (members, _) = question.members.survey(args.reach.timeout).await;
        for repair in &repairs {
            crate::output::eprint_line(format_args!("repair: {repair}"));
            if let Err(why) = super::repair::repair(repair, &members).await {
                crate::output::eprint_line(format_args!("error: {why}"));
                break;
            }
        }
        (seen, found) = answer(&question, &args).await;
    }
    let report = Report::new(args.to, &seen, &found);
    // Nobody reads it: the exit code still tells.
    let _ = match args.output {
        Output::Text => crate::output::say(report.text()),
        Output::Json => crate::output::document(&crate::output::json(&report)),
    };
    ExitCode::from(match report.verdict {
        PreflightVerdict::Allowed => 0,
        PreflightVerdict::Unknown => 1,
        PreflightVerdict::Refused => 3,
    })
}

/// Repairs the data directories of stopped members. For a running member, the refusal says to stop it first.
fn clear_removal_marks(paths: &[PathBuf]) {
    for path in paths {
        match DataDir::new(path).and_then(|it| it.clear_removal_marks()) {
            Ok(members) => {
                for id in members {
                    crate::output::eprint_line(format_args!(
                        "repair: cleared the removal mark of the live member {id} in {}",
                        path.display()
                    ));
                }
            }
            Err(DataDirError::Locked { .. }) => {}
            Err(error) => crate::output::eprint_line(format_args!("error: {error}")),
        }
    }
}

fn question(args: &Args) -> Result<Question, UsageError> {
    let members = Members::new(&args.endpoints, &args.reach)?;
    let (config, flags) = match args.config.as_deref().map(config::read).transpose()? {
        Some(Settings::File(config)) => (Some(config), None),
        Some(Settings::Flags(flags)) => (None, Some(flags)),
        None => (None, None),
    };
    Ok(Question {
        flags,
        members,
        ask: PreflightRequest {
            to: args.to,
            config,
            allowed_mixed: None,
        },
    })
}

async fn answer(question: &Question, args: &Args) -> (ClusterState, Preflight) {
    let (ask, deadline) = (&question.ask, args.reach.timeout);
    let (members, seen) = question.members.survey(deadline).await;
    let (mut deep, saved) = tokio::join!(
        observe::deep(&members, &seen, deadline, args.probe_writes),
        observe::raft_snapshots(&members, deadline),
    );
    let unread;
    (deep.files, unread) = files(&args.data_dir, &seen.etcd);
    let mut found = manual::judge(ask, &seen.etcd, &deep);
    found.unknowns.extend(unread);
    found
        .warnings
        .extend(preflight::raft_snapshot_warning(&saved));
    if let Some(from) = found.from {
        if ask.config.is_none() {
            found.warnings.extend(config_keys::unseen(from, ask.to));
        }
        if let Some(flags) = &question.flags {
            found.refusals.extend(flags::judge(flags, from, ask.to));
        }
        if member_files::matter(from, ask.to) {
            found
                .warnings
                .extend(member_files::unseen(ask.to, &seen.etcd, &deep.files));
        }
    }
    (seen.etcd, found)
}

/// What the data directories say, by member, and why others say nothing.
fn files(
    paths: &[PathBuf],
    etcd: &ClusterState,
) -> (BTreeMap<MemberName, Answered<MemberFiles>>, Vec<String>) {
    let read = |path| {
        let files = DataDir::new(path)
            .map_err(|it| it.to_string())?
            .member_files()?;
        match etcd.answers().find(|(_, it)| it.id == files.member) {
            Some((name, _)) => Ok((name.clone(), Answered::Known(files))),
            None => Err(format!(
                "it is of member {}, which is none of those that answer",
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

#[cfg(test)]
mod tests;
