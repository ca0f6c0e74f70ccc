//! Reads configuration fields one by one, and collects errors, warnings and the schema.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::num::NonZeroU32;

use druid_upgrade::etcd::version::{MINORS, Minor};
use druid_util::duration::GoDuration;
use druid_util::text;
use jiff::SignedDuration;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};
use thiserror::Error;

use super::gates::GateError;

/// The JSON schema pattern of a Go duration.
const DURATION_PATTERN: &str = "^([0-9]+([.][0-9]+)?(ns|us|µs|ms|s|m|h))+$";

#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{field}: {wrong}")]
pub struct ConfigProblem {
    /// The path of the field, or the flag.
    pub field: String,
    pub wrong: FieldProblem,
}

#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum FieldProblem {
    #[error("expected {wanted}, found {found}")]
    Kind { found: String, wanted: &'static str },
    #[error("{found} is out of range; use a value from {least} to {most}")]
    Range {
        found: String,
        least: i64,
        most: i64,
    },
    #[error("invalid duration {found:?}; use a value such as 10s, 5m or 1h30m")]
    Duration { found: String },
    #[error("invalid duration \"0s\"; use a positive value such as 10s, 5m or 1h30m")]
    ZeroDuration,
    #[error("unsupported value {found:?}; use {}", allowed.join(" or "))]
    Word {
        found: String,
        allowed: Vec<&'static str>,
    },
    #[error("{found} must be longer than {other} ({than})")]
    NotLonger {
        found: GoDuration,
        other: String,
        than: GoDuration,
    },
    #[error("required; specify {wanted}")]
    Missing { wanted: &'static str },
    #[error("invalid service account {found:?}; use system:serviceaccount:NAMESPACE:NAME")]
    Account { found: String },
    #[error("set exactly one of {} to identify the operator", fields.join(" and "))]
    OneOf { fields: [String; 2] },
    /// A parser error.
    #[error("{0}: see docs/reference/configuration.md")]
    Unreadable(String),
    #[error(transparent)]
    Gate(#[from] GateError),
}

/// A probable mistake that does not prevent the operator from starting.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ConfigWarning {
    #[error(
        "{field} is an unknown field and has no effect; check the spelling, unless it belongs to a newer etcd-druid"
    )]
    Unknown { field: String },
    #[error(
        "feature gate {name:?} is unknown and has no effect; it may belong to a newer etcd-druid"
    )]
    ForeignGate { name: String },
    /// A known misspelling, which is read as the correct field.
    #[error("{field} is misspelled; use {instead}")]
    Misspelled { field: String, instead: String },
    #[error("{field} has no effect because {instead} is set; remove it")]
    Shadowed { field: String, instead: String },
    #[error("{field} is deprecated; use {instead}")]
    Deprecated { field: String, instead: String },
    #[error("{field} has no effect: {why}")]
    Ignored { field: String, why: &'static str },
}

#[derive(Debug, Default)]
pub(super) struct Notes {
    pub(super) problems: Vec<ConfigProblem>,
    pub(super) warnings: Vec<ConfigWarning>,
    /// The JSON schema of each field that was read, by path.
    pub(super) asked: BTreeMap<String, Value>,
}

impl Notes {
    pub(super) fn wrong(&mut self, field: impl Into<String>, wrong: impl Into<FieldProblem>) {
        self.problems.push(ConfigProblem {
            field: field.into(),
            wrong: wrong.into(),
        });
    }

    /// Reads the fields of a section, and drops their problems if the section is disabled. etcd-druid
    /// does not validate such a section, and Gardener writes zero values into it.
    pub(super) fn validated_if<T>(
        &mut self,
        enabled: bool,
        read: impl FnOnce(&mut Self) -> T,
    ) -> T {
        let before = self.problems.len();
        let value = read(self);
        if !enabled {
            self.problems.truncate(before);
        }
        value
    }
}

/// A mapping whose fields are removed as they are read.
#[derive(Debug)]
pub(super) struct Section {
    path: String,
    fields: Map<String, Value>,
}

impl Section {
    pub(super) fn root(value: Value, notes: &mut Notes) -> Self {
        Self::of(String::new(), Some(value), notes)
    }

    fn of(path: String, value: Option<Value>, notes: &mut Notes) -> Self {
        let fields = match value {
            Some(Value::Object(fields)) => fields,
            None => Map::new(),
            Some(other) => {
                let at = if path.is_empty() { "the file" } else { &path };
                // Do not quote the content: a key or token file passed by mistake parses as a single YAML string.
                let found = if path.is_empty() && !other.is_array() && !other.is_null() {
                    "a single value".to_owned()
                } else {
                    shown(&other)
                };
                let wanted = "a mapping";
                notes.wrong(at, FieldProblem::Kind { found, wanted });
                Map::new()
            }
        };
        Self { path, fields }
    }

    pub(super) fn path(&self, field: &str) -> String {
        if self.path.is_empty() {
            field.to_owned()
        } else {
            format!("{}.{field}", self.path)
        }
    }

    pub(super) fn has(&self, field: &str) -> bool {
        self.fields.get(field).is_some_and(|it| !it.is_null())
    }

    /// Removes a field. A null value counts as absent.
    fn take(&mut self, field: &str) -> Option<Value> {
        self.fields.remove(field).filter(|it| !it.is_null())
    }

    /// Accepts `from` as a misspelling of `to`, with a warning.
    pub(super) fn rename(&mut self, from: &str, to: &str, notes: &mut Notes) {
        let Some(value) = self.take(from) else { return };
        let (field, instead) = (self.path(from), self.path(to));
        notes.warnings.push(if self.has(to) {
            ConfigWarning::Shadowed { field, instead }
        } else {
            self.fields.insert(to.to_owned(), value);
            ConfigWarning::Misspelled { field, instead }
        });
    }

    pub(super) fn section(&mut self, field: &str, notes: &mut Notes) -> Self {
        let value = self.take(field);
        Self::of(self.path(field), value, notes)
    }

    fn read<T>(
        &mut self,
        field: &str,
        wanted: &'static str,
        notes: &mut Notes,
        of: impl FnOnce(&Value) -> Option<T>,
    ) -> Option<T> {
        let value = self.take(field)?;
        let read = of(&value);
        if read.is_none() {
            let found = shown(&value);
            notes.wrong(self.path(field), FieldProblem::Kind { found, wanted });
        }
        read
    }

    fn record_schema(&self, field: &str, schema: Value, notes: &mut Notes) {
        notes.asked.insert(self.path(field), schema);
    }

    pub(super) fn flag(&mut self, field: &str, notes: &mut Notes) -> bool {
        self.record_schema(field, json!({ "type": "boolean" }), notes);
        let read = self.read(field, "true or false", notes, boolean);
        read.unwrap_or_default()
    }

    pub(super) fn text(&mut self, field: &str, notes: &mut Notes) -> Option<String> {
        self.record_schema(field, json!({ "type": "string" }), notes);
        let text = self.read(field, "a string", notes, |it| {
            it.as_str().map(str::to_owned)
        });
        text.filter(|text| !text.is_empty())
    }

    /// Reads an etcd minor version. Also accepts a number, which is how YAML parses an unquoted version.
    pub(super) fn series(&mut self, field: &str, notes: &mut Notes) -> Option<Minor> {
        self.record_schema(field, json!({ "type": "string" }), notes);
        self.read(
            field,
            "an etcd minor version such as \"3.6\"",
            notes,
            |value| {
                let text = value
                    .as_str()
                    .map_or_else(|| value.to_string(), str::to_owned);
                MINORS.iter().copied().find(|it| it.to_string() == text)
            },
        )
    }

    pub(super) fn texts(&mut self, field: &str, notes: &mut Notes) -> Vec<String> {
        let schema = json!({ "type": "array", "items": { "type": "string", "minLength": 1 } });
        self.record_schema(field, schema, notes);
        let all = |value: &Value| {
            let texts = value.as_array()?.iter();
            texts
                .map(|it| it.as_str().filter(|it| !it.is_empty()).map(str::to_owned))
                .collect()
        };
        let read = self.read(field, "a list of strings", notes, all);
        read.unwrap_or_default()
    }

    /// Reads a list whose items serde deserializes.
    pub(super) fn list<T: DeserializeOwned>(&mut self, field: &str, notes: &mut Notes) -> Vec<T> {
        self.record_schema(
            field,
            json!({ "type": "array", "items": { "type": "object" } }),
            notes,
        );
        let items = self.read(field, "a list", notes, |it| it.as_array().cloned());
        let mut read = Vec::new();
        for (at, item) in items.into_iter().flatten().enumerate() {
            match serde_json::from_value(item) {
                Ok(it) => read.push(it),
                Err(why) => notes.wrong(
                    format!("{}[{at}]", self.path(field)),
                    FieldProblem::Unreadable(why.to_string()),
                ),
            }
        }
        read
    }

    pub(super) fn number(
        &mut self,
        field: &str,
        (least, most): (i64, i64),
        notes: &mut Notes,
    ) -> Option<i64> {
        let schema = json!({ "type": "integer", "minimum": least, "maximum": most });
        self.record_schema(field, schema, notes);
        let number = self.read(field, "an integer", notes, Value::as_i64)?;
        if (least..=most).contains(&number) {
            return Some(number);
        }
        let found = number.to_string();
        notes.wrong(self.path(field), FieldProblem::Range { found, least, most });
        None
    }

    pub(super) fn float(&mut self, field: &str, notes: &mut Notes) -> Option<f64> {
        self.record_schema(field, json!({ "type": "number" }), notes);
        self.read(field, "a number", notes, Value::as_f64)
    }

    pub(super) fn workers(&mut self, field: &str, default: u32, notes: &mut Notes) -> NonZeroU32 {
        let number = self.number(field, (1, 10_000), notes);
        let number = number.and_then(|it| u32::try_from(it).ok());
        NonZeroU32::new(number.unwrap_or(default)).unwrap_or(NonZeroU32::MIN)
    }

    /// Reads a port. As in Go, 0 means unset.
    pub(super) fn port(&mut self, field: &str, default: u16, notes: &mut Notes) -> u16 {
        let port = self.number(field, (0, u16::MAX.into()), notes);
        let port = port.and_then(|it| u16::try_from(it).ok());
        port.filter(|port| *port > 0).unwrap_or(default)
    }

    /// Reads a listen address. `None` means all addresses.
    pub(super) fn address(&mut self, field: &str, notes: &mut Notes) -> Option<IpAddr> {
        let text = self.text(field, notes)?;
        match text.as_str() {
            "localhost" => Some(IpAddr::from([127, 0, 0, 1])),
            text => {
                let address = text.parse().ok();
                if address.is_none() {
                    let wanted = "an IP address (omit it for all addresses)";
                    let found = format!("{text:?}");
                    notes.wrong(self.path(field), FieldProblem::Kind { found, wanted });
                }
                address
            }
        }
    }

    /// Reads a positive duration.
    pub(super) fn duration(
        &mut self,
        field: &str,
        default: SignedDuration,
        notes: &mut Notes,
    ) -> SignedDuration {
        let read = self.any_duration(field, default, notes);
        if read > SignedDuration::ZERO {
            return read;
        }
        notes.wrong(self.path(field), FieldProblem::ZeroDuration);
        default
    }

    /// Reads a duration that may be zero.
    pub(super) fn any_duration(
        &mut self,
        field: &str,
        default: SignedDuration,
        notes: &mut Notes,
    ) -> SignedDuration {
        self.record_schema(
            field,
            json!({ "type": "string", "pattern": DURATION_PATTERN }),
            notes,
        );
        let Some(value) = self.take(field) else {
            return default;
        };
        let parsed = value.as_str().and_then(|it| it.parse::<GoDuration>().ok());
        let parsed = parsed.and_then(|it| SignedDuration::try_from(it.0).ok());
        parsed.unwrap_or_else(|| {
            let found = value.as_str().map_or_else(|| shown(&value), str::to_owned);
            notes.wrong(self.path(field), FieldProblem::Duration { found });
            default
        })
    }

    /// Reads an enum value.
    pub(super) fn word<T: Copy>(
        &mut self,
        field: &str,
        words: &[(&'static str, T)],
        default: T,
        notes: &mut Notes,
    ) -> T {
        let found = self.text(field, notes);
        let allowed = words.iter().map(|(word, _)| *word);
        self.record_schema(field, json!({ "enum": allowed.collect::<Vec<_>>() }), notes);
        let Some(found) = found else {
            return default;
        };
        if let Some((_, value)) = words.iter().find(|(word, _)| *word == found) {
            return *value;
        }
        let allowed = words.iter().map(|(word, _)| *word).collect();
        notes.wrong(self.path(field), FieldProblem::Word { found, allowed });
        default
    }

    /// Reads a mapping of names to booleans.
    pub(super) fn switches(&mut self, field: &str, notes: &mut Notes) -> BTreeMap<String, bool> {
        let mut section = self.section(field, notes);
        let names: Vec<_> = section.fields.keys().cloned().collect();
        let mut switches = BTreeMap::new();
        for name in names {
            let on = section.read(&name, "true or false", notes, boolean);
            switches.extend(on.map(|on| (name, on)));
        }
        switches
    }

    /// Rejects the unread fields. In a section of safeguards, a typo must not silently disable one.
    pub(super) fn end_strictly(self, notes: &mut Notes) {
        for field in self.fields.keys() {
            notes.wrong(
                self.path(field),
                FieldProblem::Unreadable("unknown field".to_owned()),
            );
        }
    }

    /// Warns about the unread fields.
    pub(super) fn end(self, notes: &mut Notes) {
        for field in self.fields.keys() {
            let field = self.path(field);
            notes.warnings.push(ConfigWarning::Unknown { field });
        }
    }
}

/// Also accepts strings such as `yes`, which etcd-druid's older YAML parser treats as booleans.
fn boolean(value: &Value) -> Option<bool> {
    value.as_bool().or_else(|| text::boolean(value.as_str()?))
}

/// Formats a value for a message. Lists and mappings are shown only by type.
fn shown(value: &Value) -> String {
    match value {
        Value::Null => "null".to_owned(),
        Value::Array(_) => "a list".to_owned(),
        Value::Object(_) => "a mapping".to_owned(),
        Value::Bool(_) | Value::Number(_) | Value::String(_) => value.to_string(),
    }
}
