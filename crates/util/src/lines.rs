//! Sanitized text for terminals, logs and Events. Names, messages and responses are untrusted input, so line breaks,
//! control characters and URL credentials are removed from each line.

use std::fmt::{self, Display, Write as _};
use std::ops::Deref;

/// A sanitized line.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Line(String);

impl Line {
    pub fn new(text: impl Display) -> Self {
        let text = text.to_string().replace(is_command, " ");
        Self(without_passwords(text))
    }

    /// Like [`Self::new`], for a line with etcd's keys. A key can look like a URL with a password, and must stay usable.
    pub fn with_keys(text: impl Display) -> Self {
        Self(text.to_string().replace(is_command, " "))
    }

    /// Colors the line with an ANSI color code.
    #[must_use]
    pub fn painted(self, colour: u8) -> Self {
        Self(format!("\u{1b}[{colour}m{}\u{1b}[0m", self.0))
    }

    pub fn push(&mut self, more: &Self) {
        self.0.push_str(&more.0);
    }
}

impl From<Line> for String {
    fn from(line: Line) -> Self {
        line.0
    }
}

impl Deref for Line {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

impl Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

/// Sanitized lines, each terminated by a newline.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Lines(String);

impl Lines {
    /// Sanitizes `text` and appends it as one line.
    pub fn add(&mut self, text: impl Display) {
        self.push(&Line::new(text));
    }

    pub fn push(&mut self, line: &Line) {
        // Writing to a string does not fail.
        let _ = writeln!(self.0, "{}", line.trim_end());
    }

    pub fn append(&mut self, others: &Self) {
        self.0.push_str(&others.0);
    }
}

impl Deref for Lines {
    type Target = str;

    fn deref(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Lines {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

impl Display for Lines {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl From<Line> for Lines {
    fn from(line: Line) -> Self {
        Self::from_iter([line])
    }
}

impl FromIterator<Line> for Lines {
    fn from_iter<I: IntoIterator<Item = Line>>(all: I) -> Self {
        let mut lines = Self::default();
        all.into_iter().for_each(|it| lines.push(&it));
        lines
    }
}

/// Returns whether a character is a control character, a line separator or a bidirectional formatting character.
pub fn is_command(character: char) -> bool {
    character.is_control()
        || matches!(
            character,
            '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}'
        )
}

/// Escapes control characters and redacts URL credentials in serialized JSON.
pub fn json(text: &str) -> String {
    without_passwords(escape_json(text))
}

/// Escapes control characters in serialized JSON, without changing any value.
pub fn escape_json(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        // Raw newlines occur only between tokens. Those in strings are already escaped.
        if is_command(character) && character != '\n' {
            let _ = write!(escaped, "\\u{:04x}", u32::from(character));
        } else {
            escaped.push(character);
        }
    }
    escaped
}

/// Redacts URL credentials: `https://user:password@host` becomes `https://…@host`.
pub fn without_passwords(text: String) -> String {
    if !text.contains('@') {
        return text;
    }
    let mut parts = text.split("://");
    let mut clean = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        clean.push_str("://");
        let ends = |it: char| it.is_whitespace() || matches!(it, '"' | '\'' | '`' | '<' | '>');
        let address = part.split(ends).next().unwrap_or_default();
        let login = login(address).unwrap_or(0);
        if login > 0 {
            clean.push('\u{2026}');
        }
        clean.push_str(part.get(login..).unwrap_or_default());
    }
    clean
}

/// The limit for a sidecar's error in a Lease or a status. The remedy comes last, and must not be cut off.
pub const MAX_ERROR_CHARS: usize = 2000;

/// Redacts credentials, then truncates. A password in an already truncated URL would not be recognized.
pub fn excerpt(text: &str, characters: usize) -> String {
    let clean = without_passwords(text.to_owned());
    clean.chars().take(characters).collect()
}

/// Returns the length of a URL's userinfo, allowing for an unescaped slash in the password.
fn login(address: &str) -> Option<usize> {
    let host = address.split(['/', '?', '#']).next().unwrap_or_default();
    let has_colon = host.contains(':') && !host.starts_with('[');
    let login_and_host = if has_colon { address } else { host };
    login_and_host.rfind('@')
}

/// Escapes text for HTML content and attributes. Control characters become `\u{fffd}`.
pub fn escape_html(text: &str) -> String {
    let text = without_passwords(text.to_owned());
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '&' => escaped.push_str("&amp;"),
            '<' => escaped.push_str("&lt;"),
            '>' => escaped.push_str("&gt;"),
            '"' => escaped.push_str("&quot;"),
            '\'' => escaped.push_str("&#39;"),
            '\n' | '\t' => escaped.push(character),
            _ if is_command(character) => escaped.push('\u{fffd}'),
            _ => escaped.push(character),
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn any_input_is_sanitized_to_one_line(text in "(\\PC|\\pC|[\r\n\u{1b}\u{9b}\u{202e}\u{2028}])*") {
            let line = Line::new(&text);
            prop_assert!(!line.contains(is_command));
            let lines = Lines::from(line);
            prop_assert_eq!(lines.find('\n'), Some(lines.len() - 1));
            let json = json(&serde_json::to_string(&text).unwrap());
            prop_assert!(!json.contains(is_command));
            prop_assert_eq!(serde_json::from_str::<String>(&json).unwrap(), text);
        }

        #[test]
        fn url_passwords_are_redacted(
            before in "[ -~]{0,8}",
            password in "[A-Za-z0-9/:@?#%+]{0,6}SECRET[A-Za-z0-9/:@?#%+]{0,6}",
            after in "(:2379)?(/a@b)?( |\"|, )[ -~]{0,8}",
        ) {
            let line = Line::new(format!("{before}://user:{password}@host{after}"));
            // A second `://` would start another URL.
            prop_assume!(!format!(":{password}").contains("://"));
            prop_assert!(!line.contains("SECRET"), "{}", line);
            prop_assert!(line.contains("@host") || line.contains("@b"), "{}", line);
        }
    }

    #[test]
    fn plain_text_is_unchanged() {
        for text in [
            "https://host/a@b?c=d@e",
            "https://[::1]:2379/a@b",
            "http://a:1,http://b:2 wrote to me@example.com",
            "registry/etcd@sha256:00, \u{1f600} r\u{e9}sum\u{e9} \u{5d0}",
            "://",
            "a://@",
        ] {
            assert_eq!(&*Line::new(text), text);
        }
        assert_eq!(&*Line::new("a\u{1b}[2Jb\r\nc\u{202e}d"), "a [2Jb  c d");
        assert_eq!(
            &*Line::new("cannot ask http://u:p@a:1,https://v@b/x: no"),
            "cannot ask http://\u{2026}@a:1,https://\u{2026}@b/x: no"
        );
    }

    #[test]
    fn truncation_never_leaks_part_of_a_password() {
        let text = "at https://user:XXXX@host";
        assert_eq!(excerpt(text, 2), "at");
        assert!((0..text.len()).all(|it| !excerpt(text, it).contains('X')));
    }
}
