//! Fuzzes the decoder of Kubernetes objects, the export and the patch: they never panic, and their text has no control
//! characters. The input is a key, a line feed and a value.
#![no_main]

use druid_util::lines::is_command;
use druid_objects::{EncryptionKeys, Export, ObjectKey, Secrets, SizeLimit, decode, metadata, patch};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: &[u8]| {
    let mut parts = input.splitn(2, |it| *it == b'\n');
    let (Some(key), Some(value)) = (parts.next(), parts.next()) else {
        return;
    };
    let keys = EncryptionKeys::default();
    let _ = metadata(key, value, &keys);
    let text = patch(key, [None, Some(value)], &keys, Secrets::Hidden, SizeLimit::Enforced).text;
    assert!(!text.contains(|it| is_command(it) && !"\t\n".contains(it)));
    if let Some(name) = ObjectKey::parse("/registry", key)
        && let Ok(decoded) = decode(key, value, &keys, SizeLimit::Enforced)
    {
        let _ = Export::new(Secrets::Shown, false).add(&name, decoded);
    }
});
