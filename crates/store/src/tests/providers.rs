//! Runs the store conformance tests against servers for Azure, GCS, Swift and OSS.

use std::path::PathBuf;
use std::process::Command;

use super::{ProviderQuirks, USUAL, behaves, body, flags, noise};
use crate::ErrorKind;
use crate::credentials::Env;
use crate::flags::{Provider, StoreFlags};
use crate::location::Location;
use test_support::stores::{
    AZURE_PAGE, AlibabaServer, AzureServer, BUCKET, Ceph, GoogleServer, OpenStack, SWIFT_PAGE,
};

const AZURE: ProviderQuirks = ProviderQuirks {
    page: AZURE_PAGE,
    backslash: false,
    ..USUAL
};

const SWIFT: ProviderQuirks = ProviderQuirks {
    page: SWIFT_PAGE,
    empty: None,
    ..USUAL
};

fn named(provider: Provider, endpoint: &str) -> StoreFlags {
    let mut flags = flags(provider, "");
    BUCKET.clone_into(&mut flags.container);
    endpoint.clone_into(&mut flags.endpoint);
    flags
}

fn open(provider: Provider, endpoint: &str, variables: Vec<(String, String)>) -> Location {
    let env = variables.into_iter().collect();
    named(provider, endpoint).open(&env).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools: object store servers"]
async fn azure_passes_the_conformance_suite() {
    let Some(server) = AzureServer::start() else {
        return;
    };
    let endpoint = AzureServer::endpoint(&server.address().to_string());
    let location = open(Provider::Abs, &endpoint, server.variables(true));
    behaves(location.store, AZURE).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools: object store servers"]
async fn google_passes_the_conformance_suite() {
    let server = GoogleServer::start();
    let endpoint = format!("http://{}", server.address());
    let mut flags = named(Provider::Gcs, &endpoint);
    // The emulator does not support multipart uploads.
    flags.min_chunk = 64 << 20;
    let location = flags.open(&Env::default()).unwrap();
    behaves(location.store, USUAL).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools: object store servers"]
async fn swift_passes_the_conformance_suite() {
    let Some(server) = OpenStack::start() else {
        return;
    };
    let location = open(Provider::Swift, "", server.variables(true));
    server.put_with_root_segments("old/v2/a", &["one", "two"]);
    assert_eq!(
        location.store.get("old/v2/a", 0..10).await.unwrap(),
        "onetwo"
    );
    location.store.delete("old/v2/a").await.unwrap();
    behaves(location.store, SWIFT).await;
    // One segmented object remains. Deleted objects leave no segments behind.
    let mut segments = server.objects();
    segments.retain(|it| !it.starts_with("m/") && it != "b/v2/a");
    let of_it = |it: &String| it.starts_with("b/v2/a/");
    assert!(
        segments.len() == 3 && segments.iter().all(of_it),
        "{segments:?}"
    );
}

/// The sidecar relies on both results to notice such a loss.
#[test]
#[ignore = "slow: only Ceph hides the size of an object that has lost its first segment"]
fn ceph_object_without_its_first_segment_has_no_size_and_fails_a_read() {
    const KEY: &str = "p/v2/large";

    let Some(ceph) = Ceph::start() else { return };
    let variables = ceph.swift_variables(&ceph.address().to_string());

    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let store = open(Provider::Swift, "", variables).store;
        let content = body(&noise(12 << 20, 1), true);
        store.put(KEY, content).await.unwrap();
        let segments = store.list(&format!("{KEY}/")).await.unwrap();
        assert!(segments.len() > 1, "{segments:?}");

        store.delete(&segments[0].key).await.unwrap();

        let listed = store.list("p/").await.unwrap();
        let object = listed.iter().find(|object| object.key == KEY).unwrap();
        assert_eq!(object.bytes, None);
        let error = store.get(KEY, 0..1).await.unwrap_err();
        assert_eq!(error.kind, ErrorKind::MissingSegment);
    });
}

/// The variable that passes the credentials path to the child process of the Alibaba test.
const OSS: &str = "DRUID_TEST_OSS";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "subprocess: run by the test above, which has a server"]
async fn in_the_child_a_proxy_leads_to_alibaba() {
    let credentials = std::env::var(OSS).unwrap();
    let variable = "ALICLOUD_APPLICATION_CREDENTIALS".to_owned();
    let location = open(Provider::Oss, "", vec![(variable, credentials)]);
    behaves(location.store, USUAL).await;
}

/// A busy server can store a part after the abort of its upload.
mod timing {
    use super::*;

    #[test]
    #[ignore = "tools: object store servers"]
    fn alibaba_passes_the_conformance_suite() {
        let server = AlibabaServer::start("");
        let variables = server.variables(true);
        let output = Command::new(std::env::current_exe().unwrap())
            .args(["--ignored", "--exact"])
            .arg("tests::providers::in_the_child_a_proxy_leads_to_alibaba")
            .env(OSS, &variables[0].1)
            .env("HTTP_PROXY", format!("http://{}", server.address()))
            .output()
            .unwrap();
        let message = String::from_utf8_lossy(&output.stdout);
        assert!(
            output.status.success() && message.contains("1 passed"),
            "{message}"
        );
        assert_eq!(server.s3.open_uploads(), Vec::<PathBuf>::new());
    }
}
