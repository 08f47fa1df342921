//! The library `cjson` of scripts: `encode`, `decode` and `null`.

use mlua::{Error, Lua, LuaString, Result, Table, Value};
use serde_json::{Map, Number, Value as Json};

use super::values::{Budget, MEMORY_BYTES_MAX};

/// The longest text to decode. Its tree lies outside the memory limit of Lua, and is many times larger.
const TEXT_BYTES_MAX: usize = MEMORY_BYTES_MAX / 32;

pub(super) fn library(lua: &Lua) -> Result<Table> {
    let encode =
        lua.create_function(|_, value: Value| Ok(json_of(&value, &mut Budget::default(), 0)?.to_string()))?;
    let decode = lua.create_function(|lua, text: LuaString| {
        if text.as_bytes().len() > TEXT_BYTES_MAX {
            return Err(Error::runtime(format!("cjson decodes at most {TEXT_BYTES_MAX} bytes")));
        }
        value_of(lua, serde_json::from_slice(&text.as_bytes()).map_err(Error::runtime)?)
    })?;
    lua.create_table_from([
        ("encode", Value::Function(encode)),
        ("decode", Value::Function(decode)),
        ("null", Value::NULL),
    ])
}

fn json_of(value: &Value, budget: &mut Budget, depth: usize) -> Result<Json> {
    budget.count(value, depth)?;
    let refusal = |value: &Value| Error::runtime(format!("Cannot serialise this {}", value.type_name()));
    Ok(match value {
        Value::Nil | Value::LightUserData(_) => Json::Null,
        Value::Boolean(is) => Json::Bool(*is),
        Value::Integer(number) => Json::from(*number),
        Value::Number(number) => Json::Number(Number::from_f64(*number).ok_or_else(|| refusal(value))?),
        Value::String(text) => Json::from(&*text.to_str()?),
        Value::Table(table) => {
            let (items, members) = (|| table.sequence_values::<Value>(), || table.pairs::<Value, Value>());
            if !table.is_empty() && items().count() == members().count() {
                return items().map(|item| json_of(&item?, budget, depth + 1)).collect();
            }
            let mut object = Map::new();
            for member in members() {
                let (key, value) = member?;
                let name = match json_of(&key, budget, depth + 1)? {
                    Json::String(name) => name,
                    Json::Number(number) => number.to_string(),
                    _ => return Err(refusal(&key)),
                };
                object.insert(name, json_of(&value, budget, depth + 1)?);
            }
            Json::Object(object)
        }
        _ => return Err(refusal(value)),
    })
}

fn value_of(lua: &Lua, json: Json) -> Result<Value> {
    Ok(match json {
        Json::Null => Value::NULL,
        Json::Bool(is) => Value::Boolean(is),
        Json::Number(number) => {
            Value::Number(number.as_f64().ok_or_else(|| Error::runtime("a number is too large"))?)
        }
        Json::String(text) => Value::String(lua.create_string(text)?),
        Json::Array(items) => {
            let table = lua.create_table()?;
            items.into_iter().try_for_each(|item| table.raw_push(value_of(lua, item)?))?;
            Value::Table(table)
        }
        Json::Object(members) => {
            let table = lua.create_table()?;
            members.into_iter().try_for_each(|(name, member)| table.raw_set(name, value_of(lua, member)?))?;
            Value::Table(table)
        }
    })
}
