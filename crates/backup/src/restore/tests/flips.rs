//! Corruption detection: changes single bytes and bits in a store written by etcd-backup-restore.

use std::io::Read as _;

use druid_backup_core::codec::Codec;
use druid_backup_core::inventory::{self, Read};
use druid_store::codec::unpack;

use super::*;

const FULL: &str = "Full-00000000-00000101-1795355041.gz";
const DELTA: &str = "Incr-00000102-00000102-1795355046.gz";

fn genuine(name: &str) -> Vec<u8> {
    let store = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../druid/tests/data/store/v2"
    );
    fs::read(PathBuf::from(store).join(name)).unwrap()
}

fn fixture() -> Fixture {
    let fixture = Fixture::new();
    fixture
        .put(FULL, &genuine(FULL))
        .put(DELTA, &genuine(DELTA));
    fixture
}

fn content(packed: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut unpacked = unpack(Codec::Gzip, packed, super::super::read::LIMIT);
    unpacked.read_to_end(&mut bytes).unwrap();
    bytes
}

/// The gzip header fields that do not affect the content: flags, time, compression level and OS.
const NO_CONTENT: std::ops::Range<usize> = 3..10;

/// Returns whether both commands detect a modified object. If they do not, its content must be unchanged.
fn is_found(fixture: &Fixture, name: &str, at: usize, changed: &[u8], whole: &[u8]) -> bool {
    fixture.put(name, changed);
    let known = fixture.survey();
    let found = inventory::of(&fixture.listing(), &known, Read::Everything);
    if found.is_whole() {
        assert!(content(changed) == whole, "{name}: byte {at}");
        return false;
    }
    let damaged: Vec<String> = known.damaged.keys().map(|it| it.name.to_string()).collect();
    assert_eq!(damaged, [name], "{name}: byte {at} is {:#x}", changed[at]);
    let refused = fixture.refused();
    assert!(refused.contains(name), "{name}: byte {at}: {refused}");
    true
}

/// Inverts every `step`th byte of an object in turn and checks that the change is detected.
fn inverted_bytes_are_found(name: &str, step: usize) {
    let (fixture, original) = (fixture(), genuine(name));
    let whole = content(&original);
    for at in (0..original.len()).step_by(step) {
        let mut changed = original.clone();
        changed[at] = !changed[at];
        let found = is_found(&fixture, name, at, &changed, &whole);
        assert!(found || NO_CONTENT.contains(&at), "{name}: byte {at}");
    }
}

/// Flips selected bits of each byte. Some deflate bits do not affect the decompressed content, such as the padding
/// before a stored block (RFC 1951, 3.2.4).
fn every_bit_is_found(name: &str, bits: impl Fn(usize) -> std::ops::Range<usize>) {
    let (fixture, original) = (fixture(), genuine(name));
    let whole = content(&original);
    let mut ignored = std::collections::BTreeSet::new();
    for (at, bit) in (0..original.len()).flat_map(|at| bits(at).map(move |bit| (at, bit))) {
        let mut changed = original.clone();
        changed[at] ^= 1 << bit;
        if !is_found(&fixture, name, at, &changed, &whole) && !NO_CONTENT.contains(&at) {
            ignored.insert(at);
        }
    }
    assert!(
        ignored.len() <= original.len() / 100,
        "{name}: bytes {ignored:?}"
    );
}

#[test]
#[ignore = "slow: inverts every byte of the full snapshot, where CI inverts every 23rd"]
fn every_changed_byte_of_a_full_snapshot_is_detected() {
    inverted_bytes_are_found(FULL, 1);
}

#[test]
#[ignore = "long: checks many cases"]
fn changed_bytes_are_detected() {
    inverted_bytes_are_found(DELTA, 1);
    inverted_bytes_are_found(FULL, 23);
}

#[test]
#[ignore = "slow: a single bit can leave the deflate stream valid, and CI inverts only whole bytes"]
fn bit_flip_in_each_byte_of_a_full_snapshot_is_detected() {
    every_bit_is_found(FULL, |at| at % 8..at % 8 + 1);
}

#[test]
#[ignore = "slow: covers each bit of the gzip header, stream and trailer, where CI inverts whole bytes"]
fn every_bit_flip_in_a_delta_is_detected() {
    every_bit_is_found(DELTA, |_| 0..8);
}

#[test]
#[ignore = "long: checks many cases"]
fn truncation_and_appended_bytes_are_detected() {
    let fixture = fixture();
    for (name, step) in [(FULL, 97), (DELTA, 1)] {
        let original = genuine(name);
        let mut changes: Vec<Vec<u8>> = Vec::new();
        for length in (0..original.len()).step_by(step) {
            changes.push(original[..length].to_vec());
        }
        let twice = [original.clone(), original.clone()].concat();
        let more = |bytes: &[u8]| [original.as_slice(), bytes].concat();
        changes.extend([
            twice,
            more(b"\0"),
            more(b"x"),
            more(&gz(b"")),
            more(&gz(b" ")),
        ]);
        for changed in changes {
            if changed.ends_with(&gz(b"")) {
                // An empty gzip member is valid and does not change the content.
                continue;
            }
            fixture.put(name, &changed);
            let known = fixture.survey();
            let damaged: Vec<_> = known.damaged.keys().map(|it| it.name.to_string()).collect();
            assert_eq!(damaged, [name], "{} bytes", changed.len());
            let refused = fixture.refused();
            assert!(refused.contains(name), "{} bytes: {refused}", changed.len());
        }
        fixture.put(name, &original);
    }
    assert!(fixture.restore().is_ok());
}

#[test]
fn corruption_outside_the_newest_chain_is_detected() {
    let fixture = fixture();
    let history = History::puts(50);
    let mut old = gz(&history.full(50, &[]));
    let middle = old.len() / 2;
    old[middle] ^= 1;
    fixture.put("Full-00000000-00000050-1795355000.gz", &old);
    assert_eq!(fixture.restore().unwrap().revision(), 102);
    let found = inventory::of(&fixture.listing(), &fixture.survey(), Read::Everything);
    assert!(found.restore.is_whole() && !found.is_whole());
}
