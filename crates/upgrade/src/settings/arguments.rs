//! Parses a command line as etcd does.

use super::catalog::{self, Type};
use super::{Origin, Setting, Value};

#[derive(Debug, PartialEq, Eq)]
pub struct Arguments<'a> {
    pub flags: Vec<Setting>,
    /// The words that are neither a flag nor its value. They name the program, or are a variable, which may stand for any number
    /// of flags.
    pub unread: Vec<&'a str>,
}

pub fn parse_arguments<'a>(words: impl IntoIterator<Item = &'a str>) -> Arguments<'a> {
    let mut flags: Vec<Setting> = Vec::new();
    let mut unread = Vec::new();
    let mut words = words.into_iter().filter(|word| *word != "--").peekable();

    while let Some(word) = words.next() {
        let Some(flag) = word.strip_prefix("--").or_else(|| word.strip_prefix('-')) else {
            if let Some(previous) = flags.last_mut()
                && Value::from_word(word) != Value::Unknown
            {
                previous.value = Value::StrayWord;
            } else {
                unread.push(word);
            }
            continue;
        };

        let (name, value) = match flag.split_once('=') {
            Some((name, value)) => (name, Some(value)),
            None => match catalog::type_in_any_version(Origin::Flag, flag) {
                // A boolean flag never takes the next word, and any other flag always does.
                Some(Type::Bool | Type::Obsolete) => (flag, Some("true")),
                Some(_) => (flag, words.next()),
                None => (flag, words.next_if(|next| !next.starts_with('-'))),
            },
        };
        flags.push(Setting {
            origin: Origin::Flag,
            name: name.to_owned(),
            value: value.map_or(Value::Null, Value::from_word),
        });
    }
    Arguments { flags, unread }
}
