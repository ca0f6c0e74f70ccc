//! Detects whether the histories of etcd and a backup store have diverged.
//!
//! Revision numbers do not prove a shared history: a cluster that was restored to an earlier state reuses them for
//! different changes. The events of the store's last revision are therefore compared with etcd's.

use std::convert::Infallible;

use druid_etcd_format::Revision;
use druid_etcd_format::bolt::ReadAt;
use druid_util::sha256::Sha256;

use super::database::{self, CopyError};
use super::delta::{Change, Event};
pub use super::fingerprint::Fingerprint;
use super::listing::{Listing, Object};

/// The result of comparing two histories.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum History {
    Same,
    /// The histories have diverged.
    Other,
    /// One side no longer has the events, for example after a compaction.
    Unknown,
}

impl Fingerprint {
    /// Compares this fingerprint with etcd's fingerprint of the same revision.
    pub fn compare(&self, etcd: Option<Self>) -> History {
        match etcd {
            Some(etcd) if etcd == *self => History::Same,
            Some(_) => History::Other,
            None => History::Unknown,
        }
    }
}

/// Returns a delta that contains the revision, or else the first full snapshot that reaches it.
pub fn object_covering(listing: &Listing, at: Revision) -> Option<&Object> {
    let readable = || {
        listing
            .snapshots()
            .iter()
            .filter(|snapshot| snapshot.readable())
    };

    readable()
        .find(|snapshot| snapshot.is_delta_with(at))
        .or_else(|| {
            readable().find(|snapshot| snapshot.is_full() && at <= snapshot.last_revision())
        })
}

/// Returns the fingerprint of a revision in a database, or `None` if the revision was compacted. Decodes no other
/// record, and reads no earlier page.
pub fn of_database<S: ReadAt>(
    source: S,
    at: Revision,
) -> Result<Option<Fingerprint>, CopyError<S::Error, Infallible>> {
    let mut reader = database::open(source)?;
    let (_, compacted) = database::meta(&mut reader)?;
    if at < compacted {
        return Ok(None);
    }

    let mut events = LastRevision::default();
    database::history_since(&mut reader, at, |key, row| {
        if key.main() != at {
            return Ok(());
        }

        // The row of a revision bump has no key and is not an event.
        let record = database::record(row)?;
        if !record.key.is_empty() {
            events.push(&database::event(key, &record, None));
        }
        Ok(())
    })?;
    Ok(events.fingerprint())
}

/// Computes the fingerprint of the last revision in an ordered stream of events.
#[derive(Clone, Debug, Default)]
pub struct LastRevision {
    revision: Option<Revision>,
    digest: Sha256,
}

impl LastRevision {
    pub fn push(&mut self, event: &Event<'_>) {
        if self.revision.replace(event.revision) != Some(event.revision) {
            self.digest = Sha256::new();
        }
        self.field(event.key);
        // The lease is excluded because etcd-backup-restore restores keys without leases.
        match event.change {
            Change::Put {
                created,
                version,
                value,
                lease: _,
                lease_ttl: _,
            } => {
                self.digest.update(created.get().to_le_bytes());
                self.digest.update(version.to_le_bytes());
                self.field(value);
            }
            Change::Delete => self.digest.update([0; 16]),
        }
    }

    /// Returns `None` if there were no events.
    pub fn fingerprint(self) -> Option<Fingerprint> {
        self.revision.map(|revision| Fingerprint {
            revision,
            digest: self.digest.finalize(),
        })
    }

    fn field(&mut self, bytes: &[u8]) {
        self.digest.update((bytes.len() as u64).to_le_bytes());
        self.digest.update(bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::super::names::Prefix;
    use super::*;
    use jiff::Timestamp;

    fn r(revision: i64) -> Revision {
        Revision::new(revision).unwrap()
    }

    fn put<'a>(revision: i64, key: &'a [u8], value: &'a [u8], version: i64) -> Event<'a> {
        Event {
            key,
            revision: r(revision),
            change: Change::Put {
                created: r(2),
                version,
                value,
                lease: 0,
                lease_ttl: None,
            },
            time: Timestamp::UNIX_EPOCH,
            is_late: false,
        }
    }

    fn delete(revision: i64, key: &[u8]) -> Event<'_> {
        Event {
            change: Change::Delete,
            ..put(revision, key, b"", 1)
        }
    }

    fn last(events: &[Event<'_>]) -> Fingerprint {
        let mut last = LastRevision::default();
        for event in events {
            last.push(event);
        }
        last.fingerprint().unwrap()
    }

    #[test]
    fn object_covering_a_revision_is_found() {
        let names = [
            "Full-00000000-00000050-1000.gz",
            "Incr-00000051-00000060-2000.gz",
            "Full-00000000-00000070-3000.gz",
            "Full-00000000-00000080-4000.gz",
        ];
        let keys = names.map(|it| format!("p/v2/{it}"));
        let prefix = Prefix::parse("p").unwrap();
        let listing = Listing::read(&prefix, keys.iter().map(|it| (it.as_str(), Some(1))));
        for (at, expected) in [
            (40, Some(0)),
            (50, Some(0)),
            (55, Some(1)),
            (65, Some(2)),
            (81, None),
        ] {
            let found = object_covering(&listing, r(at)).map(|it| it.key.name.to_string());
            assert_eq!(
                found.as_deref(),
                expected.map(|it: usize| names[it]),
                "{at}"
            );
        }
    }

    #[test]
    fn comparison_covers_exactly_the_last_revision() {
        let one = last(&[
            put(5, b"a", b"x", 1),
            put(6, b"a", b"y", 2),
            delete(6, b"b"),
        ]);
        assert_eq!(one.revision, r(6));
        let same = last(&[put(6, b"a", b"y", 2), delete(6, b"b")]);
        assert_eq!(one.compare(Some(same)), History::Same);
        for other in [
            last(&[put(6, b"a", b"y", 2)]),
            last(&[put(6, b"a", b"y", 3), delete(6, b"b")]),
            last(&[put(6, b"a", b"z", 2), delete(6, b"b")]),
            last(&[put(7, b"a", b"y", 2), delete(7, b"b")]),
        ] {
            assert_eq!(one.compare(Some(other)), History::Other);
        }
        assert_eq!(one.compare(None), History::Unknown);
        assert_eq!(LastRevision::default().fingerprint(), None);
    }
}
