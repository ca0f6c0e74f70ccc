//! Reads etcd's settings from Kubernetes objects: a pod or an object with a pod template, and its `ConfigMap`s.

use serde_json::Value;

use super::parse_error::ParseError;
use super::process::Process;

pub(super) fn parse(documents: &[Value]) -> Result<Process, ParseError> {
    let listed = documents.iter().flat_map(|it| items(&it["items"]));
    let objects: Vec<_> = documents.iter().chain(listed).collect();
    let containers = objects.iter().flat_map(|object| {
        let pod = object.pointer("/spec/template").unwrap_or(object);
        items(&pod["spec"]["containers"])
    });
    let (named, others): (Vec<_>, Vec<_>) = containers.partition(|it| it["name"] == "etcd");
    match (named.as_slice(), others.as_slice()) {
        ([etcd], _) | ([], [etcd]) => Ok(container(etcd, &objects)),
        ([], []) => {
            let mut process = Process::default();
            for map in objects.iter().filter(|it| it["kind"] == "ConfigMap") {
                process.variables.extend(data(map, ""));
            }
            Ok(process)
        }
        ([], _) => Err(ParseError::NoEtcdContainer),
        _ => Err(ParseError::SeveralEtcdContainers),
    }
}

fn container(container: &Value, objects: &[&Value]) -> Process {
    let config_map = |name: &Value| {
        objects
            .iter()
            .find(|it| it["kind"] == "ConfigMap" && it["metadata"]["name"] == *name)
    };
    let mut process = Process::default();
    for source in items(&container["envFrom"]) {
        let name = &source["configMapRef"]["name"];
        match config_map(name) {
            Some(map) => process
                .variables
                .extend(data(map, &scalar(&source["prefix"]))),
            None if name.is_null() => process
                .unchecked
                .push(format!("the Secret {}", source["secretRef"]["name"])),
            None => process.unchecked.push(format!("the ConfigMap {name}")),
        }
    }
    for variable in items(&container["env"]) {
        let name = scalar(&variable["name"]);
        let value = match variable.get("valueFrom") {
            None => scalar(&variable["value"]),
            Some(source) => {
                let source = &source["configMapKeyRef"];
                let value = config_map(&source["name"])
                    .and_then(|it| it["data"].get(source["key"].as_str()?));
                // Only the cluster knows any other value, so the variable stays unexpanded.
                value.map_or_else(|| format!("${name}"), scalar)
            }
        };
        process.variables.insert(name, value);
    }
    let words = items(&container["command"]).chain(items(&container["args"]));
    process.read_command(&words.map(scalar).collect::<Vec<_>>());
    process
}

fn data(config_map: &Value, prefix: &str) -> impl Iterator<Item = (String, String)> {
    let entries = config_map["data"].as_object().into_iter().flatten();
    entries.map(move |(name, value)| (format!("{prefix}{name}"), scalar(value)))
}

fn scalar(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Null => String::new(),
        Value::Bool(_) | Value::Number(_) | Value::Array(_) | Value::Object(_) => value.to_string(),
    }
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}
