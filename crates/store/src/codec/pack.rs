//! Compression of snapshots.

use std::io::{self, Write};
use std::thread::available_parallelism;

use druid_backup_core::codec::Codec;
use flate2::Compression;
use flate2::write::{GzEncoder, ZlibEncoder};

use super::parallel_gzip::ParallelGzip;

/// The formats that can be written. LZW is only supported for reading.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Packing {
    Plain,
    /// The default of etcd-backup-restore.
    Gzip,
    Zlib,
}

/// Levels 2 to 9 compress random base64 equally well, and level 1 not at all. Level 2 is the fastest that works.
const LEVEL: Compression = Compression::new(2);

/// Leaves the remaining CPUs to etcd and the upload.
const MAX_COMPRESSION_THREADS: usize = 4;

/// Returns the number of threads for a full snapshot.
pub fn compression_threads() -> usize {
    available_parallelism().map_or(1, |cpus| cpus.get().min(MAX_COMPRESSION_THREADS))
}

impl Packing {
    /// Returns the codec for the object's name.
    pub fn codec(self) -> Codec {
        match self {
            Self::Plain => Codec::Plain,
            Self::Gzip => Codec::Gzip,
            Self::Zlib => Codec::Zlib,
        }
    }
}

/// Returns an upper bound for the output of any [`Packing`], from which an upload derives the size of its parts.
///
/// Incompressible data grows by the framing: at worst two gzip members of 23 bytes each per 4 KiB.
pub fn max_compressed_bytes(plain_bytes: u64) -> u64 {
    plain_bytes + plain_bytes / 64 + 4096
}

/// A compressing writer. Without `finish`, the output is truncated, which every reader detects.
pub enum Packer<W: Write> {
    Plain(W),
    Gzip(GzEncoder<W>),
    /// Gzip on worker threads.
    Parallel(Box<ParallelGzip<W>>),
    Zlib(ZlibEncoder<W>),
}

impl<W: Write> Packer<W> {
    /// Uses `threads` worker threads for gzip, or the calling thread if `threads` is 0.
    pub fn new(packing: Packing, threads: usize, sink: W) -> io::Result<Self> {
        Ok(match packing {
            Packing::Plain => Self::Plain(sink),
            Packing::Gzip if threads > 0 => {
                Self::Parallel(Box::new(ParallelGzip::new(threads, sink)?))
            }
            Packing::Gzip => Self::Gzip(GzEncoder::new(sink, LEVEL)),
            Packing::Zlib => Self::Zlib(ZlibEncoder::new(sink, LEVEL)),
        })
    }

    pub fn finish(self) -> io::Result<W> {
        match self {
            Self::Plain(sink) => Ok(sink),
            Self::Gzip(gzip) => gzip.finish(),
            Self::Parallel(parallel) => parallel.finish(),
            Self::Zlib(zlib) => zlib.finish(),
        }
    }
}

impl<W: Write> Write for Packer<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Plain(sink) => sink.write(bytes),
            Self::Gzip(gzip) => gzip.write(bytes),
            Self::Parallel(parallel) => parallel.write(bytes),
            Self::Zlib(zlib) => zlib.write(bytes),
        }
    }

    /// Does nothing, because only a finished stream is ever read.
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
