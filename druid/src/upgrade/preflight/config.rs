//! Reads a member's configuration file or pod manifest.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use druid_core::upgrade::config_keys::Config;
use druid_core::upgrade::flags;
use serde_json::Value;
use thiserror::Error;

#[derive(Debug, Error)]
pub(super) enum ConfigError {
    #[error("--config {}: cannot be read: {source}", path.display())]
    Read {
        path: PathBuf,
        source: std::io::Error,
    },
    /// The file is neither a YAML mapping of etcd keys nor a usable manifest.
    #[error("--config {}: {why}; expected an etcd configuration file or a pod manifest in YAML", path.display())]
    Parse { path: PathBuf, why: String },
}

/// How members are configured.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Settings {
    /// With `--config-file`.
    File(Config),
    /// With command-line flags.
    Flags(Config),
}

/// Reads a file and flattens it.
pub(super) fn read(path: &Path) -> Result<Settings, ConfigError> {
    let text = crate::text::read(path).map_err(|source| ConfigError::Read {
        path: path.to_owned(),
        source,
    })?;
    parse(&text).map_err(|why| ConfigError::Parse {
        path: path.to_owned(),
        why,
    })
}

fn parse(text: &str) -> Result<Settings, String> {
    let value: Value = crate::text::yaml(text)?;
    let Value::Object(top) = &value else {
        return Err("the document is not a mapping".to_owned());
    };
    if top.contains_key("apiVersion") && top.contains_key("kind") {
        let why = "the manifest has no container `etcd` that is configured with etcd's flags";
        return flags_in(&value)
            .map(Settings::Flags)
            .ok_or_else(|| why.to_owned());
    }
    let mut keys = BTreeMap::new();
    for (key, value) in top {
        flatten(key, value, &mut keys);
    }
    Ok(Settings::File(Config(keys)))
}

/// Returns etcd's flags from a pod, or from an object with a pod template.
fn flags_in(object: &Value) -> Option<Config> {
    let pod = object.pointer("/spec/template").unwrap_or(object);
    let containers = pod.pointer("/spec/containers")?.as_array()?;
    let etcd = containers.iter().find(|it| it["name"] == "etcd")?;
    let words = ["command", "args"]
        .into_iter()
        .filter_map(|it| etcd[it].as_array());
    let flags = flags::parse(words.flatten().filter_map(Value::as_str));
    // Ignore the flags of a shell or a wrapper, and flags that a configuration file overrides.
    let has = |flag| flags.0.contains_key(flag);
    (has("data-dir") && !has("config-file")).then_some(flags)
}

fn flatten(key: &str, value: &Value, into: &mut BTreeMap<String, String>) {
    if let Value::Object(inner) = value {
        for (name, value) in inner {
            flatten(&format!("{key}.{name}"), value, into);
        }
    } else {
        into.insert(key.to_owned(), scalar(value));
    }
}

fn scalar(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Array(items) => {
            let items: Vec<_> = items.iter().map(scalar).collect();
            items.join(",")
        }
        Value::Null => String::new(),
        Value::Bool(_) | Value::Number(_) | Value::Object(_) => value.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_flattened() {
        let config = parse(
            "name: m0\nlog-outputs: [stdout, stderr]\nnext-cluster-version-compatible: true\n\
             quota-backend-bytes: 8589934592\nclient-transport-security:\n  cert-file: /x\n",
        );
        let expected = [
            ("client-transport-security.cert-file", "/x"),
            ("log-outputs", "stdout,stderr"),
            ("name", "m0"),
            ("next-cluster-version-compatible", "true"),
            ("quota-backend-bytes", "8589934592"),
        ];
        let expected = expected.map(|(key, value)| (key.to_owned(), value.to_owned()));
        assert_eq!(config, Ok(Settings::File(Config(expected.into()))));
    }

    #[test]
    fn invalid_documents_are_rejected() {
        for text in [
            "- a\n",
            "a: [",
            "just text",
            "",
            "apiVersion: v1\nkind: Pod",
        ] {
            assert!(parse(text).is_err(), "{text:?}");
        }
    }
}
