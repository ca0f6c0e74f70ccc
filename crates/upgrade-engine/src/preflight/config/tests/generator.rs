//! Generates a member's settings from a seed, as an input of `--config` and as the arguments of a process.

use druid_upgrade::etcd::version::{MINORS, Minor};
use druid_upgrade::settings::Origin;
use druid_upgrade::settings::catalog::{self, Type};
use druid_upgrade::settings::spelling::stable_name;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::json;

pub(super) const DATA_DIR: &str = "data";

/// Whether etcd starts with these depends on the host, or they make it ignore all others.
const EXCLUDED: [&str; 6] = [
    "-file",
    "-dir",
    "mlock",
    "cacert",
    "discovery-cert",
    "discovery-key",
];

/// The settings of one case often share one of these parts, because most rules concern related settings.
const THEMES: [&str; 9] = [
    "log",
    "discovery",
    "tls|cipher|self-signed",
    "lease|gates",
    "compaction",
    "urls|cors|proxy",
    "heartbeat|election",
    "v2",
    "tracing",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Format {
    File,
    Manifest,
    Unit,
    Environment,
    Arguments,
}

#[derive(Clone, Debug)]
pub(super) struct Case {
    pub(super) from: Minor,
    pub(super) to: Minor,
    pub(super) format: Format,
    /// The paths of keys, with their values in YAML.
    keys: Vec<(String, String)>,
    pub(super) arguments: Vec<String>,
    pub(super) variables: Vec<(String, String)>,
}

impl Case {
    pub(super) fn new(seed: u64) -> Self {
        use Format::{Arguments, Environment, File, Manifest, Unit};
        let rng = &mut StdRng::seed_from_u64(seed);

        let from = rng.random_range(0..MINORS.len());
        let to = rng.random_range(from.saturating_sub(1)..MINORS.len().min(from + 2));
        let formats = [File, File, File, Manifest, Unit, Environment, Arguments];
        let mut case = Self {
            from: MINORS[from],
            to: MINORS[to],
            format: pick(rng, &formats),
            keys: Vec::new(),
            arguments: Vec::new(),
            variables: Vec::new(),
        };

        let origin = case.origin(rng);
        case.add(rng, origin, "data-dir", DATA_DIR);
        if (from, to) == (1, 0) && rng.random_bool(0.9) {
            case.add(rng, origin, "next-cluster-version-compatible", "true");
        }

        let theme = if rng.random_bool(0.4) {
            pick(rng, &THEMES)
        } else {
            ""
        };
        for _ in 0..rng.random_range(1..=4) {
            case.add_random(rng, theme);
        }
        case
    }

    fn origin(&self, rng: &mut StdRng) -> Origin {
        match self.format {
            Format::File => Origin::File,
            Format::Environment => Origin::Variable,
            Format::Arguments => Origin::Flag,
            Format::Manifest | Format::Unit => pick(rng, &[Origin::Flag, Origin::Variable]),
        }
    }

    fn add_random(&mut self, rng: &mut StdRng, theme: &str) {
        let origin = self.origin(rng);
        let version = if rng.random_bool(0.8) {
            self.to
        } else {
            pick(rng, MINORS)
        };

        let names: Vec<_> = catalog::names(origin)
            .filter(|name| catalog::type_of(origin, name, version).is_some())
            .filter(|name| theme.split('|').any(|part| name.contains(part)))
            .filter(|name| !EXCLUDED.iter().any(|part| name.contains(part)))
            .filter(|name| !name.starts_with("discovery-config") && !name.starts_with("test."))
            .collect();
        let Some(name) = names.choose(rng) else {
            return;
        };

        let known = catalog::type_of(origin, name, version).unwrap();
        let value_type = if rng.random_bool(0.9) {
            known
        } else {
            pick(
                rng,
                &[
                    Type::Bool,
                    Type::Int,
                    Type::Duration,
                    Type::Text,
                    Type::List,
                ],
            )
        };
        let value = value(rng, origin, name, value_type);

        match rng.random_range(0..20) {
            0 => self.add(rng, origin, &format!("{name}x"), &value),
            1 | 2 => {
                let stable = stable_name(name);
                self.add(rng, origin, stable, &value);
                self.add(rng, origin, &format!("experimental-{stable}"), &value);
            }
            _ => self.add(rng, origin, name, &value),
        }
    }

    fn add(&mut self, rng: &mut StdRng, origin: Origin, name: &str, value: &str) {
        match origin {
            Origin::File => {
                // A key occurs once, and a section has either a value or keys.
                let overlaps = |(other, _): &(String, String)| {
                    other == name
                        || other.starts_with(&format!("{name}."))
                        || name.starts_with(&format!("{other}."))
                };
                if !self.keys.iter().any(overlaps) {
                    self.keys.push((name.to_owned(), value.to_owned()));
                }
            }
            Origin::Variable => self.variables.push((origin.spell(name), value.to_owned())),
            // The data directory must always be read.
            Origin::Flag if name == "data-dir" => self.arguments.push(format!("--{name}={value}")),
            Origin::Flag => self.arguments.extend(match rng.random_range(0..40) {
                0 => vec![format!("---{name}={value}")],
                1 | 2 if value == "true" => vec![format!("--{name}")],
                3..=5 => vec![format!("-{name}={value}")],
                6..=10 => vec![format!("--{name}"), value.to_owned()],
                _ => vec![format!("--{name}={value}")],
            }),
        }
    }

    /// Returns the input of `--config`.
    pub(super) fn text(&self) -> String {
        let quote = |word: &String| format!("'{word}'");
        let arguments: Vec<_> = self.arguments.iter().map(quote).collect();
        let variables = self.variables.iter();

        let lines: Vec<String> = match self.format {
            Format::File => self.file_lines(),
            Format::Manifest => {
                let env = variables.map(|(name, value)| json!({ "name": name, "value": value }));
                let container = json!({ "command": ["etcd"], "args": self.arguments, "env": env.collect::<Vec<_>>() });
                let pod = json!({ "apiVersion": "v1", "kind": "Pod", "spec": { "containers": [container] } });
                vec![pod.to_string()]
            }
            Format::Unit => {
                let start = format!(
                    "[Service]\nExecStart=/usr/bin/etcd {}",
                    arguments.join(" \\\n  ")
                );
                let env = variables.map(|(name, value)| format!("Environment='{name}={value}'"));
                std::iter::once(start).chain(env).collect()
            }
            Format::Environment => variables
                .map(|(name, value)| format!("{name}='{value}'"))
                .collect(),
            Format::Arguments => [&self.arguments[..1], &arguments[1..]].concat(),
        };
        lines.join("\n") + "\n"
    }

    fn file_lines(&self) -> Vec<String> {
        let mut keys = self.keys.clone();
        keys.sort();

        let mut lines = Vec::new();
        for (path, value) in keys {
            let Some((section, key)) = path.split_once('.') else {
                lines.push(format!("{path}: {value}"));
                continue;
            };
            let heading = format!("{section}:");
            if !lines.contains(&heading) {
                lines.push(heading);
            }
            lines.push(format!("  {key}: {value}"));
        }
        lines
    }
}

fn pick<T: Copy>(rng: &mut StdRng, all: &[T]) -> T {
    *all.choose(rng).unwrap()
}

/// Returns a value as it is written: in YAML for a file.
fn value(rng: &mut StdRng, origin: Origin, name: &str, value_type: Type) -> String {
    let is_in_file = origin == Origin::File;
    if rng.random_bool(0.04) {
        return String::new();
    }

    let values: &[&str] = match value_type {
        Type::Bool | Type::Obsolete => {
            &["true", "true", "true", "false", "false", "True", "1", "yes"]
        }
        Type::Int | Type::Uint | Type::Uint32 => &[
            "0",
            "1",
            "-1",
            "200",
            "1000",
            "5000",
            "100000",
            "0x400",
            "1_000",
            "1e3",
            "1.5",
            "8589934592",
        ],
        Type::Duration if is_in_file => &["0", "100000000", "5000000000", "60000000000", "5s"],
        Type::Duration => &["0", "0s", "100ms", "5s", "1m30s", "1.5h", "5", "1d"],
        Type::Section => &["{}"],
        Type::List if is_in_file => return format!("[{}]", text(rng, name)),
        Type::Text if is_in_file && rng.random_bool(0.8) => {
            return format!("'{}'", text(rng, name));
        }
        Type::Text if is_in_file => return text(rng, name).replace('*', "'*'"),
        Type::Text | Type::List => return text(rng, name),
    };
    pick(rng, values).to_owned()
}

fn text(rng: &mut StdRng, name: &str) -> String {
    if name.ends_with("-urls") || name == "cors" {
        return urls(rng, name);
    }

    let values: &[&str] = match stable_name(name) {
        _ if rng.random_bool(0.1) => &["other", ""],
        "auth-token" => &["simple", "simple,ttl=5m", "simple,ttl", "jwt,ttl=5m"],
        "auto-compaction-mode" => &["periodic", "revision"],
        "auto-compaction-retention" => &["0", "1", "1000", "30m", "0s", "1d"],
        "backend-bbolt-freelist-type" => &["array", "map"],
        "cipher-suites" => &[
            "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305",
            "TLS_AES_128_GCM_SHA256",
        ],
        "discovery" | "discovery-proxy" | "discovery-endpoints" => &["http://127.0.0.1:9"],
        "discovery-fallback" => &["exit", "proxy"],
        "feature-gates" => &[
            "InitialCorruptCheck=true",
            "InitialCorruptCheck",
            "LeaseCheckpoint=true",
            "LeaseCheckpointPersist=true",
            "LeaseCheckpoint=true, LeaseCheckpointPersist=true",
            "PriorityRequest=true,",
            "TxnModeWriteWithSharedBuffer=false",
            "AllAlpha=true",
            "Other=true",
        ],
        "initial-cluster" => &["default=http://localhost:2380"],
        "initial-cluster-state" => &["new", "existing"],
        "log-format" => &["json", "console"],
        "log-level" => &["debug", "info", "warn", "warning", "error", "INFO"],
        "log-output" | "log-outputs" => &[
            "default",
            "stderr",
            "stdout",
            "etcd.log",
            "stderr,etcd.log",
            "default,stdout",
        ],
        "log-package-levels" => &["etcdserver=DEBUG"],
        "log-rotation-config-json" => &["{}", r#"{"maxsize":1}"#],
        "logger" => &["zap", "zap", "capnslog"],
        "proxy" => &["off", "on", "readonly"],
        "tls-min-version" | "tls-max-version" => &["TLS1.2", "TLS1.3", "TLS1.1"],
        "v2-deprecation" => &[
            "not-yet",
            "write-only",
            "write-only-skip-check",
            "write-only-drop-data",
            "gone",
        ],
        _ => &["text"],
    };
    pick(rng, values).to_owned()
}

/// Every setting has a port of its own, except that the two client listeners sometimes share one.
fn urls(rng: &mut StdRng, name: &str) -> String {
    if name.starts_with("listen-client") && rng.random_bool(0.3) {
        return "http://127.0.0.1:3000".to_owned();
    }

    let patterns = [
        "http://127.0.0.1:PORT",
        "http://127.0.0.1:PORT",
        "http://localhost:PORT",
        "http://0.0.0.0:PORT",
        "https://127.0.0.1:PORT",
        "http://etcd.invalid:PORT",
        "http://127.0.0.1",
        "http://127.0.0.1:PORT/",
        "127.0.0.1:PORT",
        "unix://localhost:PORT",
        "unix:///proc/self/cwd/PORT",
        "*",
    ];
    pick(rng, &patterns).replace("PORT", &(3000 + name.len()).to_string())
}
