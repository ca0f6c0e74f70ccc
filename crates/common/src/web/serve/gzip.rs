//! Compresses large responses while they are formatted, so that the uncompressed text is never held in memory. For a
//! client that does not accept gzip, the server decompresses the response while it sends it.

use std::fmt::Display;
use std::io::{self, BufWriter, Cursor, Read as _, Write as _};
use std::pin::Pin;
use std::task::{Context, Poll};

use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use http::header::{ACCEPT_ENCODING, CONTENT_ENCODING, HeaderValue};
use http::{HeaderMap, Response, StatusCode};
use http_body_util::{Either, Full};
use hyper::body::{Body, Bytes, Frame, SizeHint};

use super::ServerResponse;

const FRAME_BYTES: u64 = 16 << 10;

pub fn reply(content_type: &'static str, text: impl Display) -> ServerResponse {
    let Ok(compressed) = compress(&text) else {
        return super::empty(StatusCode::INTERNAL_SERVER_ERROR);
    };
    let mut answer = super::reply(StatusCode::OK, content_type, compressed);
    let gzip = HeaderValue::from_static("gzip");
    answer.headers_mut().insert(CONTENT_ENCODING, gzip);
    answer
}

pub(super) fn negotiate(
    mut response: Response<Bytes>,
    is_accepted: bool,
) -> Response<Either<Full<Bytes>, Decompressed>> {
    if is_accepted || response.headers_mut().remove(CONTENT_ENCODING).is_none() {
        return response.map(|it| Either::Left(Full::new(it)));
    }
    response.map(|body| {
        // A gzip stream ends with its uncompressed size.
        let size = body.last_chunk().copied().map_or(0, u32::from_le_bytes);
        Either::Right(Decompressed(
            GzDecoder::new(Cursor::new(body)).take(size.into()),
        ))
    })
}

pub(super) struct Decompressed(io::Take<GzDecoder<Cursor<Bytes>>>);

impl Body for Decompressed {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let mut frame = Vec::new();
        let read = self.0.by_ref().take(FRAME_BYTES).read_to_end(&mut frame)?;
        Poll::Ready((read > 0).then(|| Ok(Frame::data(frame.into()))))
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.0.limit())
    }
}

pub(super) fn is_accepted(request: &HeaderMap) -> bool {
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
    use http_body_util::BodyExt as _;

    use super::*;

    fn accepting(codings: &'static str) -> HeaderMap {
        HeaderMap::from_iter([(ACCEPT_ENCODING, HeaderValue::from_static(codings))])
    }

    async fn respond(
        request: &HeaderMap,
        text: &str,
    ) -> Response<Either<Full<Bytes>, Decompressed>> {
        let (head, body) = reply("text/plain", text).into_parts();
        let held = body.collect().await.unwrap().to_bytes();
        assert!(held.len() < text.len() / 10, "{}", held.len());
        negotiate(Response::from_parts(head, held), is_accepted(request))
    }

    #[tokio::test]
    async fn response_is_compressed_if_gzip_is_accepted() {
        let text = "druid_etcd_members 3\n".repeat(10_000);
        for codings in ["gzip", "zstd, GZIP", "identity;q=0, gzip ; q=0.5"] {
            let answer = respond(&accepting(codings), &text).await;
            assert_eq!(answer.headers()[CONTENT_ENCODING], "gzip", "{codings}");
            let body = answer.into_body().collect().await.unwrap().to_bytes();
            assert_eq!(io::read_to_string(GzDecoder::new(&*body)).unwrap(), text);
        }
    }

    #[tokio::test]
    async fn response_is_decompressed_in_small_frames_if_gzip_is_not_accepted() {
        let text = "druid_etcd_members 3\n".repeat(10_000);
        let refusals = ["", "zstd", "gzip;q=0", "gzip;q=0.0, br", "gzipped"].map(accepting);
        for request in refusals.into_iter().chain([HeaderMap::new()]) {
            let (mut answer, mut body) = (respond(&request, &text).await, Vec::new());
            assert_eq!(answer.headers().get(CONTENT_ENCODING), None, "{request:?}");
            assert_eq!(answer.size_hint().exact(), Some(text.len() as u64));
            while let Some(frame) = answer.frame().await {
                let data = frame.unwrap().into_data().unwrap();
                assert!(data.len() as u64 <= FRAME_BYTES);
                body.extend(data);
            }
            assert_eq!(body, text.as_bytes());
        }
    }
}
