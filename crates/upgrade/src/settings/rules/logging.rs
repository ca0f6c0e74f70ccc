//! The settings of etcd's log.

use std::cmp::Ordering;

use super::{Failures, choice, one_of};
use crate::settings::loaded::{Failure, Loaded};

const OUTPUTS: &str = "log-outputs";
const LEVELS: [&str; 7] = ["debug", "info", "warn", "error", "dpanic", "panic", "fatal"];
/// The outputs that are not files.
const STREAMS: [&str; 3] = ["default", "stderr", "stdout"];

pub(super) fn check<'a>(loaded: &Loaded<'a>) -> Failures<'a> {
    let loggers: &[&str] = if loaded.is_since(5) {
        &["zap"]
    } else {
        &["zap", "capnslog"]
    };

    let checks = [
        choice(loaded, "logger", loggers),
        choice(loaded, "log-format", &["json", "console", ""]),
        level(loaded),
        both_outputs(loaded),
        outputs(loaded),
        rotation(loaded),
    ];
    checks.into_iter().flatten().collect()
}

/// capnslog is the default of 3.4.
pub(super) fn uses_capnslog(loaded: &Loaded<'_>) -> bool {
    !loaded.is_since(5) && loaded.text("logger").is_none_or(|name| name == "capnslog")
}

fn level<'a>(loaded: &Loaded<'a>) -> Option<Failure<'a>> {
    let entry = loaded.get("log-level")?;
    let level = entry.value.text()?;
    if !loaded.is_since(5) {
        return one_of(entry, level, &LEVELS);
    }

    let level = level.to_lowercase();
    let is_alias = level.is_empty() || (level == "warning" && loaded.is_since(7));
    one_of(entry, &level, &LEVELS).filter(|_| !is_alias)
}

/// Returns the outputs of a setting, which are `default` unless it is set.
fn items<'l>(loaded: &'l Loaded<'_>, name: &str) -> Option<Vec<&'l str>> {
    match loaded.get(name) {
        Some(entry) => entry.value.items(),
        None => Some(vec!["default"]),
    }
}

/// 3.4 copies a longer `log-output` to `log-outputs`, and rejects the result when it validates its settings again. So the
/// old setting never selects the outputs of a member that starts.
fn both_outputs<'a>(loaded: &Loaded<'a>) -> Option<Failure<'a>> {
    let entry = loaded.get("log-output")?;
    let old = entry.value.items()?;
    let new = items(loaded, OUTPUTS)?;

    let is_rejected = match old.len().cmp(&new.len()) {
        Ordering::Less => false,
        Ordering::Equal => old.len() != 1 || old == new,
        Ordering::Greater => true,
    };
    let remedy = format!("use only `{}`", entry.setting.origin.spell(OUTPUTS));
    (is_rejected && old != ["default"]).then(|| entry.fails("with this value".to_owned(), remedy))
}

fn outputs<'a>(loaded: &Loaded<'a>) -> Option<Failure<'a>> {
    let entry = loaded.get(OUTPUTS)?;
    let outputs = entry.value.items()?;

    if uses_capnslog(loaded) {
        // 3.4 skips the rest of the setup after invalid package levels.
        let levels = loaded.non_empty("log-package-levels");
        if levels.is_some_and(|it| it.value.text().is_none_or(|text| !text.contains('='))) {
            return None;
        }

        let is_supported = match outputs.as_slice() {
            // An empty list selects the default.
            [] => true,
            [output] => STREAMS.contains(output),
            _ => false,
        };
        let remedy = format!("set `{}`", entry.setting.origin.assignment("logger", "zap"));
        return (!is_supported).then(|| entry.fails("with its default logger".to_owned(), remedy));
    }

    let is_invalid = outputs.contains(&"") || (outputs.len() > 1 && outputs.contains(&"default"));
    is_invalid.then(|| entry.invalid("`default` alone, or to files, `stderr` and `stdout`"))
}

fn rotation<'a>(loaded: &Loaded<'a>) -> Option<Failure<'a>> {
    let entry = loaded.enabled("enable-log-rotation")?;

    // etcd panics on an empty object.
    let has_settings = |json: &str| json.trim().starts_with('{') && json.contains(':');
    if let Some(config) = loaded.get("log-rotation-config-json")
        && !config.value.text().is_none_or(has_settings)
    {
        return Some(config.invalid("a JSON object with at least one field"));
    }

    let outputs = items(loaded, OUTPUTS)?;
    let files = outputs.iter().filter(|it| !STREAMS.contains(it)).count();
    let is_invalid = files > 1 || (files == 0 && outputs.len() <= 1);
    let name = entry.setting.origin.spell(OUTPUTS);
    is_invalid.then(|| {
        entry.fails(
            format!("unless `{name}` has exactly one file"),
            format!("name one file in `{name}`"),
        )
    })
}
