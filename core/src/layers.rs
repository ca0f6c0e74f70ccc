//! Tests the module structure. In this crate, a layer uses only the layers before it, and shared modules use no layer. In
//! the libraries and the testbed, no directory has an import cycle.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

const LAYERS: [&str; 8] = [
    "etcd", "api", "backup", "sidecar", "upgrade", "operator", "kubectl", "rehearse",
];

/// Entry points, examples and this test may refer to every layer.
const ABOVE: [&str; 3] = ["examples", "lib", "layers"];

/// Returns how many layers a module may use: its own and those before it.
fn floor(name: &str) -> usize {
    let at = LAYERS.iter().position(|layer| *layer == name);
    at.map_or(0, |at| at + 1)
}

/// Returns the top-level modules that a source file refers to outside comments and tests.
fn used(text: &str) -> Vec<String> {
    let code = text.split("\n#[cfg(test)]\nmod tests {").next();
    let lines = code.unwrap_or_default().lines().map(str::trim);
    let code: String = lines.filter(|line| !line.starts_with("//")).collect();
    let first = |path: &str| {
        let mut words = path.split(|it: char| !it.is_alphanumeric() && it != '_');
        words.next().unwrap_or_default().to_owned()
    };
    let paths = code.split("crate::").skip(1);
    paths
        .flat_map(|path| match path.strip_prefix('{') {
            Some(several) => several.split([',', ' ']).map(first).collect(),
            None => vec![first(path)],
        })
        .collect()
}

fn sources(at: &Path, all: &mut Vec<PathBuf>) {
    let name = at.file_name().unwrap().to_string_lossy();
    if name.contains("test") {
        return;
    }
    if at.is_dir() {
        for entry in std::fs::read_dir(at).unwrap() {
            sources(&entry.unwrap().path(), all);
        }
    } else if name.ends_with(".rs") {
        all.push(at.to_owned());
    }
}

#[test]
fn no_layer_uses_one_above_it() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let (mut upwards, mut read) = (Vec::new(), 0);
    for entry in std::fs::read_dir(root.join("src")).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_stem().unwrap().to_string_lossy().into_owned();
        if ABOVE.contains(&name.as_str()) {
            continue;
        }
        let mut files = Vec::new();
        sources(&path, &mut files);
        read += files.len();
        for file in files {
            let text = std::fs::read_to_string(&file).unwrap();
            let wrong = used(&text)
                .into_iter()
                .filter(|it| floor(it) > floor(&name));
            upwards.extend(wrong.map(|it| format!("{}: crate::{it}", file.display())));
        }
    }
    assert!(read > 300, "{read}");
    assert_eq!(upwards, Vec::<String>::new());
}

#[test]
fn dependencies_are_found_in_imports_and_code() {
    let text = "use crate::etcd::Client;\n// crate::kubectl\n    crate::upgrade::decide(it)\n\n\
                #[cfg(test)]\nmod tests {\n    use crate::rehearse;\n}\n";
    assert_eq!(used(text), ["etcd", "upgrade"]);
    assert!(
        used("use crate::{\n    clock,\n    operator::jobs,\n};").contains(&"operator".to_owned())
    );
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

#[test]
fn no_directory_has_an_import_cycle() {
    let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let libraries = std::fs::read_dir(workspace.join("crates"))
        .unwrap()
        .map(|it| it.unwrap().path());
    let mut modules = 0;
    for package in
        libraries.chain(["core", "dev/scenarios", "dev/testbed"].map(|it| workspace.join(it)))
    {
        let root = package.join("src");
        let (mut files, mut uses) = (Vec::new(), BTreeMap::<_, BTreeSet<_>>::new());
        sources(&root, &mut files);
        for file in files.iter().filter(|it| !it.ends_with("examples.rs")) {
            let name = file
                .strip_prefix(&root)
                .unwrap()
                .to_str()
                .unwrap()
                .trim_end_matches(".rs");
            let module: Vec<_> = name.split('/').filter(|it| *it != "mod").collect();
            for import in imports(&module, &std::fs::read_to_string(file).unwrap()) {
                if let Some(apart) = module
                    .iter()
                    .zip(&import)
                    .position(|(one, other)| one != other)
                {
                    uses.entry(module[..=apart].join("/"))
                        .or_default()
                        .insert(import[..=apart].join("/"));
                }
            }
        }
        modules += uses.len();
        // Repeatedly remove modules that import no remaining module. Any remainder contains a cycle.
        while let Some((leaf, _)) = uses
            .iter()
            .find(|(_, used)| used.iter().all(|it| !uses.contains_key(it)))
        {
            uses.remove(&leaf.clone());
        }
        assert!(uses.is_empty(), "{}: {uses:#?}", root.display());
    }
    assert!(modules > 400, "{modules}");
}
