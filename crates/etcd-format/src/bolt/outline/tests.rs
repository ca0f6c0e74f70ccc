//! Compares walks of outlines with walks of their databases.

use std::convert::Infallible;

use proptest::prelude::*;

use super::*;
use crate::Revision;
use crate::bolt::{PageSize, PastEnd, Sink as _, WalkError, Writer, walk};
use crate::mvcc::RowKey;
use crate::scan::scan;

const PAGE: usize = 1024;

/// What the invariant promises about a row.
#[derive(Debug, PartialEq)]
struct SeenRow {
    bucket: Vec<u8>,
    key: Vec<u8>,
    /// The record, in which the value of a key is zeroed.
    record: Vec<u8>,
}

type Walked = (Vec<SeenRow>, Result<(), WalkError<PastEnd, Infallible>>);

fn walked(source: impl ReadAt<Error = PastEnd>) -> Walked {
    let mut rows = Vec::new();
    let result = walk(source, |row| {
        let mut record = row.value.to_vec();
        if let Some(value) = KeyValue::locate_value(row.value)
            && let Some(value) = record.get_mut(relative(&value, 0))
        {
            value.fill(0);
        }
        rows.push(SeenRow {
            bucket: row.bucket.to_vec(),
            key: row.key.to_vec(),
            record,
        });
        Ok(())
    });
    (rows, result)
}

/// Returns the size of the outline.
fn assert_equal_walks(file: &[u8], chunk_bytes: usize) -> usize {
    let mut writer = OutlineWriter::new(file).unwrap();
    let output: Vec<u8> = file
        .chunks(chunk_bytes)
        .flat_map(|chunk| writer.feed(chunk))
        .collect();

    let outline = writer.finish(output.as_slice());
    assert_eq!(walked(&outline), walked(file));
    assert_eq!(scan(&outline), scan(file));
    output.len()
}

fn database(value_lengths: &[usize]) -> Vec<u8> {
    let mut writer = Writer::new(PageSize::new(PAGE).unwrap());
    writer.bucket(b"inline").unwrap();
    writer.row(b"long", &[1; 100]).unwrap();
    writer.row(b"short", b"value").unwrap();

    writer.bucket(b"key").unwrap();
    for (revision, length) in (2..).zip(value_lengths) {
        let mut record = Vec::new();
        let change = KeyValue {
            key: b"key",
            mod_revision: revision,
            value: &vec![7; *length],
            lease: 9,
            ..KeyValue::default()
        };
        change.encode(&mut record);

        let key = RowKey::new(Revision::new(revision).unwrap(), 0, false);
        writer.row(key.bytes().as_ref(), &record).unwrap();
    }

    let metas = writer.finish().metas;
    [metas, std::mem::take(writer.out())].concat()
}

#[test]
fn snapshots_of_etcd_keep_their_rows_with_any_chunk_size() {
    for file in [
        &include_bytes!("../../../tests/data/etcd-3.4.34.db")[..],
        &include_bytes!("../../../tests/data/etcd-3.5.27.db")[..],
    ] {
        for chunk_bytes in [1, 1000, 4096, file.len()] {
            assert_equal_walks(file, chunk_bytes);
        }
    }
}

#[test]
fn long_values_take_no_space() {
    let file = database(&[3000; 500]);
    assert!(assert_equal_walks(&file, 5000) < file.len() / 15);
}

#[test]
fn values_are_kept_from_the_requested_revision() {
    let file = database(&[3000; 6]);
    let writer = OutlineWriter::new(&file).unwrap();
    let mut writer = writer.keeping_values_from(Revision::new(6));
    let output = writer.feed(&file);

    let mut with_value = Vec::new();
    let walked = walk(writer.finish(output.as_slice()), |row| {
        if let Ok(record) = KeyValue::decode(row.value)
            && record.value == [7; 3000]
        {
            with_value.push(record.mod_revision);
        }
        Ok::<(), Infallible>(())
    });

    walked.unwrap();
    assert_eq!(with_value, [6, 7]);
}

#[test]
fn every_flipped_byte_has_the_same_effect_on_both_walks() {
    let mut file = database(&[10, 900, 1300, 53, 54, 1300, 0]);
    let mut detected = 0;

    for offset in 0..file.len() {
        let bit = 1 << (offset % 7);
        file[offset] ^= bit;
        assert_equal_walks(&file, file.len());
        detected += usize::from(walked(file.as_slice()).1.is_err());
        file[offset] ^= bit;
    }
    assert!(detected > 100, "{detected}");
}

#[test]
fn truncated_database_is_reported() {
    let file = database(&[900; 9]);
    assert_equal_walks(&file[..file.len() - 100], PAGE);
}

proptest! {
    #[test]
    fn value_that_imitates_a_leaf_hides_no_row(
        lengths in prop::collection::vec(0..5000_usize, 1..30),
        overflow_pages in 0..6_u32,
    ) {
        let mut file = database(&lengths);
        for (id, page) in (0..).zip(file.chunks_mut(PAGE)) {
            if page.starts_with(&[7; HEADER + ELEMENT]) {
                // The imitation has one value, which covers the following pages.
                let mut imitation = Vec::new();
                grow::header(&mut imitation, id, LEAF, 1, overflow_pages);
                for field in [0, 16, 1, 900 + 1024 * overflow_pages] {
                    imitation.extend(field.to_le_bytes());
                }
                page[..imitation.len()].copy_from_slice(&imitation);
            }
        }

        prop_assert_eq!(walked(file.as_slice()).0.len(), 2 + lengths.len());
        assert_equal_walks(&file, 777);
    }
}
