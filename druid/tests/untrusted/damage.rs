//! The payloads and corruptions that tests inject.

use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::TestRunner;
use serde_json::Value;

/// Even a substring counts as a leak. The value is valid base64.
pub(crate) const SECRET: &str = "Zq7RkX2vLw9TbN4cJh5GmY8sPd3WfU6e";

/// Clears the screen, forges a line, runs a script, and reverses the text direction.
pub(crate) const ESCAPES: &str = "\u{1b}[2J\u{9b}31m\r\nFORGED<script>\u{202e}";

/// [`ESCAPES`] as written in a quoted JSON or YAML string.
const QUOTED: &str = r"\u001b[2J\u009b31m\r\nFORGED<script>\u202e";

const PIECES: [&str; 17] = [
    "", ESCAPES, QUOTED, "\n", "\"", "'", ": ", "{", "}", "- ", "\t", "\\", "#", "&", "*", "!",
    "\0",
];

/// Edits to a file: the position, the inserted text, and the number of removed bytes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Damage(Vec<(Index, &'static str, usize)>);

pub(crate) fn damage() -> impl Strategy<Value = Damage> {
    let one = (any::<Index>(), select(&PIECES[..]), 0..8_usize);
    prop::collection::vec(one, 1..3).prop_map(Damage)
}

impl Damage {
    pub(crate) fn apply(&self, content: impl AsRef<[u8]>) -> Vec<u8> {
        let mut bytes = content.as_ref().to_vec();
        for (at, put, lost) in &self.0 {
            let at = at.index(bytes.len() + 1);
            bytes.splice(at..(at + lost).min(bytes.len()), put.bytes());
        }
        bytes
    }
}

/// Returns an untrusted message with escape sequences and a secret.
pub(crate) fn message() -> String {
    format!("{ESCAPES} https://user:{SECRET}@host.invalid ")
}

/// Appends [`message`] to the texts of a document whose keys are chosen.
pub(crate) fn taint(value: &mut Value, key: &str, chosen: &impl Fn(&str) -> bool) {
    match value {
        Value::String(text) if chosen(key) => text.push_str(&message()),
        Value::Array(items) => items.iter_mut().for_each(|it| taint(it, key, chosen)),
        Value::Object(fields) => {
            for (key, field) in fields {
                taint(field, key, chosen);
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

/// Runs a property test without shrinking, because each case starts dozens of processes.
pub(crate) fn for_any<S: Strategy>(cases: u32, strategy: &S, test: impl Fn(S::Value)) {
    let mut config = ProptestConfig {
        max_shrink_iters: 0,
        failure_persistence: None,
        ..ProptestConfig::default()
    };
    if std::env::var_os("PROPTEST_CASES").is_none() {
        config.cases = cases;
    }
    let case = |value| {
        test(value);
        Ok(())
    };
    TestRunner::new(config).run(strategy, case).unwrap();
}
