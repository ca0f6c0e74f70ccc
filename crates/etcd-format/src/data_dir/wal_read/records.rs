//! Reads one WAL segment: frames, checksums and torn writes.

use std::io::{self, BufReader, Read};

use super::BadRecord;
use crate::data_dir::wal::{ALIGN, kind};
use crate::mvcc::wire::{Fields, WireError};

/// The unit that a disk writes atomically.
const SECTOR: u16 = 512;
/// The size of the length field that precedes a record.
const HEAD: u64 = 8;

/// The result of reading the next frame of a segment.
pub(super) enum Next<'a> {
    Record { kind: u64, data: &'a [u8] },
    End,
    Torn,
    Bad(BadRecord),
}

/// A reader for one WAL segment.
pub(super) struct Segment<R> {
    bytes: BufReader<R>,
    length: u64,
    /// Whether this is the last segment.
    last: bool,
    /// The running checksum, including the preceding segments.
    crc: u32,
    /// The end of the last complete record.
    offset: u64,
    /// A record with its padding.
    frame: Vec<u8>,
    /// The length of the current record with its padding, according to its frame.
    claimed_bytes: u64,
}

impl<R: Read> Segment<R> {
    pub(super) fn new(bytes: R, length: u64, last: bool, crc: u32) -> Self {
        Self {
            bytes: BufReader::with_capacity(64 * 1024, bytes),
            length,
            last,
            crc,
            offset: 0,
            frame: Vec::new(),
            claimed_bytes: 0,
        }
    }

    pub(super) fn offset(&self) -> u64 {
        self.offset
    }

    pub(super) fn crc(&self) -> u32 {
        self.crc
    }

    pub(super) fn claimed_bytes(&self) -> u64 {
        self.claimed_bytes
    }

    /// Reads the next record. Any other result ends the segment.
    pub(super) fn next(&mut self) -> io::Result<Next<'_>> {
        self.claimed_bytes = 0;
        self.take(HEAD)?;
        let word = match <[u8; 8]>::try_from(self.frame.as_slice()) {
            Ok(word) => u64::from_le_bytes(word),
            Err(_) if self.frame.is_empty() => return Ok(Next::End),
            Err(_) => return Ok(self.cut()),
        };
        if word == 0 {
            return Ok(Next::End);
        }
        let length = word & (u64::MAX >> 8);
        let padding = if word >> 63 == 0 { 0 } else { word >> 56 & 7 };
        // Both are below 2^56.
        let whole = length + padding;
        self.claimed_bytes = whole;
        if whole > self.length.saturating_sub(self.offset) {
            return Ok(self.cut());
        }
        self.take(whole)?;
        if (self.frame.len() as u64) < whole {
            return Ok(self.cut());
        }
        let record = usize::try_from(length).ok();
        let record = record.and_then(|length| self.frame.get(..length));
        let Some(record) = record.and_then(|record| Record::read(record).ok()) else {
            return Ok(self.wrong(BadRecord::Malformed));
        };
        if record.kind == kind::CRC {
            // The first segment read may start in the middle of the CRC chain.
            let goes_on = self.crc == 0 || record.crc == u64::from(self.crc);
            match u32::try_from(record.crc) {
                Ok(crc) if goes_on => self.crc = crc,
                Ok(_) | Err(_) => return Ok(Next::Bad(BadRecord::Checksum)),
            }
        } else {
            let crc = crc32c::crc32c_append(self.crc, record.data);
            if record.crc != u64::from(crc) {
                return Ok(self.wrong(BadRecord::Checksum));
            }
            self.crc = crc;
        }
        self.offset += HEAD + whole;
        let Record { kind, data, .. } = record;
        Ok(Next::Record { kind, data })
    }

    /// Reads up to `length` bytes. The buffer grows with the data read, so a corrupt length allocates nothing extra.
    fn take(&mut self, length: u64) -> io::Result<()> {
        self.frame.clear();
        self.bytes
            .by_ref()
            .take(length)
            .read_to_end(&mut self.frame)?;
        Ok(())
    }

    fn cut(&self) -> Next<'static> {
        if self.last {
            Next::Torn
        } else {
            Next::Bad(BadRecord::Cut)
        }
    }

    /// Classifies an invalid record as torn or corrupt.
    fn wrong(&self, what: BadRecord) -> Next<'static> {
        if self.last && has_empty_sector(&self.frame, self.offset + HEAD) {
            Next::Torn
        } else {
            Next::Bad(what)
        }
    }
}

/// Returns whether the frame is all zeros within any one sector. Sectors are aligned to the start of the file, and
/// `offset` is the frame's position in the file.
fn has_empty_sector(frame: &[u8], offset: u64) -> bool {
    let sector = u64::from(SECTOR);
    let first = usize::try_from(sector - offset % sector).unwrap_or_default();
    let (head, rest) = frame.split_at(first.min(frame.len()));
    let empty = |sector: &[u8]| !sector.is_empty() && sector.iter().all(|byte| *byte == 0);
    empty(head) || rest.chunks(SECTOR.into()).any(empty)
}

struct Record<'a> {
    kind: u64,
    crc: u64,
    data: &'a [u8],
}

impl<'a> Record<'a> {
    fn read(bytes: &'a [u8]) -> Result<Self, WireError> {
        let (mut kind, mut crc, mut data) = (0, 0, &[][..]);
        let mut fields = Fields::of(bytes);
        while let Some(field) = fields.next_field()? {
            match field.number {
                1 => kind = field.unsigned()?,
                2 => crc = field.unsigned()?,
                3 => data = field.bytes()?,
                _ => {}
            }
        }
        Ok(Self { kind, crc, data })
    }
}

/// A record within a segment's bytes, and its end offset.
pub(in crate::data_dir) struct Frame<'a> {
    pub(in crate::data_dir) kind: u64,
    pub(in crate::data_dir) data: &'a [u8],
    /// The stored checksum.
    pub(in crate::data_dir) crc: u32,
    pub(in crate::data_dir) end: usize,
}

/// Parses the frame at offset `at`, without verifying its checksum.
pub(in crate::data_dir) fn frame(segment: &[u8], at: usize) -> Option<Frame<'_>> {
    let (head, rest) = segment.get(at..)?.split_first_chunk::<8>()?;
    let word = u64::from_le_bytes(*head);
    let length = usize::try_from(word & (u64::MAX >> 8)).ok()?;
    let padding = if word >> 63 == 0 { 0 } else { word >> 56 & 7 };
    let padding = usize::try_from(padding).ok()?;
    let record = Record::read(rest.get(..length)?).ok()?;
    let whole = length.checked_add(padding)?;
    if length == 0 || rest.len() < whole || !whole.is_multiple_of(ALIGN) {
        return None;
    }
    Some(Frame {
        kind: record.kind,
        data: record.data,
        crc: u32::try_from(record.crc).ok()?,
        end: at + head.len() + whole,
    })
}

impl Frame<'_> {
    /// Returns the running checksum if the record is intact. `before` is the previous record's checksum, if known.
    pub(in crate::data_dir) fn checked(&self, before: Option<u32>) -> Option<u32> {
        let right = match (self.kind, before) {
            (kind::CRC, before) => before.is_none_or(|it| it == self.crc),
            (_, Some(before)) => crc32c::crc32c_append(before, self.data) == self.crc,
            (_, None) => false,
        };
        right.then_some(self.crc)
    }
}
