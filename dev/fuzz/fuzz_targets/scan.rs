//! Fuzzes the database scanner: it never panics, a verification finds the same as a scan of the whole database, and a
//! restore can copy whatever the scan passes.
//!
//! Random input would rarely have valid pages, so the input changes a database that etcd has written. The first byte
//! selects that database. Each further three bytes are an offset and the new byte.
#![no_main]

use druid_backup_core::database::CopyError;
use druid_backup_core::replay::{Plan, Replay};
use druid_etcd_format::bolt::{OutlineWriter, PageSize, Writer};
use druid_etcd_format::scan::{Scan, scan, scan_summary};
use libfuzzer_sys::fuzz_target;

const SNAPSHOTS: [&[u8]; 2] = [
    include_bytes!("../../../crates/etcd-format/tests/data/etcd-3.4.34.db"),
    include_bytes!("../../../crates/etcd-format/tests/data/etcd-3.5.27.db"),
];
const CHECKSUM_BYTES: usize = 32;

fn changed_database(selector: u8, changes: &[u8]) -> Vec<u8> {
    let snapshot = SNAPSHOTS[usize::from(selector) % SNAPSHOTS.len()];
    let mut database = snapshot[..snapshot.len() - CHECKSUM_BYTES].to_vec();

    for &[low, high, byte] in changes.as_chunks().0 {
        let offset = usize::from(u16::from_le_bytes([low, high])) % database.len();
        database[offset] = byte;
    }
    database
}

/// Returns `None` if no meta page is valid, which a download notices before it scans.
fn scan_outline(database: &[u8]) -> Option<Scan> {
    let mut writer = OutlineWriter::new(database).ok()?;
    let fragments = writer.feed(database);
    Some(scan(writer.finish(fragments.as_slice())).expect("the outline is readable"))
}

fn assert_restores(database: &[u8], whole: &Scan) {
    let mut copy = Writer::new(PageSize::DEFAULT);
    let replay = match Replay::begin(database, Plan::without_members(), None, &mut copy) {
        Ok(replay) => replay,
        // Such a database is intact, and needs a newer druid.
        Err(CopyError::UnknownMinorVersion(_)) => return,
        Err(error) => panic!("the scan passes a database that does not restore: {error}"),
    };

    let report = replay.finish(&mut copy).expect("the restore finishes");

    // A restore omits a malformed compaction marker, from which etcd would still read a revision.
    if !whole.findings.make_restore_incomplete() {
        assert_eq!(report.revision, whole.database.revision);
    }
}

fuzz_target!(|input: &[u8]| {
    let Some((selector, changes)) = input.split_first() else {
        return;
    };
    let database = changed_database(*selector, changes);
    let whole = scan(database.as_slice()).expect("the scan stays within the file");

    if let Some(outlined) = scan_outline(&database) {
        assert_eq!(outlined, whole);
    }

    let summary = scan_summary(database.as_slice()).expect("the summary stays within the file");
    if whole.findings.preventing_restore().is_none() {
        assert_eq!(summary.findings.preventing_restore(), None);
        assert_eq!(summary.database, whole.database);
        assert_restores(&database, &whole);
    }
});
