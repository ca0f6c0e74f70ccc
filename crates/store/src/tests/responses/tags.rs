//! Objects whose tags cannot be read.

use test_support::stores::scripted::versions;

use super::policies::marker;
use super::*;

async fn warning(location: &Location) -> String {
    let listed = location.store.list("p/").await.unwrap();
    let exclusions = location.exclusions(&listed).await.unwrap();
    exclusions.warning().unwrap()
}

fn azure_listing(blobs: &str) -> Reply {
    ok(&format!(
        "<EnumerationResults><Blobs>{blobs}</Blobs></EnumerationResults>"
    ))
}

#[tokio::test]
async fn unreadable_s3_tags_cause_a_warning_and_readable_ones_still_exclude() {
    let server = Scripted::start(|head, _| {
        if head.contains("?versions") {
            let [kept, excluded] = [KEY, MARKED].map(|key| version(key, "a", 1) + &marker(key));
            versions(&[kept, excluded])
        } else if head.contains(MARKED) {
            ok(TAG)
        } else {
            error("403 Forbidden", "AccessDenied")
        }
    })
    .await;

    assert_eq!(restored(&server.s3()).await.0, [KEY]);
    let warning = warning(&server.s3()).await;
    assert!(warning.contains("s3:GetObjectVersionTagging"), "{warning}");
}

#[tokio::test]
async fn many_refusals_block_nothing_and_hide_no_readable_exclusion() {
    const BLOBS: usize = 100;
    let server = Scripted::start(|head, _| {
        if head.contains("-1700000050.gz") {
            return ok(TAG);
        }
        if head.contains("=tags") {
            return error("403 Forbidden", "AuthorizationPermissionMismatch");
        }
        let blob = |number| {
            let name = format!("p/v2/Full-00000000-00000010-17000{number:05}.gz");
            format!(
                "<Blob><Name>{name}</Name><Properties><TagCount>2</TagCount></Properties></Blob>"
            )
        };
        azure_listing(&(0..BLOBS).map(blob).collect::<Vec<_>>().concat())
    })
    .await;

    assert_eq!(restored(&server.azure()).await.0.len(), BLOBS - 1);
    let warning = warning(&server.azure()).await;
    assert!(warning.contains("blobs/tags/read"), "{warning}");
}

#[tokio::test]
async fn a_tag_in_the_listing_excludes_without_another_request() {
    let server = Scripted::start(|_, _| {
        azure_listing(&format!(
            "<Blob><Name>{KEY}</Name><Properties/><Tags>{TAG}</Tags></Blob>"
        ))
    })
    .await;

    assert_eq!(restored(&server.azure()).await.0, [""; 0]);
    assert_eq!(server.asked().len(), 1);
}

#[tokio::test]
async fn an_outage_does_not_restore_a_snapshot_that_may_be_excluded() {
    let server = Scripted::start(|_, before| match before {
        0 => versions(&[version(KEY, "a", 1), marker(KEY)]),
        _ => error("500 Internal Server Error", "InternalError"),
    })
    .await;

    assert!(server.s3().listing().await.unwrap_err().kind.is_transient());
}
