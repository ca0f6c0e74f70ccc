//! `cargo xtask order`: which functions an idle sidecar and the operator have called, for the linker.
#![expect(clippy::print_stdout, reason = "what a developer command says")]

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::process::{Command, ExitCode, Stdio};
use std::time::{Duration, Instant};

use super::backup::{BenchError, Etcd, free_port, sidecar};
use super::process::Process;
use xtask::command::{Profile, build_druid};
use xtask::{etcd, root};

const LIST: &str = "druid/functions.txt";
/// For a sidecar that is a hundred times slower than otherwise to have done everything once.
const WORK: Duration = Duration::from_mins(2);

/// Writes the list: the functions of a sidecar first, as there is one for each member, then those of the operator.
pub(crate) fn run() -> Result<ExitCode, Box<dyn std::error::Error>> {
    let druid = build_druid(Profile::Release)?;
    let dir = tempfile::Builder::new().prefix("druid-order-").tempdir()?;
    let profile = dir.path().join("callgrind.out");
    let called = || -> Result<_, Box<dyn std::error::Error>> {
        let names = functions(&fs::read_to_string(&profile)?, &druid);
        fs::remove_file(&profile)?;
        if names.is_empty() {
            let line = "valgrind".to_owned();
            return Err(BenchError::Failed { line }.into());
        }
        Ok(names)
    };
    exercise_sidecar(callgrind(&druid, &profile), dir.path())?;
    let sidecar = called()?;
    super::operator::exercise(&druid, callgrind(&druid, &profile))?;
    let operator = called()?;
    let names: Vec<_> = sidecar
        .iter()
        .chain(operator.difference(&sidecar))
        .cloned()
        .collect();
    let list = root().join(LIST);
    fs::write(&list, names.join("\n") + "\n")?;
    println!("{} functions: {}", names.len(), list.display());
    Ok(ExitCode::SUCCESS)
}

fn callgrind(druid: &Path, profile: &Path) -> Command {
    let mut command = Command::new("valgrind");
    command
        .args(["--tool=callgrind", "--demangle=no"])
        .arg(format!("--callgrind-out-file={}", profile.display()))
        .arg(druid);
    // It begins itself anew without this, and valgrind would lose it.
    command.env("GLIBC_TUNABLES", "glibc.malloc.arena_max=1");
    command
}

/// Leads the sidecar through a start, a full snapshot, deltas and its paths.
fn exercise_sidecar(mut command: Command, dir: &Path) -> Result<(), Box<dyn std::error::Error>> {
    let [_, (_, program)] = etcd::of_the_graph()?;
    let etcd = Etcd::start(&program, &dir.join("etcd"))?;
    let port = free_port()?;
    sidecar(&mut command, dir, &etcd, port);
    let mut server = Process::start(command.stdout(Stdio::null()).stderr(Stdio::null()))?;
    let began = Instant::now();
    while began.elapsed() < WORK {
        for path in [
            "healthz",
            "metrics",
            "snapshot/latest",
            "initialization/status",
        ] {
            // What it answers does not matter.
            drop(super::get(port, path));
        }
        std::thread::sleep(Duration::from_secs(10));
    }
    server.terminate()?;
    Ok(())
}

/// The functions of a program in a profile of callgrind, sorted, so that two lists can be compared. A name
/// is there once, with its number; afterwards the number stands for it
/// (<https://valgrind.org/docs/manual/cl-format.html>).
fn functions(profile: &str, program: &Path) -> BTreeSet<String> {
    let mut objects = BTreeMap::new();
    let mut object = String::new();
    let mut called = None;
    let mut names = BTreeSet::new();
    for line in profile.lines() {
        let Some((key, value)) = line.split_once('=') else {
            continue;
        };
        match key {
            "ob" => object = whole(value, &mut objects),
            "cob" => called = Some(whole(value, &mut objects)),
            "fn" | "cfn" => {
                let of = if key == "cfn" { called.take() } else { None };
                let ours = Path::new(of.as_ref().unwrap_or(&object)) == program;
                let name = value.split_once(") ").map(|(_, name)| name);
                // A recursion is a function of its own to callgrind.
                let name = name.and_then(|it| it.split('\'').next());
                names.extend(name.filter(|it| ours && is_symbol(it)).map(str::to_owned));
            }
            _ => {}
        }
    }
    names
}

/// Where callgrind knows no name, it gives the address, or says so in brackets.
fn is_symbol(name: &str) -> bool {
    !name.starts_with(|it: char| it.is_ascii_digit() || it == '(')
}

/// A name that may be shortened to its number.
fn whole(value: &str, known: &mut BTreeMap<String, String>) -> String {
    match value.split_once(") ") {
        Some((number, name)) => {
            known.insert(format!("{number})"), name.to_owned());
            name.to_owned()
        }
        None => known.get(value).cloned().unwrap_or_default(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn functions_of_the_program_are_named_once_and_sorted() {
        let profile = "ob=(1) /bin/druid\nfl=(1) ???\nfn=(1) main\n1 2\ncob=(2) /lib/libc.so\n\
                       cfn=(2) malloc\ncalls=1 0\n1 1\ncfn=(3) inner'2\ncalls=1 0\n1 1\n\
                       cfn=(7) 0x40\ncfn=(8) (below main)\nob=(2)\nfn=(4) free\ncob=(1)\ncfn=(5) called\ncalls=1 0\n1 1\n\
                       ob=(1)\nfn=(3)\n1 1\nfn=(6) inner\n1 1\n";
        let names = Vec::from_iter(functions(profile, Path::new("/bin/druid")));
        assert_eq!(names, ["called", "inner", "main"]);
        assert!(functions(profile, Path::new("/bin/other")).is_empty());
    }
}
