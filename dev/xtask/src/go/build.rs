//! Runs `go build`.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use sha2::{Digest as _, Sha256};

use crate::cache::{Cache, file};

use super::error::GoError;
use super::progress::Progress;
use super::{Module, Programs};

/// Compile time matters more than run time here, so debug information and inlining are disabled.
const COMPILER_FLAGS: &str = "-gcflags=all=-dwarf=false -l";

/// Trades memory for less garbage collection in the compiler and linker.
const MEMORY: [(&str, &str); 2] = [("GOGC", "400"), ("GOMEMLIMIT", "2GiB")];

/// The sources and flags of a build.
#[derive(Debug)]
pub(super) struct Recipe {
    source: PathBuf,
    flags: Vec<String>,
}

impl Recipe {
    pub(super) fn new(module: &Module, source: &Path) -> Self {
        let flags = [
            "-trimpath",
            "-buildvcs=false",
            COMPILER_FLAGS,
            &format!("-tags={}", module.tags),
            "-ldflags=-s -w",
        ];
        Self {
            source: source.to_owned(),
            flags: flags.map(str::to_owned).into(),
        }
    }

    /// Returns a cache key that covers the sources, the flags and the Go version.
    pub(super) fn key(&self, go: &str) -> Result<String, GoError> {
        let mut hash = Sha256::new();
        let mut add = |bytes: &[u8]| {
            hash.update(bytes.len().to_le_bytes());
            hash.update(bytes);
        };
        add(go.as_bytes());
        self.flags.iter().for_each(|it| add(it.as_bytes()));
        for path in sources(&self.source)? {
            add(path
                .strip_prefix(&self.source)
                .unwrap_or(&path)
                .as_os_str()
                .as_encoded_bytes());
            add(&std::fs::read(&path).map_err(file(&path))?);
        }
        let hash = hash.finalize();
        Ok(crate::hex(&hash.as_slice()[..8]))
    }

    fn go(&self, arguments: &[&str]) -> Command {
        let mut go = Command::new("go");
        go.args(arguments)
            .args(&self.flags)
            .current_dir(&self.source)
            .env("CGO_ENABLED", "0")
            .env("GOWORK", "off")
            .envs(MEMORY)
            // The CPU limit is meant for the binaries under test, not for the compiler.
            .env_remove("GOMAXPROCS")
            .stdin(Stdio::null());
        go
    }
}

/// Lists the source files of a module whose packages are one directory deep.
fn sources(module: &Path) -> Result<Vec<PathBuf>, GoError> {
    let mut found = Vec::new();
    let mut directories = vec![module.to_owned()];
    while let Some(directory) = directories.pop() {
        for entry in std::fs::read_dir(&directory).map_err(file(&directory))? {
            let path = entry.map_err(file(&directory))?.path();
            let end = path.extension().and_then(|it| it.to_str());
            if path.is_dir() && directory == module {
                directories.push(path);
            } else if matches!(end, Some("go" | "mod" | "sum")) {
                found.push(path);
            }
        }
    }
    found.sort();
    Ok(found)
}

/// Builds binaries in a staging directory and moves them into place, so that no partial binary is cached.
pub(super) fn build(
    recipe: &Recipe,
    missing: &[&Programs],
    cache: &Cache,
    dir: &Path,
) -> Result<(), GoError> {
    let what: Vec<_> = missing.iter().map(|it| it.what).collect();
    let what = what.join(", ");
    eprintln!("building {what} from source; the first build takes a few minutes");
    let packages = missing.iter().flat_map(|it| it.packages).copied();
    let packages: Vec<_> = packages.collect();
    let fresh = cache.unfinished()?;
    compile(recipe, &packages, fresh.path(), &what)?;
    std::fs::create_dir_all(dir).map_err(file(dir))?;
    for programs in missing {
        for name in programs.programs() {
            let path = dir.join(name);
            std::fs::rename(fresh.path().join(name), &path).map_err(file(&path))?;
        }
    }
    Ok(())
}

fn compile(recipe: &Recipe, packages: &[&str], to: &Path, what: &str) -> Result<(), GoError> {
    let mut progress = Progress::of(count(recipe, packages)?);
    let mut build = recipe.go(&["build", "-v"]);
    // The trailing slash makes Go treat the path as a directory.
    build.arg("-o").arg(to.join("")).args(packages);
    let mut build = build.stderr(Stdio::piped()).spawn().map_err(GoError::Run)?;
    if let Some(output) = build.stderr.take() {
        progress.follow(output);
    }
    if build.wait().map_err(GoError::Run)?.success() {
        return Ok(());
    }
    let output = progress.other_output();
    Err(GoError::Build {
        what: what.to_owned(),
        remedy: remedy(&output),
        output,
    })
}

/// Counts the packages to compile. This downloads their modules.
fn count(recipe: &Recipe, packages: &[&str]) -> Result<usize, GoError> {
    let mut list = recipe.go(&["list", "-deps"]);
    let output = list.args(packages).stderr(Stdio::inherit()).output();
    let output = output.map_err(GoError::Run)?;
    Ok(String::from_utf8_lossy(&output.stdout).lines().count())
}

/// Chooses a remedy from Go's output.
fn remedy(output: &str) -> &'static str {
    const NETWORK: [&str; 5] = [
        "dial tcp",
        "proxyconnect",
        "i/o timeout",
        "no such host",
        "module lookup disabled",
    ];
    if output.contains("no space left on device") {
        "free a few GB in `go env GOCACHE GOMODCACHE` and TMPDIR, or move these directories"
    } else if NETWORK.iter().any(|it| output.contains(it)) {
        "check network access to `go env GOPROXY`"
    } else {
        "run the command again; compiled packages are cached"
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    const MODULE: Module = Module {
        name: "test",
        directory: "",
        tags: "one",
    };

    /// Creates a module without dependencies whose `main` has the given body.
    fn module(word: &str) -> tempfile::TempDir {
        let directory = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| fs::write(directory.path().join(name), text).unwrap();
        fs::create_dir(directory.path().join("say")).unwrap();
        write("go.mod", "module example.org/test\n\ngo 1.24.0\n");
        write(
            "say/main.go",
            &format!("package main\n\nfunc main() {{ {word} }}\n"),
        );
        directory
    }

    fn key(source: &Path, module: &Module, go: &str) -> String {
        Recipe::new(module, source).key(go).unwrap()
    }

    #[test]
    fn any_change_of_a_source_a_flag_or_the_compiler_is_another_key() {
        let (one, other) = (module("println(1)"), module("println(2)"));
        let first = key(one.path(), &MODULE, "go1.26.8");
        assert_eq!(first.len(), 16);
        assert_eq!(first, key(module("println(1)").path(), &MODULE, "go1.26.8"));
        assert_ne!(first, key(other.path(), &MODULE, "go1.26.8"));
        assert_ne!(first, key(one.path(), &MODULE, "go1.26.9"));
        let tags = Module {
            tags: "two",
            ..MODULE
        };
        assert_ne!(first, key(one.path(), &tags, "go1.26.8"));
        fs::write(one.path().join("go.sum"), "").unwrap();
        assert_ne!(first, key(one.path(), &MODULE, "go1.26.8"));
    }

    #[test]
    fn failed_build_leaves_no_binaries() {
        let programs = Programs {
            what: "a test",
            packages: &["./say"],
        };
        let directory = tempfile::tempdir().unwrap();
        let cache = Cache::in_directory(directory.path());
        let dir = cache.directory("test", "key");
        let source = module("no Go");
        let recipe = Recipe::new(&MODULE, source.path());
        let error = build(&recipe, &[&programs], &cache, &dir).unwrap_err();
        assert!(error.to_string().contains("say/main.go:3"), "{error}");
        assert!(!dir.exists());

        let source = module("println(7)");
        let recipe = Recipe::new(&MODULE, source.path());
        build(&recipe, &[&programs], &cache, &dir).unwrap();
        let output = Command::new(dir.join("say")).output().unwrap();
        assert_eq!(output.stderr, b"7\n");
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    }

    #[test]
    fn remedy_depends_on_the_go_output() {
        assert!(remedy("write /x: no space left on device").contains("GOCACHE"));
        assert!(remedy("Get \"https://x\": dial tcp: refused").contains("GOPROXY"));
        assert!(remedy("a.go:1:1: undefined: x").contains("again"));
    }
}
