//! Buckets with versioning, locks, archive classes and rate limits.

use test_support::stores::scripted::{request_lines, versions};

use super::*;
use crate::exclusions::ExcludeTag;

pub(super) fn marker(key: &str) -> String {
    version(key, "marker", 3).replace("Version>", "DeleteMarker>")
}

#[tokio::test]
async fn an_object_from_before_versioning_is_deleted_with_its_marker() {
    let server = Scripted::start(|_, _| {
        versions(&[
            version("p/a", "1", 1),
            marker("p/b"),
            version("p/b", "null", 1),
        ])
    })
    .await;
    let store = server.s3().store;
    store.list("p/").await.unwrap();
    store.delete("p/b").await.unwrap();
    assert_eq!(
        request_lines(&server, "DELETE"),
        ["/b/p/b?versionId=null", "/b/p/b?versionId=marker"]
    );
}

#[tokio::test]
async fn no_brief_failure_hides_the_versions() {
    for (status, code) in [
        ("403 Forbidden", "AccessDenied"),
        ("400 Bad Request", "ExpiredToken"),
        ("503 Service Unavailable", "SlowDown"),
        ("500 Internal Server Error", "InternalError"),
    ] {
        for failures in 1..5 {
            let server = Scripted::start(move |head, before| match head.contains("?versions") {
                _ if before < failures => error(status, code),
                true => versions(&[marker(KEY), version(KEY, "a", 1)]),
                false => ok("<ListBucketResult/>"),
            })
            .await;
            let store = server.s3().store;
            let listed = loop {
                match store.list("p/").await {
                    Ok(listed) => break listed,
                    Err(error) => assert!(
                        code != "SlowDown" && server.asked().len() <= failures,
                        "{error}"
                    ),
                }
            };
            assert_eq!(listed.len(), 1, "{code} {failures}");
        }
    }
}

#[tokio::test]
async fn an_archived_record_costs_one_request_and_blocks_no_restore() {
    let server = Scripted::start(|_, before| match before {
        0 => versions(&[
            version("p/timelines/1.from-1.json", "null", 1),
            version(KEY, "null", 1),
        ]),
        _ => error("403 Forbidden", "InvalidObjectState"),
    })
    .await;
    assert_eq!(restored(&server.s3()).await.0, [KEY]);
    assert_eq!(server.asked().len(), 2);
}

#[tokio::test]
async fn ecs_uploads_have_a_checksum_and_gcs_uploads_have_parts() {
    let server = Scripted::start(|_, _| uploaded()).await;
    let files = [
        ("endpoint", server.url.as_str()),
        ("accessKeyID", "id"),
        ("secretAccessKey", "SECRET"),
    ];
    for provider in [Provider::Ecs, Provider::Gcs] {
        let store = server
            .location(provider, "ECS_APPLICATION_CREDENTIALS", &files)
            .store;
        store
            .put("p/a", body(&vec![0; 6 << 20].into(), true))
            .await
            .unwrap();
        assert_eq!(server.asked().pop().unwrap().matches("<Part>").count(), 2);
    }
}

#[tokio::test]
async fn gcs_lists_locks_and_exclusions_on_every_page() {
    let until = "2026-01-03T10:00:00Z";
    let server = Scripted::start(move |_, before| {
let item = serde_json::json!({
            "name": "p/a", "retentionExpirationTime": until,
            "metadata": { "x-etcd-snapshot-exclude": (before > 0).to_string() },
        });
let next = (before == 0).then_some("next");
ok(&serde_json::json!({ "items": [item], "kind": "storage#objects", "nextPageToken": next }).to_string())
}).await;
    let listed = server
        .location(Provider::Gcs, "NONE", &[])
        .store
        .list("p/")
        .await
        .unwrap();
    let listed: Vec<_> = listed
        .iter()
        .map(|it| (it.exclude_tag, it.immutable_until))
        .collect();
    assert_eq!(
        listed,
        [ExcludeTag::Absent, ExcludeTag::Present].map(|it| (it, until.parse().ok()))
    );
}

#[tokio::test]
async fn an_archived_record_does_not_hide_a_second_writer() {
    for (began, is_ambiguous) in [(1_700_000_050, true), (1_700_000_150, false)] {
        let other = format!("p/timelines/2-9f3c01ab/Full-00000000-00000003-{began}.gz");
        let server = Scripted::start(move |_, before| match before {
            0 => versions(
                &[KEY, MARKED, &other, "p/timelines/2-9f3c01ab.json"].map(|it| {
                    version(it, "null", 1).replace("2026-01-01T00:00", "2023-11-14T22:15")
                }),
            ),
            _ => error("403 Forbidden", "InvalidObjectState"),
        })
        .await;
        assert_eq!(
            server
                .s3()
                .listing()
                .await
                .unwrap()
                .require_unambiguous()
                .is_err(),
            is_ambiguous
        );
    }
}

#[tokio::test]
async fn an_upload_without_a_confirmation_fails() {
    for status in ["200 OK", "416 Range Not Satisfiable"] {
        let server = Scripted::start(move |_, before| {
            if before < 3 {
                uploaded()
            } else {
                (status, String::new(), " ".to_owned())
            }
        })
        .await;
        server
            .s3()
            .store
            .put("p/a", body(&vec![0; 6 << 20].into(), true))
            .await
            .unwrap_err();
    }
}

#[tokio::test]
async fn gcs_deletes_only_the_old_incomplete_uploads_of_its_own_snapshots() {
    let uploads = [(KEY, 2020), (KEY, 2999), ("p/v2/other", 2021)].map(|(key, year)| {
format!("<Upload><Key>{key}</Key><UploadId>{year}</UploadId><Initiated>{year}-01-01T00:00:00Z</Initiated></Upload>")
});
    let server = Scripted::start(move |_, before| match before {
        0 => ok(&format!("<Result>{}</Result>", uploads.concat())),
        _ => uploaded(),
    })
    .await;
    let store = server.location(Provider::Gcs, "NONE", &[]).store;
    store
        .put(MARKED, body(&vec![0; 6 << 20].into(), true))
        .await
        .unwrap();
    let deleted = request_lines(&server, "DELETE");
    assert!(
        deleted.len() == 1 && deleted[0].ends_with("uploadId=2020"),
        "{deleted:?}"
    );
}
