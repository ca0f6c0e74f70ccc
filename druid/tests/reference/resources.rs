//! Generates resources.md, with one table per object type of the CRDs.
//!
//! A type that occurs once is listed under its path, which is what a reader of a manifest knows. A type that occurs in
//! several places is listed once, under a name.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use druid_api::Kind;
use serde_json::Value;

use super::schema::{TYPE_NAMES, type_name};
use super::{assert_page, code, head, page, row};
use crate::manual::links::anchor;

/// The name of each shared type, and a field of an Etcd that has it. A CRD repeats the schema of such a type in every
/// place, and does not name it.
const SHARED_TYPES: [(&str, &str); 10] = [
    ("CAReference", "spec.backup.tls.tlsCASecretRef"),
    ("Condition", "status.conditions"),
    ("Decryption", "spec.bootstrap.restore.encryption"),
    ("LastError", "status.lastErrors"),
    ("MemberFailure", "status.upgrade.record.halt.trouble"),
    ("MemberURLs", "spec.etcd.additionalAdvertisedURLs.peerURLs"),
    ("SecretKeyReference", "spec.auth.rootPasswordSecretRef"),
    ("SecretReference", "spec.backup.store.secretRef"),
    ("Store", "spec.backup.store"),
    ("TLS", "spec.etcd.clientUrlTls"),
];

/// The schema of a field, a list's items or a resource, with its place in a kind or in a shared type.
struct Object<'a> {
    owner: &'a str,
    /// Empty for the owner itself.
    path: String,
    schema: &'a Value,
}

impl<'a> Object<'a> {
    fn root(owner: &'a str, schema: &'a Value) -> Self {
        Self {
            owner,
            path: String::new(),
            schema,
        }
    }

    /// Returns the object in a field. For a list or a map, that is its element.
    fn child(&self, name: &str) -> Self {
        let field = &self.schema["properties"][name];
        let (suffix, schema) = if field["items"].is_object() {
            ("[]", &field["items"])
        } else if field["additionalProperties"].is_object() {
            (".*", &field["additionalProperties"])
        } else {
            ("", field)
        };
        let separator = if self.path.is_empty() { "" } else { "." };
        Self {
            owner: self.owner,
            path: format!("{}{separator}{name}{suffix}", self.path),
            schema,
        }
    }

    fn title(&self) -> String {
        let title = format!("{} {}", self.owner, code(&self.path));
        title.trim_end().to_owned()
    }

    /// Returns the fields that have a description, which omits those of embedded Kubernetes types.
    fn fields(&self) -> Vec<(&'a String, &'a Value)> {
        let fields = self.schema["properties"].as_object().into_iter().flatten();
        fields
            .filter(|(_, field)| field["description"].is_string())
            .collect()
    }

    fn has_type_of(&self, other: &Self) -> bool {
        self.schema["properties"] == other.schema["properties"]
            && self.schema["required"] == other.schema["required"]
    }

    /// Returns the description of a field. Most descriptions end with the default, so a default in the schema goes
    /// there too, and not in a column that would be almost empty.
    fn describe(&self, name: &str) -> String {
        let field = &self.schema["properties"][name];
        let description = field["description"].as_str().unwrap();
        let mut required = self.schema["required"].as_array().into_iter().flatten();
        if let Some(default) = field.get("default") {
            let default = default.to_string().replace('"', "");
            format!("{description} Default: `{default}`.")
        } else if required.any(|it| it == name) {
            format!("**Required.** {description}")
        } else {
            description.to_owned()
        }
    }
}

struct Reference<'a> {
    text: String,
    shared: &'a [Object<'a>],
    listed: Vec<Object<'a>>,
}

impl<'a> Reference<'a> {
    /// Appends the table of an object, and then those of the objects in it that are not shared.
    fn section(&mut self, object: Object<'a>, summary: &str) {
        let title = object.title();
        if let Some(twin) = self.listed.iter().find(|it| it.has_type_of(&object)) {
            panic!(
                "add the type of {title} and {} to SHARED_TYPES",
                twin.title()
            );
        }
        writeln!(self.text, "\n### {title}\n\n{summary}").unwrap();
        head(&mut self.text, &["Field", "Description", "Type"]);

        let mut nested = Vec::new();
        for (name, field) in object.fields() {
            let child = object.child(name);
            let mut kind = type_name(field);
            if let Some(shared) = self.shared.iter().find(|it| it.has_type_of(&child)) {
                kind = kind.replace("object", &link(shared.owner, shared));
            } else if !child.fields().is_empty() {
                kind = kind.replace("object", &link("object", &child));
                nested.push((child, first_sentence(field)));
            }
            row(
                &mut self.text,
                &[&code(name), &object.describe(name), &kind],
            );
        }
        self.listed.push(object);

        for (child, summary) in nested {
            self.section(child, summary);
        }
    }
}

fn link(label: &str, object: &Object<'_>) -> String {
    format!("[{label}](#{})", anchor(&object.title()))
}

/// Returns the start of a schema's description. The rest is already in the row that links to its section.
fn first_sentence(schema: &Value) -> &str {
    let description = schema["description"].as_str().unwrap();
    let end = description.match_indices('.').find(|(at, _)| {
        let rest = &description[at + 1..];
        rest.starts_with(char::is_whitespace)
    });
    end.map_or(description, |(at, _)| &description[..=at])
}

/// Returns the schema of each kind, by name.
fn schemas() -> BTreeMap<String, Value> {
    let mut schemas = BTreeMap::new();
    for kind in Kind::ALL {
        let definition = serde_json::to_value(kind.definition().unwrap()).unwrap();
        let name = definition["spec"]["names"]["kind"].as_str().unwrap();
        let schema = &definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
        schemas.insert(name.to_owned(), schema.clone());
    }
    schemas
}

fn shared_type<'a>(name: &'a str, path: &str, etcd: &'a Value) -> Object<'a> {
    let fields = path.split('.');
    let object = fields.fold(Object::root(name, etcd), |parent, it| parent.child(it));
    assert!(!object.fields().is_empty(), "an Etcd has no object {path}");
    Object::root(name, object.schema)
}

#[test]
fn every_field_of_the_custom_resources_is_described() {
    let introduction = format!(
        "`druid crds` prints the CRDs. They extend those of etcd-druid v0.40.1 with optional fields.\n\n\
        Each table lists the fields of one object, and the column Type links to the objects in it. An object without a \
        link is a map or an embedded Kubernetes type; see the Kubernetes API reference. {TYPE_NAMES} A string that is marked \
        \"pattern\" must match a regular expression in the CRD."
    );
    let schemas = schemas();
    let shared = SHARED_TYPES.map(|(name, path)| shared_type(name, path, &schemas["Etcd"]));
    let mut reference = Reference {
        text: page("Custom resources", &introduction),
        shared: &shared,
        listed: Vec::new(),
    };

    for (kind, schema) in &schemas {
        writeln!(reference.text, "\n## {kind}\n\n{}", first_sentence(schema)).unwrap();
        for part in ["spec", "status"] {
            let object = Object::root(kind, schema).child(part);
            let summary = first_sentence(object.schema);
            reference.section(object, summary);
        }
    }
    reference.text.push_str("\n## Shared types\n");
    for (name, path) in SHARED_TYPES {
        let object = shared_type(name, path, &schemas["Etcd"]);
        reference.section(object, &format!("Used by fields such as `{path}`."));
    }
    assert_page("resources.md", &reference.text);
}
