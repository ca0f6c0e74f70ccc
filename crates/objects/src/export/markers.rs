//! The comments that enclose an export in YAML. Unlike JSON, YAML that is cut off is usually still valid.

pub const EXPORT_START: &str =
    "# Start of a druid export. Create the objects with: kubectl druid recreate -f FILE";
pub const EXPORT_END: &str = "# End of the druid export.";

/// Returns whether an export in the text lacks its end. The text may be a concatenation of several exports.
pub fn is_truncated(text: &str) -> bool {
    let count = |marker| {
        text.lines()
            .filter(|line| line.trim_end() == marker)
            .count()
    };
    count(EXPORT_START) > count(EXPORT_END)
}
