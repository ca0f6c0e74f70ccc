//! Writes a Local store without etcd, which would take hours to produce thousands of snapshots.

use std::collections::HashMap;
use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};

use druid_backup_core::delta::{Change, Encoder, Event};
use druid_backup_core::listing::Listing;
use druid_backup_core::names::Prefix;
use druid_backup_core::timeline::{Author, Placement, Reason, Timeline};
use druid_common::clock;
use druid_etcd_format::Revision;
use druid_etcd_format::bolt::{PageSize, Sink as _, Writer};
use druid_etcd_format::mvcc::{KeyValue, RowKey, bucket, meta};
use jiff::{SignedDuration, Timestamp};
use sha2::{Digest as _, Sha256};

use crate::bench::Result;

/// The default size at which a snapshotter stores a delta.
const DELTA_BYTES: usize = 10 << 20;
/// Each snapshot is one second after the previous one, and all must be in the past.
const AGE: SignedDuration = SignedDuration::from_hours(10);
const LEASE_TTL_SECONDS: i64 = 86_400;

pub(super) struct Put {
    pub(super) key: String,
    pub(super) value: String,
    pub(super) lease: i64,
}

pub(super) struct Store {
    pub(super) root: PathBuf,
    revision: Revision,
    time: Timestamp,
    /// The creation revision and the version of each key.
    versions: HashMap<String, (Revision, i64)>,
    names: Vec<String>,
    timelines: Vec<Timeline>,
}

impl Store {
    /// Starts with a full snapshot of one key.
    pub(super) fn create(root: &Path) -> Result<Self> {
        fs::create_dir_all(root.join("v2"))?;
        let mut store = Self {
            root: root.to_owned(),
            revision: Revision::FIRST.next(),
            time: clock::now() - AGE,
            versions: HashMap::new(),
            names: Vec::new(),
            timelines: Vec::new(),
        };
        store.full_snapshot()?;
        Ok(store)
    }

    pub(super) fn revision(&self) -> i64 {
        self.revision.get()
    }

    /// Dates the next snapshot after one that a command has just stored.
    pub(super) fn advance_clock_to_now(&mut self) {
        self.time = clock::now();
    }

    /// Stores one revision for each put, in as few deltas as a snapshotter would.
    pub(super) fn write(&mut self, puts: impl IntoIterator<Item = Put>) -> Result<()> {
        let mut puts = puts.into_iter().peekable();
        while puts.peek().is_some() {
            let (mut encoder, mut bytes) = (Encoder::new(), Vec::new());
            while let Some(put) = puts.next_if(|_| bytes.len() < DELTA_BYTES) {
                encoder.push(&self.apply(&put), &mut bytes)?;
            }
            self.store_delta(encoder, bytes)?;
        }
        Ok(())
    }

    /// Stores each pair of consecutive revisions as a delta, so that each delta overlaps the next.
    pub(super) fn write_overlapping(&mut self, puts: impl Iterator<Item = Put>) -> Result<()> {
        let puts: Vec<Put> = puts.collect();
        let events: Vec<Event<'_>> = puts.iter().map(|put| self.apply(put)).collect();

        for pair in events.windows(2) {
            let (mut encoder, mut bytes) = (Encoder::new(), Vec::new());
            for event in pair {
                encoder.push(event, &mut bytes)?;
            }
            self.store_delta(encoder, bytes)?;
        }
        Ok(())
    }

    /// Garbage collection leaves such gaps, because it deletes old deltas.
    pub(super) fn full_snapshot_after_gap(&mut self) -> Result<()> {
        self.revision = self.revision.next().next();
        self.full_snapshot()
    }

    /// Adds a timeline as a restore does, with a record that names all earlier ones.
    pub(super) fn start_timeline(&mut self) -> Result<()> {
        let prefix = Prefix::default();
        let names = self.names.iter().map(|name| (name.as_str(), Some(1)));
        let listing = Listing::read(&prefix, names).with_timelines(self.timelines.clone());

        let first = listing.timelines().bumped_revision(self.revision);
        let author = Author {
            cluster: "1".to_owned(),
            writer: None,
            origin: None,
            now: self.time,
            salt: 1,
        };
        let timeline = listing.timelines().start(
            Reason::Restore,
            Some(listing.timeline().id),
            Some(self.revision),
            Placement::Shared { first },
            &author,
        );

        fs::create_dir_all(self.root.join("timelines"))?;
        let record = serde_json::to_vec(&timeline.record)?;
        fs::write(self.root.join(timeline.record_key(&prefix)), record)?;
        self.timelines.push(timeline);

        self.revision = first;
        self.full_snapshot()
    }

    fn apply<'a>(&mut self, put: &'a Put) -> Event<'a> {
        self.revision = self.revision.next();
        let versions = self.versions.entry(put.key.clone());
        let (created, version) = versions.or_insert((self.revision, 0));
        *version += 1;

        Event {
            key: put.key.as_bytes(),
            revision: self.revision,
            change: Change::Put {
                created: *created,
                version: *version,
                value: put.value.as_bytes(),
                lease: put.lease,
                lease_ttl: Some(LEASE_TTL_SECONDS),
            },
            time: self.time,
            is_late: false,
        }
    }

    fn store_delta(&mut self, encoder: Encoder, mut bytes: Vec<u8>) -> Result<()> {
        let summary = encoder.finish(&mut bytes)?;
        let (first, last) = (summary.first.get(), summary.last.get());
        self.store(&format!("Incr-{first:08}-{last:08}"), &bytes)
    }

    /// Stores a compacted database whose only key was written at the current revision.
    fn full_snapshot(&mut self) -> Result<()> {
        self.versions.clear();
        let revision = self.revision.get();
        let row = RowKey::new(self.revision, 0, false).bytes();
        let mut record = Vec::new();
        let key = KeyValue {
            key: b"/base",
            create_revision: revision,
            mod_revision: revision,
            version: 1,
            ..KeyValue::default()
        };
        key.encode(&mut record);

        let mut writer = Writer::new(PageSize::DEFAULT);
        for name in bucket::ALL {
            writer.bucket(name)?;
            if name == bucket::KEY {
                writer.row(row.as_ref(), &record)?;
            } else if name == bucket::META {
                writer.row(meta::CONSISTENT_INDEX, &1_u64.to_be_bytes())?;
                writer.row(meta::FINISHED_COMPACTION, row.as_ref())?;
                writer.row(meta::SCHEDULED_COMPACTION, row.as_ref())?;
            }
        }

        let mut bytes = writer.finish().metas;
        bytes.append(writer.out());
        bytes.extend(Sha256::digest(&bytes));
        self.store(&format!("Full-00000000-{revision:08}"), &bytes)
    }

    fn store(&mut self, kind_and_revisions: &str, bytes: &[u8]) -> Result<()> {
        self.time += SignedDuration::from_secs(1);
        let name = format!("v2/{kind_and_revisions}-{}", self.time.as_second());

        let mut file = File::create(self.root.join(&name))?;
        file.write_all(bytes)?;
        file.set_modified(self.time.into())?;
        self.names.push(name);
        Ok(())
    }
}
