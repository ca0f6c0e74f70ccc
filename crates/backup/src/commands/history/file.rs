//! Lists the revisions that a single snapshot contains. The replay verifies the snapshot before it visits a row.

use std::cell::RefCell;
use std::io::{self, Write};

use druid_backup_core::changes::{BackupEnd, Entry, Escaped, Note, Operation, Summary};
use druid_backup_core::point::Target;
use druid_backup_core::timeline::TimelineId;
use druid_etcd_format::Revision;
use druid_etcd_format::mvcc::{KeyValue, RowKey};

use super::Request;
use super::print::Printer;
use crate::commands::key_reader::{KeyReadError, KeyReader};
use crate::restore::keyspace::rows::{RowVisitor, visit_rows};
use crate::restore::progress::Unobserved;

/// Prints the changes and returns their summary.
pub(super) fn scan(
    reader: &KeyReader,
    request: &Request,
    printer: &mut Printer<impl Write>,
) -> Result<Summary, KeyReadError> {
    let printer = RefCell::new(printer);
    let print = |entry: &Entry| {
        // `exit::after_output` reports a failure.
        let _ = printer.borrow_mut().entry(entry);
    };
    let new_lister = || {
        Ok(Lister {
            request,
            print: &print,
            summary: Summary::new(TimelineId::INITIAL),
        })
    };

    // A progress bar would mix with the list.
    let visited = visit_rows(&reader.source(Target::Latest), &new_lister, &Unobserved)
        .map_err(|error| reader.explain(error))?;

    let mut summary = visited.visitor.summary;
    summary.end = Some(BackupEnd {
        revision: visited.replayed.point.revision,
        time: None,
    });
    if visited.compacted > request.period.from_revision.unwrap_or(Revision::FIRST) {
        summary.add_notes([Note::Compacted {
            revision: visited.compacted,
        }]);
    }
    Ok(summary)
}

struct Lister<'a> {
    request: &'a Request,
    print: &'a dyn Fn(&Entry),
    summary: Summary,
}

impl RowVisitor for Lister<'_> {
    fn visit(&mut self, row: RowKey, record: &KeyValue<'_>) -> io::Result<()> {
        if !self.request.period.includes(row.main()) || !self.request.selection.selects(record.key)
        {
            return Ok(());
        }

        let operation = if row.is_tombstone() {
            Operation::Delete
        } else {
            Operation::Put
        };
        let entry = Entry {
            timeline: self.summary.timeline,
            revision: row.main(),
            time: None,
            is_late: false,
            operation,
            key: Escaped(record.key.to_vec()),
        };
        self.summary.count(&entry);
        (self.print)(&entry);
        Ok(())
    }
}
