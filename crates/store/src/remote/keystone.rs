//! Obtains the token and the Swift endpoint from Keystone v3, the OpenStack identity service.

use http::request::Parts;
use http::{HeaderValue, Request};
use reqsign_core::{Context, ProvideCredential, SignRequest, SigningCredential};
use serde::Deserialize;
use serde_json::{Value, json};
use thiserror::Error;

use crate::credentials::{IdOrName, SwiftAccount, SwiftLogin};

/// Replaced in each request by the endpoint from the service catalog.
pub(super) const PLACEHOLDER: &str = "http://object-store.invalid";

const AUTH_TOKEN: &str = "x-auth-token";
const SUBJECT_TOKEN: &str = "x-subject-token";

#[derive(Debug)]
pub(super) struct Keystone(pub(super) SwiftAccount);

/// The result of a login.
#[derive(Clone, Debug)]
pub(super) struct Token {
    header: HeaderValue,
    endpoint: String,
}

impl SigningCredential for Token {
    /// A token is used until Swift rejects it.
    fn is_valid(&self) -> bool {
        true
    }
}

/// Sets the endpoint and the token of a request.
#[derive(Debug)]
pub(super) struct TokenSigner;

impl SignRequest for TokenSigner {
    type Credential = Token;

    async fn sign_request(
        &self,
        _: &Context,
        head: &mut Parts,
        token: Option<&Token>,
        _: Option<std::time::Duration>,
    ) -> reqsign_core::Result<()> {
        if let Some(token) = token {
            head.uri = head
                .uri
                .to_string()
                .replacen(PLACEHOLDER, &token.endpoint, 1)
                .parse()?;
            head.headers.insert(AUTH_TOKEN, token.header.clone());
        }
        Ok(())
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

impl ProvideCredential for Keystone {
    type Credential = Token;

    async fn provide_credential(&self, context: &Context) -> reqsign_core::Result<Option<Token>> {
        let url = format!("{}/auth/tokens", self.0.auth_url);
        let request = Request::post(&url)
            .header("content-type", "application/json")
            .body(login(&self.0).to_string().into())?;
        let (mut head, body) = context.http_send(request).await?.into_parts();
        let lacks = |what: &str| {
            reqsign_core::Error::unexpected(format!(
                "the response from {url} does not contain {what}"
            ))
        };
        let mut header = head
            .headers
            .remove(SUBJECT_TOKEN)
            .ok_or_else(|| lacks("a token"))?;
        header.set_sensitive(true);
        let answer = serde_json::from_slice(&body).map_err(|_| lacks("a service catalog"))?;
        let endpoint =
            endpoint(&answer, self.0.region.as_deref()).map_err(|it| lacks(&it.to_string()))?;
        Ok(Some(Token {
            header,
            endpoint: endpoint.trim_end_matches('/').to_owned(),
        }))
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
        SwiftLogin::NamedApplication {
            name,
            user,
            domain,
            secret,
        } => json!({ "auth": {
            "identity": { "methods": ["application_credential"], "application_credential": {
                "name": name, "secret": secret.reveal(), "user": { "name": user, "domain": known(domain) },
            }},
        }}),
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
}
