//! Loads provider credentials from the same locations as etcd-backup-restore.
//!
//! `<P>X_JSON` names a file and takes precedence. `<P>X` names a directory, from which the first `*.json` file is used,
//! or else one file per field. Both variables accept either form. `<P>` is empty, `SOURCE_` or `SECONDARY_`. Whitespace
//! and quotes around values are trimmed, because they are often added by accident and are never part of a key. If
//! neither variable is set, the provider's default locations apply: see [`sdk_defaults`].

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use druid_common::text;
use druid_util::text::{boolean, is_leftover, place_in_json};
pub use ini_file::IniError;
pub use secret_manifest::ManifestError;
use thiserror::Error;

/// A copy of the environment variables.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Env(BTreeMap<String, String>);

impl Env {
    /// Reads the process environment, ignoring variables that are not UTF-8.
    pub fn of_process() -> Self {
        let text = |(name, value): (std::ffi::OsString, std::ffi::OsString)| {
            Some((name.into_string().ok()?, value.into_string().ok()?))
        };
        std::env::vars_os().filter_map(text).collect()
    }

    /// Returns a trimmed, non-empty variable. Values that come from files often end with a newline.
    pub fn get(&self, name: &str) -> Option<&str> {
        let value = self.0.get(name).map(|it| it.trim());
        value.filter(|it| !it.is_empty())
    }

    /// Returns all variables as [`Self::get`] does.
    pub fn all(&self) -> impl Iterator<Item = (String, String)> {
        self.0
            .keys()
            .filter_map(|it| Some((it.clone(), self.get(it)?.to_owned())))
    }

    /// Returns a password. Spaces may be significant, so only the line ending is trimmed.
    fn password(&self, name: &str) -> Option<Secret> {
        self.get(name)?;
        self.0.get(name).map(|it| Secret(without_line_end(it)))
    }
}

impl<N: Into<String>, V: Into<String>> FromIterator<(N, V)> for Env {
    fn from_iter<I: IntoIterator<Item = (N, V)>>(variables: I) -> Self {
        let own = |(name, value): (N, V)| (name.into(), value.into());
        Self(variables.into_iter().map(own).collect())
    }
}

/// A string that is redacted in debug output.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Secret(String);

impl Secret {
    pub(crate) fn new(text: String) -> Self {
        Self(text)
    }

    pub(crate) fn reveal(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("…")
    }
}

/// Which of the configured stores a setting applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum StoreRole {
    /// `--storage-provider` and so on.
    Main,
    /// `--source-*`, `SOURCE_*`.
    Source,
    /// `--secondary-*`, `SECONDARY_*`.
    Secondary,
}

impl StoreRole {
    /// Returns the prefix of this role's environment variables.
    pub(crate) fn variables(self) -> &'static str {
        match self {
            Self::Main => "",
            Self::Source => "SOURCE_",
            Self::Secondary => "SECONDARY_",
        }
    }

    /// Returns the prefix of this role's flags, without the leading dashes.
    pub fn flags(self) -> &'static str {
        match self {
            Self::Main => "",
            Self::Source => "source-",
            Self::Secondary => "secondary-",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum CredentialError {
    /// The variable that locates the credentials is not set.
    #[error("no credentials: set {0} to a credentials directory, or {0}_JSON to a file")]
    NotSet(String),
    /// A variable that holds part of the credentials is not set.
    #[error("no credentials: set {0}")]
    Variable(String),
    #[error("{variable}: {} cannot be read: {why}", path.display())]
    Unreadable {
        variable: String,
        path: PathBuf,
        why: String,
    },
    #[error("{variable}: {} is not a JSON object: {why}", path.display())]
    NotJson {
        variable: String,
        path: PathBuf,
        why: String,
    },
    #[error("{variable}: {} is not a usable Kubernetes manifest: {why}", path.display())]
    Manifest {
        variable: String,
        path: PathBuf,
        why: ManifestError,
    },
    #[error("{variable}: {} is not a usable file of NAME=VALUE lines: {why}", path.display())]
    NotIni {
        variable: String,
        path: PathBuf,
        why: IniError,
    },
    #[error("{variable}: {} is missing the required field {field:?}", path.display())]
    Missing {
        variable: String,
        path: PathBuf,
        field: &'static str,
    },
    /// The invalid value is not printed, because it may be a secret.
    #[error("{variable}: {} has an invalid {field}: {remedy}", path.display())]
    Bad {
        variable: String,
        path: PathBuf,
        field: &'static str,
        remedy: &'static str,
    },
}

/// The format of a credentials file. It is decided before parsing, so that an error names a defect of that format.
#[derive(Clone, Copy)]
enum FileFormat {
    Manifest,
    /// `NAME=VALUE` lines, optionally in a `[default]` section, as the providers' command-line tools write them.
    Ini,
    Json,
}

impl FileFormat {
    fn of(text: &str) -> Self {
        if secret_manifest::is_manifest(text) {
            Self::Manifest
        } else if text.contains('=') && !text.trim_start().starts_with('{') {
            Self::Ini
        } else {
            Self::Json
        }
    }
}

/// Returns the scalar values of a JSON object.
fn json_fields(text: &str) -> serde_json::Result<BTreeMap<String, std::io::Result<String>>> {
    use serde_json::Value;

    let object: BTreeMap<String, Value> = serde_json::from_str(text)?;
    let scalar = |(name, value)| match value {
        Value::String(text) => Some((name, Ok(text))),
        Value::Bool(yes) => Some((name, Ok(yes.to_string()))),
        Value::Number(number) => Some((name, Ok(number.to_string()))),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    };
    Ok(object.into_iter().filter_map(scalar).collect())
}

/// The credential fields of a provider and their origin.
struct Fields {
    variable: String,
    path: PathBuf,
    in_one_file: bool,
    /// Read errors are deferred until a field is used, because the directory may contain unrelated files.
    values: BTreeMap<String, std::io::Result<String>>,
}

impl Fields {
    /// Reads `<P>X_JSON` or `<P>X`; `None` if neither is set.
    fn find(env: &Env, store_role: StoreRole, name: &str) -> Result<Option<Self>, CredentialError> {
        let variable = format!("{}{name}", store_role.variables());
        for variable in [format!("{variable}_JSON"), variable] {
            if let Some(path) = env.get(&variable).map(PathBuf::from) {
                return Self::at(variable, path).map(Some);
            }
        }
        Ok(None)
    }

    fn read(env: &Env, store_role: StoreRole, name: &str) -> Result<Self, CredentialError> {
        let variable = || format!("{}{name}", store_role.variables());
        Self::find(env, store_role, name)?.ok_or_else(|| CredentialError::NotSet(variable()))
    }

    fn at(variable: String, path: PathBuf) -> Result<Self, CredentialError> {
        if path.is_dir() {
            Self::directory(variable, path)
        } else {
            Self::one_file(variable, path)
        }
    }

    fn one_file(variable: String, path: PathBuf) -> Result<Self, CredentialError> {
        let text = slurp(&variable, &path)?;
        let values = match FileFormat::of(&text) {
            FileFormat::Manifest => {
                secret_manifest::fields(&text).map_err(|why| CredentialError::Manifest {
                    variable: variable.clone(),
                    path: path.clone(),
                    why,
                })?
            }
            FileFormat::Ini => ini_file::fields(&text).map_err(|why| CredentialError::NotIni {
                variable: variable.clone(),
                path: path.clone(),
                why,
            })?,
            FileFormat::Json => json_fields(&text).map_err(|error| CredentialError::NotJson {
                variable: variable.clone(),
                path: path.clone(),
                why: place_in_json(&error),
            })?,
        };

        Ok(Self {
            variable,
            path,
            in_one_file: true,
            values,
        })
    }

    fn directory(variable: String, path: PathBuf) -> Result<Self, CredentialError> {
        let unreadable = |error: std::io::Error| CredentialError::Unreadable {
            variable: variable.clone(),
            path: path.clone(),
            why: error.to_string(),
        };
        let mut files = Vec::new();
        for entry in std::fs::read_dir(&path).map_err(unreadable)? {
            let file = entry.map_err(unreadable)?.path();
            let name = file.file_name().unwrap_or_default().to_string_lossy();
            // Symlinks are followed, because a mounted Secret consists of them.
            if !is_leftover(&name) && file.is_file() {
                files.push(file);
            }
        }
        files.sort();
        if let Some(json) = files
            .iter()
            .find(|it| it.extension() == Some("json".as_ref()))
        {
            return Self::one_file(variable, json.clone());
        }
        let mut values = BTreeMap::new();
        for file in files {
            if let Some(name) = file.file_name().and_then(|it| it.to_str()) {
                values.insert(name.to_owned(), text::read(&file));
            }
        }
        Ok(Self {
            variable,
            path,
            in_one_file: false,
            values,
        })
    }

    /// Returns the untrimmed value of a field. The exact name takes precedence over alternative spellings.
    fn written(&self, field: &str) -> Result<Option<&str>, CredentialError> {
        let mut others = self.values.iter();
        let other = || others.find(|(name, _)| normalize_name(name) == normalize_name(field));
        let found = self.values.get_key_value(field).or_else(other);
        match found {
            None => Ok(None),
            Some((_, Ok(value))) => Ok(Some(value)),
            Some((name, Err(error))) => Err(CredentialError::Unreadable {
                variable: self.variable.clone(),
                path: self.path.join(name),
                why: error.to_string(),
            }),
        }
    }

    /// Returns an optional field. An empty value counts as absent.
    fn get(&self, field: &str) -> Result<Option<String>, CredentialError> {
        let value = self.written(field)?.unwrap_or_default().trim();
        let quoted = |quote: char| value.strip_prefix(quote)?.strip_suffix(quote);
        let value = quoted('"').or_else(|| quoted('\'')).unwrap_or(value);
        Ok((!value.is_empty()).then(|| value.to_owned()))
    }

    /// Returns a password. Spaces and quotes may be significant, so only the line ending is trimmed.
    fn password(&self, field: &'static str) -> Result<Secret, CredentialError> {
        self.need(field)?;
        let value = self.written(field)?.unwrap_or_default();
        Ok(Secret(without_line_end(value)))
    }

    fn need(&self, field: &'static str) -> Result<String, CredentialError> {
        self.get(field)?.ok_or_else(|| CredentialError::Missing {
            variable: self.variable.clone(),
            path: self.path.clone(),
            field,
        })
    }

    fn secret(&self, field: &'static str) -> Result<Secret, CredentialError> {
        self.need(field).map(Secret)
    }

    /// Parses a field that has a fixed set of values.
    fn one_of<T: Copy>(
        &self,
        field: &'static str,
        words: &[(&str, T)],
        remedy: &'static str,
    ) -> Result<Option<T>, CredentialError> {
        let Some(value) = self.get(field)? else {
            return Ok(None);
        };
        let found = words
            .iter()
            .find(|(word, _)| word.eq_ignore_ascii_case(&value));
        let bad = || self.bad(field, remedy);
        found.map(|(_, it)| Some(*it)).ok_or_else(bad)
    }

    fn bad(&self, field: &'static str, remedy: &'static str) -> CredentialError {
        CredentialError::Bad {
            variable: self.variable.clone(),
            path: self.path.clone(),
            field,
            remedy,
        }
    }

    fn flag(&self, field: &'static str) -> Result<bool, CredentialError> {
        let Some(value) = self.get(field)? else {
            return Ok(false);
        };
        boolean(&value).ok_or_else(|| self.bad(field, "must be true or false"))
    }

    /// Returns the path of a file-valued field without reading it. In a directory, this is the field's own file. In a
    /// JSON file, the field holds a path that is absolute or relative to that file.
    fn file(&self, field: &str) -> Result<PathBuf, CredentialError> {
        Ok(if self.in_one_file {
            self.beside(self.get(field)?.as_deref().unwrap_or(field))
        } else {
            self.path.join(field)
        })
    }

    /// Resolves a path against the credentials directory.
    fn beside(&self, path: &str) -> PathBuf {
        let directory = match self.path.parent() {
            Some(parent) if self.in_one_file => parent,
            Some(_) | None => &self.path,
        };
        directory.join(path)
    }
}

/// Normalizes a field name, so that `accessKeyID`, `AWS_ACCESS_KEY_ID` and `accessKeyID.txt` are equivalent.
fn normalize_name(name: &str) -> String {
    let name = name.strip_suffix(".txt").unwrap_or(name);
    let letters = name.chars().filter(char::is_ascii_alphanumeric);
    let letters = letters.collect::<String>().to_ascii_lowercase();
    let owners = ["alibabacloud", "aws", "azure", "oss", "os"];
    let own = owners.iter().find_map(|it| letters.strip_prefix(it));
    own.unwrap_or(&letters).to_owned()
}

fn without_line_end(text: &str) -> String {
    text.trim_end_matches(['\n', '\r']).to_owned()
}

fn slurp(variable: &str, path: &Path) -> Result<String, CredentialError> {
    text::read(path).map_err(|error| CredentialError::Unreadable {
        variable: variable.to_owned(),
        path: path.to_owned(),
        why: error.to_string(),
    })
}

mod accounts;
mod endpoint;
mod ini_file;
mod oss_account;
mod sdk_defaults;
mod secret_manifest;

pub(crate) use accounts::{
    AbsAccount, AbsLogin, GcsAccount, GcsLogin, IdOrName, S3Account, S3Login, SseKey, SwiftAccount,
    SwiftLogin, is_ip,
};
pub(crate) use endpoint::with_scheme;
pub(crate) use oss_account::OssAccount;

#[cfg(test)]
mod tests;
