//! Compression. Parallel gzip compresses blocks on several threads but produces a single gzip member (RFC 1952): each
//! block is byte-aligned deflate, and the block checksums are combined.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;

use druid_backup_core::codec::Codec;
use flate2::write::{GzEncoder, ZlibEncoder};
use flate2::{Compress, Compression, Crc, FlushCompress};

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
/// Block size for parallel gzip. Smaller blocks compress worse.
const BLOCK: usize = 256 << 10;
/// Enough blocks to keep the threads busy while the producer waits for a CPU.
const MAX_IN_FLIGHT: usize = 16;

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

/// A compressing writer. Without `finish`, the output is truncated, which every reader detects.
pub enum Packer<W: Write> {
    Plain(W),
    Gzip(GzEncoder<W>),
    /// Gzip on worker threads.
    Parallel(Box<Parallel<W>>),
    Zlib(ZlibEncoder<W>),
}

impl<W: Write> Packer<W> {
    /// Uses `threads` worker threads for gzip, or the calling thread if `threads` is 0.
    pub fn new(packing: Packing, threads: usize, sink: W) -> io::Result<Self> {
        Ok(match packing {
            Packing::Plain => Self::Plain(sink),
            Packing::Gzip if threads > 0 => Self::Parallel(Box::new(Parallel::new(threads, sink)?)),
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

/// Multi-threaded gzip. Holds up to [`MAX_IN_FLIGHT`] blocks and their compressed output.
pub struct Parallel<W> {
    sink: W,
    block: Block,
    jobs: Option<SyncSender<Job>>,
    in_flight: VecDeque<Receiver<io::Result<Block>>>,
    spare: Vec<Block>,
    crc: Crc,
    threads: Vec<JoinHandle<()>>,
}

struct Job {
    block: Block,
    flush: FlushCompress,
    answer: SyncSender<io::Result<Block>>,
}

/// Blocks are reused, because each page of a new buffer costs a fault.
struct Block {
    plain: Vec<u8>,
    packed: Vec<u8>,
    crc: Crc,
}

impl Block {
    fn new() -> Self {
        Self {
            plain: Vec::with_capacity(BLOCK),
            packed: Vec::with_capacity(BLOCK + BLOCK / 8),
            crc: Crc::new(),
        }
    }

    fn clear(&mut self) {
        self.plain.clear();
        self.packed.clear();
        self.crc.reset();
    }
}

/// A gzip header without file name, timestamp or operating system.
const HEADER: [u8; 10] = [0x1F, 0x8B, 8, 0, 0, 0, 0, 0, 0, 0xFF];

impl<W: Write> Parallel<W> {
    fn new(threads: usize, mut sink: W) -> io::Result<Self> {
        sink.write_all(&HEADER)?;
        let (jobs, queue) = sync_channel::<Job>(MAX_IN_FLIGHT);
        let queue = Arc::new(Mutex::new(queue));
        let spawn = |_| {
            let queue = Arc::clone(&queue);
            let thread = std::thread::Builder::new().name("gzip".to_owned());
            thread.spawn(move || work(&queue))
        };
        Ok(Self {
            sink,
            block: Block::new(),
            jobs: Some(jobs),
            in_flight: VecDeque::new(),
            spare: Vec::new(),
            crc: Crc::new(),
            threads: (0..threads).map(spawn).collect::<io::Result<_>>()?,
        })
    }

    fn send(&mut self, flush: FlushCompress) -> io::Result<()> {
        if self.in_flight.len() >= MAX_IN_FLIGHT {
            self.take()?;
        }
        let spare = self.spare.pop().unwrap_or_else(Block::new);
        let block = std::mem::replace(&mut self.block, spare);
        let (answer, packed) = sync_channel(1);
        let job = Job {
            block,
            flush,
            answer,
        };
        let jobs = self.jobs.as_ref().ok_or_else(gone)?;
        jobs.send(job).map_err(|_| gone())?;
        self.in_flight.push_back(packed);
        Ok(())
    }

    fn take(&mut self) -> io::Result<()> {
        let Some(next) = self.in_flight.pop_front() else {
            return Ok(());
        };
        let mut block = next.recv().map_err(|_| gone())??;
        self.sink.write_all(&block.packed)?;
        self.crc.combine(&block.crc);
        block.clear();
        self.spare.push(block);
        Ok(())
    }

    fn finish(mut self) -> io::Result<W> {
        self.send(FlushCompress::Finish)?;
        while !self.in_flight.is_empty() {
            self.take()?;
        }
        self.sink.write_all(&self.crc.sum().to_le_bytes())?;
        self.sink.write_all(&self.crc.amount().to_le_bytes())?;
        drop(self.jobs.take());
        for thread in self.threads.drain(..) {
            thread.join().map_err(|_| gone())?;
        }
        Ok(self.sink)
    }
}

impl<W: Write> Write for Parallel<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let free = BLOCK - self.block.plain.len();
        let (now, _) = bytes.split_at(free.min(bytes.len()));
        self.block.plain.extend_from_slice(now);
        if self.block.plain.len() == BLOCK {
            self.send(FlushCompress::Sync)?;
        }
        Ok(now.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn work(queue: &Mutex<Receiver<Job>>) {
    let mut deflate = Compress::new(LEVEL, false);
    loop {
        let next = queue.lock().unwrap_or_else(PoisonError::into_inner).recv();
        let Ok(job) = next else { return };
        let packed = pack(&mut deflate, job.block, job.flush);
        // Sending fails only if the writer has been dropped.
        let _ = job.answer.send(packed);
    }
}

fn pack(deflate: &mut Compress, mut block: Block, flush: FlushCompress) -> io::Result<Block> {
    deflate.reset();
    let Block { plain, packed, crc } = &mut block;
    crc.update(plain);
    loop {
        let taken = usize::try_from(deflate.total_in()).unwrap_or(usize::MAX);
        let rest = plain.get(taken..).unwrap_or_default();
        deflate
            .compress_vec(rest, packed, flush)
            .map_err(io::Error::other)?;
        let all = deflate.total_in() == plain.len() as u64;
        // Spare capacity shows that the compressor has no pending output.
        if all && packed.len() < packed.capacity() {
            break;
        }
        packed.reserve(BLOCK / 4);
    }
    Ok(block)
}

fn gone() -> io::Error {
    io::Error::other("a compression thread terminated unexpectedly")
}
