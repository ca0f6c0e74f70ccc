//! An error of a request as text, without its URL, which may hold a signature.

use std::error::Error as _;

/// An error with everything that led to it. Of the address it has no more than the host: a token may be in it.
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
