//! Generates the catalog of settings by probing etcd's binaries. `--help` is only a source of names, because it omits
//! some flags, still lists removed ones, and shows no types.
//!
//! No probe lets etcd open a socket: it prints its version, rejects a setting, or fails on its data directory.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use druid_upgrade::etcd::version::MINORS;
use druid_upgrade::settings::catalog::Type;
use serde_json::{Map, Value, json};

/// One binary for each of [`MINORS`].
pub(super) const VERSIONS: [&str; 4] = ["3.4.34", "3.5.34", "3.6.15", "3.7.2"];

/// etcd exits when it lists this data directory, after it has read all settings.
pub(super) const NO_DATA_DIR: &str = "/dev/null";

/// The flags that neither the help nor a key of any version reveals.
const HIDDEN_FLAGS: [&str; 17] = [
    "cluster-active-size",
    "cluster-remove-delay",
    "cluster-sync-interval",
    "config",
    "config-file",
    "force",
    "max-result-buffer",
    "max-retry-attempts",
    "peer-election-timeout",
    "peer-heartbeat-interval",
    "retry-interval",
    "snapshot",
    "test.coverprofile",
    "test.outputdir",
    "v",
    "version",
    "vv",
];

type Column = BTreeMap<String, Type>;

/// Returns whether etcd succeeded, and its output.
pub(super) fn run(command: &mut Command) -> (bool, String) {
    let output = command.output().unwrap();
    let text = [output.stdout, output.stderr].concat();
    (
        output.status.success(),
        String::from_utf8_lossy(&text).into(),
    )
}

pub(super) fn run_with_file(binary: &Path, mut keys: Map<String, Value>) -> String {
    keys.entry("data-dir").or_insert(NO_DATA_DIR.into());
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, Value::Object(keys).to_string()).unwrap();
    run(Command::new(binary).arg("--config-file").arg(file.path())).1
}

/// Wraps keys into the sections of a path such as `a.b`.
pub(super) fn nested(path: &str, keys: Map<String, Value>) -> Map<String, Value> {
    let sections = path.rsplit('.').filter(|section| !section.is_empty());
    sections.fold(keys, |inner, section| {
        Map::from_iter([(section.to_owned(), Value::Object(inner))])
    })
}

fn leading_name(text: &str) -> &str {
    let is_part = |it: char| it.is_ascii_lowercase() || it.is_ascii_digit() || it == '-';
    &text[..text.find(|it| !is_part(it)).unwrap_or(text.len())]
}

/// Returns the names in the JSON tags of all Go structs in a binary.
fn json_tags(binary: &Path) -> BTreeSet<String> {
    let bytes = std::fs::read(binary).unwrap();
    let text = String::from_utf8_lossy(&bytes);

    let tags = text.split("json:\"").skip(1).filter_map(|rest| {
        let name = leading_name(rest);
        rest[name.len()..].starts_with(['"', ',']).then_some(name)
    });
    tags.filter(|name| name.len() > 1)
        .map(str::to_owned)
        .collect()
}

/// etcd names one key with a wrong type per run, together with its Go type.
fn keys(binary: &Path, section: &str, tags: &BTreeSet<String>) -> Column {
    let mut candidates = tags.clone();
    let mut found = Column::new();

    // An empty list is wrong for all types but a list.
    for probe in [json!([]), json!({})] {
        loop {
            let all = candidates.iter().map(|key| (key.clone(), probe.clone()));
            let output = run_with_file(binary, nested(section, all.collect()));
            let Some((key, key_type)) = rejected_key(&output) else {
                break;
            };
            assert!(candidates.remove(&key), "{output}");

            let path = format!("{section}.{key}")
                .trim_start_matches('.')
                .to_owned();
            if key_type == Type::Section {
                found.extend(keys(binary, &path, tags));
            }
            found.insert(path, key_type);
        }
    }
    found
}

fn rejected_key(output: &str) -> Option<(String, Type)> {
    let (_, rest) = output.split_once("into Go struct field ")?;
    let (field, rest) = rest.split_once(" of type ")?;
    let go_type = rest.split(['"', ' ', '\n']).next()?.trim_end_matches('.');

    let key_type = match go_type {
        "bool" => Type::Bool,
        "int" | "int64" => Type::Int,
        "uint" | "uint64" => Type::Uint,
        "uint32" => Type::Uint32,
        "time.Duration" => Type::Duration,
        "string" | "config.V2DeprecationEnum" => Type::Text,
        list if list.starts_with("[]") => Type::List,
        _ => Type::Section,
    };
    Some((field.rsplit('.').next()?.to_lowercase(), key_type))
}

fn flag_type(binary: &Path, name: &str) -> Option<Type> {
    let probe =
        |value: &str| run(Command::new(binary).args(["--version", &format!("--{name}{value}")]));
    let accepts = |value: &str| probe(value).0;

    let (is_switch, output) = probe("");
    if output.contains("flag provided but not defined") {
        return None;
    }
    Some(match (is_switch, accepts("=x")) {
        (true, true) => Type::Obsolete,
        (true, false) => Type::Bool,
        (false, false) if accepts("=1s") => Type::Duration,
        (false, false) if accepts("=-1") => Type::Int,
        (false, false) if accepts("=4294967296") => Type::Uint,
        (false, false) if accepts("=1") => Type::Uint32,
        (false, _) => Type::Text,
    })
}

fn help(binary: &Path) -> String {
    run(Command::new(binary).arg("--help")).1
}

fn flags_in(help: &str) -> impl Iterator<Item = String> {
    let lines = help.lines().map(str::trim_start);
    lines.filter_map(|line| Some(leading_name(line.strip_prefix("--")?).to_owned()))
}

fn gates_in(help: &str) -> Column {
    let gates = help
        .lines()
        .filter_map(|line| line.trim().split_once("=true|false"));
    gates
        .map(|(gate, _)| (gate.to_owned(), Type::Bool))
        .collect()
}

fn for_each_binary(binaries: &[PathBuf], probe: impl Fn(&Path) -> Column + Sync) -> Vec<Column> {
    std::thread::scope(|scope| {
        let threads = binaries.iter().map(|binary| scope.spawn(|| probe(binary)));
        let threads: Vec<_> = threads.collect();
        threads.into_iter().map(|it| it.join().unwrap()).collect()
    })
}

fn write_row<'a>(table: &mut String, kind: &str, name: &str, cells: impl Iterator<Item = &'a str>) {
    let mut row = format!("{kind:4} {name:56}");
    cells.for_each(|cell| write!(row, " {cell:8}").unwrap());
    writeln!(table, "{}", row.trim_end()).unwrap();
}

fn generate(versions: [&str; 4]) -> String {
    let binaries = versions.map(|version| testbed::etcd::path(version).unwrap());
    let keys = for_each_binary(&binaries, |binary| keys(binary, "", &json_tags(binary)));
    let gates = for_each_binary(&binaries, |binary| gates_in(&help(binary)));

    let mut names: BTreeSet<String> = HIDDEN_FLAGS.map(str::to_owned).into();
    names.extend(
        keys.iter()
            .flat_map(Column::keys)
            .filter(|it| !it.contains('.'))
            .cloned(),
    );
    for binary in &binaries {
        names.extend(flags_in(&help(binary)));
    }
    let flags = for_each_binary(&binaries, |binary| {
        let typed = |name: &String| Some((name.clone(), flag_type(binary, name)?));
        names.iter().filter_map(typed).collect()
    });

    let mut table = String::new();
    let minors: Vec<_> = MINORS.iter().map(ToString::to_string).collect();
    write_row(&mut table, "#", "", minors.iter().map(String::as_str));
    for (kind, columns) in [("flag", flags), ("key", keys), ("gate", gates)] {
        for name in columns
            .iter()
            .flat_map(Column::keys)
            .collect::<BTreeSet<_>>()
        {
            let cells = columns
                .iter()
                .map(|it| it.get(name).map_or("-", |it| it.as_str()));
            write_row(&mut table, kind, name, cells);
        }
    }
    table
}

fn assert_catalog(versions: [&str; 4]) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../upgrade/src/settings/catalog.txt");
    expect_test::expect_file![path].assert_eq(&generate(versions));
}

#[test]
#[ignore = "long: runs each etcd version several hundred times"]
fn catalog_matches_the_etcd_binaries() {
    assert_catalog(VERSIONS);
}

#[test]
#[ignore = "slow: builds the latest patches of etcd, which may have added a setting"]
fn catalog_matches_the_latest_patches() {
    let [v3_5, v3_6, v3_7] = testbed::etcd::LATEST_PATCHES;
    assert_catalog([VERSIONS[0], v3_5, v3_6, v3_7]);
}
