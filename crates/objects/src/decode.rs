//! Recognizes the encoding of a stored value. Built-in kinds are protobuf, and custom resources are JSON.

use std::borrow::Cow;

use serde_json::Value;

use crate::budget::{Budget, SizeLimit};
use crate::encryption::{self, EncryptionKeys};
use crate::metadata::Metadata;
use crate::problem::ObjectProblem;
use crate::protobuf;

const PROTOBUF: &[u8] = b"k8s\0";
const CBOR: &[u8] = b"\xd9\xd9\xf7";
/// The API server accepts requests of up to 3 MiB.
const MAX_MIB: usize = 4;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decoded {
    /// Has `apiVersion`, `kind` and `metadata`. The API server's own state has no name.
    pub object: Value,
    /// The fields that the object lacks.
    pub problems: Vec<ObjectProblem>,
    pub(crate) was_encrypted: bool,
}

/// Decrypts and decodes a value. The result has no `resourceVersion`, which is the key's modification revision.
pub fn decode(
    key: &[u8],
    value: &[u8],
    keys: &EncryptionKeys,
    limit: SizeLimit,
) -> Result<Decoded, ObjectProblem> {
    decode_within(key, value, keys, &mut Budget::new(limit))
}

pub(crate) fn decode_within(
    key: &[u8],
    value: &[u8],
    keys: &EncryptionKeys,
    budget: &mut Budget,
) -> Result<Decoded, ObjectProblem> {
    let plaintext = plaintext(key, value, keys)?;
    let (object, problems) = match plaintext.strip_prefix(PROTOBUF) {
        Some(envelope) => protobuf::decode(envelope, budget)?,
        None => (decode_json(&plaintext, budget)?, Vec::new()),
    };

    let is_object = object["apiVersion"].is_string()
        && object["kind"].is_string()
        && object["metadata"].is_object();
    if !is_object {
        return Err(ObjectProblem::malformed(
            "it lacks apiVersion, kind or metadata",
        ));
    }
    Ok(Decoded {
        object,
        problems,
        was_encrypted: value.starts_with(encryption::PREFIX),
    })
}

/// Decrypts a value and decodes only its metadata. This also works for an oversized object and for an unknown kind.
pub fn metadata(
    key: &[u8],
    value: &[u8],
    keys: &EncryptionKeys,
) -> Result<Metadata, ObjectProblem> {
    let plaintext = plaintext(key, value, keys)?;
    match plaintext.strip_prefix(PROTOBUF) {
        Some(envelope) => {
            Metadata::from_value(protobuf::decode_metadata(envelope, &Metadata::FIELDS)?)
        }
        None => Metadata::from_json_object(&plaintext),
    }
}

fn plaintext<'a>(
    key: &[u8],
    value: &'a [u8],
    keys: &EncryptionKeys,
) -> Result<Cow<'a, [u8]>, ObjectProblem> {
    if value.len() > MAX_MIB << 20 {
        return Err(ObjectProblem::malformed(format_args!(
            "it exceeds {MAX_MIB} MiB"
        )));
    }

    let plaintext = keys.decrypt(key, value, |it| has_signature(it) || it.starts_with(b"{\""))?;
    if plaintext.starts_with(CBOR) {
        return Err(ObjectProblem::UnsupportedEncoding("CBOR"));
    }
    Ok(plaintext)
}

fn decode_json(json: &[u8], budget: &mut Budget) -> Result<Value, ObjectProblem> {
    if let Err(too_large) = budget.charge_json(json, 0) {
        // Lifting the limit would not help with a value that is no object.
        Metadata::from_json_object(json)?;
        return Err(too_large);
    }
    serde_json::from_slice(json).map_err(ObjectProblem::malformed)
}

/// Returns whether a value starts like one of the API server's binary encodings.
pub(crate) fn has_signature(value: &[u8]) -> bool {
    [PROTOBUF, CBOR, encryption::PREFIX]
        .iter()
        .any(|it| value.starts_with(it))
}

pub fn remove_managed_fields(object: &mut Value) {
    remove(object, "/metadata", &["managedFields"]);
}

/// Removes fields from the map at a JSON pointer, if that map exists.
pub(crate) fn remove(object: &mut Value, pointer: &str, fields: &[&str]) {
    if let Some(Value::Object(map)) = object.pointer_mut(pointer) {
        map.retain(|name, _| !fields.contains(&name.as_str()));
    }
}
