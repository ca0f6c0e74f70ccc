//! Compresses blocks on several threads, each [`Segment`] of a block into one gzip member.
//!
//! A gzip file is a series of members (RFC 1952, section 2.2), which `gzip` and Go's `compress/gzip` read as one stream.
//! libdeflate cannot continue a member in a second call.
//!
//! The header of a member is written together with the previous member, so an unfinished output is never a valid file. A
//! finished file that later loses whole members is valid gzip, but fails the checksum at the end of the snapshot.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, PoisonError};

use libdeflater::{CompressionLvl, Compressor, crc32};

use super::segments::{self, Method, Segment};

/// libdeflate's fastest level that compresses. Its output is smaller than that of zlib-rs at level 2.
const DEFLATE_LEVEL: i32 = 1;
const STORE_LEVEL: i32 = 0;
/// Smaller blocks compress worse.
pub(super) const BLOCK_BYTES: usize = 256 << 10;
/// Enough blocks to keep the threads busy while the producer waits for a CPU.
const MAX_IN_FLIGHT: usize = 16;
/// A gzip header without file name, timestamp or operating system.
const HEADER: [u8; 10] = [0x1F, 0x8B, 8, 0, 0, 0, 0, 0, 0, 0xFF];

/// Holds up to [`MAX_IN_FLIGHT`] blocks and their compressed output. The threads end when the writer is dropped.
pub struct ParallelGzip<W> {
    sink: W,
    /// The block that is being filled.
    block: Block,
    jobs: SyncSender<Job>,
    /// The results of the submitted blocks, in the order of the input.
    in_flight: VecDeque<Receiver<io::Result<Block>>>,
}

struct Job {
    block: Block,
    is_last: bool,
    result: SyncSender<io::Result<Block>>,
}

/// Blocks are reused, because each page of a new buffer costs a fault.
struct Block {
    plain: Vec<u8>,
    compressed: Vec<u8>,
}

impl Block {
    fn new() -> Self {
        Self {
            plain: Vec::with_capacity(BLOCK_BYTES),
            compressed: Vec::new(),
        }
    }
}

impl<W: Write> ParallelGzip<W> {
    pub(super) fn new(threads: usize, mut sink: W) -> io::Result<Self> {
        sink.write_all(&HEADER)?;

        let (jobs, queue) = sync_channel(MAX_IN_FLIGHT);
        let queue = Arc::new(Mutex::new(queue));
        for _ in 0..threads {
            let queue = Arc::clone(&queue);
            let encoder = Encoder::new()?;
            std::thread::Builder::new()
                .name("gzip".to_owned())
                .spawn(move || run_jobs(&queue, encoder))?;
        }

        Ok(Self {
            sink,
            block: Block::new(),
            jobs,
            in_flight: VecDeque::new(),
        })
    }

    pub(super) fn finish(mut self) -> io::Result<W> {
        self.submit_block(true)?;
        while !self.in_flight.is_empty() {
            self.write_oldest()?;
        }
        Ok(self.sink)
    }

    fn submit_block(&mut self, is_last: bool) -> io::Result<()> {
        let empty = if self.in_flight.len() < MAX_IN_FLIGHT {
            Block::new()
        } else {
            self.write_oldest()?
        };

        let (result, receiver) = sync_channel(1);
        let job = Job {
            block: std::mem::replace(&mut self.block, empty),
            is_last,
            result,
        };
        self.jobs.send(job).map_err(|_| thread_ended())?;
        self.in_flight.push_back(receiver);
        Ok(())
    }

    /// Waits for the oldest submitted block, writes it, and returns it for reuse.
    fn write_oldest(&mut self) -> io::Result<Block> {
        let oldest = self.in_flight.pop_front().ok_or_else(thread_ended)?;
        let mut block = oldest.recv().map_err(|_| thread_ended())??;
        self.sink.write_all(&block.compressed)?;

        block.plain.clear();
        Ok(block)
    }
}

impl<W: Write> Write for ParallelGzip<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let free = BLOCK_BYTES - self.block.plain.len();
        let (fitting, _) = bytes.split_at(free.min(bytes.len()));
        self.block.plain.extend_from_slice(fitting);

        if self.block.plain.len() == BLOCK_BYTES {
            self.submit_block(false)?;
        }
        Ok(fitting.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn run_jobs(queue: &Mutex<Receiver<Job>>, mut encoder: Encoder) {
    loop {
        let next = queue.lock().unwrap_or_else(PoisonError::into_inner).recv();
        let Ok(job) = next else { return };

        let compressed = encoder.compress(job.block, job.is_last);
        // Sending fails only if the writer has been dropped.
        let _ = job.result.send(compressed);
    }
}

/// A compressor for each [`Method`], because libdeflate cannot change the level of a compressor.
struct Encoder {
    deflate: Compressor,
    store: Compressor,
}

impl Encoder {
    fn new() -> io::Result<Self> {
        let compressor = |level| {
            CompressionLvl::new(level)
                .map(Compressor::new)
                .map_err(|_| io::Error::other("libdeflate rejects the compression level"))
        };
        Ok(Self {
            deflate: compressor(DEFLATE_LEVEL)?,
            store: compressor(STORE_LEVEL)?,
        })
    }

    /// Produces one member per segment, each followed by the header of the next member.
    fn compress(&mut self, mut block: Block, is_last: bool) -> io::Result<Block> {
        let Block { plain, compressed } = &mut block;
        compressed.clear();

        let mut start = 0;
        for Segment { method, length } in segments::split(plain) {
            self.append_member(method, &plain[start..start + length], compressed)?;
            start += length;

            let ends_file = is_last && start == plain.len();
            if !ends_file {
                compressed.extend(HEADER);
            }
        }
        Ok(block)
    }

    /// Appends the data and the trailer of a member.
    fn append_member(
        &mut self,
        method: Method,
        plain: &[u8],
        output: &mut Vec<u8>,
    ) -> io::Result<()> {
        let compressor = match method {
            Method::Deflate => &mut self.deflate,
            Method::Store => &mut self.store,
        };

        let start = output.len();
        output.resize(start + compressor.deflate_compress_bound(plain.len()), 0);
        let length = compressor
            .deflate_compress(plain, &mut output[start..])
            .map_err(io::Error::other)?;
        output.truncate(start + length);

        let plain_length = u32::try_from(plain.len()).map_err(io::Error::other)?;
        output.extend(crc32(plain).to_le_bytes());
        output.extend(plain_length.to_le_bytes());
        Ok(())
    }
}

fn thread_ended() -> io::Error {
    io::Error::other("a compression thread terminated unexpectedly")
}
