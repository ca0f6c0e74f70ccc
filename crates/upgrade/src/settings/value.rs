//! The value of a setting, and its conversion to the type that etcd expects. The syntax of flags and variables is that of
//! Go's packages `flag`, `strconv` and `time`.

use druid_util::duration::GoDuration;

use super::Origin;
use super::catalog::Type;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    /// A key or a flag without a value.
    Null,
    Bool(bool),
    /// Also a duration, in nanoseconds.
    Integer(i128),
    /// A number that is not an integer.
    Fraction,
    Text(String),
    List(Vec<Value>),
    /// A mapping in a file. The keys of a section are settings of their own.
    Mapping,
    /// A shell, systemd or Kubernetes provides the value when etcd starts.
    Unknown,
    /// The flag is followed by a word that is neither its value nor another flag.
    StrayWord,
}

impl Value {
    /// Interprets the value of a flag or a variable.
    pub(super) fn from_word(word: &str) -> Self {
        if word.contains(['$', '`']) {
            Self::Unknown
        } else {
            Self::Text(word.to_owned())
        }
    }

    pub(super) fn text(&self) -> Option<&str> {
        let Self::Text(text) = self else {
            return None;
        };
        Some(text)
    }

    /// Returns the items of a list, or the comma-separated parts of a text.
    pub(super) fn items(&self) -> Option<Vec<&str>> {
        if let Self::List(items) = self {
            return Some(items.iter().map(|it| it.text().unwrap_or("")).collect());
        }
        Some(self.text()?.split(',').collect())
    }

    /// Returns the value that etcd reads, or `None` if etcd rejects it.
    pub(super) fn convert(&self, origin: Origin, expected: Type) -> Option<Self> {
        match (origin, self) {
            (_, Self::Unknown) => Some(Self::Unknown),
            (Origin::File, _) => self.has_type(expected).then(|| self.clone()),
            (Origin::Flag | Origin::Variable, _) => parse(self.text()?, expected),
        }
    }

    /// etcd converts no value in its file, so a number is not a string, and `5s` is not a duration.
    fn has_type(&self, expected: Type) -> bool {
        match self {
            Self::Null | Self::Unknown => true,
            Self::Bool(_) => expected == Type::Bool,
            Self::Integer(number) => is_in_range(*number, expected),
            Self::Text(_) => expected == Type::Text,
            Self::List(items) => {
                expected == Type::List && items.iter().all(|item| item.has_type(Type::Text))
            }
            Self::Mapping => expected == Type::Section,
            Self::Fraction | Self::StrayWord => false,
        }
    }
}

fn parse(text: &str, expected: Type) -> Option<Value> {
    match expected {
        Type::Bool => parse_bool(text).map(Value::Bool),
        Type::Duration => parse_duration(text).map(Value::Integer),
        Type::Int | Type::Uint | Type::Uint32 => {
            let is_sign_allowed = expected == Type::Int || !text.starts_with(['+', '-']);
            let number = parse_integer(text)?;
            (is_sign_allowed && is_in_range(number, expected)).then_some(Value::Integer(number))
        }
        Type::Text | Type::List | Type::Section | Type::Obsolete => {
            Some(Value::Text(text.to_owned()))
        }
    }
}

fn is_in_range(number: i128, expected: Type) -> bool {
    match expected {
        Type::Int | Type::Duration => i64::try_from(number).is_ok(),
        Type::Uint => u64::try_from(number).is_ok(),
        Type::Uint32 => u32::try_from(number).is_ok(),
        Type::Bool | Type::Text | Type::List | Type::Section | Type::Obsolete => false,
    }
}

pub(super) fn parse_bool(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "True" | "TRUE" => Some(true),
        "0" | "f" | "F" | "false" | "False" | "FALSE" => Some(false),
        _ => None,
    }
}

/// Returns nanoseconds.
pub(super) fn parse_duration(text: &str) -> Option<i128> {
    let (sign, magnitude) = split_sign(text);
    let duration: GoDuration = magnitude.parse().ok()?;
    Some(sign * i128::try_from(duration.0.as_nanos()).ok()?)
}

/// As in Go's source code, a prefix selects the base, and underscores may separate digits.
fn parse_integer(text: &str) -> Option<i128> {
    let (sign, magnitude) = split_sign(text);
    let magnitude = magnitude.replace('_', "").to_lowercase();
    let (radix, digits) = match magnitude.split_at_checked(2) {
        Some(("0x", digits)) => (16, digits),
        Some(("0o", digits)) => (8, digits),
        Some(("0b", digits)) => (2, digits),
        _ if magnitude.starts_with('0') => (8, magnitude.as_str()),
        _ => (10, magnitude.as_str()),
    };
    Some(sign * i128::from(u64::from_str_radix(digits, radix).ok()?))
}

fn split_sign(text: &str) -> (i128, &str) {
    text.strip_prefix('-').map_or((1, text), |rest| (-1, rest))
}
