//! Tests for `data_dir::rebuild`.

use super::super::wal::entry;
use super::super::wal_read::{Segments, overview, tail};
use super::*;

const LAST: u64 = 9;

fn own() -> NewMember {
    NewMember {
        id: MemberId(7),
        name: "a".into(),
        peer_urls: vec!["http://a:1".to_owned()],
    }
}

fn put(index: u64) -> Vec<u8> {
    // A put of the v3 store.
    let request = Message::default().bytes(4, &[b'v'; 20]).bytes(100, b"");
    let entry = Message::default()
        .number(1, entry::NORMAL)
        .number(2, 3)
        .number(3, index);
    entry.bytes(4, &request.done()).done()
}

/// Returns a WAL with entries up to [`LAST`], and the offset of each entry's record.
fn log() -> (Vec<u8>, Vec<usize>) {
    let mut log = Records::default();
    log.record(kind::CRC, &[]);
    let metadata = Message::default().number(1, 7).number(2, 8);
    log.record(kind::METADATA, &metadata.done());
    let mut bytes = log.done();
    let mut crc = frame(&bytes, 16).unwrap().crc;
    let mut begins = Vec::new();
    for index in 1..=LAST {
        let mut records = Records::after(crc);
        records.record(kind::ENTRY, &put(index));
        begins.push(bytes.len());
        bytes.extend(records.done());
        crc = frame(&bytes, begins[begins.len() - 1]).unwrap().crc;
    }
    let mut records = Records::after(crc);
    let state = Message::default().number(1, 3).number(2, 7).number(3, LAST);
    records.record(kind::STATE, &state.done());
    bytes.extend(records.done());
    bytes.resize(bytes.len() + 5000, 0);
    (bytes, begins)
}

fn database(applied: u64) -> Database {
    Database {
        revision: Revision::new(100).unwrap(),
        applied,
        term: 3,
        ..Database::none()
    }
}

fn rebuilt(segment: &[u8], applied: u64) -> Result<Rebuilt, NotRebuilt> {
    let mut salvage = Salvage::after(applied);
    salvage.segment(segment);
    salvage.done(&database(applied), &[own()])
}

/// Returns the start position and the last entry that etcd would find.
fn read(rebuilt: &Rebuilt) -> (u64, u64) {
    let name = super::super::wal_read::SegmentName::parse(&rebuilt.log.0).unwrap();
    let open = |_| Ok((rebuilt.log.1.as_slice(), rebuilt.log.1.len() as u64));
    let segments = Segments::new(vec![name], open).unwrap();
    let all = overview(&segments).unwrap();
    assert_eq!((all.member, all.cluster), (MemberId(7), ClusterId(8)));
    let start = super::super::snap_file::decode(&rebuilt.snap.1).unwrap();
    assert!(all.may_start_from(start));
    let tail = tail(&segments, start).unwrap();
    assert_eq!(all.state.commit, tail.last_index());
    (tail.start(), tail.last_index())
}

#[test]
fn corruption_of_an_applied_entry_loses_nothing() {
    let (whole, begins) = log();
    for applied in 1..=LAST {
        for entry in 0..applied {
            let mut damaged = whole.clone();
            // Flip a bit in the value.
            damaged[begins[usize::try_from(entry).unwrap()] + 40] ^= 1;
            let rebuilt = rebuilt(&damaged, applied).unwrap();
            // If the last entry is corrupt, the loss of later entries cannot be ruled out.
            assert_eq!(rebuilt.lost, entry + 1 == LAST, "{entry} of {applied}");
            assert_eq!(read(&rebuilt), (applied, LAST));
            let expected = 100 + i64::try_from(LAST - applied).unwrap();
            assert_eq!(rebuilt.revision.get(), expected);
        }
    }
}

#[test]
fn any_corrupt_byte_keeps_the_preceding_entries_and_reports_the_loss() {
    let (whole, begins) = log();
    for applied in [1, 4, LAST] {
        for at in begins[0]..whole.len() - 5000 {
            for flip in [1, 0x80, 0xff] {
                let mut damaged = whole.clone();
                damaged[at] ^= flip;
                let rebuilt = rebuilt(&damaged, applied).unwrap();
                let (start, last) = read(&rebuilt);
                assert!(start == applied && last <= LAST);
                assert!(last == LAST || rebuilt.lost, "{applied} {at} {flip}");
            }
        }
    }
}

#[test]
fn zeroed_sector_does_not_end_the_wal() {
    let (mut bytes, begins) = log();
    bytes[begins[1]..begins[4]].fill(0);
    // The first record after the sector has no preceding checksum to verify against.
    let found = rebuilt(&bytes, 5).unwrap();
    assert_eq!((found.lost, read(&found)), (false, (5, LAST)));
    let found = rebuilt(&bytes, 4).unwrap();
    assert_eq!((found.lost, read(&found)), (true, (4, 4)));
}

#[test]
fn rebuild_requires_only_the_database() {
    let found = Salvage::after(4).done(&database(4), &[own()]).unwrap();
    assert_eq!((found.lost, found.revision.get()), (true, 100));
}

#[test]
fn insufficient_database_is_rejected() {
    let (whole, begins) = log();
    assert_eq!(rebuilt(&whole, 0), Err(NotRebuilt::NothingApplied));
    let salvage = || {
        let mut salvage = Salvage::after(4);
        salvage.segment(&whole);
        salvage
    };
    let other = NewMember {
        id: MemberId(9),
        ..own()
    };
    let two = [own(), other.clone()];
    assert_eq!(
        salvage().done(&database(4), &two),
        Err(NotRebuilt::Members(2))
    );
    let expected = NotRebuilt::OtherMember {
        log: MemberId(7),
        database: MemberId(9),
    };
    assert_eq!(salvage().done(&database(4), &[other]), Err(expected));
    // An intact WAL that starts long after the database.
    let mut late = Records::default();
    late.record(kind::CRC, &[]);
    late.record(kind::ENTRY, &put(30));
    assert_eq!(rebuilt(&late.done(), 4), Err(NotRebuilt::OldDatabase));
    assert_eq!(begins.len() as u64, LAST);
}
