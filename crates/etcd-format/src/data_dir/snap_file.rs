//! The raft snapshot (`.snap` file): the membership at a raft index, with a checksum. It does not contain the v3 data,
//! which is in the database.

use druid_upgrade::etcd::member::MemberId;
use druid_upgrade::etcd::member_files::ConfState;
use thiserror::Error;

use super::TERM;
use super::identity::{Identity, InitialCluster};
use super::members;
use super::proto::Message;
use super::wal::conf_state;
use crate::mvcc::wire::{Fields, WireError};

/// Returns the file name for a term and index.
pub fn name(term: u64, index: u64) -> String {
    format!("{term:016x}-{index:016x}.snap")
}

/// Returns the name and content of the file that a restore writes.
pub fn restore_snap(identity: &Identity) -> (String, Vec<u8>) {
    let cluster = identity.cluster();
    let index = cluster.raft_index();
    snap(cluster, Position { term: TERM, index })
}

/// Returns the name and content of the file for these members at this position.
pub(super) fn snap(cluster: &InitialCluster, at: Position) -> (String, Vec<u8>) {
    let metadata = Message::default()
        .bytes(1, &conf_state(cluster))
        .number(2, at.index)
        .number(3, at.term);
    let data = Message::default()
        .bytes(1, members::v2_tree(cluster).as_bytes())
        .bytes(2, &metadata.done())
        .done();
    let file = Message::default()
        .number(1, u64::from(crc32c::crc32c(&data)))
        .bytes(2, &data);
    (name(at.term, at.index), file.done())
}

/// A position in the raft log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position {
    pub term: u64,
    /// The index; 0 is before the first entry.
    pub index: u64,
}

/// Why a `.snap` file is unusable. etcd sets such a file aside and uses the previous one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum SnapDamage {
    #[error("the file is malformed")]
    Malformed,
    #[error("checksum mismatch: expected {says:08x}, computed {has:08x}")]
    Checksum { says: u64, has: u32 },
}

/// The content of a `.snap` file.
#[derive(Debug, Default)]
pub struct Snap<'a> {
    pub position: Position,
    /// The raft membership at that position.
    pub raft: ConfState,
    /// The tree of the v2 store, as JSON.
    pub v2_store: &'a [u8],
}

/// Validates a file and returns its position.
pub fn decode(file: &[u8]) -> Result<Position, SnapDamage> {
    read(file).map(|it| it.position)
}

/// Validates and parses a file.
pub fn read(file: &[u8]) -> Result<Snap<'_>, SnapDamage> {
    let malformed = |_| SnapDamage::Malformed;
    let (says, data) = outer(file).map_err(malformed)?;
    if data.is_empty() {
        return Err(SnapDamage::Malformed);
    }
    let has = crc32c::crc32c(data);
    if says != u64::from(has) || says == 0 {
        return Err(SnapDamage::Checksum { says, has });
    }
    let snap = inner(data).map_err(malformed)?;
    // Every etcd version rejects a file without the v2 store.
    (!snap.v2_store.is_empty())
        .then_some(snap)
        .ok_or(SnapDamage::Malformed)
}

/// Returns the checksum and the data that it covers.
fn outer(file: &[u8]) -> Result<(u64, &[u8]), WireError> {
    let (mut crc, mut data) = (0, &[][..]);
    let mut fields = Fields::of(file);
    while let Some(field) = fields.next_field()? {
        match field.number {
            1 => crc = field.unsigned()?,
            2 => data = field.bytes()?,
            _ => {}
        }
    }
    Ok((crc, data))
}

fn inner(data: &[u8]) -> Result<Snap<'_>, WireError> {
    let mut snap = Snap::default();
    let mut fields = Fields::of(data);
    while let Some(field) = fields.next_field()? {
        match field.number {
            1 => snap.v2_store = field.bytes()?,
            2 => {
                let mut fields = Fields::of(field.bytes()?);
                while let Some(field) = fields.next_field()? {
                    match field.number {
                        1 => snap.raft = raft_members(field.bytes()?)?,
                        2 => snap.position.index = field.unsigned()?,
                        3 => snap.position.term = field.unsigned()?,
                        _ => {}
                    }
                }
            }
            _ => {}
        }
    }
    Ok(snap)
}

fn raft_members(message: &[u8]) -> Result<ConfState, WireError> {
    let mut members = Vec::new();
    let mut fields = Fields::of(message);
    while let Some(field) = fields.next_field()? {
        if let (1 | 2, Ok(id)) = (field.number, field.unsigned()) {
            members.push((MemberId(id), field.number == 1));
        }
    }
    Ok(ConfState::of(members))
}

/// Parses the position from the name of a `.snap` file.
pub fn position_of_name(name: &str) -> Option<Position> {
    let (term, index) = two_numbers(name.strip_suffix(".snap")?)?;
    Some(Position { term, index })
}

/// Parses two numbers of 16 lowercase hexadecimal digits, separated by a dash.
pub(super) fn two_numbers(text: &str) -> Option<(u64, u64)> {
    let (first, second) = text.split_once('-')?;
    Some((number(first)?, number(second)?))
}

fn number(text: &str) -> Option<u64> {
    let digit = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    let number = text.len() == 16 && text.bytes().all(digit);
    number.then(|| u64::from_str_radix(text, 16).ok())?
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::InitialCluster;
    use super::*;

    fn restored() -> (String, Vec<u8>) {
        let flag = "a=http://a:1,b=http://b:1,c=http://c:1";
        let cluster = InitialCluster::parse(flag, "tok").unwrap();
        restore_snap(&cluster.member(&"b".into(), "http://b:1").unwrap())
    }

    #[test]
    fn snap_file_round_trips_and_matches_its_name() {
        let (name, file) = restored();
        assert_eq!(name, "0000000000000001-0000000000000003.snap");
        let position = Position { term: 1, index: 3 };
        assert_eq!(decode(&file), Ok(position));
        assert_eq!(position_of_name(&name), Some(position));
    }

    #[test]
    fn reads_snap_files_written_by_etcd() {
        for file in [
            &include_bytes!("../../tests/data/data_dir/etcd-3.4.34.snap")[..],
            include_bytes!("../../tests/data/data_dir/etcd-3.5.27.snap"),
            include_bytes!("../../tests/data/data_dir/etcd-3.6.15.snap"),
        ] {
            let position = Position { term: 2, index: 31 };
            assert_eq!(decode(file), Ok(position));
        }
    }

    #[test]
    fn invalid_file_names_are_rejected() {
        for name in [
            "0000000000000001-0000000000000003.snap.db",
            "0000000000000001-0000000000000003.snap.broken",
            "000000000000000A-0000000000000003.snap",
            "+000000000000001-0000000000000003.snap",
            "1-3.snap",
            "0000000000000003.snap",
            "db",
        ] {
            assert_eq!(position_of_name(name), None, "{name}");
        }
    }

    #[test]
    fn corruption_and_truncation_are_detected() {
        let (_, file) = restored();
        for at in 0..file.len() {
            assert!(decode(&file[..at]).is_err(), "cut at {at}");
            for bit in 0..8 {
                let mut changed = file.clone();
                changed[at] ^= 1 << bit;
                assert!(decode(&changed).is_err(), "byte {at}, bit {bit}");
            }
        }
    }

    proptest! {
        #[test]
        fn arbitrary_input_does_not_panic(bytes: Vec<u8>) {
            let _ = decode(&bytes);
        }

        #[test]
        fn arbitrary_data_with_valid_checksum_does_not_panic(data: Vec<u8>) {
            let file = Message::default().number(1, u64::from(crc32c::crc32c(&data)));
            let _ = decode(&file.bytes(2, &data).done());
        }
    }
}
