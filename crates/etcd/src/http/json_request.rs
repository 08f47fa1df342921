//! Converts the JSON of a request to protobuf messages, by the rules of etcd's gateway.
//!
//! The JSON gateway calls [`messages`]. The conversion follows the descriptor of the message type: it looks
//! up each field in the JSON object, and converts its value by the type of the field.
//!
//! The crate `prost-reflect` implements protobuf's standard mapping, but etcd's rules differ from it:
//!
//! - Unknown fields are ignored, but unknown names of enum values are refused.
//! - Base64 needs its padding. So a key that was sent as plain text by mistake is usually refused.

use base64::Engine as _;
use base64::alphabet::STANDARD;
use base64::engine::{GeneralPurpose, GeneralPurposeConfig};
use prost_reflect::{DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, MethodDescriptor, Value};
use serde_json::Value as Json;

/// Standard base64 with padding. The unused bits of the last character may have any value.
const BASE64: GeneralPurpose =
    GeneralPurpose::new(&STANDARD, GeneralPurposeConfig::new().with_decode_allow_trailing_bits(true));

/// The messages in the body of a request. A call with a stream of requests takes any number of JSON objects.
/// Any other call takes the first object and ignores the text after it; an empty body stands for an empty
/// message.
pub(super) fn messages(method: &MethodDescriptor, body: &[u8]) -> Result<Vec<DynamicMessage>, String> {
    let input = method.input();
    let mut messages = serde_json::Deserializer::from_slice(body)
        .into_iter()
        .map(|json| message(&input, &json.map_err(|error| error.to_string())?));
    if method.is_client_streaming() {
        return messages.collect();
    }
    let first = messages.next().unwrap_or_else(|| message(&input, &Json::Null))?;
    Ok(vec![first])
}

/// Converts an object to a message of the type `descriptor`. `null` gives an empty message.
fn message(descriptor: &MessageDescriptor, json: &Json) -> Result<DynamicMessage, String> {
    if !json.is_object() && !json.is_null() {
        return Err("expected an object".to_owned());
    }
    let mut message = DynamicMessage::new(descriptor.clone());
    for field in descriptor.fields() {
        // A field may have its name in camel case, or its name in the protocol file.
        let member = json.get(field.json_name()).or_else(|| json.get(field.name()));
        let Some(member) = member.filter(|member| !member.is_null()) else { continue };
        let value = field_value(&field, member).map_err(|problem| format!("{}: {problem}", field.name()))?;
        set_field(&mut message, &field, value)?;
    }
    Ok(message)
}

/// Sets a field. Refuses it if it belongs to a `oneof` in which another alternative is set already.
///
/// etcd would take a random one of the two. An alternative with its default value counts as not set.
fn set_field(message: &mut DynamicMessage, field: &FieldDescriptor, value: Value) -> Result<(), String> {
    let is_set =
        |alternative: &FieldDescriptor| !message.get_field(alternative).is_default_for_field(alternative);
    let set_alternative = field.containing_oneof().and_then(|oneof| oneof.fields().find(is_set));
    match set_alternative {
        None => message.set_field(field, value),
        Some(_) if value.is_default_for_field(field) => {}
        Some(earlier) => return Err(format!("{} and {} exclude each other", earlier.name(), field.name())),
    }
    Ok(())
}

/// Converts the value of a field, which is an array if the field is repeated.
fn field_value(field: &FieldDescriptor, json: &Json) -> Result<Value, String> {
    if !field.is_list() {
        return single_value(&field.kind(), json);
    }
    let items = json.as_array().ok_or("expected an array")?;
    items.iter().map(|item| single_value(&field.kind(), item)).collect::<Result<_, _>>().map(Value::List)
}

/// Converts one value of the type `kind`.
fn single_value(kind: &Kind, json: &Json) -> Result<Value, String> {
    // `None` means that the JSON does not fit the type.
    let value = match (kind, json) {
        (_, Json::Null) => Some(Value::default_value(kind)),
        (Kind::Message(descriptor), _) => Some(Value::Message(message(descriptor, json)?)),
        (Kind::Bool, Json::Bool(flag)) => Some(Value::Bool(*flag)),
        (Kind::String, Json::String(text)) => Some(Value::String(text.clone())),
        (Kind::Int64, Json::String(text)) => {
            // A number may be in quotes. The text inside is parsed as JSON, so `"null"` counts as 0.
            serde_json::from_str::<Option<i64>>(text).ok().map(|number| Value::I64(number.unwrap_or(0)))
        }
        (Kind::Int64, _) => json.as_i64().map(Value::I64),
        (Kind::Bytes, Json::String(text)) => {
            let bytes = BASE64.decode(text.replace(['\r', '\n'], ""));
            Some(Value::Bytes(bytes.map_err(|error| format!("illegal base64 data: {error}"))?.into()))
        }
        (Kind::Bytes, Json::Array(items)) => {
            // Bytes may also be an array of numbers, in which `null` counts as 0.
            let byte = |item: &Json| if item.is_null() { Some(0) } else { u8::try_from(item.as_u64()?).ok() };
            items.iter().map(byte).collect::<Option<_>>().map(Value::Bytes)
        }
        (Kind::Enum(values), Json::String(name)) => {
            values.get_value_by_name(name).map(|value| Value::EnumNumber(value.number()))
        }
        (Kind::Enum(_), _) => json.as_i64().and_then(|number| number.try_into().ok()).map(Value::EnumNumber),
        _ => None,
    };
    value.ok_or_else(|| mismatch_text(kind, json))
}

/// The error for JSON that does not fit the type `kind`. It quotes at most 40 characters of the JSON.
fn mismatch_text(kind: &Kind, json: &Json) -> String {
    match kind {
        Kind::Enum(values) => {
            let names: Vec<_> = values.values().map(|value| value.name().to_owned()).collect();
            format!("unknown value {:.40} for an enum of {}", json.to_string(), names.join(", "))
        }
        _ => format!("expected a value of type {kind:?}"),
    }
}
