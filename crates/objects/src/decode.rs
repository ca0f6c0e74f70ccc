//! Recognizes the encoding of a stored value. Built-in kinds are protobuf, and custom resources are JSON.

use serde_json::Value;

use crate::encryption::{self, EncryptionKeys};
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
}

/// Decrypts and decodes a value. The result has no `resourceVersion`, which is the key's modification revision.
pub fn decode(key: &[u8], value: &[u8], keys: &EncryptionKeys) -> Result<Decoded, ObjectProblem> {
    if value.len() > MAX_MIB << 20 {
        return Err(ObjectProblem::malformed(format_args!(
            "it exceeds {MAX_MIB} MiB"
        )));
    }
    let value = keys.decrypt(key, value, |it| has_signature(it) || it.starts_with(b"{\""))?;
    let (object, problems) = match value.strip_prefix(PROTOBUF) {
        Some(envelope) => protobuf::decode(envelope)?,
        None if value.starts_with(CBOR) => return Err(ObjectProblem::UnsupportedEncoding("CBOR")),
        None => (
            serde_json::from_slice(&value).map_err(ObjectProblem::malformed)?,
            Vec::new(),
        ),
    };
    if object["apiVersion"].is_string()
        && object["kind"].is_string()
        && object["metadata"].is_object()
    {
        Ok(Decoded { object, problems })
    } else {
        Err(ObjectProblem::malformed(
            "it lacks apiVersion, kind or metadata",
        ))
    }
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
