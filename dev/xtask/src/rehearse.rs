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

/// The later etcd versions between `--from` and `--to` for which the arguments name no binary.
fn missing_versions(args: &[String]) -> Vec<&'static str> {
    let from = values(args, "--from").next().unwrap_or("3.4.34");
    let to = values(args, "--to").next().unwrap_or("3.5.27");
    let mut versions = etcd::later_versions(from, to);
    versions.retain(|version| {
        let (prefix, file) = (format!("{version}="), format!("etcd-{version}"));
        !values(args, "--etcd").any(|it| it.starts_with(&prefix))
            && !values(args, "--etcd-dir").any(|it| Path::new(it).join(&file).exists())
    });
    versions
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
