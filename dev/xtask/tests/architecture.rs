//! Checks the rules of ARCHITECTURE.md that the compiler does not enforce.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use xtask::command::{cargo, output};
use xtask::root;

const PURE_CRATES: [&str; 8] = [
    "druid-util",
    "druid-upgrade",
    "druid-etcd-format",
    "druid-api",
    "druid-backup-core",
    "druid-sidecar-core",
    "druid-operator-core",
    "druid-objects",
];

/// The libraries through which druid uses sockets, processes, temporary files, randomness and logs.
const IO_LIBRARIES: [&str; 8] = [
    "tokio", "hyper", "kube", "nix", "rustix", "tempfile", "rand", "tracing",
];

/// Test modules may import anything.
const TEST_MODULES: [&str; 4] = ["tests", "model", "simulation", "examples"];

#[test]
fn pure_crates_depend_on_no_io_library() {
    let mut tree = cargo(["tree", "--locked", "--edges=normal", "--prefix=none"]);
    tree.args(PURE_CRATES.map(|name| format!("--package={name}")));
    let tree = output(&mut tree).unwrap();

    let dependencies: BTreeSet<_> = tree
        .lines()
        .filter_map(|line| line.split(' ').next())
        .collect();
    assert!(dependencies.contains("serde"), "{tree}");
    for library in IO_LIBRARIES {
        assert!(!dependencies.contains(library), "{library}");
    }
}

#[test]
fn the_simulated_clock_is_not_in_the_released_binary() {
    let features = |selection| {
        let mut tree = cargo(["tree", "--locked", "--edges=normal", "--format={f}"]);
        output(tree.arg(selection)).unwrap()
    };
    assert!(features("--workspace").contains("simulated-clock"));
    assert!(!features("--package=druid").contains("simulated-clock"));
}

/// Collects the source files under `path`, except those of test modules.
fn sources(path: &Path, all: &mut Vec<PathBuf>) {
    let module = path.file_stem().unwrap().to_str().unwrap();
    if TEST_MODULES.contains(&module) || module.ends_with("_tests") {
        return;
    }
    if path.is_dir() {
        for entry in fs::read_dir(path).unwrap() {
            sources(&entry.unwrap().path(), all);
        }
    } else if path.extension().is_some_and(|extension| extension == "rs") {
        all.push(path.to_owned());
    }
}

/// The compiler limits a function to its arguments. This test keeps clients and the state writer out of the arguments.
#[test]
fn the_phases_of_a_reconcile_get_no_access_that_they_must_not_have() {
    let without_io = [
        "async fn",
        "Apis",
        "Context",
        "Client",
        "StateWriter",
        "StateStore",
    ];
    let without_records = ["StateWriter", "StateStore", "write_status"];

    for (phase, forbidden) in [
        ("plan", &without_io[..]),
        ("report", &without_io),
        ("observe", &without_records),
        ("act", &without_records),
    ] {
        let mut files = Vec::new();
        sources(
            &root().join("crates/operator/src/etcds").join(phase),
            &mut files,
        );
        assert!(!files.is_empty(), "{phase}");

        for file in files {
            let text = fs::read_to_string(&file).unwrap();
            for name in forbidden {
                assert!(!text.contains(name), "{}: {name}", file.display());
            }
        }
    }
}

/// Returns the paths that a file imports through `crate` or `super`.
fn imports<'a>(module: &[&'a str], text: &'a str) -> Vec<Vec<&'a str>> {
    let statements = text
        .split("\nuse ")
        .skip(1)
        .filter_map(|it| it.split(';').next());
    let mut all = Vec::new();
    for statement in statements.filter(|it| it.starts_with("crate") || it.starts_with("super")) {
        let (prefix, list) = statement.split_once("::{").unwrap_or((statement, ""));
        for item in list.split([',', '}']) {
            let mut path = module.to_vec();
            for name in prefix.split("::").chain(item.trim().split("::")) {
                match name {
                    "crate" => path.clear(),
                    "super" => drop(path.pop()),
                    name => path.push(name),
                }
            }
            all.push(path);
        }
    }
    all
}

/// Maps each module of a package to the sibling modules that it or its submodules import.
fn sibling_imports(package: &Path) -> BTreeMap<String, BTreeSet<String>> {
    let source_root = package.join("src");
    let mut files = Vec::new();
    sources(&source_root, &mut files);

    let mut siblings = BTreeMap::<_, BTreeSet<_>>::new();
    for file in files {
        let name = file.strip_prefix(&source_root).unwrap().with_extension("");
        let module: Vec<_> = name.to_str().unwrap().split('/').collect();
        let text = fs::read_to_string(&file).unwrap();
        for import in imports(&module, &text) {
            let mut segments = module.iter().zip(&import);
            if let Some(depth) = segments.position(|(own, imported)| own != imported) {
                let imported = siblings.entry(module[..=depth].join("/")).or_default();
                imported.insert(import[..=depth].join("/"));
            }
        }
    }
    siblings
}

#[test]
fn no_directory_has_an_import_cycle() {
    let libraries = fs::read_dir(root().join("crates")).unwrap();
    let libraries = libraries.map(|entry| entry.unwrap().path());
    let tooling = ["dev/scenarios", "dev/testbed"].map(|package| root().join(package));

    let mut modules = 0;
    for package in libraries.chain(tooling) {
        let mut remaining = sibling_imports(&package);
        modules += remaining.len();

        // Repeatedly remove modules that import no remaining module. Any remainder contains a cycle.
        while let Some((leaf, _)) = remaining
            .iter()
            .find(|(_, imported)| imported.iter().all(|name| !remaining.contains_key(name)))
        {
            remaining.remove(&leaf.clone());
        }
        assert!(
            remaining.is_empty(),
            "{}: {remaining:#?}",
            package.display()
        );
    }
    assert!(modules > 400, "{modules}");
}
