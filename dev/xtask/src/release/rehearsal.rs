//! Rehearses upgrades and rollbacks with the binaries that the images of a release contain.

use std::path::{Path, PathBuf};
use std::process::Command;

use xtask::command::succeed;

use super::Result;

/// Upgrades from each etcd version to the next one and rolls back, so every binary runs. `etcds` is in ascending order.
pub(super) fn run(druid: &Path, etcds: &[(&str, PathBuf)]) -> Result<()> {
    for mut rehearsal in commands(druid, etcds) {
        succeed(&mut rehearsal)?;
    }
    Ok(())
}

fn commands(druid: &Path, etcds: &[(&str, PathBuf)]) -> Vec<Command> {
    let steps = etcds.iter().zip(etcds.iter().skip(1));
    steps.map(|(from, to)| command(druid, from, to)).collect()
}

fn command(druid: &Path, from: &(&str, PathBuf), to: &(&str, PathBuf)) -> Command {
    let mut rehearsal = Command::new(druid);
    rehearsal.args(["rehearse", "--from", from.0, "--to", to.0]);
    // --etcd takes precedence over the PATH and over the copies in druid-etcd.
    for (version, binary) in [from, to] {
        rehearsal.arg(format!("--etcd={version}={}", binary.display()));
    }
    rehearsal
}

#[cfg(test)]
mod tests {
    use xtask::command::line;

    use super::*;

    #[test]
    fn every_binary_is_rehearsed_and_a_failure_stops_the_release() {
        let etcds = [("3.4.34", "/a"), ("3.5.27", "/b"), ("3.5.37", "/c")];
        let etcds = etcds.map(|(version, path)| (version, PathBuf::from(path)));

        let lines: Vec<_> = commands(Path::new("druid"), &etcds)
            .iter()
            .map(line)
            .collect();
        assert_eq!(
            lines,
            [
                "druid rehearse --from 3.4.34 --to 3.5.27 --etcd=3.4.34=/a --etcd=3.5.27=/b",
                "druid rehearse --from 3.5.27 --to 3.5.37 --etcd=3.5.27=/b --etcd=3.5.37=/c",
            ]
        );
        assert!(run(Path::new("false"), &etcds).is_err());
    }
}
