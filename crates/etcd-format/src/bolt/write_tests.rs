//! Write tests for `bolt`.

use std::collections::BTreeMap;
use std::convert::Infallible;

use proptest::prelude::*;
use sha2::{Digest as _, Sha256};

use super::*;
use crate::snapshot_file::hex;

type Rows = BTreeMap<Vec<u8>, BTreeMap<Vec<u8>, Vec<u8>>>;

fn size(bytes: usize) -> PageSize {
    PageSize::new(bytes).unwrap()
}

fn write(rows: &Rows, page_size: PageSize) -> Vec<u8> {
    let mut body = Vec::new();
    let mut writer = StreamingWriter::new(page_size, |out: &mut Vec<u8>| {
        body.append(out);
        Ok::<(), Infallible>(())
    });
    writer.at_least = 10_000;
    // Buckets may be written in any order.
    for (name, rows) in rows.iter().rev() {
        writer.bucket(name).unwrap();
        for (key, value) in rows {
            writer.row(key, value).unwrap();
        }
    }
    let finish = writer.finish().unwrap();
    let file = [finish.metas, body].concat();
    assert_eq!(file.len() as u64, finish.bytes);
    file
}

fn rows_and_bytes_in_use(file: &[u8]) -> (Rows, u64) {
    let mut reader = Reader::open::<Infallible>(file).unwrap();
    let mut rows = Rows::new();
    for name in reader.names() {
        let bucket = rows.entry(name.clone()).or_default();
        let visit = |row: Row<'_>| {
            bucket.insert(row.key.to_vec(), row.value.to_vec());
            Ok::<(), Infallible>(())
        };
        reader.rows(&name, visit).unwrap();
    }
    (rows, reader.bytes_in_use())
}

fn read(file: &[u8]) -> Rows {
    let (rows, in_use) = rows_and_bytes_in_use(file);
    // The file has no unreferenced pages.
    assert_eq!(in_use, file.len() as u64);
    rows
}

#[test]
fn empty_database_matches_meta_pages_verified_with_etcd() {
    let file = write(&Rows::new(), PageSize::DEFAULT);
    assert_eq!(file.len(), 3 * 4096);
    let sum = |page: usize| file[page * 4096 + 72..page * 4096 + 80].to_vec();
    assert_eq!(sum(0), [0x40, 0x67, 0xaf, 0x04, 0xa0, 0xb1, 0x68, 0xe3]);
    assert_eq!(sum(1), [0x61, 0xb1, 0x9e, 0x0f, 0xa9, 0x78, 0x63, 0x02]);
    assert_eq!(read(&file), Rows::new());
}

#[test]
fn inline_bucket_matches_bytes_verified_with_etcd() {
    let row = (b"consistent_index".to_vec(), 1_u64.to_be_bytes().to_vec());
    let rows = Rows::from([(b"meta".to_vec(), [row].into())]);
    let file = write(&rows, PageSize::DEFAULT);
    assert_eq!(file.len(), 12288);
    let expected = "b142fdf7ae7ace3433c5ea1edf47e6f964286476cde680f41cb4955818e7a6dc";
    assert_eq!(hex(&Sha256::digest(&file)), expected);
}

#[test]
fn bucket_is_inline_up_to_a_quarter_page() {
    for (value, pages) in [(1024 - 16 - 16 - 1, 3), (1024 - 16 - 16, 4)] {
        let rows = Rows::from([(b"b".to_vec(), [(b"k".to_vec(), vec![b'v'; value])].into())]);
        let file = write(&rows, PageSize::DEFAULT);
        assert_eq!(file.len(), pages * 4096, "value of {value} bytes");
        assert_eq!(read(&file), rows);
    }
}

#[test]
fn a_leaf_ends_where_the_next_row_would_add_padding() {
    // A page fits three 1 KiB rows with their elements, but not four.
    let rows = (0..9_u8).map(|key| (vec![key], vec![key; 1024]));
    let rows = Rows::from([(b"key".to_vec(), rows.collect())]);
    let file = write(&rows, PageSize::DEFAULT);
    // Two meta pages, three leaves, one branch and the root.
    assert_eq!(file.len(), (2 + 3 + 1 + 1) * 4096);
    // The remaining space in the last page of a long row is used.
    let long = [
        (b"a".to_vec(), vec![0; 5000]),
        (b"b".to_vec(), vec![0; 3000]),
    ];
    let rows = Rows::from([(b"key".to_vec(), long.into())]);
    assert_eq!(write(&rows, PageSize::DEFAULT).len(), (2 + 2 + 1) * 4096);
}

#[test]
fn rows_of_any_size_take_no_more_pages_than_in_bbolt() {
    for value in (1400..40_000).step_by(97) {
        let rows = (0..24_u8).map(|key| (vec![key], vec![key; value]));
        let rows = Rows::from([(b"key".to_vec(), rows.collect())]);
        // bbolt splits rows of these sizes into leaves of two.
        let leaves = 12 * (HEADER + 2 * (ELEMENT + 1 + value)).div_ceil(4096);
        let pages = write(&rows, PageSize::DEFAULT).len() / 4096;
        assert!(
            pages <= 2 + leaves + 1 + 1,
            "values of {value} bytes: {pages} pages"
        );
    }
}

#[test]
fn row_count_may_exceed_page_element_limit() {
    let rows = (0..70_000_u32).map(|key| (key.to_be_bytes().to_vec(), Vec::new()));
    let rows = Rows::from([(b"key".to_vec(), rows.collect())]);
    for page_size in [size(1024), size(65536)] {
        assert_eq!(read(&write(&rows, page_size)), rows);
    }
}

#[test]
fn maximum_length_keys_produce_a_deep_tree() {
    let key = |last: u8| [vec![b'k'; LONGEST - 1], vec![last]].concat();
    let rows = (0..40).map(|last| (key(last), vec![last]));
    let rows = Rows::from([(key(7), rows.collect()), (key(8), BTreeMap::new())]);
    let file = write(&rows, size(1024));
    assert_eq!(read(&file), rows);
}

const LONGEST: usize = 32768;

#[test]
fn every_branch_has_two_children() {
    // Each row fills a leaf, and a branch has room for eight children, so the trees have up to four levels.
    for count in 1..=80_u8 {
        let rows = (0..count).map(|key| (vec![key; 100], vec![0; 880]));
        let rows = Rows::from([(b"key".to_vec(), rows.collect())]);
        let file = write(&rows, size(1024));

        for (id, page) in (0..).zip(file.chunks(1024)) {
            if u64_at(page, 0) == Some(id) && u16_at(page, 8) == Some(BRANCH) {
                assert!(u16_at(page, 10) >= Some(2), "{count} rows, page {id}");
            }
        }
        assert_eq!(read(&file), rows);
    }
}

#[test]
fn input_invalid_for_bbolt_is_rejected() {
    let bucket = || String::from("b");
    let mut writer = Writer::new(PageSize::DEFAULT);
    assert_eq!(writer.row(b"k", b""), Err(WriteError::NoBucket));
    writer.bucket(b"b").unwrap();
    for length in [0, LONGEST + 1] {
        let expected = WriteError::KeyLength {
            bucket: bucket(),
            length,
        };
        assert_eq!(writer.row(&vec![b'k'; length], b""), Err(expected));
    }
    writer.row(b"k", b"").unwrap();
    for key in [b"k", b"j"] {
        let expected = WriteError::Order { bucket: bucket() };
        assert_eq!(writer.row(key, b""), Err(expected));
    }
    writer.bucket(b"c").unwrap();
    let expected = WriteError::BucketTwice { bucket: bucket() };
    assert_eq!(writer.bucket(b"b"), Err(expected));
    assert_eq!(PageSize::new(4095), None);
    assert_eq!(PageSize::new(512), None);
    assert_eq!(PageSize::new(131_072), None);
}

#[test]
fn output_error_aborts_the_write() {
    let mut writer = StreamingWriter::new(PageSize::DEFAULT, |_: &mut Vec<u8>| Err("disk full"));
    writer.at_least = 1;
    writer.bucket(b"b").unwrap();
    writer.row(b"a", &[0; 4000]).unwrap();
    let expected = DrainError::Drain("disk full");
    assert_eq!(writer.row(b"b", &[0; 3000]), Err(expected));
    assert_eq!(writer.finish(), Err("disk full"));
}

fn any_rows() -> impl Strategy<Value = Rows> {
    let bytes = |lengths| prop::collection::vec(any::<u8>(), lengths);
    let length = prop_oneof![
        8 => 0..40_usize,
        4 => 0..6_000_usize,
        1 => 0..300_000_usize,
    ];
    let value = (any::<u8>(), length).prop_map(|(byte, length)| vec![byte; length]);
    let bucket = prop_oneof![
        prop::collection::btree_map(bytes(1..4), value, 0..30),
        prop::collection::btree_map(bytes(1..30), bytes(0..30), 0..400),
    ];
    prop::collection::btree_map(bytes(1..20), bucket, 0..14)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    #[test]
    fn database_round_trips(rows in any_rows(), power in 0..7_u32) {
        prop_assert_eq!(read(&write(&rows, size(1024 << power))), rows);
    }
}

#[test]
fn last_key_is_found_without_a_scan() {
    let many = (0..5_000_u32).map(|key| (key.to_be_bytes().to_vec(), vec![b'v'; 90]));
    let rows = Rows::from([
        (b"many".to_vec(), many.collect()),
        (b"none".to_vec(), BTreeMap::new()),
        (b"one".to_vec(), [(b"k".to_vec(), Vec::new())].into()),
    ]);
    let file = write(&rows, PageSize::DEFAULT);
    let mut reader = Reader::open::<Infallible>(&file[..]).unwrap();
    let last =
        |reader: &mut Reader<&[u8]>, bucket: &[u8]| reader.last_key::<Infallible>(bucket).unwrap();
    for _ in 0..2 {
        assert_eq!(last(&mut reader, b"many"), Some(vec![0, 0, 0x13, 0x87]));
        assert_eq!(last(&mut reader, b"one"), Some(b"k".to_vec()));
        assert_eq!(last(&mut reader, b"none"), None);
        assert_eq!(last(&mut reader, b"absent"), None);
    }
    // A later walk must not report the pages read by the lookup as referenced twice.
    let mut count = 0;
    let visit = |_: Row<'_>| {
        count += 1;
        Ok::<(), Infallible>(())
    };
    reader.rows(b"many", visit).unwrap();
    assert_eq!(count, 5_000);
}

#[test]
fn a_commit_changes_one_bucket_and_a_torn_commit_changes_nothing() {
    let bucket = |count: u8| (0..count).map(|it| (vec![it], vec![it; 40])).collect();
    let mut rows: Rows = [(b"a", 2), (b"b", 100), (b"c", 100)]
        .map(|(name, count)| (name.to_vec(), bucket(count)))
        .into();
    let mut file = write(&rows, size(1024));
    for left in [50, 1, 0] {
        let Commit { pages, meta } = retain(file.as_slice(), b"b", |key| key[0] < left).unwrap();
        assert_eq!(pages.0, file.len() as u64);
        file.extend(pages.1);
        let at = usize::try_from(meta.0).unwrap();
        for written in 0..HEADER + META - 4 {
            file[at..at + written].copy_from_slice(&meta.1[..written]);
            assert_eq!(rows_and_bytes_in_use(&file).0, rows);
        }
        file[at..at + 1024].copy_from_slice(&meta.1);
        rows.insert(b"b".to_vec(), bucket(left));
        assert_eq!(rows_and_bytes_in_use(&file).0, rows);
    }
}
