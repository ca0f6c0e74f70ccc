//! The fingerprints of the events that one snapshot contributes to a comparison.

use std::convert::Infallible;
use std::ops::RangeInclusive;

use druid_etcd_format::Revision;
use druid_etcd_format::bolt::ReadAt;

use super::{Agreement, Comparison};
use crate::database::{self, CopyError};
use crate::delta::Event;
use crate::history::{Fingerprint, LastRevision};

/// Each event has its own fingerprint, because compaction keeps some rows of a revision and removes others.
#[derive(Clone, Debug)]
pub struct Sample {
    range: RangeInclusive<Revision>,
    /// In revision order.
    events: Vec<Fingerprint>,
    /// Revisions up to this one may be incomplete.
    compacted: Revision,
}

impl Sample {
    pub fn new(comparison: &Comparison) -> Self {
        Self {
            range: comparison.first..=comparison.last,
            events: Vec::new(),
            compacted: Revision::FIRST,
        }
    }

    /// Samples a database without the snapshot checksum. Reads no value before the compared range.
    pub fn of_database<S: ReadAt>(
        comparison: &Comparison,
        source: S,
    ) -> Result<Self, CopyError<S::Error, Infallible>> {
        let mut reader = database::open(source)?;
        let mut sample = Self::new(comparison);
        (_, sample.compacted) = database::meta(&mut reader)?;
        database::history_since(&mut reader, comparison.first, |row_key, row| {
            sample.push(&database::event(row_key, &database::record(row)?, None));
            Ok(())
        })?;
        Ok(sample)
    }

    /// Adds the next event. Events outside the compared range are ignored.
    pub fn push(&mut self, event: &Event<'_>) {
        if self.range.contains(&event.revision) {
            let mut single = LastRevision::default();
            single.push(event);
            self.events.extend(single.fingerprint());
        }
    }

    /// Compares the revisions for which both samples have events.
    pub fn compare(&self, other: &Self) -> Agreement {
        let mut agreement = Agreement::Unknown;
        for own in self.events.chunk_by(|a, b| a.revision == b.revision) {
            let Some(revision) = own.first().map(|it| it.revision) else {
                continue;
            };
            let theirs = other.at(revision);
            if theirs.is_empty() {
                continue;
            }

            // A sample may lack an event of the other sample only where compaction can have removed that event.
            let includes_theirs = includes(own, theirs);
            let is_included = includes(theirs, own);
            if (revision > self.compacted && !includes_theirs)
                || (revision > other.compacted && !is_included)
            {
                return Agreement::DiffersAt(revision);
            }

            if includes_theirs || is_included {
                agreement = Agreement::Same;
            }
        }
        agreement
    }

    fn at(&self, revision: Revision) -> &[Fingerprint] {
        let start = self.events.partition_point(|it| it.revision < revision);
        let end = self.events.partition_point(|it| it.revision <= revision);
        self.events.get(start..end).unwrap_or_default()
    }
}

/// Returns whether `part` is a subsequence of `all`.
fn includes(all: &[Fingerprint], part: &[Fingerprint]) -> bool {
    let mut rest = all.iter();
    part.iter().all(|wanted| rest.any(|it| it == wanted))
}
