//! Formats request errors without the URL, which may contain a signature or token.

use std::error::Error as _;

/// Formats an error and its causes. Only the host of the URL is included.
pub(super) fn causes(error: reqwest::Error) -> String {
    let host = error.url().and_then(reqwest::Url::host_str);
    let host = host.map_or_else(String::new, |it| format!("{it}: "));
    let error = error.without_url();
    let mut text = format!("{host}{error}");
    let mut cause = error.source();
    while let Some(error) = cause {
        let more = error.to_string();
        if !text.contains(&more) {
            text = format!("{text}: {more}");
        }
        cause = error.source();
    }
    text
}
