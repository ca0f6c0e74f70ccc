//! Obtains the token and the Swift endpoint from Keystone v3, the OpenStack identity service.

use std::sync::Arc;

use druid_common::{body_budget, clock};
use http::{HeaderMap, HeaderValue};
use serde::Deserialize;
use serde_json::{Value, json};
use thiserror::Error;
use tokio::sync::Mutex;

use super::causes::causes;
use super::{error_responses, redact};
use crate::store::ErrorKind;
use crate::store::credentials::{IdOrName, Secret, SwiftAccount, SwiftLogin};

/// Replaced in each request by the endpoint from the service catalog.
pub(super) const PLACEHOLDER: &str = "http://object-store.invalid";

const AUTH_TOKEN: &str = "x-auth-token";
const SUBJECT_TOKEN: &str = "x-subject-token";

const MAX_RESPONSE_BYTES: usize = 4 << 20;

/// Logs in when a token is needed, and again when it has expired.
#[derive(Debug)]
pub(crate) struct Keystone {
    account: SwiftAccount,
    current: Mutex<Option<Arc<Token>>>,
}

/// The result of a login.
#[derive(Debug)]
pub(super) struct Token {
    value: Secret,
    header: HeaderValue,
    endpoint: String,
}

impl Token {
    /// Sets the endpoint and the token of a request.
    pub(super) fn apply(&self, url: &mut String, headers: &mut HeaderMap) {
        if let Some(path) = url.strip_prefix(PLACEHOLDER) {
            *url = format!("{}{path}", self.endpoint);
        }
        headers.insert(AUTH_TOKEN, self.header.clone());
    }
}

#[derive(Deserialize)]
struct Answer {
    token: TokenResponse,
}

#[derive(Deserialize)]
struct TokenResponse {
    #[serde(default)]
    catalog: Vec<Service>,
}

#[derive(Deserialize)]
struct Service {
    #[serde(rename = "type")]
    kind: String,
    #[serde(default)]
    endpoints: Vec<Endpoint>,
}

#[derive(Deserialize)]
struct Endpoint {
    interface: String,
    #[serde(default)]
    region: Option<String>,
    /// The Keystone v3 name for `region`.
    #[serde(default)]
    region_id: Option<String>,
    url: String,
}

impl Endpoint {
    fn region(&self) -> Option<&str> {
        self.region_id.as_deref().or(self.region.as_deref())
    }
}

impl Keystone {
    pub(crate) fn new(account: SwiftAccount) -> Self {
        Self {
            account,
            current: Mutex::new(None),
        }
    }

    /// Returns the current token, logging in if necessary. The caller applies the timeout.
    pub(super) async fn token(&self, client: &reqwest::Client) -> Result<Arc<Token>, ErrorKind> {
        let mut current = self.current.lock().await;
        if let Some(token) = &*current {
            return Ok(Arc::clone(token));
        }
        let token = Arc::new(self.log_in(client).await?);
        *current = Some(Arc::clone(&token));
        Ok(token)
    }

    /// Discards a rejected token. Returns `false` if the token was already replaced.
    pub(super) async fn forget(&self, token: &Arc<Token>) -> bool {
        let mut current = self.current.lock().await;
        let was_current = current
            .as_ref()
            .is_some_and(|it| Arc::ptr_eq(it, token) || it.value == token.value);
        if was_current {
            *current = None;
        }
        was_current
    }

    async fn log_in(&self, client: &reqwest::Client) -> Result<Token, ErrorKind> {
        let url = format!(
            "{}/auth/tokens",
            self.account.auth_url.trim_end_matches('/')
        );
        let sent = client
            .post(&url)
            .header(http::header::CONTENT_TYPE, "application/json")
            .body(login(&self.account).to_string());
        let unavailable = |why| ErrorKind::Unavailable { why, tries: 1 };
        let got = sent
            .send()
            .await
            .map_err(|error| unavailable(causes(error)))?;
        let (status, headers) = (got.status(), got.headers().clone());
        let body = body_budget::collect(reqwest::Body::from(got), MAX_RESPONSE_BYTES).await;
        let mut body = body.map_err(|error| unavailable(error.to_string()))?;
        if !status.is_success() {
            let (SwiftLogin::Password {
                password: secret, ..
            }
            | SwiftLogin::Application { secret, .. }) = &self.account.login;
            body = redact::without(&[secret.reveal()], &body);
        }
        if let Some(why) = error_responses::temporary(status, &headers, &body) {
            return Err(unavailable(why));
        }
        if !status.is_success() {
            let other = || ErrorKind::Other(format!("{url} returned {status}"));
            return Err(
                error_responses::kind(status, &headers, &body, "", clock::now())
                    .unwrap_or_else(other),
            );
        }
        let bad = |what: &str| {
            ErrorKind::Other(format!("the response from {url} does not contain {what}"))
        };
        let mut header = headers
            .get(SUBJECT_TOKEN)
            .cloned()
            .ok_or_else(|| bad("a token"))?;
        header.set_sensitive(true);
        let answer: Answer = serde_json::from_slice(&body).map_err(|_| bad("a service catalog"))?;
        let endpoint = endpoint(&answer, self.account.region.as_deref())
            .map_err(|regions| bad(&regions.to_string()))?;
        Ok(Token {
            value: Secret::new(String::from_utf8_lossy(header.as_bytes()).into_owned()),
            header,
            endpoint: endpoint.trim_end_matches('/').to_owned(),
        })
    }
}

/// The catalog has no matching endpoint, or the choice is ambiguous. Holds the available regions.
#[derive(Debug, PartialEq, Eq, Error)]
#[error("an object-store endpoint for the configured region; available regions: {0}")]
struct Regions(String);

/// Returns the public object store endpoint of a region or, without a region, the only such endpoint.
fn endpoint<'a>(answer: &'a Answer, region: Option<&str>) -> Result<&'a str, Regions> {
    let stores = answer.token.catalog.iter();
    let stores = stores.filter(|it| it.kind == "object-store");
    let public = stores
        .flat_map(|it| &it.endpoints)
        .filter(|it| it.interface == "public");
    let public: Vec<_> = public.collect();
    let found = match (region, public.as_slice()) {
        (None, [only]) => Some(only),
        (None, _) => None,
        (Some(region), all) => all
            .iter()
            .find(|it| it.region().is_some_and(|it| it == region)),
    };
    let regions = || public.iter().filter_map(|it| it.region());
    let found = found.ok_or_else(|| Regions(regions().collect::<Vec<_>>().join(", ")))?;
    Ok(&found.url)
}

fn login(account: &SwiftAccount) -> Value {
    let known = |it: &IdOrName| match it {
        IdOrName::Id(id) => json!({ "id": id }),
        IdOrName::Name(name) => json!({ "name": name }),
    };
    match &account.login {
        SwiftLogin::Password {
            user,
            domain,
            password,
            project,
            project_domain,
        } => {
            let mut scope = known(project);
            if let IdOrName::Name(_) = project {
                scope["domain"] = known(project_domain);
            }
            json!({ "auth": {
                "identity": { "methods": ["password"], "password": { "user": {
                    "name": user, "password": password.reveal(), "domain": known(domain),
                }}},
                "scope": { "project": scope },
            }})
        }
        SwiftLogin::Application { id, secret } => json!({ "auth": {
            "identity": { "methods": ["application_credential"], "application_credential": {
                "id": id, "secret": secret.reveal(),
            }},
        }}),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn regional_object_store_is_found_in_the_catalog() {
        let answer: Answer = serde_json::from_value(json!({ "token": { "catalog": [
            { "type": "compute", "endpoints": [
                { "interface": "public", "region": "eu", "url": "http://compute" } ] },
            { "type": "object-store", "endpoints": [
                { "interface": "internal", "region": "eu", "url": "http://inside" },
                { "interface": "public", "region": "us", "url": "http://us" },
                { "interface": "public", "region": "eu", "url": "http://eu/v1/AUTH_1" } ] },
        ]}}))
        .unwrap();
        assert_eq!(endpoint(&answer, Some("eu")), Ok("http://eu/v1/AUTH_1"));
        let regions = Regions("us, eu".to_owned());
        assert_eq!(endpoint(&answer, Some("ap")), Err(regions));
        // Two regions are ambiguous.
        assert!(endpoint(&answer, None).is_err());
        let only: Answer = serde_json::from_value(json!({ "token": { "catalog": [
            { "type": "object-store", "endpoints": [
                { "interface": "public", "region_id": "eu", "url": "http://eu" } ] },
        ]}}))
        .unwrap();
        assert_eq!(endpoint(&only, None), Ok("http://eu"));
    }

    #[test]
    fn a_request_gets_the_address_and_the_token() {
        let token = Token {
            value: Secret::new("t".to_owned()),
            header: HeaderValue::from_static("t"),
            endpoint: "https://swift/v1/AUTH_1".to_owned(),
        };
        let mut url = format!("{PLACEHOLDER}/backups/a?format=json");
        let mut headers = HeaderMap::new();
        token.apply(&mut url, &mut headers);
        assert_eq!(url, "https://swift/v1/AUTH_1/backups/a?format=json");
        assert_eq!(headers[AUTH_TOKEN], "t");
    }
}
