//! Compresses responses while they are formatted, so that the uncompressed text is never held in memory.

use std::fmt::Display;
use std::io::{self, BufWriter, Write as _};

use flate2::Compression;
use flate2::write::GzEncoder;
use http::header::{ACCEPT_ENCODING, CONTENT_ENCODING, HeaderValue};
use http::{HeaderMap, StatusCode};

use super::ServerResponse;

/// Builds a response, compressed if the request accepts gzip.
pub fn reply(
    request: &HeaderMap,
    content_type: &'static str,
    text: impl Display,
) -> ServerResponse {
    if !is_accepted(request) {
        return super::reply(StatusCode::OK, content_type, text.to_string());
    }
    let Ok(compressed) = compress(&text) else {
        return super::empty(StatusCode::INTERNAL_SERVER_ERROR);
    };
    let mut answer = super::reply(StatusCode::OK, content_type, compressed);
    let gzip = HeaderValue::from_static("gzip");
    answer.headers_mut().insert(CONTENT_ENCODING, gzip);
    answer
}

fn is_accepted(request: &HeaderMap) -> bool {
    let values = request.get_all(ACCEPT_ENCODING).iter();
    let mut codings = values.flat_map(|it| it.to_str().unwrap_or_default().split(','));
    codings.any(|coding| {
        let (name, weight) = coding.split_once(';').unwrap_or((coding, "q=1"));
        let weight = weight
            .split_once('=')
            .map(|(_, it)| it.trim().parse::<f32>());
        name.trim().eq_ignore_ascii_case("gzip") && matches!(weight, Some(Ok(it)) if it > 0.0)
    })
}

fn compress(text: &dyn Display) -> io::Result<Vec<u8>> {
    // Formatting writes a few bytes at a time, and each encoder call is expensive.
    let mut writer = BufWriter::new(GzEncoder::new(Vec::new(), Compression::new(2)));
    write!(writer, "{text}")?;
    writer.into_inner()?.finish()
}

#[cfg(test)]
mod tests {
    use flate2::read::GzDecoder;
    use http_body_util::BodyExt as _;

    use super::*;

    fn accepting(codings: &'static str) -> HeaderMap {
        HeaderMap::from_iter([(ACCEPT_ENCODING, HeaderValue::from_static(codings))])
    }

    #[tokio::test]
    async fn response_is_compressed_if_gzip_is_accepted() {
        let text = "druid_etcd_members 3\n".repeat(10_000);
        for codings in ["gzip", "zstd, GZIP", "identity;q=0, gzip ; q=0.5"] {
            let answer = reply(&accepting(codings), "text/plain", &text);
            assert_eq!(answer.headers()[CONTENT_ENCODING], "gzip", "{codings}");
            let body = answer.into_body().collect().await.unwrap().to_bytes();
            assert!(body.len() < text.len() / 10, "{}", body.len());
            assert_eq!(io::read_to_string(GzDecoder::new(&*body)).unwrap(), text);
        }
    }

    #[tokio::test]
    async fn response_is_plain_if_gzip_is_not_accepted() {
        let refusals = ["", "zstd", "gzip;q=0", "gzip;q=0.0, br", "gzipped"].map(accepting);
        for request in refusals.into_iter().chain([HeaderMap::new()]) {
            let answer = reply(&request, "text/plain", "up 1\n");
            assert_eq!(answer.headers().get(CONTENT_ENCODING), None, "{request:?}");
            let body = answer.into_body().collect().await.unwrap().to_bytes();
            assert_eq!(body, "up 1\n");
        }
    }
}
