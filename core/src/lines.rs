//! What people read: lines. Names, messages and answers are whatever somebody else has written, so a line stays
//! one line, does nothing to a terminal, and has no password of an address in it, whatever was put into it. What
//! goes to a terminal, a log or an Event is made of these.

use std::fmt::{self, Display, Write as _};
use std::ops::Deref;

/// One line.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Line(String);

impl Line {
    /// Makes one of anything.
    pub fn new(text: impl Display) -> Self {
        let text = text.to_string().replace(is_command, " ");
        Self(without_passwords(text))
    }

    /// The same in a colour: the number that terminals have for it.
    #[cfg(feature = "kubernetes")]
    pub(crate) fn painted(self, colour: u8) -> Self {
        Self(format!("\u{1b}[{colour}m{}\u{1b}[0m", self.0))
    }

    /// More of the same line.
    #[cfg(feature = "kubernetes")]
    pub(crate) fn push(&mut self, more: &Self) {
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

/// Several. Each ends with a line end.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Lines(String);

impl Lines {
    /// Adds one, made of anything.
    pub fn add(&mut self, text: impl Display) {
        self.push(&Line::new(text));
    }

    /// Adds one.
    pub fn push(&mut self, line: &Line) {
        // Writing to a string does not fail.
        let _ = writeln!(self.0, "{}", line.trim_end());
    }

    /// Adds others.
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

/// Whether a character is no text but tells whoever shows it what to do: to move the cursor, to begin a line, to
/// write from right to left.
pub fn is_command(character: char) -> bool {
    character.is_control()
        || matches!(
            character,
            '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}'
        )
}

/// JSON that does nothing to a terminal either: what it may have in a text, and people should not see, is escaped.
pub fn json(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        // What ends a line does so between the texts: in them, it is escaped already.
        if is_command(character) && character != '\n' {
            let _ = write!(escaped, "\\u{:04x}", u32::from(character));
        } else {
            escaped.push(character);
        }
    }
    without_passwords(escaped)
}

/// `https://user:password@host` is `https://…@host`.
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

/// The first characters of a text. Passwords go before the cut: without the rest of its address, none is recognised.
pub fn excerpt(text: &str, characters: usize) -> String {
    let clean = without_passwords(text.to_owned());
    clean.chars().take(characters).collect()
}

/// How long the part of an address is that says who asks. People forget to escape a slash in a password.
fn login(address: &str) -> Option<usize> {
    let host = address.split(['/', '?', '#']).next().unwrap_or_default();
    let has_colon = host.contains(':') && !host.starts_with('[');
    let login_and_host = if has_colon { address } else { host };
    login_and_host.rfind('@')
}

/// Text as HTML, also inside attributes. Control characters, which HTML cannot hold, become `\u{fffd}`.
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
        fn a_line_is_one_line_of_text_whatever_is_in_it(text in "(\\PC|\\pC|[\r\n\u{1b}\u{9b}\u{202e}\u{2028}])*") {
            let line = Line::new(&text);
            prop_assert!(!line.contains(is_command));
            let lines = Lines::from(line);
            prop_assert_eq!(lines.find('\n'), Some(lines.len() - 1));
            let json = json(&serde_json::to_string(&text).unwrap());
            prop_assert!(!json.contains(is_command));
            prop_assert_eq!(serde_json::from_str::<String>(&json).unwrap(), text);
        }

        #[test]
        fn a_password_in_an_address_is_not_told(
            before in "[ -~]{0,8}",
            password in "[A-Za-z0-9/:@?#%+]{0,6}SECRET[A-Za-z0-9/:@?#%+]{0,6}",
            after in "(:2379)?(/a@b)?( |\"|, )[ -~]{0,8}",
        ) {
            let line = Line::new(format!("{before}://user:{password}@host{after}"));
            // Then another address begins there.
            prop_assume!(!format!(":{password}").contains("://"));
            prop_assert!(!line.contains("SECRET"), "{}", line);
            prop_assert!(line.contains("@host") || line.contains("@b"), "{}", line);
        }
    }

    #[test]
    fn text_stays_as_it_is() {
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
    fn no_cut_leaves_a_part_of_a_password() {
        let text = "at https://user:XXXX@host";
        assert_eq!(excerpt(text, 2), "at");
        assert!((0..text.len()).all(|it| !excerpt(text, it).contains('X')));
    }
}
