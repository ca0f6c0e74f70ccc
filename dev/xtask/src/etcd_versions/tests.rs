//! Tests the list, and adds versions to a copy of it from a local server.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;

use tempfile::NamedTempFile;

use super::*;
use crate::etcd::DEVELOPMENT_RELEASES;

/// A patch version that etcd will not release, so the real list never has it.
const NEW: &str = "3.5.900";

/// Serves `checksums` as the `SHA256SUMS` file of [`NEW`], and returns the download URL.
fn serve(checksums: String) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = stream.unwrap();
            let lines = BufReader::new(&stream).lines().map(Result::unwrap);
            let head: Vec<_> = lines.take_while(|it| !it.is_empty()).collect();

            let response = if head[0].starts_with(&format!("GET /v{NEW}/SHA256SUMS ")) {
                format!("HTTP/1.0 200 OK\r\n\r\n{checksums}")
            } else {
                "HTTP/1.0 404 Not Found\r\n\r\n".to_owned()
            };
            stream.write_all(response.as_bytes()).unwrap();
        }
    });
    url
}

fn checksum_line(digit: &str, platform: &str) -> String {
    format!("{}  etcd-v{NEW}-{platform}.tar.gz\n", digit.repeat(64))
}

fn copy_of_the_list() -> NamedTempFile {
    let copy = NamedTempFile::new().unwrap();
    fs::copy(crate::root().join(FILE), &copy).unwrap();
    copy
}

#[test]
fn a_version_has_three_numbers() {
    for text in ["3.5.27", "v3.5.27"] {
        assert_eq!(text.parse::<Version>().unwrap().to_string(), "3.5.27");
    }
    for text in ["", "3.5", "3.5.27.1", "3.5.x", "../3.5.27"] {
        assert!(text.parse::<Version>().is_err(), "{text}");
    }
}

#[test]
fn list_has_the_versions_that_the_tests_run() {
    let versions = EtcdVersions::load().unwrap().versions();
    for version in DEVELOPMENT_RELEASES {
        assert!(versions.iter().any(|it| it == version), "{version}");
    }
}

#[test]
fn version_is_added_with_the_published_digests() {
    let platforms = [
        ("a", "darwin-amd64"),
        ("b", "linux-arm64"),
        ("c", "linux-amd64"),
    ];
    let url = serve(
        platforms
            .map(|(digit, platform)| checksum_line(digit, platform))
            .concat(),
    );
    let copy = copy_of_the_list();
    let before = read(copy.path()).unwrap();

    add(copy.path(), NEW.parse().unwrap(), &url).unwrap();

    let after = read(copy.path()).unwrap();
    assert!(after.starts_with(&before));
    let list = EtcdVersions::parse(&after, copy.path()).unwrap();
    for (architecture, digit) in [("amd64", "c"), ("arm64", "b")] {
        let expected = Digest::Archive(digit.repeat(64));
        assert_eq!(list.digest(NEW, architecture), Some(&expected));
    }
    assert!(list.versions().last().unwrap().starts_with("3.7."));
}

#[test]
fn refused_version_leaves_the_list_unchanged() {
    let url = serve(checksum_line("a", "linux-amd64") + &checksum_line("x", "linux-arm64"));
    let copy = copy_of_the_list();
    let before = read(copy.path()).unwrap();

    for (version, cause) in [
        (NEW, "has no SHA-256 for etcd-v3.5.900-linux-arm64.tar.gz"),
        ("3.5.901", "404"),
        ("3.5.27", "already listed"),
        ("3.4.45", "from 3.5 on"),
        ("3.900.0", "a listed minor version"),
    ] {
        let error = add(copy.path(), version.parse().unwrap(), &url).unwrap_err();
        assert!(error.to_string().contains(cause), "{error}");
        assert_eq!(read(copy.path()).unwrap(), before);
    }
}

#[test]
fn malformed_or_repeated_line_is_reported_with_its_number() {
    let digest = "a".repeat(64);
    let valid = format!("3.5.27 archive {digest} {digest}");
    for line in [
        valid.clone(),
        format!("3.5.28 archive {digest}"),
        format!("3.5.28 archive {digest} abc"),
        format!("3.5.28 image {digest} {digest}"),
    ] {
        let text = format!("# A comment\n{valid}\n{line}\n");
        let error = EtcdVersions::parse(&text, Path::new("list")).unwrap_err();
        assert!(error.to_string().starts_with("list:3: "), "{error}");
    }
}
