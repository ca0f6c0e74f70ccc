//! Token services: their addresses, their refusals, and the caching and expiry of their tokens.

use std::sync::Arc;

use aws_lc_rs::encoding::AsDer as _;
use aws_lc_rs::rsa::{KeyPair, KeySize};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use futures_util::future::try_join_all;
use serde_json::{Value, json};

use super::*;
use crate::Store;
use crate::credentials::{GcsAccount, StoreRole};
use crate::parts::Limits;
use crate::site::{Account, Site};

const SUBJECT_TOKEN: &str = "0123456789SECRET";

/// Opens a GCS store with credentials, which an endpoint without TLS would otherwise not get.
fn google(server: &Scripted, file: &Value) -> (Arc<dyn Store>, tempfile::TempDir) {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("key.json"), file.to_string()).unwrap();
    std::fs::write(dir.path().join("token"), SUBJECT_TOKEN).unwrap();
    let env = Env::from_iter([(
        "GOOGLE_APPLICATION_CREDENTIALS",
        dir.path().to_str().unwrap(),
    )]);
    let account = GcsAccount {
        endpoint: Some(server.url.clone()),
        ..GcsAccount::read(&env, StoreRole::Main, None).unwrap()
    };
    let site = Site {
        account: Account::Gcs(account),
        container: "b".to_owned(),
        endpoint: None,
    };
    let limits = Limits {
        min_part: 0,
        parallel: 1,
        parts: 1,
    };
    (
        crate::remote::connect(&site, &env, Timeouts::default(), limits).unwrap(),
        dir,
    )
}

async fn read_concurrently(store: &dyn Store) {
    try_join_all((0..6).map(|_| store.get("p/a", 0..1)))
        .await
        .unwrap();
}

fn logins(server: &Scripted) -> Vec<String> {
    server
        .asked()
        .into_iter()
        .filter(|it| it.starts_with("POST"))
        .collect()
}

#[tokio::test]
async fn a_google_key_is_exchanged_once_at_its_own_endpoint_or_signs_its_own_token() {
    let key = KeyPair::generate(KeySize::Rsa2048)
        .unwrap()
        .as_der()
        .unwrap();
    let lines: Vec<_> = key
        .as_ref()
        .chunks(48)
        .map(|it| BASE64_STANDARD.encode(it))
        .collect();
    let key = format!(
        "-----BEGIN PRIVATE KEY-----\n{}\n-----END PRIVATE KEY-----\n",
        lines.join("\n")
    );
    for (universe, exchanges, token) in [
        ("googleapis.com", 1, "Bearer issued"),
        ("sovereign.example", 0, "Bearer eyJ"),
    ] {
        let server =
            Scripted::start(|_, _| ok(r#"{"access_token": "issued", "expires_in": 3600}"#)).await;
        let file = json!({
            "type": "service_account", "client_email": "a@b.example", "private_key": key,
            "token_uri": server.url, "universe_domain": universe,
        });
        read_concurrently(&*google(&server, &file).0).await;
        assert_eq!(logins(&server).len(), exchanges);
        assert!(server.asked().pop().unwrap().contains(token));
    }
}

#[tokio::test]
async fn a_refused_identity_is_reported_with_its_reason_and_without_its_token() {
    let refusal = json!({ "error": "invalid_grant", "error_description": format!("wrong audience in {SUBJECT_TOKEN}") });
    let server =
        Scripted::start(move |_, _| ("400 Bad Request", String::new(), refusal.to_string())).await;
    let file = json!({
        "type": "external_account", "audience": "audience", "subject_token_type": "jwt",
        "token_url": server.url, "credential_source": { "file": "/var/.gcp/token" },
    });
    let (gcs, dir) = google(&server, &file);
    let token = dir.path().join("token");
    let env = Env::from_iter([
        ("STORAGE_CONTAINER", "b"),
        ("AWS_REGION", "eu-west-1"),
        ("AWS_ROLE_ARN", "arn:aws:iam::123456789012:role/a"),
        ("AWS_ENDPOINT_URL_STS", &server.url),
        ("AWS_WEB_IDENTITY_TOKEN_FILE", token.to_str().unwrap()),
        ("AZURE_STORAGE_ACCOUNT", "a"),
        ("AZURE_CLIENT_ID", "c"),
        ("AZURE_TENANT_ID", "t"),
        ("AZURE_AUTHORITY_HOST", &server.url),
        ("AZURE_FEDERATED_TOKEN_FILE", token.to_str().unwrap()),
    ]);
    let open = |provider| {
        StoreFlags {
            endpoint: server.url.clone(),
            ..flags(provider, "p")
        }
        .open(&env)
        .unwrap()
        .store
    };
    for store in [gcs, open(Provider::S3), open(Provider::Abs)] {
        let error = store.list("p/").await.unwrap_err().to_string();
        assert!(
            error.contains("invalid_grant, wrong audience in ****************,"),
            "{error}"
        );
    }
    std::fs::remove_file(&token).unwrap();
    let error = open(Provider::S3).list("p/").await.unwrap_err().to_string();
    assert!(
        error.contains(&format!("cannot read {}", token.display())),
        "{error}"
    );
}

#[tokio::test]
async fn concurrent_requests_share_the_renewal_of_an_expired_swift_token() {
    let swift = Scripted::start(|head, _| {
        let status = if head.contains("x-auth-token: 0") {
            "401 Unauthorized"
        } else {
            "204 No Content"
        };
        (status, String::new(), String::new())
    })
    .await;
    let service = json!({ "type": "object-store", "endpoints": [{ "interface": "public", "url": swift.url }] });
    let keystone = Scripted::start(move |_, before| {
        (
            "201 Created",
            format!("x-subject-token: {before}\r\n"),
            json!({ "token": { "catalog": [service] } }).to_string(),
        )
    })
    .await;
    let files = [
        ("authURL", keystone.url.as_str()),
        ("username", "u"),
        ("domainName", "d"),
        ("applicationCredentialName", "n"),
        ("applicationCredentialSecret", "SECRET"),
    ];
    let store = keystone
        .location(Provider::Swift, "OPENSTACK_APPLICATION_CREDENTIALS", &files)
        .store;
    read_concurrently(&*store).await;
    assert_eq!(store.list("p/").await.unwrap(), []);
    assert_eq!(logins(&keystone).len(), 2);
}
