//! Prints objects as they arrive. Unlike other output, YAML and JSON keep the passwords in URLs, because a recreated
//! object must have its exact values.

use std::io::{self, BufWriter, Write as _};

use druid_common::output::Stdout;
use druid_objects::{ObjectKey, to_yaml};
use druid_util::lines::{Line, escape_json};
use serde_json::Value;

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum ObjectFormat {
    Json,
    Yaml,
}

#[derive(Clone, Copy)]
pub(super) enum Layout {
    /// The widths of the first columns, which are known from the keys. A column of width 0 is omitted.
    Table([usize; 3]),
    Documents(ObjectFormat),
    List(ObjectFormat),
}

const HEADER: [&str; 5] = ["NAMESPACE", "TYPE", "NAME", "CREATED", "REVISION"];
const TIME_WIDTH: usize = "2006-01-02T15:04:05Z".len();
const MAX_COLUMN_WIDTH: usize = 253;
const JSON_LIST: &str = r#"{"apiVersion": "v1", "kind": "List", "items": ["#;
const YAML_LIST: &str = "apiVersion: v1\nkind: List\nitems:";

impl Layout {
    pub(super) fn table<'a>(
        keys: impl Iterator<Item = ObjectKey<'a>>,
        has_namespaces: bool,
    ) -> Self {
        let [mut namespace, mut type_name, mut name, ..] = HEADER.map(str::len);
        for key in keys {
            namespace = namespace.max(key.namespace.map_or(0, str::len));
            type_name = type_name.max(key.type_name().len());
            name = name.max(key.name.len());
        }
        Self::Table(
            [if has_namespaces { namespace } else { 0 }, type_name, name]
                .map(|it| it.min(MAX_COLUMN_WIDTH)),
        )
    }
}

pub(super) struct Printer {
    out: BufWriter<Stdout>,
    layout: Layout,
    count: u64,
}

impl Printer {
    pub(super) fn new(layout: Layout) -> Self {
        Self {
            out: BufWriter::new(Stdout),
            layout,
            count: 0,
        }
    }

    pub(super) fn print(
        &mut self,
        key: &ObjectKey<'_>,
        revision: i64,
        object: Value,
    ) -> io::Result<()> {
        self.count += 1;
        let (out, is_first) = (&mut self.out, self.count == 1);
        let json = || escape_json(&format!("{object:#}"));
        match self.layout {
            Layout::Table(widths) => {
                if is_first {
                    writeln!(out, "{}", row(HEADER, widths))?;
                }
                let created = object["metadata"]["creationTimestamp"]
                    .as_str()
                    .unwrap_or("<unknown>");
                let cells = [
                    key.namespace.unwrap_or("<none>"),
                    &key.type_name(),
                    key.name,
                    created,
                    &revision.to_string(),
                ];
                writeln!(out, "{}", row(cells, widths))
            }
            Layout::Documents(ObjectFormat::Json) => writeln!(out, "{}", json()),
            Layout::Documents(ObjectFormat::Yaml) => write!(
                out,
                "{}{}",
                if is_first { "" } else { "---\n" },
                to_yaml(&object)
            ),
            Layout::List(ObjectFormat::Json) => write!(
                out,
                "{}\n{}",
                if is_first { JSON_LIST } else { "," },
                json()
            ),
            Layout::List(ObjectFormat::Yaml) => {
                if is_first {
                    writeln!(out, "{YAML_LIST}")?;
                }
                write!(out, "{}", to_yaml(&Value::Array(vec![object])))
            }
        }
    }

    /// Returns the number of objects.
    pub(super) fn finish(mut self) -> u64 {
        // `exit::after_output` reports a failure.
        let _ = match (self.layout, self.count) {
            (Layout::List(ObjectFormat::Json), 0) => writeln!(self.out, "{JSON_LIST}]}}"),
            (Layout::List(ObjectFormat::Json), _) => writeln!(self.out, "\n]}}"),
            (Layout::List(ObjectFormat::Yaml), 0) => writeln!(self.out, "{YAML_LIST} []"),
            _ => Ok(()),
        };
        self.count
    }
}

fn row(cells: [&str; 5], widths: [usize; 3]) -> Line {
    let columns = cells
        .iter()
        .zip(widths.into_iter().chain([TIME_WIDTH, 1]))
        .filter(|it| it.1 > 0);
    let cells: Vec<_> = columns
        .map(|(cell, width)| format!("{cell:width$}"))
        .collect();
    Line::new(cells.join("   "))
}
