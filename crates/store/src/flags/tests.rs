//! Tests for `flags`.

use std::fs;
use std::sync::Arc;

use clap::{CommandFactory as _, Parser};
use tempfile::TempDir;

use super::super::credentials::Env;
use super::super::location::{OpenError, Reopening};
use super::super::tests::flags;
use super::*;

#[derive(Debug, Parser)]
struct Cli {
    #[command(flatten)]
    store: StoreArgs,
    #[command(flatten)]
    source: SourceStoreArgs,
}

fn parse(args: &str) -> Cli {
    Cli::try_parse_from(["x"].into_iter().chain(args.split_whitespace())).unwrap()
}

#[test]
fn main_and_source_flags_match_etcd_backup_restore() {
    Cli::command().debug_assert();
    let cli = parse(
        "--storage-provider=S3 --store-container=c --store-prefix=p --store-endpoint-override=e \
         --max-parallel-chunk-uploads=7 --min-chunk-size=6000000 --snapstore-temp-directory=/x \
         --source-storage-provider=Local --source-store-container=/c --source-store-prefix=q \
         --source-store-endpoint-override=f --source-max-parallel-chunk-uploads=1 \
         --source-min-chunk-size=7000000 --source-snapstore-temp-directory=/y",
    );
    let main = StoreFlags {
        store_role: StoreRole::Main,
        provider: Some(Provider::S3),
        container: "c".to_owned(),
        prefix: "p".to_owned(),
        endpoint: "e".to_owned(),
        parallel: 7,
        min_chunk: 6_000_000,
        kms_key: String::new(),
        keys: None,
    };
    assert_eq!(cli.store.flags(), main);
    let source = cli.source.flags();
    assert_eq!(
        (source.store_role, source.provider),
        (StoreRole::Source, Some(Provider::Local))
    );
    assert_eq!((&*source.container, &*source.prefix), ("/c", "q"));
    assert_eq!((source.parallel, source.min_chunk), (1, 7_000_000));
}

#[test]
fn default_is_no_store_and_the_source_inherits_from_the_destination() {
    let cli = parse("");
    assert_eq!(cli.store.flags().provider, None);
    let error = cli.store.flags().open(&Env::default()).unwrap_err();
    assert_eq!(
        error.to_string(),
        "no backup store specified: set --storage-provider"
    );
    let error = cli.source.flags().open(&Env::default()).unwrap_err();
    assert_eq!(
        error.to_string(),
        "no backup store specified: set --source-storage-provider"
    );
    let cli = parse("--storage-provider GCS --store-prefix p");
    let source = cli.source.flags_beside(&cli.store.flags());
    assert_eq!(
        (source.provider, &*source.prefix),
        (Some(Provider::Gcs), "p")
    );
    assert_eq!(source.store_role, StoreRole::Source);
}

#[test]
fn only_known_provider_names_are_accepted() {
    for provider in Provider::ALL {
        let chosen: ProviderFlag = provider.to_string().parse().unwrap();
        assert_eq!(chosen, ProviderFlag(Some(provider)));
    }
    assert_eq!("".parse::<ProviderFlag>().unwrap(), ProviderFlag(None));
    for name in ["s3", "Azure", "FAILED"] {
        assert!(name.parse::<ProviderFlag>().is_err(), "{name}");
    }
}

#[test]
fn open_errors_state_the_cause() {
    let none = Env::default();
    let message = |flags: &StoreFlags, env: &Env| flags.open(env).unwrap_err().to_string();
    let mut local = flags(Provider::Local, "p");
    assert!(message(&local, &none).contains("HOME"));
    local.container = "/somewhere".to_owned();
    assert_eq!(local.open(&none).unwrap().address, "/somewhere");
    local.min_chunk = 1;
    assert!(message(&local, &none).contains("--min-chunk-size 1"));
    let dotted = flags(Provider::Local, "a/../b");
    let home: Env = [("HOME", "/h")].into_iter().collect();
    assert!(message(&dotted, &home).contains("\"..\""));
    for provider in Provider::ALL
        .into_iter()
        .filter(|it| *it != Provider::Local)
    {
        let error = message(&flags(provider, "p"), &none);
        assert!(error.contains(provider.name()), "{error}");
    }
}

fn s3_env(dir: &TempDir, secret: &str) -> Env {
    for (field, value) in [
        ("region", "r"),
        ("accessKeyID", "i"),
        ("secretAccessKey", secret),
    ] {
        fs::write(dir.path().join(field), value).unwrap();
    }
    let directory = dir.path().to_str().unwrap();
    [
        ("AWS_APPLICATION_CREDENTIALS", directory),
        ("STORAGE_CONTAINER", "c"),
    ]
    .into_iter()
    .collect()
}

#[test]
fn bucket_requires_a_name_and_no_leading_slash_in_the_prefix() {
    let dir = TempDir::new().unwrap();
    let env = s3_env(&dir, "s");
    assert_eq!(
        flags(Provider::S3, "p").open(&env).unwrap().address,
        "s3://c"
    );
    let error = flags(Provider::S3, "/p").open(&env).unwrap_err();
    assert!(matches!(error, OpenError::AbsolutePrefix { .. }), "{error}");
    let unnamed: Env = [("AWS_APPLICATION_CREDENTIALS", dir.path().to_str().unwrap())]
        .into_iter()
        .collect();
    let error = flags(Provider::S3, "p").open(&unnamed).unwrap_err();
    assert!(error.to_string().contains("STORAGE_CONTAINER"), "{error}");
    fs::write(dir.path().join("trustedCaCert"), "no certificate").unwrap();
    let error = flags(Provider::S3, "p").open(&env).unwrap_err();
    assert!(error.to_string().contains("trustedCaCert"), "{error}");
}

#[tokio::test]
#[ignore = "tools: object store servers"]
async fn rotated_credentials_are_used() {
    let server = test_support::stores::S3Server::start();
    let env: Env = server
        .variables_for(&server.url(), "wrong")
        .into_iter()
        .collect();
    let mut store = Reopening::open(flags(Provider::S3, "p"), env.clone()).unwrap();
    let before = store.current().unwrap();
    assert!(before.listing().await.is_err());
    assert!(
        Arc::ptr_eq(&before.store, &store.current().unwrap().store),
        "nothing has changed"
    );
    let secret = std::path::Path::new(env.get("AWS_APPLICATION_CREDENTIALS").unwrap())
        .join("secretAccessKey");
    fs::remove_file(&secret).unwrap();
    assert!(
        store
            .current()
            .unwrap_err()
            .to_string()
            .contains("secretAccessKey")
    );
    fs::write(&secret, test_support::stores::S3_SECRET).unwrap();
    let after = store.current().unwrap();
    assert!(after.listing().await.unwrap().snapshots().is_empty());
}
