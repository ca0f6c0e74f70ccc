//! `kubectl druid list-resources`: the resources of an Etcd.

use std::collections::BTreeSet;
use std::str::FromStr;

use druid_api::{Time, names};
use druid_util::lines::Lines;
use jiff::Timestamp;
use serde::Serialize;
use serde_json::{Map, Value, json};
use thiserror::Error;

use super::age::age_of;
use super::colour::Colours;
use super::table::{Cell, lines};
use super::target::{Key, qualified_name};

/// A kind of object that belongs to Etcds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Resource {
    Pods,
    StatefulSets,
    Services,
    ConfigMaps,
    Secrets,
    PersistentVolumeClaims,
    Leases,
    PodDisruptionBudgets,
    Roles,
    RoleBindings,
    ServiceAccounts,
    Jobs,
}

struct Names {
    group: &'static str,
    kind: &'static str,
    plural: &'static str,
    short: &'static str,
}

impl Resource {
    /// All kinds, in display order.
    pub const ALL: [Self; 12] = [
        Self::Pods,
        Self::StatefulSets,
        Self::Services,
        Self::ConfigMaps,
        Self::Secrets,
        Self::PersistentVolumeClaims,
        Self::Leases,
        Self::PodDisruptionBudgets,
        Self::Roles,
        Self::RoleBindings,
        Self::ServiceAccounts,
        Self::Jobs,
    ];

    fn names(self) -> Names {
        let (group, kind, plural, short) = match self {
            Self::Pods => ("", "Pod", "pods", "po"),
            Self::StatefulSets => ("apps", "StatefulSet", "statefulsets", "sts"),
            Self::Services => ("", "Service", "services", "svc"),
            Self::ConfigMaps => ("", "ConfigMap", "configmaps", "cm"),
            Self::Secrets => ("", "Secret", "secrets", "secret"),
            Self::PersistentVolumeClaims => {
                let plural = "persistentvolumeclaims";
                ("", "PersistentVolumeClaim", plural, "pvc")
            }
            Self::Leases => ("coordination.k8s.io", "Lease", "leases", "lease"),
            Self::PodDisruptionBudgets => {
                let plural = "poddisruptionbudgets";
                ("policy", "PodDisruptionBudget", plural, "pdb")
            }
            Self::Roles => (RBAC, "Role", "roles", "role"),
            Self::RoleBindings => (RBAC, "RoleBinding", "rolebindings", "rolebinding"),
            Self::ServiceAccounts => ("", "ServiceAccount", "serviceaccounts", "sa"),
            Self::Jobs => ("batch", "Job", "jobs", "job"),
        };
        Names {
            group,
            kind,
            plural,
            short,
        }
    }

    /// Returns the API group, which is empty for the core group.
    pub fn group(self) -> &'static str {
        self.names().group
    }

    /// Returns the kind, such as `Pod`.
    pub fn kind(self) -> &'static str {
        self.names().kind
    }

    /// Returns the plural resource name, such as `pods`.
    pub fn plural(self) -> &'static str {
        self.names().plural
    }

    fn api_version(self) -> String {
        match self.group() {
            "" => "v1".to_owned(),
            group => format!("{group}/v1"),
        }
    }
}

const RBAC: &str = "rbac.authorization.k8s.io";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Filter(pub BTreeSet<Resource>);

#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error(
    "unknown resource kind {0:?}; use one of: all, {kinds}",
    kinds = kinds()
)]
pub struct NoFilter(String);

fn kinds() -> String {
    Resource::ALL.map(Resource::plural).join(", ")
}

impl FromStr for Filter {
    type Err = NoFilter;

    /// Parses `all` or a comma-separated list of kubectl resource names.
    fn from_str(text: &str) -> Result<Self, NoFilter> {
        let mut chosen = BTreeSet::new();
        for word in text.split(',') {
            let word = word.trim().to_ascii_lowercase();
            if word == "all" {
                chosen.extend(Resource::ALL);
                continue;
            }
            let called = |it: &Resource| {
                let names = it.names();
                let one = names.kind.to_ascii_lowercase();
                [names.plural, names.short, &one].contains(&word.as_str())
            };
            let found = Resource::ALL.into_iter().find(called);
            chosen.insert(found.ok_or(NoFilter(word))?);
        }
        Ok(Self(chosen))
    }
}

/// Returns the label selector for the resources of an Etcd.
pub fn part_of(etcd: &str) -> String {
    format!("{}={etcd}", names::PART_OF)
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct OwnedObject {
    pub kind: &'static str,
    pub namespace: String,
    pub name: String,
    pub created: Option<Time>,
}

/// Objects that could not be listed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Unlisted {
    pub kind: &'static str,
    pub why: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct OwnedObjects {
    pub namespace: String,
    pub name: String,
    pub resources: Vec<OwnedObject>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unknown: Vec<Unlisted>,
}

impl OwnedObjects {
    pub fn new((namespace, name): &Key) -> Self {
        Self {
            namespace: namespace.clone(),
            name: name.clone(),
            resources: Vec::new(),
            unknown: Vec::new(),
        }
    }

    /// Adds objects of one kind, given as names and creation times.
    pub fn add(&mut self, of: Resource, found: Vec<(String, Option<Timestamp>)>) {
        let start = self.resources.len();
        for (name, created) in found {
            self.resources.push(OwnedObject {
                kind: of.kind(),
                namespace: self.namespace.clone(),
                name,
                created: created.map(Time::seconds),
            });
        }
        self.resources[start..].sort_by(|a, b| a.name.cmp(&b.name));
    }

    /// Records that a kind could not be listed.
    pub fn add_unlisted(&mut self, of: Resource, why: String) {
        self.unknown.push(Unlisted {
            kind: of.kind(),
            why,
        });
    }
}

/// Renders a table for each Etcd.
pub fn owned_objects(all: &[OwnedObjects], now: Timestamp, colours: Colours) -> Lines {
    let mut text = Lines::default();
    for one in all {
        if !text.is_empty() {
            text.add("");
        }
        let etcd = qualified_name(&(one.namespace.clone(), one.name.clone()));
        text.add(format_args!("Etcd {etcd}"));
        let row = |it: &OwnedObject| {
            [
                Cell::plain(it.kind),
                Cell::plain(&format!("{}/{}", it.namespace, it.name)),
                Cell::plain(&age_of(it.created.as_ref(), now)),
            ]
        };
        let cells: Vec<_> = one.resources.iter().map(row).collect();
        for line in lines(["KIND", "NAMESPACEDNAME", "AGE"], &cells, colours) {
            text.push(&line);
        }
        for unlisted in &one.unknown {
            let Unlisted { kind, why } = unlisted;
            text.add(format_args!("{kind} could not be listed: {why}"));
        }
    }
    text
}

/// Returns the objects as a `List`, as kubectl does, without `managedFields` and Secret values.
pub fn raw(objects: Vec<(Resource, Value)>) -> Value {
    let items: Vec<_> = objects
        .into_iter()
        .map(|(of, object)| shown(of, object))
        .collect();
    json!({ "apiVersion": "v1", "kind": "List", "items": items })
}

fn shown(of: Resource, mut object: Value) -> Value {
    object["apiVersion"] = json!(of.api_version());
    object["kind"] = json!(of.kind());
    let metadata = object.get_mut("metadata").and_then(Value::as_object_mut);
    if let Some(metadata) = metadata {
        metadata.remove("managedFields");
        let annotations = metadata.get_mut("annotations");
        if let (Resource::Secrets, Some(annotations)) =
            (of, annotations.and_then(Value::as_object_mut))
        {
            annotations.remove("kubectl.kubernetes.io/last-applied-configuration");
        }
    }
    if of == Resource::Secrets
        && let Some(fields) = object.as_object_mut()
    {
        redact(fields);
    }
    object
}

/// Blanks the values of a Secret. The keys remain, to show which entries exist.
fn redact(secret: &mut Map<String, Value>) {
    secret.remove("stringData");
    let data = secret.get_mut("data").and_then(Value::as_object_mut);
    for value in data.into_iter().flat_map(Map::values_mut) {
        *value = json!("");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filter_accepts_kubectl_resource_names() {
        let of = |text: &str| text.parse::<Filter>().map(|it| Vec::from_iter(it.0));
        assert_eq!(of("all"), Ok(Resource::ALL.to_vec()));
        assert_eq!(
            of("sts,Pod, leases,po"),
            Ok(vec![
                Resource::Pods,
                Resource::StatefulSets,
                Resource::Leases
            ])
        );
        for bad in ["", "nodes", "pods,"] {
            let message = of(bad).unwrap_err().to_string();
            assert!(message.contains("persistentvolumeclaims"), "{message}");
        }
    }

    #[test]
    fn secret_data_is_hidden() {
        let object = json!({
            "metadata": {
                "name": "s", "managedFields": [1],
                "annotations": {
                    "a": "b", "kubectl.kubernetes.io/last-applied-configuration": "secret",
                },
            },
            "data": { "key": "c2VjcmV0" }, "stringData": { "key": "secret" },
        });
        let shown = raw(vec![
            (Resource::Secrets, object.clone()),
            (Resource::StatefulSets, object),
        ]);
        let secret = json!({
            "apiVersion": "v1", "kind": "Secret",
            "metadata": { "name": "s", "annotations": { "a": "b" } }, "data": { "key": "" },
        });
        assert_eq!(shown["items"][0], secret);
        assert_eq!(shown["items"][1]["apiVersion"], "apps/v1");
        assert_eq!(shown["items"][1]["data"]["key"], "c2VjcmV0");
        assert_eq!(shown["items"][1]["metadata"]["managedFields"], Value::Null);
    }
}
