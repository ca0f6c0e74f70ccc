//! The member that `druid restore` restores, and the commands for the other members of its cluster.

use std::fmt::Display;
use std::path::{Path, PathBuf};

use druid_common::clock;
use druid_etcd::data_dir::StoredCluster;
use druid_etcd_format::data_dir::{Identity, IdentityError, InitialCluster, NewMember};
use druid_upgrade::etcd::member::MemberName;
use thiserror::Error;

use super::args::Args;

/// The defaults of etcdutl.
const DEFAULT_NAME: &str = "default";
const DEFAULT_PEER_URL: &str = "http://localhost:2380";

#[derive(Debug, Error)]
pub(super) enum MemberError {
    #[error(transparent)]
    Flags(#[from] IdentityError),
    #[error(
        "the data directory belongs to a cluster of {members} members, and would become a cluster of its own; to restore that \
         cluster, stop all members and start with: {command}"
    )]
    SeveralMembers { members: usize, command: String },
}

/// Returns the member that the flags describe, or else the single member whose data the restore replaces.
pub(super) fn identity(
    args: &Args,
    replaced: &StoredCluster,
    typed: &CommandLine,
) -> Result<Identity, MemberError> {
    let has_flags = args.name.is_some()
        || args.initial_cluster.is_some()
        || !args.initial_advertise_peer_urls.is_empty();
    if has_flags {
        return Ok(from_flags(args)?);
    }

    match replaced.members.as_slice() {
        [] => Ok(from_flags(args)?),
        // A corrupt record must not block the restore.
        [only] => Ok(single_member(only, args).or_else(|_| from_flags(args))?),
        members => {
            // A new raft index lets clients log in again, and lets backups tell this restore from an earlier one.
            let index = args
                .raft_index
                .unwrap_or(clock::now().as_microsecond().unsigned_abs());
            let command = typed.clone().with("--raft-index", index);
            Err(several_members(members, replaced, command))
        }
    }
}

fn single_member(member: &NewMember, args: &Args) -> Result<Identity, IdentityError> {
    let list = member_list(std::slice::from_ref(member));
    InitialCluster::parse(&list, &args.initial_cluster_token)?
        .member(&member.name, &member.peer_urls.join(","))
}

fn from_flags(args: &Args) -> Result<Identity, IdentityError> {
    let default_cluster = format!("{DEFAULT_NAME}={DEFAULT_PEER_URL}");
    let cluster = InitialCluster::parse(
        args.initial_cluster.as_ref().unwrap_or(&default_cluster),
        &args.initial_cluster_token,
    )?;
    let name = MemberName::from(args.name.as_deref().unwrap_or(DEFAULT_NAME));
    let peer_urls = match args.initial_advertise_peer_urls.as_slice() {
        [] => DEFAULT_PEER_URL.to_owned(),
        urls => urls.join(","),
    };
    cluster.member(&name, &peer_urls)
}

fn several_members(
    members: &[NewMember],
    replaced: &StoredCluster,
    command: CommandLine,
) -> MemberError {
    let command = command.with("--initial-cluster", member_list(members));
    let command = match members
        .iter()
        .find(|member| Some(member.id) == replaced.own)
    {
        Some(own) => command.for_member(own),
        // Only the WAL names the owner of a directory.
        None => command
            .with("--name", "NAME")
            .with("--initial-advertise-peer-urls", "URL"),
    };
    MemberError::SeveralMembers {
        members: members.len(),
        command: command.text(),
    }
}

/// Returns the value of `--initial-cluster`.
pub(super) fn member_list(members: &[NewMember]) -> String {
    let mut pairs = Vec::new();
    for member in members {
        pairs.extend(
            member
                .peer_urls
                .iter()
                .map(|url| format!("{}={url}", member.name)),
        );
    }
    pairs.sort();
    pairs.join(",")
}

/// Returns `command` for each other member. It must fix everything that could differ in a later run.
pub(super) fn commands_for_others(
    identity: &Identity,
    data_dir: &Path,
    command: &CommandLine,
) -> Vec<String> {
    let own = identity.own();
    let mut others: Vec<_> = identity
        .cluster()
        .members()
        .iter()
        .filter(|it| it.id != own.id)
        .collect();
    others.sort_by_key(|member| &member.name);

    let command_for = |other: &NewMember| {
        let data_dir = data_dir_of(&other.name, &own.name, data_dir);
        command
            .clone()
            .with("--data-dir", data_dir.display())
            .for_member(other)
            .text()
    };
    others.into_iter().map(command_for).collect()
}

/// A directory that is named after its member, such as `m0.etcd`, suggests the same for the others.
fn data_dir_of(other: &MemberName, own: &MemberName, own_dir: &Path) -> PathBuf {
    let name = own_dir.file_name().unwrap_or_default().to_string_lossy();
    match name.strip_prefix(&own.0) {
        Some(suffix @ ("" | ".etcd")) => own_dir.with_file_name(format!("{other}{suffix}")),
        Some(_) | None => own_dir.to_owned(),
    }
}

/// The arguments of `druid`.
#[derive(Clone, Debug)]
pub(super) struct CommandLine(Vec<String>);

impl CommandLine {
    pub(super) fn of_process() -> Self {
        let arguments = std::env::args_os().skip(1);
        Self(
            arguments
                .map(|it| it.to_string_lossy().into_owned())
                .collect(),
        )
    }

    /// Sets a flag that takes a value.
    pub(super) fn with(self, flag: &str, value: impl Display) -> Self {
        let Self(mut arguments) = self.without(flag);
        arguments.extend([flag.to_owned(), value.to_string()]);
        Self(arguments)
    }

    /// Removes a flag that takes a value, in each of its spellings.
    pub(super) fn without(self, flag: &str) -> Self {
        let mut kept = Vec::new();
        let mut arguments = self.0.into_iter();
        while let Some(argument) = arguments.next() {
            let value = match argument.strip_prefix("-d") {
                Some(value) if flag == "--data-dir" => Some(value),
                Some(_) | None => argument
                    .strip_prefix(flag)
                    .filter(|it| it.is_empty() || it.starts_with('=')),
            };
            match value {
                Some("") => drop(arguments.next()),
                Some(_) => {}
                None => kept.push(argument),
            }
        }
        Self(kept)
    }

    fn for_member(self, member: &NewMember) -> Self {
        self.with("--name", &member.name)
            .with("--initial-advertise-peer-urls", member.peer_urls.join(","))
    }

    fn text(&self) -> String {
        // Quoting fails only for a NUL byte, which no argument can have.
        let quoted = shlex::try_join(self.0.iter().map(String::as_str));
        format!("druid {}", quoted.unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flag_is_replaced_in_every_spelling() {
        for spelling in [
            "--data-dir old",
            "--data-dir=old",
            "-d old",
            "-dold",
            "-d=old",
        ] {
            let typed = format!("restore {spelling} --data-directory store");
            let command = CommandLine(typed.split(' ').map(str::to_owned).collect());
            assert_eq!(
                command.with("--data-dir", "my dir").text(),
                "druid restore --data-directory store --data-dir 'my dir'"
            );
        }
    }
}
