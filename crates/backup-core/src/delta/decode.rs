//! Streaming decoder for delta snapshots.

use druid_util::sha256::Sha256;

use super::element::{self, EventHeader, InvalidEvent, RawEventHeader};
use super::{DIGEST, DeltaDamage, Event, Sequence, Summary};

/// Decodes events from an uncompressed delta that arrives in pieces of any size. Between calls, the decoder holds one
/// event and the unread input.
#[derive(Debug)]
pub struct Decoder {
    limit: usize,
    sequence: Sequence,
    digest: Sha256,
    state: DecoderState,
    /// Buffered input. The last [`DIGEST`] bytes may be the checksum.
    pub(super) buffer: Vec<u8>,
    /// Number of consumed bytes in `buffer`.
    read: usize,
    /// Number of bytes dropped from the front of `buffer`.
    dropped: u64,
    /// Scan progress within the element that starts at `read`.
    scan: Scan,
    key: Vec<u8>,
    value: Vec<u8>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum DecoderState {
    BeforeArray,
    FirstElement,
    Element,
    AfterElement,
    AfterArray,
    GivenUp,
}

enum DecodeStep {
    Element { claimed: RawEventHeader, end: usize },
    NotYet,
}

impl Decoder {
    /// Fits twice the default `--max-request-bytes` of 10 MiB in base64, plus a margin.
    pub const LIMIT: usize = 32 << 20;

    /// Creates a decoder that rejects elements larger than `limit` bytes.
    pub fn new(limit: usize) -> Self {
        Self {
            limit,
            sequence: Sequence::default(),
            digest: Sha256::new(),
            state: DecoderState::BeforeArray,
            buffer: Vec::new(),
            read: 0,
            dropped: 0,
            scan: Scan::default(),
            key: Vec::new(),
            value: Vec::new(),
        }
    }

    /// Appends input. Drain the events before feeding more, or the buffer grows.
    pub fn feed(&mut self, piece: &[u8]) {
        if self.read > 0 {
            let rest = self.buffer.len() - self.read;
            self.buffer.copy_within(self.read.., 0);
            self.buffer.truncate(rest);
            self.dropped += self.read as u64;
            self.read = 0;
        }
        self.buffer.extend_from_slice(piece);
    }

    /// Returns the next event, or `None` if more input is required. Errors are permanent.
    pub fn next_event(&mut self) -> Result<Option<Event<'_>>, DeltaDamage> {
        match self.element() {
            Ok(Some(header)) => Ok(Some(Event {
                key: &self.key,
                revision: header.revision,
                change: header.body.change(&self.value),
                time: header.time,
                is_late: header.is_late,
            })),
            Ok(None) => Ok(None),
            Err(damage) => {
                self.state = DecoderState::GivenUp;
                Err(damage)
            }
        }
    }

    /// Verifies the checksum. All events must have been consumed.
    pub fn finish(mut self) -> Result<Summary, DeltaDamage> {
        // The remaining input may be trailing whitespace or contain an error.
        if self.next_event()?.is_some() || self.state == DecoderState::GivenUp {
            return Err(DeltaDamage::GivenUp);
        }
        let trailer = self.buffer.get(self.read..).unwrap_or_default();
        let bytes = self.dropped + self.buffer.len() as u64;
        match self.state {
            DecoderState::AfterArray if trailer.len() == DIGEST => {}
            DecoderState::AfterArray
            | DecoderState::BeforeArray
            | DecoderState::FirstElement
            | DecoderState::Element
            | DecoderState::AfterElement
            | DecoderState::GivenUp => return Err(DeltaDamage::Short { bytes }),
        }
        if self.digest.finalize().as_slice() != trailer {
            return Err(DeltaDamage::Digest);
        }
        self.sequence.0.ok_or(DeltaDamage::Empty)
    }

    fn element(&mut self) -> Result<Option<EventHeader>, DeltaDamage> {
        let DecodeStep::Element { claimed, end } = self.advance()? else {
            return Ok(None);
        };
        let header = claimed.validate(&self.key);
        let header = header.map_err(|why| self.bad_event(why))?;
        self.sequence.admit(header.revision, header.continues)?;
        self.consume(end);
        self.state = DecoderState::AfterElement;
        Ok(Some(header))
    }

    fn bad_event(&self, why: InvalidEvent) -> DeltaDamage {
        let at = self.dropped + self.read as u64;
        DeltaDamage::Event { at, why }
    }

    /// Advances to the next element if it is completely buffered.
    fn advance(&mut self) -> Result<DecodeStep, DeltaDamage> {
        loop {
            let Some(next) = self.skip_white_space() else {
                return Ok(DecodeStep::NotYet);
            };
            self.state = match (self.state, next) {
                (DecoderState::GivenUp, _) => return Err(DeltaDamage::GivenUp),
                (DecoderState::BeforeArray, b'[') => DecoderState::FirstElement,
                (DecoderState::FirstElement | DecoderState::AfterElement, b']') => {
                    DecoderState::AfterArray
                }
                (DecoderState::AfterElement, b',') => DecoderState::Element,
                (DecoderState::FirstElement | DecoderState::Element, b'{') => {
                    return self.whole_element();
                }
                (DecoderState::BeforeArray, _) => return Err(self.syntax("`[`")),
                (DecoderState::FirstElement | DecoderState::Element, _) => {
                    return Err(self.syntax("`{`"));
                }
                (DecoderState::AfterElement, _) => return Err(self.syntax("`,` or `]`")),
                (DecoderState::AfterArray, _) => return Err(self.syntax("digest")),
            };
            self.consume(self.read + 1);
        }
    }

    /// Parses the element at the current position if it is completely buffered.
    fn whole_element(&mut self) -> Result<DecodeStep, DeltaDamage> {
        let at = self.read;
        let json = self.buffer.get(at..self.json_end()).unwrap_or_default();
        if self.scan.at == 0
            && let Some((claimed, length)) = element::plain(json, &mut self.key, &mut self.value)
            && length <= self.limit
        {
            let end = at + length;
            return Ok(DecodeStep::Element { claimed, end });
        }
        let length = match self.scan.object_length(json) {
            Some(length) if length <= self.limit => length,
            None if json.len() < self.limit => return Ok(DecodeStep::NotYet),
            Some(_) | None => {
                return Err(DeltaDamage::TooLong {
                    at: self.dropped + at as u64,
                    limit: self.limit,
                });
            }
        };
        self.scan = Scan::default();
        let json = json.get(..length).unwrap_or_default();
        let claimed = match element::plain(json, &mut self.key, &mut self.value) {
            Some((claimed, _)) => Ok(claimed),
            None => element::any(json, &mut self.key, &mut self.value),
        };
        Ok(DecodeStep::Element {
            claimed: claimed.map_err(|why| self.bad_event(why))?,
            end: at + length,
        })
    }

    fn skip_white_space(&mut self) -> Option<u8> {
        let json = self.buffer.get(self.read..self.json_end())?;
        let blank = |it: &&u8| matches!(it, b' ' | b'\t' | b'\n' | b'\r');
        let skipped = json.iter().take_while(blank).count();
        let next = json.get(skipped).copied();
        self.consume(self.read + skipped);
        next
    }

    /// Returns the end of the bytes that cannot be part of the checksum.
    fn json_end(&self) -> usize {
        self.buffer.len().saturating_sub(DIGEST)
    }

    fn consume(&mut self, end: usize) {
        let passed = self.buffer.get(self.read..end).unwrap_or_default();
        self.digest.update(passed);
        self.read = end;
    }

    fn syntax(&self, expected: &'static str) -> DeltaDamage {
        DeltaDamage::Syntax {
            at: self.dropped + self.read as u64,
            expected,
        }
    }
}

/// Finds the end of a JSON object incrementally, scanning each byte once.
#[derive(Debug, Default)]
struct Scan {
    at: usize,
    depth: usize,
    in_string: bool,
}

impl Scan {
    /// Returns the length of the object at the start of `json`, or `None` if it is incomplete. The input of each
    /// further call must extend the previous input.
    fn object_length(&mut self, json: &[u8]) -> Option<usize> {
        while let Some(rest) = json.get(self.at..).filter(|it| !it.is_empty()) {
            let skipped = if self.in_string {
                memchr::memchr2(b'"', b'\\', rest)
            } else {
                let special = |it: &u8| matches!(it, b'"' | b'{' | b'}' | b'[' | b']');
                rest.iter().position(special)
            };
            let Some(skipped) = skipped else {
                self.at = json.len();
                return None;
            };
            self.at += skipped + 1;
            match rest.get(skipped)? {
                b'"' => self.in_string = !self.in_string,
                // An escaped character cannot end the string.
                b'\\' => self.at += 1,
                b'{' | b'[' => self.depth += 1,
                _ => self.depth = self.depth.saturating_sub(1),
            }
            if self.depth == 0 {
                return Some(self.at);
            }
        }
        None
    }
}
