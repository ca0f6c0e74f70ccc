//! Reads credentials from `NAME=VALUE` lines, as in a shell script or in the files of the providers' command-line tools.

use std::collections::BTreeMap;
use std::io;

use ini::Ini;
use thiserror::Error;

/// Why the lines provide no credentials. No variant quotes the file.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum IniError {
    #[error("invalid syntax at line {line}")]
    Syntax { line: usize },
    #[error("it has no [default] section; rename the section that has the store's credentials")]
    NoDefaultSection,
}

const DEFAULT_SECTION: Option<&str> = Some("default");

/// Returns the values of the `[default]` sections, or else those before the first section. The last value of a name counts.
pub(super) fn fields(text: &str) -> Result<BTreeMap<String, io::Result<String>>, IniError> {
    // The parser's message may quote a secret.
    let file =
        Ini::load_from_str_noescape(text).map_err(|error| IniError::Syntax { line: error.line })?;
    require_plain_names(&file, text)?;

    let section = if file.section(DEFAULT_SECTION).is_some() {
        DEFAULT_SECTION
    } else if file.general_section().is_empty() {
        return Err(IniError::NoDefaultSection);
    } else {
        None
    };

    let mut fields = BTreeMap::new();
    for (name, value) in file.section_all(section).flatten() {
        let name = name.strip_prefix("export ").unwrap_or(name);
        fields.insert(name.to_owned(), Ok(value.to_owned()));
    }
    Ok(fields)
}

/// The parser takes everything up to the next `=` or `:` as a name. A stray line would hide the name that follows it, and JSON
/// without its opening brace would be read with commas in its values.
fn require_plain_names(file: &Ini, text: &str) -> Result<(), IniError> {
    let mut entries = file.iter().flat_map(|(_, section)| section);
    let Some((name, _)) = entries.find(|(name, _)| name.contains(['\n', '\r', '"'])) else {
        return Ok(());
    };

    let preceding = text.split(name).next().unwrap_or_default();
    let line = preceding.matches('\n').count() + 1;
    Err(IniError::Syntax { line })
}
