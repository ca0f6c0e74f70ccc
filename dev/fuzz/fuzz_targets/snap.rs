//! Fuzzes the `.snap` parser: it never panics, and a wrong checksum never yields different contents. The input is the
//! checksummed payload, because random files would rarely pass the checksum.
#![no_main]

use druid_etcd_format::data_dir::snap_file::decode;
use libfuzzer_sys::fuzz_target;

fn varint(mut number: u64, out: &mut Vec<u8>) {
    while number >= 0x80 {
        out.push((number & 0x7F) as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

fuzz_target!(|data: &[u8]| {
    let _ = decode(data);
    let file = |sum: u32| {
        let mut file = vec![0x08];
        varint(u64::from(sum), &mut file);
        file.push(0x12);
        varint(data.len() as u64, &mut file);
        file.extend_from_slice(data);
        file
    };
    let sum = crc32c::crc32c(data);
    let _ = decode(&file(sum));
    assert!(decode(&file(sum ^ 1)).is_err());
});
