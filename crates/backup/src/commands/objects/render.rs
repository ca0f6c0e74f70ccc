//! Orders the selected objects, and decodes as much of each as the output format needs.

use std::io;

use druid_backup_core::changes::Escaped;
use druid_etcd_format::mvcc::KeyValue;
use druid_objects::{
    Export, ExportNotes, ObjectKey, ObjectProblem, Shortfall, decode, metadata,
    remove_managed_fields,
};
use druid_util::lines::Line;
use serde_json::Value;

use super::print::{Columns, Layout, Printer};
use super::{COMMAND, Candidates, Request, relatives};
use crate::commands::decoding::Problems;
use crate::commands::key_reader::KeyReadError;
use crate::commands::output;
use crate::restore::keyspace::KeyState;
use crate::sorted::{Merge, Sorter};

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum ObjectFormat {
    Json,
    Yaml,
    Name,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Counts {
    pub(super) selected: u64,
    pub(super) printed: u64,
}

pub(super) fn print(
    request: &Request,
    candidates: &Candidates,
    problems: &mut Problems,
) -> Result<Counts, KeyReadError> {
    let mut objects = SortedObjects::new(request, candidates)?;
    let layout = layout(request, &objects);
    let mut renderer = Renderer {
        request,
        problems,
        export: request.new_export(),
        printer: Printer::new(layout),
    };

    let mut selected = 0;
    let mut buffer = Vec::new();
    while let Some(state) = objects.states.next_value()? {
        let Some(record) = candidates.keyspace.kept_version(&state, &mut buffer)? else {
            continue;
        };
        let Some(object) = request.selection.select(record.key) else {
            continue;
        };
        if request.is_excluded_by_labels(&record) {
            continue;
        }

        selected += 1;

        // A user who names an object has chosen it regardless of its relatives.
        let caveat = if request.args.export && request.selection.query.names().is_empty() {
            relatives::judge(
                &candidates.keyspace,
                &request.selection.prefixes,
                &object,
                record.key,
                state.lifecycle,
            )?
        } else {
            None
        };
        if renderer.render(&object, &record, caveat).is_err() {
            // `exit::after_output` reports a failure.
            break;
        }
    }

    let notes = ExportNotes {
        is_incomplete: renderer.problems.is_incomplete(),
        cluster_uids: candidates.cluster_uid.iter().cloned().collect(),
    };
    Ok(Counts {
        selected,
        printed: renderer.printer.finish(&notes),
    })
}

/// The selected objects in the order of the output.
struct SortedObjects {
    states: Merge<KeyState>,
    count: u64,
    columns: Columns,
}

impl SortedObjects {
    fn new(request: &Request, candidates: &Candidates) -> io::Result<Self> {
        let mut sorter = Sorter::new(&candidates.keyspace.temp_dir)?;
        let mut count = 0;
        let mut columns = Columns::new(request.args.objects.is_all_namespaces());

        let mut sort_key = Vec::new();
        for entry in candidates.entries() {
            let (key, state) = entry?;
            let Some(object) = request.selection.select(&key) else {
                continue;
            };
            count += 1;
            columns.widen_for(&object);

            sort_key.clear();
            if request.args.export {
                sort_key.extend(Export::position(&object));
            }
            object.write_sort_key(&mut sort_key);
            sorter.push(&sort_key, &state)?;
        }

        Ok(Self {
            states: Merge::new(sorter.finish()?)?,
            count,
            columns,
        })
    }
}

fn layout(request: &Request, objects: &SortedObjects) -> Layout {
    let args = &request.args;
    let is_single = request.selection.query.names().len() == 1 && objects.count <= 1;

    match args.output {
        None | Some(ObjectFormat::Yaml) if args.export => Layout::YamlExport,
        None => Layout::Table(objects.columns),
        Some(ObjectFormat::Name) => Layout::Names,
        Some(ObjectFormat::Yaml) if is_single => Layout::Yaml,
        Some(ObjectFormat::Yaml) => Layout::YamlList,
        Some(ObjectFormat::Json) if args.export && is_single => Layout::JsonExport,
        Some(ObjectFormat::Json) if args.export => Layout::JsonListExport,
        Some(ObjectFormat::Json) if is_single => Layout::Json,
        Some(ObjectFormat::Json) => Layout::JsonList,
    }
}

struct Renderer<'a> {
    request: &'a Request,
    problems: &'a mut Problems,
    export: Option<Export>,
    printer: Printer,
}

impl Renderer<'_> {
    fn render(
        &mut self,
        object: &ObjectKey<'_>,
        record: &KeyValue<'_>,
        caveat: Option<Shortfall>,
    ) -> io::Result<()> {
        if let Some(omission @ Shortfall::ReleaseReinstalled) = &caveat {
            self.problems.warn_grouped(record.key, omission);
            return Ok(());
        }

        let args = &self.request.args;
        let content = match args.output {
            None if !args.export => self.table_content(record),
            Some(ObjectFormat::Name) if !args.export => self.name_content(record),
            None | Some(_) => self.full_content(object, record).unwrap_or_else(|problem| {
                self.problems.report(record.key, &[problem]);
                None
            }),
        };

        let Some(content) = content else {
            return Ok(());
        };

        match caveat {
            // The user decides on each of these objects, so each is named.
            Some(caveat @ Shortfall::DeletedBeforeParent) => {
                self.problems.warn(record.key, &caveat);
            }
            Some(caveat) => self.problems.warn_grouped(record.key, &caveat),
            None => {}
        }
        self.printer.print(object, record.mod_revision, content)
    }

    /// A table lists an unreadable object too, unless its labels decide.
    fn table_content(&mut self, record: &KeyValue<'_>) -> Option<Value> {
        match metadata(record.key, record.value, &self.request.decoding.keys) {
            Ok(found) => {
                Some(serde_json::json!({ "metadata": { "creationTimestamp": found.created } }))
            }
            Err(problem) => {
                self.problems.report_grouped(record.key, &problem);
                self.request.args.selector.is_none().then_some(Value::Null)
            }
        }
    }

    /// The key suffices to name an unreadable object, unless its labels decide.
    fn name_content(&mut self, record: &KeyValue<'_>) -> Option<Value> {
        let decoding = &self.request.decoding;

        match decode(record.key, record.value, &decoding.keys, decoding.limit) {
            Ok(decoded) => Some(decoded.object),
            Err(_) if self.request.args.selector.is_none() => Some(Value::Null),
            Err(_) => self.table_content(record),
        }
    }

    /// Returns `None` for an object that the export omits.
    fn full_content(
        &mut self,
        object: &ObjectKey<'_>,
        record: &KeyValue<'_>,
    ) -> Result<Option<Value>, ObjectProblem> {
        let decoding = &self.request.decoding;
        let mut decoded = decode(record.key, record.value, &decoding.keys, decoding.limit)?;
        let missing_fields = std::mem::take(&mut decoded.problems);

        let content = if let Some(export) = &mut self.export {
            let exported = export.add(object, decoded)?;
            for warning in exported.warnings {
                let key = Escaped(record.key.to_vec());
                let warning = Line::new(warning);
                output::warn_with_keys(COMMAND, &format!("warning: {key}: {warning}"));
            }
            exported.manifest
        } else {
            decoded.object["metadata"]["resourceVersion"] = record.mod_revision.to_string().into();
            decoding.secrets.redact(&mut decoded);
            if !self.request.args.show_managed_fields {
                remove_managed_fields(&mut decoded.object);
            }
            Some(decoded.object)
        };

        if content.is_some() {
            self.problems.report(record.key, &missing_fields);
        }
        Ok(content)
    }
}
