//! The part of an object's metadata that suffices to list and select the object.

use std::collections::BTreeMap;

use druid_util::text::place_in_json;
use jiff::Timestamp;
use serde::de::{Error as _, IgnoredAny};
use serde::{Deserialize, Deserializer};
use serde_json::Value;

use crate::problem::ObjectProblem;

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Metadata {
    pub uid: Option<String>,
    #[serde(rename = "creationTimestamp", deserialize_with = "timestamp")]
    pub created: Option<Timestamp>,
    /// Set once the deletion has begun. The time includes the grace period.
    #[serde(rename = "deletionTimestamp", deserialize_with = "timestamp")]
    pub deleted: Option<Timestamp>,
    #[serde(deserialize_with = "nullable")]
    pub labels: BTreeMap<String, String>,
    #[serde(rename = "ownerReferences", deserialize_with = "nullable")]
    pub owners: Vec<Owner>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Owner {
    pub api_version: String,
    pub kind: String,
    pub name: String,
    pub uid: String,
    #[serde(default, rename = "controller", deserialize_with = "nullable")]
    pub is_controller: bool,
}

/// The fields that distinguish a Kubernetes object from other JSON.
#[derive(Deserialize)]
struct JsonObject {
    #[serde(rename = "apiVersion")]
    _api_version: IgnoredAny,
    #[serde(rename = "kind")]
    _kind: IgnoredAny,
    metadata: Metadata,
}

impl Metadata {
    /// The JSON names of the fields of this struct.
    pub(crate) const FIELDS: [&str; 5] = [
        "uid",
        "creationTimestamp",
        "deletionTimestamp",
        "labels",
        "ownerReferences",
    ];

    pub(crate) fn from_json_object(json: &[u8]) -> Result<Self, ObjectProblem> {
        match serde_json::from_slice::<JsonObject>(json) {
            Ok(object) => Ok(object.metadata),
            Err(error) => Err(ObjectProblem::malformed(place_in_json(&error))),
        }
    }

    pub(crate) fn from_value(metadata: Value) -> Result<Self, ObjectProblem> {
        // serde's error may quote a value.
        serde_json::from_value(metadata)
            .map_err(|_| ObjectProblem::malformed("its metadata is invalid"))
    }
}

fn timestamp<'de, D: Deserializer<'de>>(input: D) -> Result<Option<Timestamp>, D::Error> {
    let text = Option::<String>::deserialize(input)?;
    text.map(|text| text.parse().map_err(D::Error::custom))
        .transpose()
}

fn nullable<'de, D, T>(input: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de> + Default,
{
    Ok(Option::deserialize(input)?.unwrap_or_default())
}
