//! Converts Kubernetes' protobuf encoding to its JSON encoding, which differs from protobuf's standard JSON mapping.
//! Where the API server returns `null` for an unset field, the field is omitted.

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use druid_etcd_format::mvcc::{Field, Fields};
use jiff::Timestamp;
use serde_json::{Map, Value, json};

use crate::budget::{Budget, SizeLimit};
use crate::problem::ObjectProblem;
use crate::schema::{FieldSchema, Message};

/// No built-in type is recursive today, but a later table could have one.
const MAX_DEPTH: usize = 32;
const MAX_REPORTED_FIELDS: usize = 10;
const OBJECT_META: &str = "meta.k8s.io/v1.ObjectMeta";

type Result<T> = std::result::Result<T, ObjectProblem>;

/// Decodes a `runtime.Unknown`. Returns the object, and the fields that it lacks.
pub(crate) fn decode(envelope: &[u8], budget: &mut Budget) -> Result<(Value, Vec<ObjectProblem>)> {
    let [type_meta, object] = first_fields(envelope)?;
    let [api_version, kind] = first_fields(bytes(type_meta)?)?;
    let api_version = string(api_version)?;
    let kind = string(kind)?;
    if kind.is_empty() {
        return Err(ObjectProblem::malformed("it has no kind"));
    }

    let message = Message::named(&format!("{api_version}.{kind}")).filter(|it| it.is_kind);
    let Some(message) = message else {
        return Err(ObjectProblem::UnknownKind { api_version, kind });
    };

    let mut decoder = Decoder::new(budget);
    let mut object = decoder.message(message, bytes(object)?)?;
    object["apiVersion"] = api_version.into();
    object["kind"] = kind.into();

    let unknown = decoder.unknown.into_iter();
    let problems = unknown.map(|(message, number)| ObjectProblem::UnknownField { message, number });
    Ok((object, problems.collect()))
}

/// Decodes the named fields of the metadata. The metadata is field 1 of an object, so the kind needs no schema.
pub(crate) fn decode_metadata(envelope: &[u8], names: &[&str]) -> Result<Value> {
    let [_, object] = first_fields(envelope)?;
    let [Some(encoded)] = first_fields(bytes(object)?)? else {
        return Err(ObjectProblem::malformed("it has no metadata"));
    };

    let message = message_named(OBJECT_META)?;
    let mut budget = Budget::new(SizeLimit::Enforced);
    let mut decoder = Decoder::new(&mut budget);
    let mut metadata = Map::new();
    let mut fields = Fields::of(encoded.bytes()?);
    while let Some(field) = fields.next_field()? {
        if let Some(schema) = message.fields.get(&field.number)
            && names.contains(&schema.name)
        {
            decoder.add_field(&mut metadata, schema, field)?;
        }
    }
    Ok(metadata.into())
}

struct Decoder<'a> {
    budget: &'a mut Budget,
    depth: usize,
    unknown: BTreeSet<(&'static str, u64)>,
}

impl<'a> Decoder<'a> {
    fn new(budget: &'a mut Budget) -> Self {
        Self {
            budget,
            depth: 0,
            unknown: BTreeSet::new(),
        }
    }

    fn message(&mut self, message: &Message, encoded: &[u8]) -> Result<Value> {
        self.depth += 1;
        if self.depth > MAX_DEPTH {
            return Err(ObjectProblem::malformed(format_args!(
                "it is nested deeper than the limit of {MAX_DEPTH} levels"
            )));
        }
        self.budget.charge_map()?;

        let mut object = Map::new();
        let mut fields = Fields::of(encoded);
        while let Some(field) = fields.next_field()? {
            if let Some(schema) = message.fields.get(&field.number) {
                self.add_field(&mut object, schema, field)?;
            } else if self.unknown.len() < MAX_REPORTED_FIELDS {
                self.unknown.insert((message.name, field.number));
            }
        }

        self.depth -= 1;
        Ok(object.into())
    }

    fn add_field(
        &mut self,
        object: &mut Map<String, Value>,
        schema: &FieldSchema,
        field: Field<'_>,
    ) -> Result<()> {
        self.budget.charge_entry(self.depth)?;

        if let Some(element) = schema.type_name.strip_prefix("[]") {
            if let Value::Array(list) = object.entry(schema.name).or_insert(json!([])) {
                list.push(self.value(element, Some(field))?);
            }
        } else if let Some(element) = schema.type_name.strip_prefix("{}") {
            let [key, value] = first_fields(field.bytes()?)?;
            if let Value::Object(map) = object.entry(schema.name).or_insert(json!({})) {
                if map.is_empty() {
                    self.budget.charge_map()?;
                }
                map.insert(string(key)?, self.value(element, value)?);
            }
        } else {
            match (self.value(schema.type_name, Some(field))?, schema.name) {
                (Value::Object(inlined), "") => object.extend(inlined),
                (value, _) if value.is_null() || schema.omits_zero && is_zero(&value) => {}
                (value, name) => drop(object.insert(name.to_owned(), value)),
            }
        }
        Ok(())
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
                json => {
                    self.budget.charge_json(json, self.depth)?;
                    serde_json::from_slice(json).map_err(ObjectProblem::malformed)?
                }
            },
            // A list in a map is wrapped in a message.
            "[]string" => {
                let mut list = Vec::new();
                let mut items = Fields::of(bytes(field)?);
                while let item @ Some(_) = items.next_field()? {
                    self.budget.charge_entry(self.depth)?;
                    list.push(string(item)?);
                }
                list.into()
            }
            name => self.message(message_named(name)?, bytes(field)?)?,
        })
    }
}

fn message_named(name: &str) -> Result<&'static Message> {
    Message::named(name)
        .ok_or_else(|| ObjectProblem::malformed(format_args!("its type {name} is unknown")))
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
