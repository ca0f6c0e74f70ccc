//! Streaming compression and decompression in bounded memory. Both must run on threads that may block.

mod pack;
mod parallel_gzip;
mod segments;
mod unpack;

pub use pack::{Packer, Packing, compression_threads, max_compressed_bytes};
pub use unpack::{Limit, Unpack, unpack};

#[cfg(test)]
mod tests;
