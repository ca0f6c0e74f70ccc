//! age files whose header also authenticates the writer. All functions block.
//!
//! Anyone who knows a public key can create a valid age file. druid therefore adds stanzas, which `age` ignores:
//!
//! ```text
//! -> druid-v1 <name> <recipient>...
//! -> druid-v1-writer <recipient>        one per identity; the body is HMAC-SHA-256(writer key, file key || name)
//! -> druid-v1-timeline <key> <digest>   in a full snapshot: the record of its timeline
//! ```
//!
//! The writer key is derived from the private key. age binds the header and each chunk of the payload to the file key,
//! so one HMAC covers the whole object, and it is checked before any content is used.

use std::cell::RefCell;
use std::collections::HashSet;
use std::io::{self, BufReader, Cursor, Read, Write};
use std::iter::once;

use age::secrecy::{ExposeSecret as _, zeroize::Zeroizing};
use age::stream::StreamWriter;
use age::{DecryptError, Decryptor, EncryptError, Encryptor};
use age_core::format::{FileKey, Stanza};
use aws_lc_rs::hmac;
use thiserror::Error;

use super::key_error::KeyError;
pub(crate) use super::keys::MAGIC;
use super::keys::{Keyring, Keys, is_recipient};

/// Suffices for the header and the nonce with `MAX_RECIPIENTS`.
pub(crate) const MAX_HEADER_BYTES: u64 = 16 << 10;

const OBJECT_TAG: &str = "druid-v1";
const TIMELINE_TAG: &str = "druid-v1-timeline";
const WRITER_TAG: &str = "druid-v1-writer";

#[derive(Debug, Error)]
pub enum DecryptFailure {
    #[error(transparent)]
    Key(#[from] KeyError),
    /// The object is corrupt, forged or renamed.
    #[error("{0}")]
    Damaged(String),
    #[error(transparent)]
    Read(#[from] io::Error),
}

/// Returns an upper bound for the encrypted size. Each chunk of 64 KiB has a tag of 16 bytes.
pub(crate) fn encrypted_size(bytes: u64) -> u64 {
    bytes + bytes / 4096 + MAX_HEADER_BYTES
}

/// Writes the header. The output is truncated unless the writer is finished.
pub fn encrypt<W: Write>(
    keyring: &Keyring,
    name: &str,
    timeline: Option<&[String; 2]>,
    output: W,
) -> io::Result<StreamWriter<W>> {
    let writer = Writer {
        keyring,
        name,
        timeline,
    };
    let encryptor = Encryptor::with_recipients(once(&writer as &dyn age::Recipient));
    encryptor.map_err(io::Error::other)?.wrap_output(output)
}

struct Writer<'a> {
    keyring: &'a Keyring,
    name: &'a str,
    timeline: Option<&'a [String; 2]>,
}

impl age::Recipient for Writer<'_> {
    fn wrap_file_key(
        &self,
        file_key: &FileKey,
    ) -> Result<(Vec<Stanza>, HashSet<String>), EncryptError> {
        let mut stanzas = Vec::new();
        for recipient in &self.keyring.recipients {
            stanzas.extend(recipient.wrap_file_key(file_key)?.0);
        }
        let names = self.keyring.recipient_names();
        stanzas.push(Stanza {
            tag: OBJECT_TAG.to_owned(),
            args: once(self.name.to_owned()).chain(names).collect(),
            body: Vec::new(),
        });
        stanzas.extend(self.timeline.map(|it| Stanza {
            tag: TIMELINE_TAG.to_owned(),
            args: it.to_vec(),
            body: Vec::new(),
        }));
        let message = message(file_key, self.name);
        let identities = self.keyring.identities.iter().filter(|it| it.encrypts);
        stanzas.extend(identities.map(|it| Stanza {
            tag: WRITER_TAG.to_owned(),
            args: vec![it.recipient.clone()],
            body: hmac::sign(&it.writer_key, &message).as_ref().to_vec(),
        }));
        Ok((stanzas, HashSet::new()))
    }
}

/// The file key has a fixed length, so the concatenation is unambiguous.
fn message(file_key: &FileKey, name: &str) -> Zeroizing<Vec<u8>> {
    Zeroizing::new([&file_key.expose_secret()[..], name.as_bytes()].concat())
}

/// What druid's stanzas claim. None of it is verified.
#[derive(Default)]
pub struct Claims {
    name: String,
    pub recipients: Vec<String>,
    pub writers: Vec<String>,
    pub(crate) timeline: Option<[String; 2]>,
}

/// Unwraps the file key, and records what the header shows.
#[derive(Default)]
struct HeaderReader<'a> {
    keyring: Option<&'a Keyring>,
    /// The claims, and whether one of the identities wrote them.
    found: RefCell<(Claims, bool)>,
}

impl age::Identity for HeaderReader<'_> {
    fn unwrap_stanza(&self, stanza: &Stanza) -> Option<Result<FileKey, DecryptError>> {
        self.unwrap_stanzas(std::slice::from_ref(stanza))
    }

    fn unwrap_stanzas(&self, stanzas: &[Stanza]) -> Option<Result<FileKey, DecryptError>> {
        let tagged = |tag: &'static str| stanzas.iter().filter(move |it| it.tag == tag);
        let (claims, is_authentic) = &mut *self.found.borrow_mut();
        let object = tagged(OBJECT_TAG).next();
        if let Some((name, recipients)) = object.and_then(|it| it.args.split_first()) {
            claims.name.clone_from(name);
            claims.recipients = public_keys(recipients.iter());
        }
        claims.writers = public_keys(tagged(WRITER_TAG).flat_map(|it| &it.args));
        claims.timeline = tagged(TIMELINE_TAG).find_map(|it| it.args.clone().try_into().ok());

        let mut identities: Vec<_> = self.keyring?.identities.iter().collect();
        identities.sort_by_key(|it| !claims.recipients.contains(&it.recipient));
        let unwrapped = (identities.iter()).find_map(|it| it.age.unwrap_stanzas(stanzas))?;
        if let Ok(file_key) = &unwrapped {
            let message = message(file_key, &claims.name);
            *is_authentic = tagged(WRITER_TAG).any(|stanza| {
                let mut named =
                    (identities.iter()).filter(|it| stanza.args.contains(&it.recipient));
                named.any(|it| hmac::verify(&it.writer_key, &message, &stanza.body).is_ok())
            });
        }
        Some(unwrapped)
    }
}

fn public_keys<'a>(words: impl Iterator<Item = &'a String>) -> Vec<String> {
    words.filter(|it| is_recipient(it)).cloned().collect()
}

/// Returns the recipients that the first [`MAX_HEADER_BYTES`] of an object list, unverified. Needs no key.
pub fn recipients(head: &[u8]) -> Result<Vec<String>, DecryptFailure> {
    Ok(claims(head)?.recipients)
}

pub(crate) fn claims(head: &[u8]) -> Result<Claims, DecryptFailure> {
    require_header(head)?;
    let reader = HeaderReader::default();
    let decryptor = Decryptor::new_buffered(head).map_err(|_| corrupt_header())?;
    // Without a keyring, this only shows the stanzas to the reader.
    drop(decryptor.decrypt(once(&reader as &dyn age::Identity)));
    Ok(reader.found.into_inner().0)
}

/// Authenticates the header and returns the content. `is_expected` receives the name that the object was written as.
/// Each chunk is verified before it is returned, and reaching the end proves that the object is complete.
pub fn decrypt<R: Read>(
    mut input: R,
    keys: Option<&Keys>,
    is_expected: &dyn Fn(&str) -> bool,
) -> Result<impl Read + use<R>, DecryptFailure> {
    let keyring = keys.map(Keys::current).transpose()?;
    let head = read_head(&mut input)?;
    require_header(&head)?;
    let input = Cursor::new(head).chain(BufReader::new(input));
    let reader = HeaderReader {
        keyring: keyring.as_deref(),
        ..HeaderReader::default()
    };
    let content = Decryptor::new_buffered(input)
        .and_then(|it| it.decrypt(once(&reader as &dyn age::Identity)));
    let (claims, is_authentic) = reader.found.into_inner();
    let has_any = |recipients: &[String]| keyring.as_ref().is_some_and(|it| it.has_any(recipients));
    let content = match content {
        Ok(content) => content,
        Err(DecryptError::NoMatchingKeys) if !has_any(&claims.recipients) => {
            let own = keyring.iter().flat_map(|it| &it.identities);
            return Err(DecryptFailure::Key(KeyError::Missing {
                needed: claims.recipients,
                configured: own.map(|it| it.recipient.clone()).collect(),
            }));
        }
        Err(DecryptError::Io(error)) if error.kind() != io::ErrorKind::UnexpectedEof => {
            return Err(error.into());
        }
        Err(_) => return Err(corrupt_header()),
    };
    if keys.is_some_and(|it| it.allows_unauthenticated) || is_authentic && is_expected(&claims.name)
    {
        return Ok(Content(content));
    }
    Err(if is_authentic {
        DecryptFailure::Damaged(format!(
            "the object was written as {}, and has been renamed or swapped",
            claims.name
        ))
    } else if claims.writers.is_empty() || has_any(&claims.writers) {
        DecryptFailure::Damaged(
            "the object was not written with the private key, and may be forged; if you encrypted it with age yourself, set \
             --allow-unauthenticated".to_owned(),
        )
    } else {
        let writers = claims.writers;
        KeyError::OtherWriter { writers }.into()
    })
}

pub fn read_head(input: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut head = Vec::new();
    input.take(MAX_HEADER_BYTES).read_to_end(&mut head)?;
    Ok(head)
}

/// age reads a header of any length, in quadratic time. Its last line is `--- ` and a MAC of 43 characters.
fn require_header(head: &[u8]) -> Result<(), DecryptFailure> {
    const END: &[u8] = b"\n--- ";
    let mut lines = head.windows(END.len() + 44);
    if head.starts_with(MAGIC) && lines.any(|it| it.starts_with(END) && it.ends_with(b"\n")) {
        Ok(())
    } else {
        Err(corrupt_header())
    }
}

fn corrupt_header() -> DecryptFailure {
    DecryptFailure::Damaged("the age header is missing, corrupt or truncated".to_owned())
}

/// Reports every failed check as invalid data, with a message that names its meaning.
struct Content<R>(R);

impl<R: Read> Read for Content<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        use io::ErrorKind::{InvalidData, UnexpectedEof};
        self.0.read(buffer).map_err(|error| {
            if matches!(error.kind(), InvalidData | UnexpectedEof) {
                io::Error::new(InvalidData, "the encrypted data is modified or truncated")
            } else {
                error
            }
        })
    }
}
