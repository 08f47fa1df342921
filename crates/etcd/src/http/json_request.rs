//! Reads the JSON of a request by the rules of etcd's gateway.
//!
//! These differ from protobuf's standard mapping, which `prost-reflect` implements: unknown fields are ignored,
//! but unknown names of enums are refused, and base64 needs its padding, so that most plain text is refused.

use base64::Engine as _;
use base64::alphabet::STANDARD;
use base64::engine::{GeneralPurpose, GeneralPurposeConfig};
use prost_reflect::{DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, MethodDescriptor, Value};
use serde_json::Value as Json;

const BASE64: GeneralPurpose =
    GeneralPurpose::new(&STANDARD, GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true));

/// The messages in the body of a request. A call that takes one message ignores the text after it.
pub(super) fn messages(method: &MethodDescriptor, body: &[u8]) -> Result<Vec<DynamicMessage>, String> {
    let input = method.input();
    let mut messages = serde_json::Deserializer::from_slice(body)
        .into_iter()
        .map(|json| message(&input, &json.map_err(|error| error.to_string())?));
    if method.is_client_streaming() {
        return messages.collect();
    }
    Ok(vec![messages.next().unwrap_or_else(|| message(&input, &Json::Null))?])
}

fn message(descriptor: &MessageDescriptor, json: &Json) -> Result<DynamicMessage, String> {
    if !json.is_object() && !json.is_null() {
        return Err("expected an object".to_owned());
    }
    let mut message = DynamicMessage::new(descriptor.clone());
    for field in descriptor.fields() {
        let member = json.get(field.json_name()).or_else(|| json.get(field.name()));
        let Some(member) = member.filter(|member| !member.is_null()) else { continue };
        let value = field_value(&field, member).map_err(|problem| format!("{}: {problem}", field.name()))?;
        // Of several alternatives, etcd takes a random one.
        let is_set = |other: &FieldDescriptor| !message.get_field(other).is_default_for_field(other);
        match field.containing_oneof().and_then(|oneof| oneof.fields().find(is_set)) {
            None => message.set_field(&field, value),
            Some(_) if value.is_default_for_field(&field) => {}
            Some(other) => return Err(format!("{} and {} exclude each other", other.name(), field.name())),
        }
    }
    Ok(message)
}

fn field_value(field: &FieldDescriptor, json: &Json) -> Result<Value, String> {
    if !field.is_list() {
        return value(&field.kind(), json);
    }
    let items = json.as_array().ok_or("expected an array")?;
    items.iter().map(|item| value(&field.kind(), item)).collect::<Result<_, _>>().map(Value::List)
}

fn value(kind: &Kind, json: &Json) -> Result<Value, String> {
    let value = match (kind, json) {
        (_, Json::Null) => Some(Value::default_value(kind)),
        (Kind::Message(descriptor), _) => Some(Value::Message(message(descriptor, json)?)),
        (Kind::Bool, Json::Bool(is)) => Some(Value::Bool(*is)),
        (Kind::String, Json::String(text)) => Some(Value::String(text.clone())),
        (Kind::Int64, Json::String(text)) => {
            serde_json::from_str::<Option<i64>>(text).ok().map(|number| Value::I64(number.unwrap_or(0)))
        }
        (Kind::Int64, _) => json.as_i64().map(Value::I64),
        (Kind::Bytes, Json::String(text)) => {
            let bytes = BASE64.decode(text.replace(['\r', '\n'], ""));
            Some(Value::Bytes(bytes.map_err(|error| format!("illegal base64 data: {error}"))?.into()))
        }
        (Kind::Bytes, Json::Array(items)) => {
            let byte = |item: &Json| if item.is_null() { Some(0) } else { u8::try_from(item.as_u64()?).ok() };
            items.iter().map(byte).collect::<Option<_>>().map(Value::Bytes)
        }
        (Kind::Enum(values), Json::String(name)) => {
            values.get_value_by_name(name).map(|value| Value::EnumNumber(value.number()))
        }
        (Kind::Enum(_), _) => json.as_i64().and_then(|number| number.try_into().ok()).map(Value::EnumNumber),
        _ => None,
    };
    value.ok_or_else(|| match kind {
        Kind::Enum(values) => {
            let names: Vec<_> = values.values().map(|value| value.name().to_owned()).collect();
            format!("unknown value {:.40} for an enum of {}", json.to_string(), names.join(", "))
        }
        _ => format!("expected a value of type {kind:?}"),
    })
}
