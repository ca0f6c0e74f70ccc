//! `cargo xtask rehearse`: runs `druid rehearse` with the etcd binaries that the upgrade path requires.

use std::path::Path;
use std::process::{Command, ExitCode};

use xtask::command::{Profile, build_druid, build_rehearsal, exec};
use xtask::{etcd, root};

/// Builds and executes druid.
///
/// To keep a new user's first build short, this uses the dev profile and only the features that a rehearsal needs. It
/// uses the full binary if that was built before or the arguments name a remote backup store.
pub(crate) fn run(args: &[String]) -> Result<ExitCode, Box<dyn std::error::Error>> {
    let mut etcd = etcd::flags()?;
    for version in missing_versions(args) {
        etcd.push(format!(
            "--etcd={version}={}",
            etcd::path(version)?.display()
        ));
    }
    let built_before = root().join("target/debug/druid").exists();
    let druid = if built_before || names_remote_store(args) {
        build_druid(Profile::Dev)?
    } else {
        build_rehearsal()?
    };
    let mut druid = Command::new(druid);
    druid.arg("rehearse").args(etcd).args(args);
    if !has_report(args) {
        druid.arg("--report").arg(root().join("target/rehearsal"));
    }
    Ok(exec(druid)?)
}

/// The numbers of a minor version or a patch version.
type Numbers = Vec<u16>;

const OLDEST_MINOR: [u16; 2] = [3, 4];
const ANY_LATER_MINOR: [u16; 2] = [3, u16::MAX];

/// The later etcd versions that the rehearsal can need, and for which the arguments name no binary.
fn missing_versions(args: &[String]) -> Vec<&'static str> {
    let Some([lowest, highest]) = version_range(args) else {
        return Vec::new();
    };
    let is_in_range = |version: &str| {
        // A minor version as the upper end includes its patches.
        parse_numbers(version)
            .is_some_and(|it| lowest <= it && (it <= highest || it.starts_with(&highest)))
    };
    etcd::on_demand_versions()
        .into_iter()
        .filter(|version| is_in_range(version) && !is_given(args, version))
        .collect()
}

/// Follows the defaults of `druid rehearse`. Returns `None` if the workspace's two binaries suffice, or if druid will
/// reject a version.
fn version_range(args: &[String]) -> Option<[Numbers; 2]> {
    let has_store = values(args, "--from-store").next().is_some();
    let mut ends = match (values(args, "--from").next(), values(args, "--to").next()) {
        (Some(from), Some(to)) => [parse_numbers(from)?, parse_numbers(to)?],
        (None, Some(to)) => [OLDEST_MINOR.to_vec(), parse_numbers(to)?],
        (Some(from), None) => {
            let from = parse_numbers(from)?;
            let next_minor = vec![*from.first()?, from.get(1)?.checked_add(1)?];
            [from, next_minor]
        }
        // Only the restore shows the version of a backup.
        (None, None) if has_store => [OLDEST_MINOR.to_vec(), ANY_LATER_MINOR.to_vec()],
        (None, None) => return None,
    };
    ends.sort();
    Some(ends)
}

fn parse_numbers(version: &str) -> Option<Numbers> {
    let parts = version.trim_start_matches('v').split('.');
    parts.map(|it| it.parse().ok()).collect()
}

/// Returns whether `--etcd` or `--etcd-dir` has this version, or `--etcd` has a binary for its minor version.
fn is_given(args: &[String], version: &str) -> bool {
    let is_named = values(args, "--etcd")
        .filter_map(|value| Some(value.split_once('=')?.0))
        .any(|named| version == named || version.starts_with(&format!("{named}.")));
    let file = format!("etcd-{version}");
    is_named || values(args, "--etcd-dir").any(|dir| Path::new(dir).join(&file).exists())
}

/// The values of `--flag value` and `--flag=value`.
fn values<'a>(args: &'a [String], flag: &'a str) -> impl Iterator<Item = &'a str> {
    args.iter()
        .enumerate()
        .filter_map(move |(at, arg)| match arg.strip_prefix(flag)? {
            "" => args.get(at + 1).map(String::as_str),
            rest => rest.strip_prefix('='),
        })
}

fn has_report(args: &[String]) -> bool {
    values(args, "--report").next().is_some()
}

/// Detects arguments such as `--from-store s3://bucket/prefix`. Every build can read local stores.
fn names_remote_store(args: &[String]) -> bool {
    args.iter()
        .any(|arg| arg.contains("://") && !arg.contains("file://"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_versions_on_the_path_are_fetched_unless_they_are_given() {
        for (args, expected) in [
            ("--members 1", ""),
            ("--to 3.7.2", "3.5.34 3.6.15 3.7.2"),
            ("--from=3.6.15 --to=3.7.2", "3.6.15 3.7.2"),
            ("--to 3.6.15 --etcd 3.6.15=/etcd", "3.5.34"),
            ("--to 3.5.27", ""),
            ("--to 3.6", "3.5.34 3.6.15"),
            ("--to 3.6 --etcd 3.6=/etcd", "3.5.34"),
            ("--from 3.6", "3.6.15 3.7.2"),
            ("--from 3.x", ""),
            ("--from-store /backups", "3.5.34 3.6.15 3.7.2"),
            ("--from-store /backups --to 3.5", "3.5.34"),
        ] {
            let args: Vec<_> = args.split(' ').map(str::to_owned).collect();
            assert_eq!(missing_versions(&args).join(" "), expected, "{args:?}");
        }
    }

    #[test]
    fn a_remote_store_takes_all_of_druid() {
        for (args, expected) in [
            (&["--members=1"][..], false),
            (&["--from-store", "/backups/main"], false),
            (&["--from-store=file:///backups/main"], false),
            (&["--from-store", "s3://bucket/main"], true),
            (&["--from-store=gs://bucket"], true),
        ] {
            let args: Vec<String> = args.iter().map(|&arg| arg.to_owned()).collect();
            assert_eq!(names_remote_store(&args), expected, "{args:?}");
        }
    }

    #[test]
    fn report_path_is_configurable() {
        for (args, expected) in [
            (&["--members", "5"][..], false),
            (&["--report", "x"], true),
            (&["--seed=1", "--report=x"], true),
        ] {
            let args: Vec<String> = args.iter().map(|&arg| arg.to_owned()).collect();
            assert_eq!(has_report(&args), expected, "{args:?}");
        }
    }
}
