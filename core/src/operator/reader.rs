//! Reads the fields of a file one by one, and keeps what is wrong with them.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::num::NonZeroU32;

use jiff::SignedDuration;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};
use thiserror::Error;

use super::gates::GateError;
use crate::duration::GoDuration;
use crate::etcd::version::{MINORS, Minor};
use crate::text;

/// A length of time as people write one.
const DURATION: &str = "^([0-9]+([.][0-9]+)?(ns|us|µs|ms|s|m|h))+$";

/// A field that cannot be as it is.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("{field}: {wrong}")]
pub struct ConfigProblem {
    /// Where: the path of the field, or the flag.
    pub field: String,
    /// What is wrong with it.
    pub wrong: FieldProblem,
}

/// What is wrong with a field, and what to do.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum FieldProblem {
    /// Another kind of value.
    #[error("{found} is not {wanted}: write {wanted}")]
    Kind { found: String, wanted: &'static str },
    /// A number that is too small or too large.
    #[error("{found} cannot be: write a number from {least} to {most}")]
    Range {
        found: String,
        least: i64,
        most: i64,
    },
    /// No length of time.
    #[error("{found:?} is no length of time above zero: write one like 10s, 5m or 1h30m")]
    Duration { found: String },
    /// A word of a closed list.
    #[error("{found:?} is not known: write {}", allowed.join(" or "))]
    Word {
        found: String,
        allowed: Vec<&'static str>,
    },
    /// It has to be more than another.
    #[error("{found} is not longer than {other}, which is {than}: lengthen it, or shorten {other}")]
    NotLonger {
        found: GoDuration,
        other: String,
        than: GoDuration,
    },
    #[error("it is missing: write {wanted}")]
    Missing { wanted: &'static str },
    #[error("{found:?} is no service account: write system:serviceaccount:NAMESPACE:NAME")]
    Account { found: String },
    /// Whose changes are the operator's own is said twice, or not at all.
    #[error("give exactly one of {} to say who the operator is", fields.join(" and "))]
    OneOf { fields: [String; 2] },
    /// What a parser says.
    #[error("{0}: see docs/reference/configuration.md")]
    Unreadable(String),
    #[error(transparent)]
    Gate(#[from] GateError),
}

/// Something that is hardly meant. The operator runs all the same.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ConfigWarning {
    #[error(
        "{field} is no field of the operator's configuration and has no effect: check the spelling, unless \
         it belongs to a newer etcd-druid"
    )]
    Unknown { field: String },
    #[error(
        "feature gate {name:?} is unknown and has no effect; it may belong to a newer etcd-druid"
    )]
    ForeignGate { name: String },
    /// Known by another name; taken as that.
    #[error("{field} is not the name of the field: write {instead}")]
    Misspelled { field: String, instead: String },
    /// It is given by its right name too.
    #[error("{field} has no effect, since {instead} is there: remove it")]
    Shadowed { field: String, instead: String },
    #[error("{field} is deprecated: write {instead}")]
    Deprecated { field: String, instead: String },
    #[error("{field} has no effect: {why}")]
    Ignored { field: String, why: &'static str },
}

/// What was noticed.
#[derive(Debug, Default)]
pub(super) struct Notes {
    pub(super) problems: Vec<ConfigProblem>,
    pub(super) warnings: Vec<ConfigWarning>,
    /// The JSON schema of each field that was asked for, by its path.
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

/// A mapping, of which each field is taken once.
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
                // To YAML a key or a token is one text, and somebody may have named the wrong file.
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

    /// The path of a field.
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

    /// Takes a field. One without a value is not there.
    fn take(&mut self, field: &str) -> Option<Value> {
        self.fields.remove(field).filter(|it| !it.is_null())
    }

    /// A field that some write by another name.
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

    /// Notes which values a field may have.
    fn ask(&self, field: &str, schema: Value, notes: &mut Notes) {
        notes.asked.insert(self.path(field), schema);
    }

    pub(super) fn flag(&mut self, field: &str, notes: &mut Notes) -> bool {
        self.ask(field, json!({ "type": "boolean" }), notes);
        let read = self.read(field, "true or false", notes, boolean);
        read.unwrap_or_default()
    }

    pub(super) fn text(&mut self, field: &str, notes: &mut Notes) -> Option<String> {
        self.ask(field, json!({ "type": "string" }), notes);
        let text = self.read(field, "a text", notes, |it| it.as_str().map(str::to_owned));
        text.filter(|text| !text.is_empty())
    }

    /// A series of etcd. YAML makes a number of one that is not in quotes.
    pub(super) fn series(&mut self, field: &str, notes: &mut Notes) -> Option<Minor> {
        self.ask(field, json!({ "type": "string" }), notes);
        self.read(field, "a series of etcd, such as \"3.6\"", notes, |value| {
            let text = value
                .as_str()
                .map_or_else(|| value.to_string(), str::to_owned);
            MINORS.iter().copied().find(|it| it.to_string() == text)
        })
    }

    pub(super) fn texts(&mut self, field: &str, notes: &mut Notes) -> Vec<String> {
        let schema = json!({ "type": "array", "items": { "type": "string", "minLength": 1 } });
        self.ask(field, schema, notes);
        let all = |value: &Value| {
            let texts = value.as_array()?.iter();
            texts
                .map(|it| it.as_str().filter(|it| !it.is_empty()).map(str::to_owned))
                .collect()
        };
        let read = self.read(field, "a list of texts", notes, all);
        read.unwrap_or_default()
    }

    /// A list of mappings that read themselves.
    pub(super) fn list<T: DeserializeOwned>(&mut self, field: &str, notes: &mut Notes) -> Vec<T> {
        self.ask(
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
        self.ask(field, schema, notes);
        let number = self.read(field, "a whole number", notes, Value::as_i64)?;
        if (least..=most).contains(&number) {
            return Some(number);
        }
        let found = number.to_string();
        notes.wrong(self.path(field), FieldProblem::Range { found, least, most });
        None
    }

    pub(super) fn float(&mut self, field: &str, notes: &mut Notes) -> Option<f64> {
        self.ask(field, json!({ "type": "number" }), notes);
        self.read(field, "a number", notes, Value::as_f64)
    }

    /// How many do something at once.
    pub(super) fn workers(&mut self, field: &str, default: u32, notes: &mut Notes) -> NonZeroU32 {
        let number = self.number(field, (1, 10_000), notes);
        let number = number.and_then(|it| u32::try_from(it).ok());
        NonZeroU32::new(number.unwrap_or(default)).unwrap_or(NonZeroU32::MIN)
    }

    /// A port. As in Go, 0 is as good as none.
    pub(super) fn port(&mut self, field: &str, default: u16, notes: &mut Notes) -> u16 {
        let port = self.number(field, (0, u16::MAX.into()), notes);
        let port = port.and_then(|it| u16::try_from(it).ok());
        port.filter(|port| *port > 0).unwrap_or(default)
    }

    /// Where to listen; `None` for all addresses.
    pub(super) fn address(&mut self, field: &str, notes: &mut Notes) -> Option<IpAddr> {
        let text = self.text(field, notes)?;
        match text.as_str() {
            "localhost" => Some(IpAddr::from([127, 0, 0, 1])),
            text => {
                let address = text.parse().ok();
                if address.is_none() {
                    let wanted = "an IP address, or nothing for all of them";
                    let found = format!("{text:?}");
                    notes.wrong(self.path(field), FieldProblem::Kind { found, wanted });
                }
                address
            }
        }
    }

    /// A length of time above zero.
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
        let found = "0s".to_owned();
        notes.wrong(self.path(field), FieldProblem::Duration { found });
        default
    }

    /// A length of time that may be none.
    pub(super) fn any_duration(
        &mut self,
        field: &str,
        default: SignedDuration,
        notes: &mut Notes,
    ) -> SignedDuration {
        self.ask(
            field,
            json!({ "type": "string", "pattern": DURATION }),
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

    /// One of some words; the first one if it is not there.
    pub(super) fn word<T: Copy>(
        &mut self,
        field: &str,
        words: &[(&'static str, T)],
        default: T,
        notes: &mut Notes,
    ) -> T {
        let found = self.text(field, notes);
        let allowed = words.iter().map(|(word, _)| *word);
        self.ask(field, json!({ "enum": allowed.collect::<Vec<_>>() }), notes);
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

    /// What is switched on and off, by name.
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

    /// The end of a section of guards: one that is misspelt must not pass for none.
    pub(super) fn end_strictly(self, notes: &mut Notes) {
        for field in self.fields.keys() {
            notes.wrong(
                self.path(field),
                FieldProblem::Unreadable("there is no such field".to_owned()),
            );
        }
    }

    /// What was not taken is not known.
    pub(super) fn end(self, notes: &mut Notes) {
        for field in self.fields.keys() {
            let field = self.path(field);
            notes.warnings.push(ConfigWarning::Unknown { field });
        }
    }
}

/// `yes` is a text in YAML 1.2, and was none when etcd-druid's reader was written.
fn boolean(value: &Value) -> Option<bool> {
    value.as_bool().or_else(|| text::boolean(value.as_str()?))
}

/// A value in a message: lists and mappings by their kind.
fn shown(value: &Value) -> String {
    match value {
        Value::Null => "nothing".to_owned(),
        Value::Array(_) => "a list".to_owned(),
        Value::Object(_) => "a mapping".to_owned(),
        Value::Bool(_) | Value::Number(_) | Value::String(_) => value.to_string(),
    }
}
