//! Replays a chain into a visitor of key changes instead of a database.

use std::io;

use druid_backup_core::replay::Plan;
use druid_etcd_format::Revision;
use druid_etcd_format::bolt::{DrainError, Sink};
use druid_etcd_format::mvcc::{KeyValue, RowKey, bucket, compaction_mark};

use crate::restore::database::{Output, Replayed, RestoreError, Values, replay_into};
use crate::restore::progress::Observer;
use crate::restore::source::RestoreSource;

pub(crate) trait RowVisitor {
    /// Receives the changes in revision order. The record of a deletion has only the key.
    fn visit(&mut self, row: RowKey, record: &KeyValue<'_>) -> io::Result<()>;
}

pub(crate) struct Visited<V> {
    pub(crate) visitor: V,
    pub(crate) replayed: Replayed,
    /// The visitor has received the keys that existed at this revision, and every later change.
    pub(crate) compacted: Revision,
}

/// Has the same refusals as a restore. After a corrupt snapshot, the replay restarts with a new visitor.
pub(crate) fn visit_rows<V: RowVisitor>(
    source: &RestoreSource<'_>,
    new_visitor: &dyn Fn() -> io::Result<V>,
    progress: &dyn Observer,
) -> Result<Visited<V>, RestoreError> {
    let open = || {
        Ok(VisitingSink {
            visitor: new_visitor()?,
            bucket: Vec::new(),
            compacted: Revision::FIRST,
        })
    };
    let output = Output {
        directory: source.spool,
        values: Values::Required,
        open: &open,
        finish: &|sink| Ok((0, sink)),
    };

    let (replayed, sink) = replay_into(source, &Plan::without_members(), &output, progress)?;
    Ok(Visited {
        visitor: sink.visitor,
        replayed,
        compacted: sink.compacted,
    })
}

struct VisitingSink<V> {
    visitor: V,
    bucket: Vec<u8>,
    compacted: Revision,
}

impl<V: RowVisitor> Sink for VisitingSink<V> {
    type Error = DrainError<io::Error>;

    fn bucket(&mut self, name: &[u8]) -> Result<(), Self::Error> {
        name.clone_into(&mut self.bucket);
        Ok(())
    }

    fn row(&mut self, key: &[u8], value: &[u8]) -> Result<(), Self::Error> {
        if self.bucket == bucket::META
            && let Some(revision) = compaction_mark(key, value)
        {
            self.compacted = self.compacted.max(revision);
        }

        // The replay has validated the row. A revision bump writes the empty key.
        if self.bucket == bucket::KEY
            && let Some(row) = RowKey::parse(key)
            && let Ok(record) = KeyValue::decode(value)
            && !record.key.is_empty()
        {
            self.visitor
                .visit(row, &record)
                .map_err(DrainError::Drain)?;
        }
        Ok(())
    }
}
