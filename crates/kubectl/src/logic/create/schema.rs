//! The patterns of the CRD that the operator's own validation does not repeat. A dry run sends the manifest to no API
//! server, so it would otherwise print one that cannot be applied.

use std::ops::RangeInclusive;

use super::{CreateOptions, Refusal};

const BUCKET_NAME_LENGTH: RangeInclusive<usize> = 3..=63;

/// Requires options that the operator's validation has accepted.
pub(super) fn check(options: &CreateOptions) -> Result<(), Refusal> {
    if !is_bucket_name(&options.store.container) {
        return Err(Refusal::InvalidBucket(options.store.container.clone()));
    }
    if !is_plain_duration(&options.restore_window) {
        return Err(Refusal::InvalidRestoreWindow(
            options.restore_window.clone(),
        ));
    }
    Ok(())
}

fn is_bucket_name(name: &str) -> bool {
    let is_alphanumeric = |character: char| character.is_ascii_alphanumeric();
    let is_allowed = |character: char| is_alphanumeric(character) || "._-".contains(character);

    BUCKET_NAME_LENGTH.contains(&name.len())
        && name.chars().all(is_allowed)
        && name.starts_with(is_alphanumeric)
        && name.ends_with(is_alphanumeric)
}

/// Unlike Go, the CRD accepts no sign, no `0` without a unit, and a decimal point only between digits.
fn is_plain_duration(duration: &str) -> bool {
    let is_digit = |character: char| character.is_ascii_digit();

    let mut parts = duration.split('.');
    let Some(last) = parts.next_back() else {
        return false;
    };
    parts.all(|part| part.starts_with(is_digit) && part.ends_with(is_digit))
        && last.starts_with(is_digit)
        && !last.ends_with(is_digit)
}
