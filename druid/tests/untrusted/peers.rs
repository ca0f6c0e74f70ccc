//! Responses from backup stores, identity services, etcd and sidecars.

use std::future::ready;

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::Full;
use proptest::sample::select;
use serde_json::json;

use crate::untrusted::damage::{Damage, ESCAPES, SECRET, damage, for_any, message};
use crate::untrusted::files::{CREDENTIALS, expand, written};
use crate::untrusted::output::{Running, druid, judge_all};
use crate::untrusted::server::{Server, response};
use test_support::etcd::free_ports;

#[derive(Clone, Copy, Debug)]
enum Format {
    Text,
    Xml,
    Json,
    /// Objects are listed, and then refused.
    Listing,
}

const FORMATS: [Format; 4] = [Format::Text, Format::Xml, Format::Json, Format::Listing];

/// Echoes the request, as stores and proxies do to explain a signature mismatch.
fn echo(request: &Request<Bytes>) -> String {
    let headers = request.headers().values().map(http::HeaderValue::as_bytes);
    let uri = request.uri().to_string();
    let parts = headers.chain([uri.as_bytes(), request.body()]);
    let mut parts: Vec<_> = parts.map(String::from_utf8_lossy).collect();
    // Keep only the parts with the secret, plain or in base64, because messages are truncated.
    parts.retain(|it| it.contains(SECRET) || it.contains("WnE3UmtY"));
    parts.join(" ")
}

fn store(
    request: &Request<Bytes>,
    status: u16,
    format: Format,
    text: &str,
) -> Response<Full<Bytes>> {
    if request.uri().path().starts_with("/granted") {
        let url = format!("http://{}", request.headers()["host"].to_str().unwrap());
        let store =
            json!({ "type": "object-store", "endpoints": [{ "interface": "public", "url": url }] });
        let mut granted = response(201, json!({ "token": { "catalog": [store] } }).to_string());
        granted
            .headers_mut()
            .insert("x-subject-token", SECRET.parse().unwrap());
        return granted;
    }
    let text = format!("{text} {}", echo(request));
    let lists = request
        .uri()
        .query()
        .is_some_and(|it| it.contains("prefix="));
    let body = match format {
        Format::Listing if lists => return response(200, listing()),
        Format::Text | Format::Listing => text.replace('<', ""),
        Format::Xml => format!("<Error><Code>Odd</Code><Message>{text}</Message></Error>"),
        Format::Json => {
            json!({ "error": { "message": text }, "error_description": text }).to_string()
        }
    };
    response(status, body)
}

fn listing() -> String {
    let versions = ["", &ESCAPES.replace('<', "&lt;")].map(|more| {
        format!(
            "<Version><Key>p/v2/Full-00000000-00000300-1795355099{more}</Key><VersionId>1</VersionId><Size>9</Size>\
             <IsLatest>true</IsLatest><LastModified>2026-11-24T10:20:30Z</LastModified></Version>"
        )
    });
    let versions = versions.concat();
    format!("<ListVersionsResult><IsTruncated>false</IsTruncated>{versions}</ListVersionsResult>")
}

#[test]
fn store_responses_are_escaped_and_echoed_credentials_are_redacted() {
    let case = |(status, format, damage): (u16, Format, Damage)| {
        let text = String::from_utf8_lossy(&damage.apply(ESCAPES)).into_owned();
        let server = Server::start(move |request| ready(store(&request, status, format, &text)));
        let place = written(&server, &Damage::default());
        judge_all(
            CREDENTIALS
                .iter()
                .flat_map(|it| it.readers(it.name, &place, &server)),
        )
    };
    for format in FORMATS {
        let printed = case((403, format, Damage::default()));
        assert!(printed[0].contains("FORGED"), "{printed:#?}");
    }
    let statuses = select(&[200, 301, 400, 404, 409, 501][..]);
    for_any(8, &(statuses, select(&FORMATS[..]), damage()), |it| {
        drop(case(it));
    });
}

#[test]
fn etcd_and_sidecar_responses_are_escaped() {
    let cases = (select(&[200, 403, 500][..]), 1..=16_u16, damage());
    for_any(3, &cases, |(status, code, damage)| {
        let text = format!(
            "{}{}",
            message(),
            String::from_utf8_lossy(&damage.apply(ESCAPES))
        );
        let server = Server::start(move |request| {
            ready(if request.version() == http::Version::HTTP_2 {
                tonic::Status::new(i32::from(code).into(), &text).into_http()
            } else {
                response(status, text.clone())
            })
        });
        let place = written(&server, &Damage::default());
        let ports = free_ports(2);
        let login = "--endpoints=http://$HOST --etcd-username=root --etcd-password=$SECRET";
        let lines = [
            "preflight --to=3.5.27 --endpoints=http://$HOST",
            "preflight --to=3.5.27 --endpoints=http://$HOST --output=json",
            &format!("snapshot store --once=full {login}"),
            &format!(
                "ETCD_CONF=etcd $SIDECAR {login} --data-dir=volume/data --server-port={}",
                ports[0]
            ),
            &format!(
                "start-etcd --backup-restore-host-port=$HOST --exit-code-file=code --etcd-binary=/bin/false \
                 --etcd-wrapper-port={}",
                ports[1]
            ),
        ];
        for running in lines.map(|it| Running::start(druid(&place, &expand(it, &server)))) {
            running.judge(|it| it.contains("FORGED"));
        }
    });
}
