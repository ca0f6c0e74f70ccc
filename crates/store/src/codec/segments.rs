//! Divides a block into the segments that are compressed and those that are stored as they are.
//!
//! Values that are encrypted at rest do not compress, but the search for matches in them takes longer than in JSON. A
//! wrong guess changes only the size of the output.

/// The unit that is classified, by its first [`SAMPLE_BYTES`].
const WINDOW_BYTES: usize = 512;
const SAMPLE_BYTES: usize = 64;
/// A sample of random bytes has about 57 distinct values, one of Base64 about 41, and one of text about 25.
const MIN_DISTINCT_IF_RANDOM: usize = 50;
/// The data after a stored segment cannot refer to the data before it, which costs too much for shorter runs.
const MIN_STORED_BYTES: usize = 4 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Method {
    Deflate,
    Store,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Segment {
    pub(super) method: Method,
    pub(super) length: usize,
}

/// Returns consecutive segments that cover the block. An empty block has one empty segment.
pub(super) fn split(block: &[u8]) -> Vec<Segment> {
    let is_random: Vec<bool> = block.chunks(WINDOW_BYTES).map(looks_random).collect();

    let mut segments: Vec<Segment> = Vec::new();
    let mut remaining = block.len();
    for run in is_random.chunk_by(PartialEq::eq) {
        let length = remaining.min(run.len() * WINDOW_BYTES);
        remaining -= length;

        let method = if run.first() == Some(&true) && length >= MIN_STORED_BYTES {
            Method::Store
        } else {
            Method::Deflate
        };
        match segments.last_mut() {
            Some(last) if last.method == method => last.length += length,
            Some(_) | None => segments.push(Segment { method, length }),
        }
    }

    if segments.is_empty() {
        segments.push(Segment {
            method: Method::Deflate,
            length: 0,
        });
    }
    segments
}

fn looks_random(window: &[u8]) -> bool {
    let sample = window.get(..SAMPLE_BYTES).unwrap_or(window);

    let mut is_seen = [false; 256];
    let mut distinct = 0;
    for &byte in sample {
        let was_seen = std::mem::replace(&mut is_seen[usize::from(byte)], true);
        distinct += usize::from(!was_seen);
    }
    distinct >= MIN_DISTINCT_IF_RANDOM
}

#[cfg(test)]
mod tests {
    use base64::Engine as _;
    use base64::prelude::BASE64_STANDARD;
    use rand::rngs::SmallRng;
    use rand::{Rng as _, SeedableRng as _};

    use super::*;

    fn random(length: usize) -> Vec<u8> {
        let mut bytes = vec![0; length];
        SmallRng::seed_from_u64(1).fill_bytes(&mut bytes);
        bytes
    }

    fn split_into_pairs(block: &[u8]) -> Vec<(Method, usize)> {
        split(block)
            .into_iter()
            .map(|segment| (segment.method, segment.length))
            .collect()
    }

    #[test]
    fn only_long_runs_of_random_bytes_are_stored() {
        let text = vec![b'a'; 1024];
        let block = [&text[..], &random(2048), &text, &random(8192), &text[..100]].concat();

        assert_eq!(
            split_into_pairs(&block),
            [
                (Method::Deflate, 4096),
                (Method::Store, 8192),
                (Method::Deflate, 100)
            ]
        );
    }

    #[test]
    fn base64_and_text_outside_ascii_are_compressed() {
        let base64 = BASE64_STANDARD.encode(random(30_000));
        let japanese =
            "設定を変更するとメンバーが一台ずつ再起動され、クォーラムは維持されます。".repeat(100);

        for text in [base64, japanese, String::new()] {
            assert_eq!(
                split_into_pairs(text.as_bytes()),
                [(Method::Deflate, text.len())]
            );
        }
    }
}
