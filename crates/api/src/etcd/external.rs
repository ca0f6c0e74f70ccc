//! Members and URLs outside the Kubernetes cluster.

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Serialize};
use serde_with_macros::skip_serializing_none;

use crate::Time;
use crate::schema::{DNS_LABEL, MEMBER, Rule, rule};

/// Additional URLs that members advertise to external clients and peers.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AdvertisedUrls {
    /// Additional client URLs.
    #[serde(rename = "clientURLs")]
    pub client_urls: Option<UrlsOfMembers>,
    /// Additional peer URLs.
    #[serde(rename = "peerURLs")]
    pub peer_urls: Option<UrlsOfMembers>,
}

/// Additional URLs, by member.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UrlsOfMembers {
    /// Members that advertise additional URLs.
    #[schemars(length(min = 1, max = 10), extend("x-kubernetes-list-type" = "atomic"))]
    pub members: Vec<MemberUrls>,
    /// Whether the listed members advertise only these URLs. If false, the URL of the pod is advertised first.
    #[serde(default, rename = "overrideDefaultURL")]
    #[schemars(extend("default" = false))]
    pub override_default_url: Option<bool>,
}

/// Additional URLs of one member.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MemberUrls {
    /// Name of the member.
    #[schemars(length(max = 253), extend("pattern" = MEMBER))]
    pub name: String,
    /// URLs to advertise. Each must include a port.
    #[schemars(schema_with = "advertised")]
    pub urls: Vec<String>,
}

/// An existing etcd cluster that the members join.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ExistingCluster {
    /// Client URLs of the existing cluster.
    #[schemars(schema_with = "client_endpoints")]
    pub client_endpoints: Vec<String>,
    /// Members of the existing cluster.
    #[schemars(length(min = 1, max = 10), extend("x-kubernetes-list-type" = "atomic"))]
    pub members: Vec<ExistingMember>,
}

/// A member of the existing cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ExistingMember {
    /// Name of the member.
    #[schemars(length(min = 1, max = 253), extend("pattern" = DNS_LABEL))]
    pub name: String,
    /// Peer URLs of the member.
    #[schemars(schema_with = "peer_urls")]
    pub peer_urls: Vec<String>,
}

/// The cluster that the members have joined.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct JoinedCluster {
    /// Time at which all members had joined.
    pub joined_at: Time,
    /// Original members of the joined cluster.
    #[schemars(extend("x-kubernetes-list-type" = "atomic"))]
    pub members: Vec<JoinedMember>,
}

/// An original member of the joined cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct JoinedMember {
    /// Name of the member.
    pub name: String,
    /// Peer URLs of the member.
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

fn urls(max_items: u8, rule: Rule) -> Schema {
    json_schema!({
        "type": "array",
        "minItems": 1,
        "maxItems": max_items,
        "x-kubernetes-list-type": "set",
        "items": {
            "type": "string",
            "maxLength": 2048,
            "x-kubernetes-validations": [rule],
        },
    })
}
