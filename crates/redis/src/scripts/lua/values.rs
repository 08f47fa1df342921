//! Converts between Redis replies and Lua values, by the rules of Redis.
//!
//! | function | converts |
//! | --- | --- |
//! | `request_of` | the arguments of `redis.call` to a request |
//! | `value_of` | the reply of a command to the Lua value that `redis.call` returns, as in RESP2 |
//! | `reply_of` | the return value of a script to the reply for the client |
//!
//! Invariant: a conversion out of Lua has a budget, because a small table can refer to one string or to
//! itself any number of times.

use bytes::Bytes;
use mlua::{Lua, Table, Value};

use crate::refusal::{Refusal, wrong};
use crate::reply::Reply;
use crate::request::Request;

/// The memory of a script, and of each value that it hands out.
pub(super) const MEMORY_BYTES_MAX: usize = 64 << 20;
/// The deepest nesting of tables.
const DEPTH_MAX: usize = 100;
/// The bytes that begin a double and a big number in RESP3.
const DOUBLE_TYPE: u8 = b',';
const BIG_NUMBER_TYPE: u8 = b'(';

/// Limits one conversion out of Lua to `MEMORY_BYTES_MAX`.
#[derive(Default)]
pub(super) struct Budget {
    used_bytes: usize,
}

impl Budget {
    /// Counts a value without its members. Fails if the conversion becomes too large or too deep.
    fn count(&mut self, value: &Value, depth: usize) -> mlua::Result<()> {
        self.used_bytes += size_of::<Reply>() + value.as_string().map_or(0, |text| text.as_bytes().len());
        if self.used_bytes > MEMORY_BYTES_MAX || depth > DEPTH_MAX {
            let text = format!("a value has more than {MEMORY_BYTES_MAX} bytes or {DEPTH_MAX} levels");
            return Err(mlua::Error::runtime(text));
        }
        Ok(())
    }
}

/// A number in the layout of C's `%.17g`, with the fewest digits that read back exactly.
pub(super) fn number_text(number: f64) -> String {
    let scientific = format!("{number:e}");
    // Like `%.17g`, use the scientific form only for an exponent below -4, or from 17 on.
    if let Some((digits, exponent_text)) = scientific.split_once('e')
        && let Ok(exponent) = exponent_text.parse::<i32>()
        && !(-4..17).contains(&exponent)
    {
        return format!("{digits}e{exponent:+03}");
    }
    // C writes `nan` in lower case.
    number.to_string().to_ascii_lowercase()
}

/// The command for the arguments of `redis.call`.
pub(super) fn request_of(words: &[Value]) -> Result<Request, Refusal> {
    let mut budget = Budget::default();
    let bytes_of = |word| {
        budget.count(word, 0).or_else(|error| wrong(error.to_string()))?;
        match word {
            Value::String(text) => Ok(Bytes::copy_from_slice(&text.as_bytes())),
            Value::Integer(number) => Ok(number.to_string().into()),
            Value::Number(number) => Ok(number_text(*number).into()),
            _ => wrong("Lua redis lib command arguments must be strings or integers"),
        }
    };
    words.iter().map(bytes_of).collect::<Result<Vec<_>, _>>().map(Request::from)
}

/// The Lua value for a reply. A status becomes `{ok = ...}`, an error `{err = ...}`, and null becomes
/// `false`.
pub(super) fn value_of(lua: &Lua, reply: Reply) -> mlua::Result<Value> {
    Ok(match reply {
        Reply::Simple(text) => Value::Table(lua.create_table_from([("ok", &*text)])?),
        Reply::Error(text) => Value::Table(lua.create_table_from([("err", text)])?),
        Reply::Integer(number) => Value::Number(number as f64),
        Reply::Bulk(bytes) => Value::String(lua.create_string(bytes)?),
        Reply::Verbatim(text) | Reply::Number(_, text) => Value::String(lua.create_string(text)?),
        Reply::Null | Reply::NullArray => Value::Boolean(false),
        Reply::Map(pairs) => {
            let names_and_values = pairs.into_iter().flat_map(|(name, value)| [name, value]).collect();
            value_of(lua, Reply::Array(names_and_values))?
        }
        Reply::Array(parts) | Reply::Set(parts) | Reply::Push(parts) => {
            let table = lua.create_table_with_capacity(parts.len(), 0)?;
            for part in parts {
                table.raw_push(value_of(lua, part)?)?;
            }
            Value::Table(table)
        }
    })
}

/// The reply for a Lua value. `depth` is the number of tables around the value. `false` and `nil` become
/// null.
pub(super) fn reply_of(value: &Value, budget: &mut Budget, depth: usize) -> mlua::Result<Reply> {
    budget.count(value, depth)?;
    Ok(match value {
        Value::Boolean(true) => Reply::Integer(1),
        Value::Integer(number) => Reply::count(*number),
        #[expect(clippy::cast_possible_truncation, reason = "Redis drops the fraction too")]
        Value::Number(number) if number.abs() < i64::MAX as f64 => Reply::Integer(*number as i64),
        // The number is out of range or NaN. Redis on x86-64 gives this result too.
        Value::Number(_) => Reply::Integer(i64::MIN),
        Value::String(text) => Reply::Bulk(Bytes::copy_from_slice(&text.as_bytes())),
        Value::Table(table) => reply_of_table(table, budget, depth)?,
        _ => Reply::Null,
    })
}

/// A table is an array, unless one of its fields names another type of reply, as in `{ok = "done"}`.
fn reply_of_table(table: &Table, budget: &mut Budget, depth: usize) -> mlua::Result<Reply> {
    for name in ["err", "ok", "double", "big_number", "verbatim_string", "map", "set"] {
        let field: Value = table.raw_get(name)?;
        if field.is_string() {
            budget.count(&field, depth)?;
        }
        if let Some(reply) = reply_of_field(name, field, budget, depth)? {
            return Ok(reply);
        }
    }
    let parts = table.sequence_values().map(|part| reply_of(&part?, budget, depth + 1));
    parts.collect::<mlua::Result<_>>().map(Reply::Array)
}

/// The reply that the field `name` of a table stands for. Returns `None` if the field is nil, or has the
/// wrong type for its name.
fn reply_of_field(
    name: &str,
    field: Value,
    budget: &mut Budget,
    depth: usize,
) -> mlua::Result<Option<Reply>> {
    let mut nested_reply = |value: Value| reply_of(&value, budget, depth + 1);
    let reply = match (name, field) {
        ("err", Value::String(text)) => {
            Reply::Error(text.to_string_lossy().trim_end_matches(['\r', '\n']).to_owned())
        }
        ("ok", Value::String(text)) => Reply::Simple(text.to_string_lossy().into()),
        ("double", Value::Integer(number)) => Reply::Number(DOUBLE_TYPE, number_text(number as f64)),
        ("double", Value::Number(number)) => Reply::Number(DOUBLE_TYPE, number_text(number)),
        ("big_number", Value::String(text)) => Reply::Number(BIG_NUMBER_TYPE, text.to_string_lossy()),
        ("verbatim_string", Value::Table(fields)) => {
            let format = nested_reply(fields.raw_get("format")?)?;
            let string = nested_reply(fields.raw_get("string")?)?;
            let (Reply::Bulk(format), Reply::Bulk(bytes)) = (format, string) else { return Ok(None) };
            match String::from_utf8(bytes.into()) {
                Ok(text) if format == "txt" => Reply::Verbatim(text),
                _ => Reply::error("verbatim_string supports only UTF-8 in the format txt"),
            }
        }
        ("map", Value::Table(map)) => {
            let mut pairs = Vec::new();
            for pair in map.pairs::<Value, Value>() {
                let (key, value) = pair?;
                pairs.push((nested_reply(key)?, nested_reply(value)?));
            }
            Reply::Map(pairs)
        }
        // The members of a set are the keys of its table.
        ("set", Value::Table(set)) => {
            let mut members = Vec::new();
            for pair in set.pairs::<Value, Value>() {
                let (member, _) = pair?;
                members.push(nested_reply(member)?);
            }
            Reply::Set(members)
        }
        _ => return Ok(None),
    };
    Ok(Some(reply))
}
