//! Generates configuration.md, with one table per section of the operator's configuration file.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use druid_operator_core::Config;
use druid_operator_core::config::FIELDS;
use druid_operator_core::gates::Gate;

use super::schema::{TYPE_NAMES, type_name};
use super::{assert_page, code, head, page, row};

/// Appends a table for each object that has fields, with the object's path as the heading.
fn sections(text: &mut String) {
    let mut sections = BTreeMap::<_, Vec<_>>::new();
    for field in FIELDS {
        let (section, name) = field.path.rsplit_once('.').unwrap_or(("", field.path));
        sections.entry(section).or_default().push((name, field));
    }

    let root = Config::schema();
    for (section, fields) in sections {
        if section.is_empty() {
            text.push_str("\n## Top-level fields\n");
        } else {
            writeln!(text, "\n## `{section}`").unwrap();
        }
        head(text, &["Field", "Description", "Type", "Default"]);
        for (name, field) in fields {
            let path = field.path.split('.');
            let schema = path.fold(&root, |parent, name| &parent["properties"][name]);
            let default = field.default.map_or_default(code);
            row(
                text,
                &[&code(name), field.what, &type_name(schema), &default],
            );
        }
    }
}

fn feature_gates(text: &mut String) {
    text.push_str("\n## Feature gates\n");
    head(text, &["Feature gate", "Default"]);
    for gate in Gate::ALL {
        let default = match gate {
            Gate::UseEtcdWrapper => "Enabled",
            Gate::UpgradeEtcdVersion => {
                "Not set: each Etcd keeps its version, and a new Etcd gets 3.5"
            }
        };
        row(text, &[&code(gate.word()), default]);
    }
}

#[test]
fn every_field_of_the_configuration_is_described() {
    let introduction = format!(
        "`druid operator --config` reads a file with `apiVersion: config.druid.gardener.cloud/v1alpha1` and \
        `kind: OperatorConfiguration`. The format extends that of etcd-druid v0.37 with fields such as `etcdVersion`, \
        `localStores`, `maxConcurrentUpgrades`, `rollout`, `sidecars` and `snapshotBeforeHibernation`. The operator \
        rejects unknown fields and invalid values by name.\n\n\
        Each heading is the path of the fields below it. {TYPE_NAMES} The Helm chart takes the same fields under \
        `operatorConfig`, and has [its own defaults](chart.md) for some of them."
    );
    let mut text = page("Operator configuration", &introduction);
    sections(&mut text);
    feature_gates(&mut text);
    assert_page("configuration.md", &text);
}
