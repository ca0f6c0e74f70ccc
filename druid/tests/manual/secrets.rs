//! Checks that druid accepts each store Secret in stores.md.
//!
//! The command gets no container. druid loads the credentials and then reports the missing container, so it never
//! creates a client or sends a request.

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;

use serde_json::Value;

use test_support::docs::{Block, blocks};

type SecretData = BTreeMap<String, String>;

const MISSING_CONTAINER: &str = "--store-container";

/// Returns the data of the example Secret for a provider.
fn example_secret(provider: &str) -> SecretData {
    let name = format!("backup-{}", provider.to_lowercase());
    let mut objects = blocks("guides/stores.md")
        .into_iter()
        .filter_map(|block| match block {
            Block::Object(yaml) => Some(serde_saphyr::from_str::<Value>(&yaml).unwrap()),
            Block::Shell(..) => None,
        });
    let secret = objects.find(|it| it["kind"] == "Secret" && it["metadata"]["name"] == name);
    let secret = secret.unwrap_or_else(|| panic!("stores.md has no Secret {name}"));
    serde_json::from_value(secret["stringData"].clone()).unwrap()
}

/// Passes a Secret to druid as the operator passes it to a sidecar, and returns the error message.
fn open_without_container(provider: &str, data: &SecretData) -> String {
    let directory = tempfile::tempdir().unwrap();
    let mount = directory.path();
    for (key, value) in data {
        fs::write(mount.join(key), value).unwrap();
    }
    let value = |key: &str| data.get(key).cloned().unwrap_or_default();
    let mut druid = Command::new(env!("CARGO_BIN_EXE_druid"));
    druid
        .env_clear()
        .args(["inspect", "--storage-provider", provider]);
    match provider {
        "S3" => druid.env("AWS_APPLICATION_CREDENTIALS", mount),
        "ABS" => druid.env("AZURE_APPLICATION_CREDENTIALS", mount),
        "GCS" => druid.env(
            "GOOGLE_APPLICATION_CREDENTIALS",
            mount.join("serviceaccount.json"),
        ),
        "Swift" => druid.env("OPENSTACK_APPLICATION_CREDENTIALS", mount),
        "OSS" => druid.env("ALICLOUD_APPLICATION_CREDENTIALS", mount),
        "OCS" => druid.env("OPENSHIFT_APPLICATION_CREDENTIALS", mount),
        "ECS" => druid
            .env("ECS_ENDPOINT", value("endpoint"))
            .env("ECS_ACCESS_KEY_ID", value("accessKeyID"))
            .env("ECS_SECRET_ACCESS_KEY", value("secretAccessKey")),
        _ => panic!("unknown provider {provider}"),
    };
    let output = druid.output().unwrap();
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    String::from_utf8(output.stderr).unwrap()
}

#[test]
fn example_secrets_have_exactly_the_required_keys() {
    for provider in ["S3", "ABS", "GCS", "Swift", "OSS", "OCS", "ECS"] {
        let data = example_secret(provider);
        let error = open_without_container(provider, &data);
        assert!(error.contains(MISSING_CONTAINER), "{provider}: {error}");

        // An incomplete Secret fails earlier, which proves that the run above loaded the credentials.
        for key in data.keys() {
            let mut incomplete = data.clone();
            incomplete.remove(key);
            let error = open_without_container(provider, &incomplete);
            assert!(
                !error.contains(MISSING_CONTAINER),
                "{provider} does not require {key}"
            );
        }
    }
}
