//! Converts Kubernetes' protobuf encoding to its JSON encoding, which differs from protobuf's standard JSON mapping.
//! Where the API server returns `null` for an unset field, the field is omitted.

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use druid_etcd_format::mvcc::{Field, Fields};
use jiff::Timestamp;
use serde_json::{Map, Value, json};

use crate::problem::ObjectProblem;
use crate::schema::Message;

/// No built-in type is recursive today, but a later table could have one.
const MAX_DEPTH: usize = 32;
const MAX_REPORTED_FIELDS: usize = 10;

type Result<T> = std::result::Result<T, ObjectProblem>;

/// Decodes a `runtime.Unknown`. Returns the object, and the fields that it lacks.
pub(crate) fn decode(envelope: &[u8]) -> Result<(Value, Vec<ObjectProblem>)> {
    let [type_meta, object] = first_fields(envelope)?;
    let [api_version, kind] = first_fields(bytes(type_meta)?)?;
    let (api_version, kind) = (string(api_version)?, string(kind)?);
    if kind.is_empty() {
        return Err(ObjectProblem::malformed("it has no kind"));
    }
    let message = Message::named(&format!("{api_version}.{kind}")).filter(|it| it.is_kind);
    let message = message
        .ok_or_else(|| ObjectProblem::UnknownKind(format!("{kind:.63} of {api_version:.253}")))?;
    let mut decoder = Decoder::default();
    let mut object = decoder.message(message, bytes(object)?)?;
    object["apiVersion"] = api_version.into();
    object["kind"] = kind.into();
    let unknown = decoder.unknown.into_iter().take(MAX_REPORTED_FIELDS);
    let problems = unknown.map(|(message, number)| ObjectProblem::UnknownField { message, number });
    Ok((object, problems.collect()))
}

#[derive(Default)]
struct Decoder {
    depth: usize,
    unknown: BTreeSet<(&'static str, u64)>,
}

impl Decoder {
    fn message(&mut self, message: &Message, encoded: &[u8]) -> Result<Value> {
        self.depth += 1;
        if self.depth > MAX_DEPTH {
            return Err(ObjectProblem::malformed("it is nested too deeply"));
        }
        let (mut object, mut fields) = (Map::new(), Fields::of(encoded));
        while let Some(field) = fields.next_field()? {
            let Some(schema) = message.fields.get(&field.number) else {
                self.unknown.insert((message.name, field.number));
                continue;
            };
            if let Some(element) = schema.type_name.strip_prefix("[]") {
                if let Value::Array(list) = object.entry(schema.name).or_insert(json!([])) {
                    list.push(self.value(element, Some(field))?);
                }
            } else if let Some(element) = schema.type_name.strip_prefix("{}") {
                let [key, value] = first_fields(field.bytes()?)?;
                if let Value::Object(map) = object.entry(schema.name).or_insert(json!({})) {
                    map.insert(string(key)?, self.value(element, value)?);
                }
            } else {
                match (self.value(schema.type_name, Some(field))?, schema.name) {
                    (Value::Object(inlined), "") => object.extend(inlined),
                    (value, _) if value.is_null() || schema.omits_zero && is_zero(&value) => {}
                    (value, name) => drop(object.insert(name.to_owned(), value)),
                }
            }
        }
        self.depth -= 1;
        Ok(object.into())
    }

    fn value(&mut self, type_name: &str, field: Option<Field<'_>>) -> Result<Value> {
        let parts = || first_fields::<3>(bytes(field)?);
        Ok(match type_name {
            "bool" => (number(field)? != 0).into(),
            "int32" | "int64" => number(field)?.into(),
            "string" => string(field)?.into(),
            "bytes" => STANDARD.encode(bytes(field)?).into(),
            "Quantity" => string(parts()?[0])?.into(),
            "IntOrString" => match parts()? {
                [is_string, _, text] if number(is_string)? == 1 => string(text)?.into(),
                [_, integer, _] => number(integer)?.into(),
            },
            "Time" => time(bytes(field)?, 0)?,
            "MicroTime" => time(bytes(field)?, 6)?,
            "FieldsV1" | "RawExtension" => match bytes(parts()?[0])? {
                [] => Value::Null,
                json => serde_json::from_slice(json).map_err(ObjectProblem::malformed)?,
            },
            // A list in a map is wrapped in a message.
            "[]string" => {
                let (mut list, mut items) = (Vec::new(), Fields::of(bytes(field)?));
                while let item @ Some(_) = items.next_field()? {
                    list.push(string(item)?);
                }
                list.into()
            }
            name => {
                let message = Message::named(name)
                    .ok_or_else(|| ObjectProblem::UnknownKind(name.to_owned()))?;
                self.message(message, bytes(field)?)?
            }
        })
    }
}

/// Returns the fields with the numbers 1 to `N`.
fn first_fields<const N: usize>(message: &[u8]) -> Result<[Option<Field<'_>>; N]> {
    let (mut found, mut fields) = ([None; N], Fields::of(message));
    while let Some(field) = fields.next_field()? {
        if let Some(slot) = usize::try_from(field.number - 1)
            .ok()
            .and_then(|it| found.get_mut(it))
        {
            *slot = Some(field);
        }
    }
    Ok(found)
}

fn number(field: Option<Field<'_>>) -> Result<i64> {
    Ok(field.map_or(Ok(0), |it| it.signed())?)
}

fn bytes(field: Option<Field<'_>>) -> Result<&[u8]> {
    Ok(field.map(|it| it.bytes()).transpose()?.unwrap_or_default())
}

/// Replaces invalid UTF-8, as Go's JSON encoder does.
fn string(field: Option<Field<'_>>) -> Result<String> {
    Ok(String::from_utf8_lossy(bytes(field)?).into_owned())
}

fn time(message: &[u8], decimals: usize) -> Result<Value> {
    if message.is_empty() {
        return Ok(Value::Null);
    }
    let [seconds, nanoseconds] = first_fields(message)?;
    let nanoseconds = number(nanoseconds)?
        .try_into()
        .map_err(ObjectProblem::malformed)?;
    let time = Timestamp::new(number(seconds)?, nanoseconds).map_err(ObjectProblem::malformed)?;
    Ok(format!("{time:.decimals$}").into())
}

fn is_zero(value: &Value) -> bool {
    [json!(false), json!(0), json!(""), json!({})].contains(value)
}
