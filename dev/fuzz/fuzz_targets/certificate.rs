//! Fuzzes the certificate parser: any input yields an expiry date or an error.
#![no_main]

use druid_util::certificate::not_after;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    let _ = not_after(bytes);
});
