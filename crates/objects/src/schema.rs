//! The protobuf fields of the built-in kinds, from `schema/fields.txt`.
//!
//! Each line has a message, `APIVERSION.NAME`, followed by its fields as `NUMBER:JSON_NAME:TYPE`. A `*` precedes a kind.
//! The types `[]T` and `{}T` are lists and maps. A field without a JSON name is inlined.
//!
//! A `?` after the name marks a field whose zero value means that it is unset. Go encodes such fields even then, but it
//! encodes a pointer only if it is set. Dropping all zeros would lose `replicas: 0` and `storageClassName: ""`.

use std::collections::BTreeMap;
use std::sync::LazyLock;

const TABLE: &str = include_str!("../schema/fields.txt");

static MESSAGES: LazyLock<BTreeMap<&str, Message>> = LazyLock::new(|| {
    let lines = TABLE.lines().filter(|it| !it.starts_with('#'));
    lines
        .filter_map(Message::parse)
        .map(|it| (it.name, it))
        .collect()
});

#[derive(Debug)]
pub(crate) struct Message {
    pub(crate) name: &'static str,
    pub(crate) is_kind: bool,
    pub(crate) fields: BTreeMap<u64, FieldSchema>,
}

#[derive(Debug)]
pub(crate) struct FieldSchema {
    pub(crate) name: &'static str,
    pub(crate) omits_zero: bool,
    pub(crate) type_name: &'static str,
}

impl Message {
    pub(crate) fn named(name: &str) -> Option<&'static Self> {
        MESSAGES.get(name)
    }

    fn parse(line: &'static str) -> Option<Self> {
        let field = |text: &'static str| {
            let (number, rest) = text.split_once(':')?;
            let (name, type_name) = rest.split_once(':')?;
            let schema = FieldSchema {
                name: name.trim_end_matches('?'),
                omits_zero: name.ends_with('?'),
                type_name,
            };
            Some((number.parse().ok()?, schema))
        };
        let mut words = line.split(' ');
        Some(Self {
            name: words.next()?.trim_start_matches('*'),
            is_kind: line.starts_with('*'),
            fields: words.map(field).collect::<Option<_>>()?,
        })
    }
}

/// Returns the API group and the name of each kind, once per API version.
pub(crate) fn kinds() -> impl Iterator<Item = (&'static str, &'static str)> {
    MESSAGES.values().filter(|it| it.is_kind).filter_map(|it| {
        let (api_version, kind) = it.name.rsplit_once('.')?;
        Some((api_version.split_once('/').unwrap_or_default().0, kind))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_line_after_the_header_is_a_message() {
        assert_eq!(MESSAGES.len(), TABLE.lines().count() - 2);
    }
}
