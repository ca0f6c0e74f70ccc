//! Decompression of every format that etcd-backup-restore has written.

use std::io::{self, BufRead, BufReader, Read};

use druid_backup_core::codec::Codec;
use flate2::bufread::MultiGzDecoder;
use flate2::{Decompress, FlushDecompress, Status};
use thiserror::Error;
use weezl::decode::Decoder as LzwDecoder;
use weezl::{BitOrder, LzwStatus};

/// Limits on the decompressed size, which protect against decompression bombs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limit {
    pub bytes: u64,
    /// Maximum expansion ratio after the first MiB. Deflate can reach 1032.
    pub ratio: u64,
}

/// A decompression failure. Readers return it wrapped in an `io::Error`.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub(crate) enum UnpackError {
    #[error("the compressed data is truncated, possibly by an incomplete upload")]
    Cut,
    #[error("unexpected bytes after the compressed data: the object was modified")]
    Trailing,
    #[error("the compressed data is corrupt ({0})")]
    Damaged(String),
    #[error(
        "the object decompresses to more than {limit} bytes, which exceeds the limit for a snapshot"
    )]
    Bomb {
        /// The limit for the input consumed so far.
        limit: u64,
    },
}

const BUFFER_BYTES: usize = 64 << 10;
/// The ratio limit does not apply below this output size.
const RATIO_EXEMPT_BYTES: u64 = 1 << 20;

/// Returns a decompressing reader. Reaching its end proves that the stream passed the codec's integrity checks.
pub fn unpack<R: Read>(codec: Codec, packed: R, limit: Limit) -> Unpack<R> {
    let packed = BufReader::with_capacity(BUFFER_BYTES, CountingReader { packed, bytes: 0 });
    let decompressor = match codec {
        Codec::Plain => Decompressor::Plain(packed),
        Codec::Gzip => Decompressor::Gzip(Box::new(MultiGzDecoder::new(packed))),
        Codec::Zlib => Decompressor::Zlib(Box::new(Zlib {
            packed,
            decoder: Decompress::new(true),
            ended: false,
        })),
        Codec::Lzw => Decompressor::Lzw(Box::new(Lzw {
            packed,
            decoder: LzwDecoder::new(BitOrder::Lsb, 8),
            ended: false,
        })),
    };
    Unpack {
        decompressor,
        limit,
        out: 0,
    }
}

/// A decompressing reader.
pub struct Unpack<R> {
    decompressor: Decompressor<R>,
    limit: Limit,
    out: u64,
}

enum Decompressor<R> {
    Plain(BufReader<CountingReader<R>>),
    Gzip(Box<MultiGzDecoder<BufReader<CountingReader<R>>>>),
    Zlib(Box<Zlib<R>>),
    Lzw(Box<Lzw<R>>),
}

struct CountingReader<R> {
    packed: R,
    bytes: u64,
}

struct Zlib<R> {
    packed: BufReader<CountingReader<R>>,
    decoder: Decompress,
    ended: bool,
}

struct Lzw<R> {
    packed: BufReader<CountingReader<R>>,
    decoder: LzwDecoder,
    ended: bool,
}

impl<R: Read> Read for CountingReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.packed.read(buffer)?;
        self.bytes += read as u64;
        Ok(read)
    }
}

impl<R: Read> Read for Unpack<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = match &mut self.decompressor {
            Decompressor::Plain(packed) => packed.read(buffer),
            Decompressor::Gzip(gzip) => gzip.read(buffer).map_err(of_gzip),
            Decompressor::Zlib(zlib) => zlib.read(buffer),
            Decompressor::Lzw(lzw) => lzw.read(buffer),
        }?;
        self.out += read as u64;
        let by_ratio = self
            .taken()
            .saturating_mul(self.limit.ratio)
            .max(RATIO_EXEMPT_BYTES);
        let limit = self.limit.bytes.min(by_ratio);
        if self.out > limit {
            return Err(UnpackError::Bomb { limit }.into());
        }
        Ok(read)
    }
}

impl<R> Unpack<R> {
    /// Returns the number of compressed bytes that have been read.
    pub fn taken(&self) -> u64 {
        let packed = match &self.decompressor {
            Decompressor::Plain(packed) => packed,
            Decompressor::Gzip(gzip) => gzip.get_ref(),
            Decompressor::Zlib(zlib) => &zlib.packed,
            Decompressor::Lzw(lzw) => &lzw.packed,
        };
        packed.get_ref().bytes
    }
}

impl<R: Read> Read for Zlib<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while !self.ended && !buffer.is_empty() {
            let input = self.packed.fill_buf()?;
            let at_end = input.is_empty();
            let before = (self.decoder.total_in(), self.decoder.total_out());
            let status = self
                .decoder
                .decompress(input, buffer, FlushDecompress::None)
                .map_err(|it| UnpackError::Damaged(it.to_string()))?;
            let taken = self.decoder.total_in() - before.0;
            let produced = self.decoder.total_out() - before.1;
            self.packed
                .consume(usize::try_from(taken).unwrap_or_default());
            match status {
                Status::StreamEnd => {
                    self.ended = true;
                    nothing_after(&mut self.packed)?;
                }
                Status::Ok | Status::BufError if at_end && produced == 0 => {
                    return Err(UnpackError::Cut.into());
                }
                Status::Ok | Status::BufError => {}
            }
            if produced > 0 {
                return Ok(usize::try_from(produced).unwrap_or_default());
            }
        }
        Ok(0)
    }
}

impl<R: Read> Read for Lzw<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while !self.ended && !buffer.is_empty() {
            let input = self.packed.fill_buf()?;
            let at_end = input.is_empty();
            // Feed one byte at a time: the decoder reads past the end of the stream, which would hide trailing bytes.
            let input = input.get(..1).unwrap_or_default();
            let result = self.decoder.decode_bytes(input, buffer);
            self.packed.consume(result.consumed_in);
            let status = result
                .status
                .map_err(|it| UnpackError::Damaged(it.to_string()))?;
            match status {
                LzwStatus::Done => {
                    self.ended = true;
                    nothing_after(&mut self.packed)?;
                }
                LzwStatus::Ok | LzwStatus::NoProgress if at_end && result.consumed_out == 0 => {
                    return Err(UnpackError::Cut.into());
                }
                LzwStatus::Ok | LzwStatus::NoProgress => {}
            }
            if result.consumed_out > 0 {
                return Ok(result.consumed_out);
            }
        }
        Ok(0)
    }
}

fn nothing_after(packed: &mut impl BufRead) -> io::Result<()> {
    if packed.fill_buf()?.is_empty() {
        return Ok(());
    }
    Err(UnpackError::Trailing.into())
}

fn of_gzip(error: io::Error) -> io::Error {
    let kind = error.kind();
    if kind == io::ErrorKind::UnexpectedEof {
        UnpackError::Cut.into()
    } else if matches!(
        kind,
        io::ErrorKind::InvalidInput | io::ErrorKind::InvalidData
    ) {
        UnpackError::Damaged(error.to_string()).into()
    } else {
        // The error comes from the underlying reader.
        error
    }
}

impl From<UnpackError> for io::Error {
    fn from(error: UnpackError) -> Self {
        Self::new(io::ErrorKind::InvalidData, error)
    }
}
