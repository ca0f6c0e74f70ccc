//! The encryption flags, and the age identity files that they name.

#![expect(
    deprecated,
    reason = "age-keygen generates X25519 keys, and age before 1.3 reads no others"
)]

use std::collections::BTreeSet;
use std::fmt;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use age::secrecy::ExposeSecret as _;
use age::x25519;
use aws_lc_rs::hmac;
use druid_backup_core::encryption::{KEY_FILE, MAX_RECIPIENTS};
use druid_util::text::decode;

use super::key_error::KeyError;

/// The first line of an age file.
pub(crate) const MAGIC: &[u8] = b"age-encryption.org/v1\n";

const IDENTITY_PREFIX: &str = "AGE-SECRET-KEY-";
/// Separates the HMAC key from other uses of an identity. It is part of the stored format.
const WRITER_KEY_LABEL: &[u8] = b"druid.gardener.cloud/backup-writer/v1";

#[derive(Clone, Debug, Default, clap::Args)]
pub struct EncryptionArgs {
    /// age identity file with which snapshots are encrypted and decrypted, as `age-keygen` writes it
    ///
    /// New snapshots are encrypted to every identity in the file. For a key rotation, specify a directory: its file
    /// key.txt encrypts, and all other files only decrypt. The files are read again when they change.
    #[arg(long, value_name = "FILE", help_heading = "Encryption")]
    pub encryption_key: Option<PathBuf>,
    /// Public key (age1...) that can also decrypt new snapshots, such as an offline recovery key; can be repeated
    #[arg(
        long,
        value_name = "RECIPIENT",
        requires = "encryption_key",
        help_heading = "Encryption"
    )]
    pub encryption_recipient: Vec<String>,
    /// Also read snapshots that are not encrypted, or that were not written with --encryption-key
    ///
    /// Required for snapshots from before encryption was enabled, and with a recovery key. Anyone who can write to the
    /// store can forge such snapshots.
    #[arg(long, requires = "encryption_key", help_heading = "Encryption")]
    pub allow_unauthenticated: bool,
}

impl EncryptionArgs {
    /// Reads no file.
    pub fn keys(&self) -> Option<Keys> {
        Some(Keys {
            path: self.encryption_key.clone()?,
            recipients: self.encryption_recipient.clone(),
            allows_unauthenticated: self.allow_unauthenticated,
            loaded: Arc::default(),
        })
    }
}

/// The location of the keys. They are read before each use, so that a rotated Secret takes effect.
#[derive(Clone)]
pub struct Keys {
    path: PathBuf,
    pub(crate) recipients: Vec<String>,
    pub(crate) allows_unauthenticated: bool,
    loaded: Arc<Mutex<Option<Loaded>>>,
}

struct Loaded {
    files: Vec<KeyFile>,
    keyring: Arc<Keyring>,
    /// A pipe, as in `--encryption-key <(COMMAND)`, can be read only once.
    is_pipe: bool,
}

#[derive(Clone, PartialEq, Eq)]
struct KeyFile {
    path: PathBuf,
    bytes: Vec<u8>,
}

pub struct Keyring {
    /// Those that encrypt come first.
    pub(super) identities: Vec<Identity>,
    /// The recipients of new snapshots, without duplicates.
    pub(super) recipients: Vec<x25519::Recipient>,
    /// Objects that none of the identities decrypts. Garbage collection would otherwise request them in every run.
    pub(crate) undecryptable: Mutex<BTreeSet<String>>,
}

pub(super) struct Identity {
    pub(super) age: x25519::Identity,
    pub(super) recipient: String,
    pub(super) writer_key: hmac::Key,
    pub(super) encrypts: bool,
}

impl Keys {
    pub fn has_recipients(&self) -> bool {
        !self.recipients.is_empty()
    }

    pub fn allows_unauthenticated(&self) -> bool {
        self.allows_unauthenticated
    }

    /// Returns the keys that the files have now. There is no fallback to keys that were read earlier: snapshots must
    /// not depend on a key that exists only in this process.
    pub fn current(&self) -> Result<Arc<Keyring>, KeyError> {
        let mut loaded = self.loaded.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(loaded) = loaded.as_ref().filter(|it| it.is_pipe) {
            return Ok(Arc::clone(&loaded.keyring));
        }
        let files = read_files(&self.path)?;
        if let Some(loaded) = loaded.as_ref().filter(|it| it.files == files) {
            return Ok(Arc::clone(&loaded.keyring));
        }
        let keyring = Arc::new(Keyring::parse(&files, &self.recipients)?);
        *loaded = Some(Loaded {
            files,
            keyring: Arc::clone(&keyring),
            is_pipe: !self.path.is_file() && !self.path.is_dir(),
        });
        Ok(keyring)
    }

    /// Fails unless a person has allowed snapshots that are not encrypted.
    pub fn accept_plaintext(&self) -> Result<(), KeyError> {
        self.current()?;
        if self.allows_unauthenticated {
            Ok(())
        } else {
            Err(KeyError::Plaintext)
        }
    }

    /// Returns the same identities with other recipients.
    pub fn with_recipients(&self, recipients: Vec<String>) -> Result<Self, KeyError> {
        let loaded = self.loaded.lock().unwrap_or_else(PoisonError::into_inner);
        let reparse = |it: &Loaded| {
            Ok::<_, KeyError>(Loaded {
                keyring: Arc::new(Keyring::parse(&it.files, &recipients)?),
                files: it.files.clone(),
                is_pipe: it.is_pipe,
            })
        };
        Ok(Self {
            loaded: Arc::new(Mutex::new(loaded.as_ref().map(reparse).transpose()?)),
            recipients,
            ..self.clone()
        })
    }

    #[must_use]
    pub fn allowing_unauthenticated(&self) -> Self {
        Self {
            allows_unauthenticated: true,
            ..self.clone()
        }
    }
}

impl PartialEq for Keys {
    fn eq(&self, other: &Self) -> bool {
        self.path == other.path
            && self.recipients == other.recipients
            && self.allows_unauthenticated == other.allows_unauthenticated
    }
}

impl Eq for Keys {}

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Keys").finish_non_exhaustive()
    }
}

impl Keyring {
    /// The first file encrypts.
    fn parse(files: &[KeyFile], additional: &[String]) -> Result<Self, KeyError> {
        let mut identities = Vec::new();
        for (index, file) in files.iter().enumerate() {
            let parsed = file.identities()?.into_iter();
            identities.extend(parsed.map(|it| Identity::new(it, index == 0)));
        }
        let mut seen = BTreeSet::new();
        identities.retain(|it| seen.insert(it.recipient.clone()));
        let own = identities.iter().filter(|it| it.encrypts);
        let mut recipients: Vec<_> = own.map(|it| it.age.to_public()).collect();
        for (index, text) in additional.iter().enumerate() {
            let recipient = text.trim().parse().map_err(|_| KeyError::Invalid {
                what: format!("--encryption-recipient number {}", index + 1),
                why: "is not an X25519 public key; use the output of `age-keygen -y KEY_FILE`"
                    .to_owned(),
            })?;
            if !recipients.contains(&recipient) {
                recipients.push(recipient);
            }
        }
        if recipients.len() > MAX_RECIPIENTS {
            return Err(KeyError::Invalid {
                what: "--encryption-key and --encryption-recipient".to_owned(),
                why: format!("specify more than {MAX_RECIPIENTS} keys; remove some"),
            });
        }
        Ok(Self {
            identities,
            recipients,
            undecryptable: Mutex::default(),
        })
    }

    /// Returns the public keys of new snapshots.
    pub fn recipient_names(&self) -> Vec<String> {
        self.recipients.iter().map(ToString::to_string).collect()
    }

    pub fn has_any(&self, recipients: &[String]) -> bool {
        let mut own = self.identities.iter();
        own.any(|it| recipients.contains(&it.recipient))
    }
}

/// Returns whether untrusted text is a public key.
pub(super) fn is_recipient(text: &str) -> bool {
    text.parse::<x25519::Recipient>().is_ok()
}

impl Identity {
    fn new(age: x25519::Identity, encrypts: bool) -> Self {
        let secret = age.to_string();
        let derived =
            age_core::primitives::hkdf(&[], WRITER_KEY_LABEL, secret.expose_secret().as_bytes());
        Self {
            recipient: age.to_public().to_string(),
            writer_key: hmac::Key::new(hmac::HMAC_SHA256, &derived),
            age,
            encrypts,
        }
    }
}

impl KeyFile {
    fn read(path: PathBuf) -> Result<Self, KeyError> {
        match druid_common::files::bounded::read_small(&path) {
            Ok(bytes) => Ok(Self { path, bytes }),
            Err(error) => Err(unreadable(&path, &error)),
        }
    }

    /// Errors name a line and never quote it.
    fn identities(&self) -> Result<Vec<x25519::Identity>, KeyError> {
        let invalid = |why: &str| {
            let remedy = "use a file that `age-keygen -o FILE` has written";
            invalid(&self.path, format!("{why}; {remedy}"))
        };
        if self.bytes.starts_with(MAGIC) {
            return Err(invalid("is itself encrypted"));
        }
        let text = decode(self.bytes.clone()).map_err(|_| invalid("is not a text file"))?;
        let mut identities = Vec::new();
        for (number, line) in (1..).zip(text.lines().map(str::trim)) {
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let why = match line.parse() {
                Ok(identity) => {
                    identities.push(identity);
                    continue;
                }
                Err(_) if line.starts_with("age1") => "a public key instead of a private key",
                Err(_) if line.starts_with("AGE-SECRET-KEY-1") => "an incomplete or mistyped key",
                Err(_) if line.starts_with("AGE-") => "an unsupported key type (not X25519)",
                Err(_) => "text that is not an age identity",
            };
            return Err(invalid(&format!("has {why} in line {number}")));
        }
        if identities.is_empty() {
            return Err(invalid("contains no key"));
        }
        Ok(identities)
    }
}

/// Reads a file, or the files of a directory with [`KEY_FILE`] first. A Secret volume also has hidden entries.
fn read_files(path: &Path) -> Result<Vec<KeyFile>, KeyError> {
    if !path.is_dir() {
        return Ok(vec![KeyFile::read(path.to_owned())?]);
    }
    let names = fs::read_dir(path).and_then(|all| all.map(|it| Ok(it?.file_name())).collect());
    let mut names: Vec<std::ffi::OsString> = names.map_err(|error| unreadable(path, &error))?;
    names.retain(|it| it != KEY_FILE && !it.as_encoded_bytes().starts_with(b"."));
    names.sort();
    let others = names.iter().map(|it| path.join(it));
    let others = others.filter(|it| it.is_file());
    let all = std::iter::once(path.join(KEY_FILE)).chain(others);
    all.map(KeyFile::read).collect()
}

fn unreadable(path: &Path, error: &io::Error) -> KeyError {
    invalid(path, format!("cannot be read: {error}"))
}

fn invalid(path: &Path, why: String) -> KeyError {
    let path = path.to_string_lossy();
    if path.to_ascii_uppercase().contains(IDENTITY_PREFIX) {
        return KeyError::Invalid {
            what: "--encryption-key".to_owned(),
            why: "is a private key; specify the path of a file that contains it".to_owned(),
        };
    }
    KeyError::Invalid {
        what: format!("the key file {path}"),
        why,
    }
}
