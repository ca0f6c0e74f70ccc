//! Tests for `codec`.

use std::io::{Read, Write};

use druid_backup_core::codec::Codec;
use proptest::prelude::*;
use rand::SeedableRng as _;
use rand::rngs::SmallRng;

use super::parallel_gzip::BLOCK_BYTES;
use super::*;

const LIMIT: Limit = Limit {
    bytes: 1 << 30,
    ratio: 1100,
};

fn read(codec: Codec, packed: &[u8]) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    match unpack(codec, packed, LIMIT).read_to_end(&mut bytes) {
        Ok(_) => Ok(bytes),
        Err(error) => Err(error.to_string()),
    }
}

fn packed(packing: Packing, threads: usize, bytes: &[u8]) -> Vec<u8> {
    let mut packer = Packer::new(packing, threads, Vec::new()).unwrap();
    packer.write_all(bytes).unwrap();
    packer.finish().unwrap()
}

fn genuine(name: &str) -> Vec<u8> {
    let data = concat!(env!("CARGO_MANIFEST_DIR"), "/../backup-core/tests/data/");
    std::fs::read(format!("{data}{name}")).unwrap()
}

#[test]
fn go_output_is_decompressed() {
    let plain = genuine("go-delta");
    assert_eq!(read(Codec::Plain, &plain).unwrap(), plain);
    assert_eq!(read(Codec::Zlib, &genuine("go-delta.zlib")).unwrap(), plain);
    assert_eq!(read(Codec::Lzw, &genuine("go-delta.Z")).unwrap(), plain);
    let full = read(
        Codec::Gzip,
        &genuine("Full-00000000-00000101-1795355041.gz"),
    )
    .unwrap();
    assert_eq!(full.len() % 512, 32);
}

#[test]
fn truncation_and_trailing_bytes_are_errors() {
    let plain = genuine("go-delta");
    for (codec, bytes) in [
        (Codec::Zlib, genuine("go-delta.zlib")),
        (Codec::Lzw, genuine("go-delta.Z")),
        (Codec::Gzip, packed(Packing::Gzip, 2, &plain)),
        (Codec::Gzip, packed(Packing::Gzip, 0, &plain)),
    ] {
        assert_eq!(read(codec, &bytes).unwrap(), plain);
        for end in 0..bytes.len() {
            let error = read(codec, &bytes[..end]).unwrap_err();
            assert!(
                error.contains("the compressed data is truncated"),
                "{codec:?} {end}: {error}"
            );
        }
        for more in [&b"x"[..], &[0; 20]] {
            let longer = [&bytes, more].concat();
            assert!(read(codec, &longer).is_err(), "{codec:?} and {more:?}");
        }
    }
}

#[test]
fn checksummed_codecs_detect_a_flipped_bit() {
    let plain = genuine("go-delta");
    // Neither the 10-byte header nor the padding bits at the end of the deflate stream affect the content.
    for (codec, bytes, from) in [
        (Codec::Gzip, packed(Packing::Gzip, 2, &plain), 10),
        (Codec::Zlib, packed(Packing::Zlib, 0, &plain), 0),
    ] {
        for at in from..bytes.len() {
            let mut bad = bytes.clone();
            bad[at] ^= 0x10;
            if let Ok(unpacked) = read(codec, &bad) {
                assert_eq!(unpacked, plain, "byte {at} of {codec:?}");
            }
        }
    }
}

#[test]
fn gzip_members_are_concatenated() {
    let members = [
        packed(Packing::Gzip, 0, b"one "),
        packed(Packing::Gzip, 2, b"two"),
    ]
    .concat();
    assert_eq!(read(Codec::Gzip, &members).unwrap(), b"one two");
}

#[test]
fn parallel_gzip_round_trips_at_block_boundaries() {
    for length in [
        0,
        BLOCK_BYTES - 1,
        BLOCK_BYTES,
        BLOCK_BYTES + 1,
        20 * BLOCK_BYTES,
    ] {
        let plain: Vec<u8> = (0..251).cycle().take(length).collect();
        let compressed = packed(Packing::Gzip, 2, &plain);
        assert!(read(Codec::Gzip, &compressed) == Ok(plain), "{length}");
    }
}

/// Random bytes in which every ninth window starts like text need the most gzip members, and none of them compresses.
#[test]
fn worst_mix_of_segments_round_trips_within_the_size_bound() {
    for length in [4096, 4608, BLOCK_BYTES, 8 * BLOCK_BYTES + 5000] {
        let mut plain = vec![0; length];
        Rng::fill_bytes(&mut SmallRng::seed_from_u64(1), &mut plain);
        for byte in plain
            .chunks_mut(512)
            .skip(8)
            .step_by(9)
            .flat_map(|window| window.iter_mut().take(64))
        {
            *byte %= 45;
        }

        for (packing, threads) in [(Packing::Gzip, 2), (Packing::Gzip, 0), (Packing::Zlib, 0)] {
            let compressed = packed(packing, threads, &plain);
            assert!(
                compressed.len() as u64 <= max_compressed_bytes(length as u64),
                "{packing:?}, {length}"
            );
            assert!(
                read(packing.codec(), &compressed).unwrap() == plain,
                "{packing:?}, {length}"
            );
        }
    }
}

#[test]
fn unfinished_parallel_gzip_is_truncated() {
    let mut output = Vec::new();
    let mut packer = Packer::new(Packing::Gzip, 2, &mut output).unwrap();
    packer.write_all(&vec![7; 20 * BLOCK_BYTES]).unwrap();
    drop(packer);

    assert!(output.len() > 1000, "no member was written");
    let error = read(Codec::Gzip, &output).map(drop).unwrap_err();
    assert!(error.contains("truncated"), "{error}");
}

#[test]
fn decompression_bomb_is_stopped() {
    let zeros = packed(Packing::Gzip, 0, &vec![0; 8 << 20]);
    let small = Limit {
        bytes: 1 << 20,
        ratio: 2000,
    };
    let dense = Limit {
        bytes: 1 << 30,
        ratio: 10,
    };
    for limit in [small, dense] {
        let mut reader = unpack(Codec::Gzip, zeros.as_slice(), limit);
        let mut out = 0;
        let mut buffer = vec![0; 4096];
        let error = loop {
            match reader.read(&mut buffer) {
                Ok(0) => panic!("it was read to the end"),
                Ok(read) => out += read,
                Err(error) => break error,
            }
        };
        assert!(
            error.to_string().contains("more than 1048576 bytes"),
            "{error}"
        );
        assert!(out <= (1 << 20) + 4096);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 40, ..ProptestConfig::default() })]

    #[test]
    fn compression_round_trips(
        seed in proptest::collection::vec(any::<u8>(), 0..600), times in 0usize..3000,
        threads in 0usize..4
    ) {
        let bytes = seed.repeat(times);
        for packing in [Packing::Plain, Packing::Gzip, Packing::Zlib] {
            let packed = packed(packing, threads, &bytes);
            prop_assert_eq!(read(packing.codec(), &packed).unwrap(), bytes.clone());
        }
    }
}
