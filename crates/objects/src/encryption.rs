//! Decrypts the API server's encryption at rest
//! (<https://kubernetes.io/docs/tasks/administer-cluster/encrypt-data/>).
//!
//! A value consists of `k8s:enc:PROVIDER:v1:KEY_NAME:`, a nonce and the ciphertext. Several resources can have different
//! keys with one name, so each key with that name is tried.

use std::borrow::Cow;
use std::fmt;

use aws_lc_rs::cipher::{DecryptionContext, PaddedBlockDecryptingKey, UnboundCipherKey};
use aws_lc_rs::{aead, cipher, constant_time};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use poly1305::Poly1305;
use poly1305::universal_hash::KeyInit as _;
use salsa20::XSalsa20;
use salsa20::cipher::{KeyIvInit as _, StreamCipher as _};
use serde_json::Value;
use thiserror::Error;

use crate::problem::ObjectProblem;

pub(crate) const PREFIX: &[u8] = b"k8s:enc:";

type Decrypt = fn(secret: &[u8], etcd_key: &[u8], data: &[u8]) -> Option<Vec<u8>>;

/// The name, the key lengths and the algorithm of each provider.
const PROVIDERS: [(&str, &[usize], Decrypt); 3] = [
    ("aescbc", &[16, 24, 32], aescbc),
    ("aesgcm", &[16, 24, 32], aesgcm),
    ("secretbox", &[32], secretbox),
];

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum EncryptionConfigError {
    #[error(
        "expected an EncryptionConfiguration with resources; use the API server's file, not a Secret that contains it"
    )]
    Kind,
    #[error(
        "a key of provider {provider} is invalid; it needs a name, and a base64 secret with a length in {lengths:?} bytes"
    )]
    Key {
        provider: &'static str,
        lengths: &'static [usize],
    },
}

/// The keys of an `EncryptionConfiguration`.
#[derive(Debug, Default)]
pub struct EncryptionKeys(Vec<Key>);

struct Key {
    header: String,
    secret: Vec<u8>,
    decrypt: Decrypt,
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.header)
    }
}

impl EncryptionKeys {
    pub fn parse(configuration: &Value) -> Result<Self, EncryptionConfigError> {
        let resources = configuration["resources"]
            .as_array()
            .ok_or(EncryptionConfigError::Kind)?;
        let mut keys = Vec::new();
        for entry in resources
            .iter()
            .filter_map(|it| it["providers"].as_array())
            .flatten()
        {
            for (provider, lengths, decrypt) in PROVIDERS {
                let parse = |key: &Value| {
                    let secret = STANDARD.decode(key["secret"].as_str()?.trim()).ok();
                    Some(Key {
                        header: format!("{provider}:v1:{}:", key["name"].as_str()?),
                        secret: secret.filter(|it| lengths.contains(&it.len()))?,
                        decrypt,
                    })
                };
                for key in entry[provider]["keys"].as_array().into_iter().flatten() {
                    keys.push(parse(key).ok_or(EncryptionConfigError::Key { provider, lengths })?);
                }
            }
        }
        Ok(Self(keys))
    }

    /// Returns the plaintext. `is_plausible` detects a wrong key for `aescbc`, which is not authenticated.
    pub(crate) fn decrypt<'a>(
        &self,
        etcd_key: &[u8],
        value: &'a [u8],
        is_plausible: impl Fn(&[u8]) -> bool,
    ) -> Result<Cow<'a, [u8]>, ObjectProblem> {
        let Some(value) = value.strip_prefix(PREFIX) else {
            return Ok(value.into());
        };
        if value.starts_with(b"kms:") {
            return Err(ObjectProblem::UnsupportedEncoding("KMS encryption"));
        }
        let attempt = |key: &Key| {
            (key.decrypt)(
                &key.secret,
                etcd_key,
                value.strip_prefix(key.header.as_bytes())?,
            )
        };
        let plaintext = self
            .0
            .iter()
            .filter_map(attempt)
            .find(|it| is_plausible(it));
        plaintext.map(Cow::Owned).ok_or_else(|| {
            let header: Vec<_> = value
                .split(|it| *it == b':')
                .take(3)
                .map(String::from_utf8_lossy)
                .collect();
            ObjectProblem::Encrypted {
                key: format!("{:.80}", header.join(":")),
                is_known: self
                    .0
                    .iter()
                    .any(|it| value.starts_with(it.header.as_bytes())),
            }
        })
    }
}

fn aescbc(secret: &[u8], _: &[u8], data: &[u8]) -> Option<Vec<u8>> {
    let algorithm = match secret.len() {
        16 => &cipher::AES_128,
        24 => &cipher::AES_192,
        _ => &cipher::AES_256,
    };
    let key =
        PaddedBlockDecryptingKey::cbc_pkcs7(UnboundCipherKey::new(algorithm, secret).ok()?).ok()?;
    let (iv, data) = data.split_first_chunk::<16>()?;
    Some(
        key.decrypt(&mut data.to_vec(), DecryptionContext::Iv128(iv.into()))
            .ok()?
            .to_vec(),
    )
}

fn aesgcm(secret: &[u8], etcd_key: &[u8], data: &[u8]) -> Option<Vec<u8>> {
    let algorithm = match secret.len() {
        16 => &aead::AES_128_GCM,
        24 => &aead::AES_192_GCM,
        _ => &aead::AES_256_GCM,
    };
    let key = aead::LessSafeKey::new(aead::UnboundKey::new(algorithm, secret).ok()?);
    let (nonce, data) = data.split_first_chunk::<12>()?;
    Some(
        key.open_in_place(nonce.into(), aead::Aad::from(etcd_key), &mut data.to_vec())
            .ok()?
            .to_vec(),
    )
}

/// The start of the key stream is the key of the tag, which precedes the ciphertext.
fn secretbox(secret: &[u8], _: &[u8], data: &[u8]) -> Option<Vec<u8>> {
    let (nonce, data) = data.split_at_checked(24)?;
    let (tag, data) = data.split_at_checked(16)?;
    let mut stream = XSalsa20::new_from_slices(secret, nonce).ok()?;
    let (mut tag_key, mut plaintext) = (poly1305::Key::default(), data.to_vec());
    stream.apply_keystream(&mut tag_key);
    constant_time::verify_slices_are_equal(&Poly1305::new(&tag_key).compute_unpadded(data), tag)
        .ok()?;
    stream.apply_keystream(&mut plaintext);
    Some(plaintext)
}
