#![expect(deprecated, reason = "the tests generate the key type of age-keygen")]

use std::fs;
use std::io::{Read as _, Write as _};
use std::path::Path;
use std::sync::Arc;

use age::secrecy::ExposeSecret as _;
use age::x25519::Identity;
use druid_backup_core::encryption::MAX_RECIPIENTS;
use druid_backup_core::listing::Listing;
use druid_backup_core::names::Prefix;
use proptest::prelude::*;
use tempfile::TempDir;

use super::format::{self, DecryptFailure};
use super::{EncryptionArgs, KeyError, Keys};
use crate::encrypted::wrap;
use crate::local::Local;
use crate::put::put_bytes;
use crate::undecryptable::undecryptable;

const NAME: &str = "Full-00000000-00000005-10.age";
/// The stored size of a complete chunk.
const CHUNK: usize = (64 << 10) + 16;

fn keys_at(path: &Path, recipients: &[String]) -> Keys {
    let args = EncryptionArgs {
        encryption_key: Some(path.to_owned()),
        encryption_recipient: recipients.to_vec(),
        allow_unauthenticated: false,
    };
    args.keys().unwrap()
}

/// A key in the file `key.txt` of a directory.
struct Generated {
    directory: TempDir,
    secret: String,
    public: String,
}

impl Generated {
    fn new() -> Self {
        let (identity, directory) = (Identity::generate(), tempfile::tempdir().unwrap());
        let secret = identity.to_string().expose_secret().to_owned();
        fs::write(directory.path().join("key.txt"), &secret).unwrap();
        Self {
            directory,
            secret,
            public: identity.to_public().to_string(),
        }
    }

    fn keys(&self, recipients: &[&Self]) -> Keys {
        let recipients: Vec<String> = recipients.iter().map(|it| it.public.clone()).collect();
        keys_at(self.directory.path(), &recipients)
    }
}

fn encrypted(keys: &Keys, name: &str, content: &[u8]) -> Vec<u8> {
    let mut writer = format::encrypt(&keys.current().unwrap(), name, None, Vec::new()).unwrap();
    writer.write_all(content).unwrap();
    writer.finish().unwrap()
}

fn decrypted(keys: &Keys, object: &[u8]) -> Result<Vec<u8>, DecryptFailure> {
    let mut content = Vec::new();
    format::decrypt(object, Some(keys), &|it| it == NAME)?.read_to_end(&mut content)?;
    Ok(content)
}

/// With the right key, a modified object must not pass for a problem with the key.
fn is_corrupt(keys: &Keys, object: &[u8]) -> bool {
    matches!(
        decrypted(keys, object),
        Err(DecryptFailure::Damaged(_) | DecryptFailure::Read(_))
    )
}

fn key_error(keys: &Keys, object: &[u8]) -> KeyError {
    match decrypted(keys, object) {
        Err(DecryptFailure::Key(error)) => error,
        other => panic!("{other:?}"),
    }
}

fn payload_start(object: &[u8]) -> usize {
    let last_line = object.windows(5).position(|it| it == b"\n--- ").unwrap();
    last_line + 49 + 16
}

#[test]
fn every_flipped_bit_and_every_truncation_of_a_small_object_is_detected() {
    let key = Generated::new();
    let keys = key.keys(&[]);
    let object = encrypted(&keys, NAME, b"content");
    assert_eq!(decrypted(&keys, &object).unwrap(), b"content");
    for at in 0..object.len() {
        assert!(is_corrupt(&keys, &object[..at]), "{at} bytes");
        for bit in 0..8 {
            let mut flipped = object.clone();
            flipped[at] ^= 1 << bit;
            assert!(is_corrupt(&keys, &flipped), "bit {bit} of byte {at}");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn flipped_truncated_reordered_and_replaced_chunks_are_detected(
        last in prop_oneof![Just(64_usize << 10), 1_usize..64 << 10],
        position: prop::sample::Index,
        chunk in 0_usize..2,
    ) {
        let key = Generated::new();
        let keys = key.keys(&[]);
        let content = vec![7; (128 << 10) + last];
        let [object, other] = [(); 2].map(|()| encrypted(&keys, NAME, &content));
        prop_assert!(decrypted(&keys, &object).unwrap() == content);
        prop_assert!(object.len() as u64 <= format::encrypted_size(content.len() as u64));

        let at = position.index(object.len());
        let mut flipped = object.clone();
        flipped[at] ^= 1;
        let (header, payload) = object.split_at(payload_start(&object));
        let other_payload = &other[payload_start(&other)..];
        let chunks: Vec<&[u8]> = payload.chunks(CHUNK).collect();
        let (mut reordered, mut removed, mut replaced) = (chunks.clone(), chunks.clone(), chunks);
        reordered.swap(chunk, chunk + 1);
        removed.remove(chunk + 1);
        replaced[chunk] = other_payload.chunks(CHUNK).nth(chunk).unwrap();
        for (what, modified) in [
            ("flipped", flipped),
            ("truncated", object[..at].to_vec()),
            ("extended", [&object[..], &[0]].concat()),
            ("reordered", [header, &reordered.concat()].concat()),
            ("removed", [header, &removed.concat()].concat()),
            ("replaced chunk", [header, &replaced.concat()].concat()),
            ("replaced payload", [header, other_payload].concat()),
            ("replaced object", encrypted(&keys, "Full-00000000-00000004-10.age", &content)),
        ] {
            prop_assert!(is_corrupt(&keys, &modified), "{}", what);
        }
    }
}

#[test]
fn public_key_does_not_suffice_to_write_a_snapshot() {
    let (key, other) = (Generated::new(), Generated::new());
    let keys = key.keys(&[]);
    let recipient: age::x25519::Recipient = key.public.parse().unwrap();
    let without_stanzas = age::encrypt(&recipient, b"forged").unwrap();
    assert!(is_corrupt(&keys, &without_stanzas));

    // The header is valid, and names the right writer.
    let shared = other.keys(&[&key]).current().unwrap();
    let mut keyring = Arc::into_inner(shared).unwrap();
    keyring.identities[0].recipient.clone_from(&key.public);
    let impersonated = format::encrypt(&keyring, NAME, None, Vec::new()).unwrap();
    assert!(is_corrupt(&keys, &impersonated.finish().unwrap()));

    let allowed = decrypted(&keys.allowing_unauthenticated(), &without_stanzas);
    assert_eq!(allowed.unwrap(), b"forged");
}

#[test]
fn recovery_key_needs_permission_and_a_wrong_key_is_named() {
    let [key, recovery, wrong] = [(); 3].map(|()| Generated::new());
    let object = encrypted(&key.keys(&[&recovery]), NAME, b"content");
    let needed = vec![key.public.clone(), recovery.public.clone()];
    assert_eq!(format::recipients(&object).unwrap(), needed);

    let (keys, writers) = (recovery.keys(&[]), vec![key.public]);
    assert_eq!(key_error(&keys, &object), KeyError::OtherWriter { writers });
    let allowed = decrypted(&keys.allowing_unauthenticated(), &object);
    assert_eq!(allowed.unwrap(), b"content");

    let configured = vec![wrong.public.clone()];
    assert_eq!(
        key_error(&wrong.keys(&[]).allowing_unauthenticated(), &object),
        KeyError::Missing { needed, configured }
    );
}

#[test]
fn changed_files_take_effect_and_a_retired_key_only_decrypts() {
    let (old, new) = (Generated::new(), Generated::new());
    let (keys, directory) = (old.keys(&[]), old.directory.path());
    let before = encrypted(&keys, NAME, b"before");
    fs::rename(directory.join("key.txt"), directory.join("a.txt")).unwrap();
    assert!(keys.current().is_err(), "a removed key is not used");
    fs::write(directory.join("key.txt"), &new.secret).unwrap();
    fs::create_dir(directory.join("..data")).unwrap();
    let after = encrypted(&keys, NAME, b"after");
    assert_eq!(format::recipients(&after).unwrap(), [new.public.as_str()]);
    assert_eq!(decrypted(&keys, &before).unwrap(), b"before");
}

#[test]
fn header_with_the_most_identities_is_read() {
    let key = Generated::new();
    let path = key.directory.path().join("key.txt");
    let all: Vec<String> = (0..=MAX_RECIPIENTS)
        .map(|_| Generated::new().secret)
        .collect();
    fs::write(&path, all[1..].join("\n")).unwrap();
    let keys = key.keys(&[]);
    assert_eq!(
        decrypted(&keys, &encrypted(&keys, NAME, b"x")).unwrap(),
        b"x"
    );
    fs::write(&path, all.join("\n")).unwrap();
    assert!(keys.current().is_err());
}

#[test]
fn key_files_are_read_as_people_save_them_and_errors_quote_no_secret() {
    let key = Generated::new();
    let (secret, path) = (&key.secret, key.directory.path().join("key.txt"));
    let saved = format!("\u{feff}# created: today\r\n\r\n  {secret} \r\n");
    let wide = saved.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [saved.into_bytes(), wide] {
        fs::write(&path, bytes).unwrap();
        let keyring = keys_at(&path, &[]).current().unwrap();
        assert_eq!(keyring.recipient_names(), [key.public.as_str()]);
    }
    let assert_refused = |keys: Keys, expected: &str| {
        let text = keys.current().err().unwrap().to_string();
        assert!(text.contains(expected), "{text}");
        assert!(!text.contains(&secret[20..40]), "{text}");
    };
    assert_refused(keys_at(&path, std::slice::from_ref(secret)), "number 1");
    assert_refused(keys_at(Path::new(secret), &[]), "is a private key");
    assert_refused(keys_at(&path.with_file_name("none"), &[]), "cannot be read");
    for (content, expected) in [
        (String::new(), "contains no key"),
        (key.public.clone(), "a public key"),
        (format!("#\n{}", &secret[..60]), "mistyped key in line 2"),
        (format!("key: {secret}"), "not an age identity"),
        (secret.replace("KEY-", "KEY-PQ-"), "unsupported key type"),
    ] {
        fs::write(&path, content).unwrap();
        assert_refused(keys_at(&path, &[]), expected);
    }
}

#[tokio::test]
async fn store_with_keys_uploads_no_plaintext() {
    let (key, root) = (Generated::new(), tempfile::tempdir().unwrap());
    let keys = key.keys(&[]);
    let local = Arc::new(Local::new(root.path().to_owned()));
    let store = wrap(local, &Prefix::default(), Some(&keys));
    let put =
        async |name: &str| put_bytes(store.as_ref(), &format!("v2/{name}"), "data".into()).await;

    let refused = put("Full-00000000-00000005-10.gz").await.unwrap_err();
    assert_eq!(refused.key_error(), Some(&KeyError::PlaintextUpload));
    put(NAME).await.unwrap();
    let stored = fs::read(root.path().join("v2").join(NAME)).unwrap();
    assert_eq!(decrypted(&keys, &stored).unwrap(), b"data");

    fs::write(key.directory.path().join("key.txt"), "malformed").unwrap();
    let refused = put("Full-00000000-00000006-10.age").await.unwrap_err();
    assert!(matches!(
        refused.key_error(),
        Some(KeyError::Invalid { .. })
    ));
    assert_eq!(fs::read_dir(root.path().join("v2")).unwrap().count(), 1);
}

#[tokio::test]
async fn chain_is_undecryptable_from_its_first_snapshot_with_another_key() {
    let key_files = [Generated::new(), Generated::new()];
    let [lost, kept] = key_files.each_ref().map(|file| file.keys(&[]));
    let snapshots = [
        ("Full-00000000-00000005-10.age", &lost),
        ("Incr-00000006-00000006-11.age", &kept),
        ("Full-00000000-00000007-12.age", &kept),
        ("Incr-00000008-00000008-13.age", &kept),
        ("Incr-00000009-00000009-14.age", &lost),
        ("Incr-00000010-00000010-15.age", &lost),
        ("Full-00000000-00000011-16.age", &kept),
    ];

    let root = tempfile::tempdir().unwrap();
    let local = Arc::new(Local::new(root.path().to_owned()));
    let keys = snapshots.map(|(name, _)| format!("v2/{name}"));
    for (key, (name, encryption)) in keys.iter().zip(snapshots) {
        let object = encrypted(encryption, name, b"data");
        put_bytes(local.as_ref(), key, object.into()).await.unwrap();
    }

    let listing = Listing::read(
        &Prefix::default(),
        keys.iter().map(|key| (key.as_str(), Some(10))),
    );
    let store = wrap(local, &Prefix::default(), Some(&kept));
    let found = undecryptable(store.as_ref(), &listing).await.unwrap();

    let found: Vec<_> = found.iter().map(ToString::to_string).collect();
    assert_eq!(found, [0, 1, 4, 5].map(|index| keys[index].clone()));
}
