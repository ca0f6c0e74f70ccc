//! Members and addresses beyond the Kubernetes cluster.

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};

use crate::api::Time;
use crate::api::schema::{DNS_LABEL, MEMBER, Rule, rule};

/// More URLs of members, for clients and peers elsewhere.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AdvertisedUrls {
    /// Where clients reach members.
    #[serde(rename = "clientURLs", skip_serializing_if = "Option::is_none")]
    pub client_urls: Option<UrlsOfMembers>,
    /// Where members reach each other.
    #[serde(rename = "peerURLs", skip_serializing_if = "Option::is_none")]
    pub peer_urls: Option<UrlsOfMembers>,
}

/// More URLs, by member.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UrlsOfMembers {
    /// The members that have more URLs.
    #[schemars(length(min = 1, max = 10), extend("x-kubernetes-list-type" = "atomic"))]
    pub members: Vec<MemberUrls>,
    /// Whether these members have no other URLs: without it, that of their pod comes first.
    #[serde(
        default,
        rename = "overrideDefaultURL",
        skip_serializing_if = "Option::is_none"
    )]
    #[schemars(extend("default" = false))]
    pub override_default_url: Option<bool>,
}

/// More URLs of one member.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MemberUrls {
    /// Its name.
    #[schemars(length(max = 253), extend("pattern" = MEMBER))]
    pub name: String,
    /// The URLs, each with a port.
    #[schemars(schema_with = "advertised")]
    pub urls: Vec<String>,
}

/// A running cluster that the members are to join.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ExistingCluster {
    /// Where its clients reach it.
    #[schemars(schema_with = "client_endpoints")]
    pub client_endpoints: Vec<String>,
    /// Its members.
    #[schemars(length(min = 1, max = 10), extend("x-kubernetes-list-type" = "atomic"))]
    pub members: Vec<ExistingMember>,
}

/// A member of a running cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ExistingMember {
    /// Its name.
    #[schemars(length(min = 1, max = 253), extend("pattern" = DNS_LABEL))]
    pub name: String,
    /// Where its peers reach it.
    #[schemars(schema_with = "peer_urls")]
    pub peer_urls: Vec<String>,
}

/// The cluster that the members have joined.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct JoinedCluster {
    /// When all had joined.
    pub joined_at: Time,
    /// The members that were there before.
    #[schemars(extend("x-kubernetes-list-type" = "atomic"))]
    pub members: Vec<JoinedMember>,
}

/// A member that was there before.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct JoinedMember {
    /// Its name.
    pub name: String,
    /// Where its peers reached it.
    #[schemars(extend("x-kubernetes-list-type" = "atomic"))]
    pub peer_urls: Vec<String>,
}

const URL: &str = "(self.startsWith('http://') || self.startsWith('https://')) && isURL(self)";

fn advertised(_: &mut SchemaGenerator) -> Schema {
    let message = "must be a valid http:// or https:// URL (e.g., https://10.0.0.1:2379)";
    urls(5, rule(message, URL))
}

fn peer_urls(_: &mut SchemaGenerator) -> Schema {
    let message = "must be a valid http:// or https:// URL (e.g., https://10.0.0.1:2380)";
    urls(5, rule(message, URL))
}

fn client_endpoints(_: &mut SchemaGenerator) -> Schema {
    let message = "must be a valid http:// or https:// URL (e.g., \
                   https://etcd-source-client.source-ns.svc:2379)";
    urls(10, rule(message, URL))
}

fn urls(most: u8, rule: Rule) -> Schema {
    json_schema!({
        "type": "array",
        "minItems": 1,
        "maxItems": most,
        "x-kubernetes-list-type": "set",
        "items": {
            "type": "string",
            "maxLength": 2048,
            "x-kubernetes-validations": [rule],
        },
    })
}
