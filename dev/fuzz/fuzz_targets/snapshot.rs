//! Fuzzes the snapshot parser for panics and infinite loops. The digest is corrected first, because random input would
//! otherwise never get past it.
#![no_main]

use druid_etcd_format::snapshot_file;
use libfuzzer_sys::fuzz_target;
use sha2::{Digest, Sha256};

fuzz_target!(|database: &[u8]| {
    let mut file = database.to_vec();
    file.extend_from_slice(&Sha256::digest(database));
    let _ = snapshot_file::verify(file.as_slice());
    let _ = snapshot_file::verify(database);
});
