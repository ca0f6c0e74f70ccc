//! Prints objects as they arrive. Unlike other output, YAML and JSON keep the passwords in URLs, because a recreated
//! object must have its exact values.

use std::io::{self, BufWriter, Write as _};

use druid_common::output::Stdout;
use druid_objects::{EXPORT_END, EXPORT_START, ExportNotes, NOTES_FIELD, ObjectKey, to_yaml};
use druid_util::lines::{Line, escape_json};
use serde_json::{Value, json};

const HEADER: [&str; 5] = ["NAMESPACE", "TYPE", "NAME", "CREATED", "REVISION"];
const TIME_WIDTH: usize = "2006-01-02T15:04:05Z".len();
const MAX_COLUMN_WIDTH: usize = 253;
const JSON_LIST: &str = r#"{"apiVersion": "v1", "kind": "List", "items": ["#;
const YAML_LIST: &str = "apiVersion: v1\nkind: List\nitems:";

#[derive(Clone, Copy)]
pub(super) enum Layout {
    Table(Columns),
    Names,
    Json,
    JsonExport,
    JsonList,
    JsonListExport,
    Yaml,
    YamlList,
    YamlExport,
}

/// The widths of the columns, which are known from the keys. A column of width 0 is omitted.
#[derive(Clone, Copy)]
pub(super) struct Columns([usize; 5]);

impl Columns {
    pub(super) fn new(has_namespaces: bool) -> Self {
        let [namespace, type_name, name, ..] = HEADER.map(str::len);
        let namespace = if has_namespaces { namespace } else { 0 };
        Self([namespace, type_name, name, TIME_WIDTH, 1])
    }

    pub(super) fn widen_for(&mut self, key: &ObjectKey<'_>) {
        let namespace = key.namespace.unwrap_or_default();
        let needed = [namespace.len(), key.type_name().len(), key.name.len()];

        for (width, needed) in self.0.iter_mut().zip(needed) {
            if *width > 0 {
                *width = needed.clamp(*width, MAX_COLUMN_WIDTH);
            }
        }
    }

    fn row(self, cells: [&str; 5]) -> Line {
        let cells: Vec<_> = cells
            .iter()
            .zip(self.0)
            .filter(|(_, width)| *width > 0)
            .map(|(cell, width)| format!("{cell:width$}"))
            .collect();
        Line::with_keys(cells.join("   "))
    }
}

pub(super) struct Printer {
    out: BufWriter<Stdout>,
    layout: Layout,
    count: u64,
    /// The object of [`Layout::JsonExport`], which waits for the notes.
    held: Option<Value>,
}

impl Printer {
    pub(super) fn new(layout: Layout) -> Self {
        Self {
            out: BufWriter::new(Stdout),
            layout,
            count: 0,
            held: None,
        }
    }

    /// For a table and for names, the object may lack any field.
    pub(super) fn print(
        &mut self,
        key: &ObjectKey<'_>,
        revision: i64,
        object: Value,
    ) -> io::Result<()> {
        self.print_header_or_separator()?;
        self.count += 1;

        let out = &mut self.out;
        match self.layout {
            Layout::Table(columns) => {
                let created = object["metadata"]["creationTimestamp"].as_str();
                let cells = [
                    key.namespace.unwrap_or("<none>"),
                    &key.type_name(),
                    key.name,
                    created.unwrap_or("<unknown>"),
                    &revision.to_string(),
                ];
                writeln!(out, "{}", columns.row(cells))
            }
            Layout::Names => {
                let type_name = qualified_kind(&object).unwrap_or_else(|| key.type_name());
                writeln!(
                    out,
                    "{}",
                    Line::with_keys(format!("{type_name}/{}", key.name))
                )
            }
            Layout::Json => writeln!(out, "{}", to_json(&object)),
            Layout::JsonExport => {
                self.held = Some(object);
                Ok(())
            }
            Layout::JsonList | Layout::JsonListExport => write!(out, "{}", to_json(&object)),
            Layout::Yaml | Layout::YamlExport => write!(out, "{}", to_yaml(&object)),
            Layout::YamlList => write!(out, "{}", to_yaml(&Value::Array(vec![object]))),
        }
    }

    fn print_header_or_separator(&mut self) -> io::Result<()> {
        match (self.layout, self.count) {
            (Layout::Table(columns), 0) => writeln!(self.out, "{}", columns.row(HEADER)),
            (Layout::JsonList | Layout::JsonListExport, 0) => writeln!(self.out, "{JSON_LIST}"),
            (Layout::JsonList | Layout::JsonListExport, _) => writeln!(self.out, ","),
            (Layout::YamlList, 0) => writeln!(self.out, "{YAML_LIST}"),
            (Layout::YamlExport, 0) => writeln!(self.out, "{EXPORT_START}"),
            (Layout::YamlExport, _) => writeln!(self.out, "---"),
            _ => Ok(()),
        }
    }

    /// Returns the number of objects.
    pub(super) fn finish(mut self, notes: &ExportNotes) -> u64 {
        if let Some(object) = &mut self.held {
            notes.attach_to(object);
        }

        // `exit::after_output` reports a failure.
        let _ = match (self.layout, self.count) {
            (Layout::JsonExport, _) if let Some(object) = &self.held => {
                writeln!(self.out, "{}", to_json(object))
            }
            (Layout::JsonList | Layout::JsonListExport, 0) => writeln!(self.out, "{JSON_LIST}]}}"),
            (Layout::JsonList, _) => writeln!(self.out, "\n]}}"),
            (Layout::JsonListExport, _) => {
                let notes = to_json(&json!(notes));
                writeln!(self.out, "\n], \"{NOTES_FIELD}\": {notes}}}")
            }
            (Layout::YamlList, 0) => writeln!(self.out, "{YAML_LIST} []"),
            (Layout::YamlExport, 1..) => writeln!(self.out, "{notes}{EXPORT_END}"),
            _ => Ok(()),
        };
        self.count
    }
}

fn to_json(object: &Value) -> String {
    escape_json(&format!("{object:#}"))
}

/// Returns the type as `kubectl get -o name` prints it, such as `deployment.apps`.
fn qualified_kind(object: &Value) -> Option<String> {
    let kind = object["kind"].as_str()?.to_lowercase();

    Some(match object["apiVersion"].as_str()?.split_once('/') {
        Some((group, _version)) => format!("{kind}.{group}"),
        None => kind,
    })
}
