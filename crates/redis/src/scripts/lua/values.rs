//! Converts between replies and Lua values, by the rules of Redis. Commands answer a script in RESP2.
//!
//! Invariant: a conversion out of Lua has a budget, because a small table can refer to one string or to itself
//! any number of times.

use bytes::Bytes;
use mlua::{Lua, Table, Value};

use crate::refusal::{Refusal, wrong};
use crate::reply::Reply;
use crate::request::Request;

/// The memory of a script, and of each value that it hands out.
pub(super) const MEMORY_BYTES_MAX: usize = 64 << 20;
/// The deepest nesting of tables.
const DEPTH_MAX: usize = 100;

/// The bytes that a conversion has used.
#[derive(Default)]
pub(super) struct Budget(usize);

impl Budget {
    /// Counts a value without its members.
    fn count(&mut self, value: &Value, depth: usize) -> mlua::Result<()> {
        self.0 += size_of::<Reply>() + value.as_string().map_or(0, |text| text.as_bytes().len());
        if self.0 > MEMORY_BYTES_MAX || depth > DEPTH_MAX {
            let text = format!("a value has more than {MEMORY_BYTES_MAX} bytes or {DEPTH_MAX} levels");
            return Err(mlua::Error::runtime(text));
        }
        Ok(())
    }
}

/// A number in the layout of C's `%.17g`, with the fewest digits that read back exactly.
pub(super) fn number_text(number: f64) -> String {
    let scientific = format!("{number:e}");
    match scientific.split_once('e').map(|(digits, exponent)| (digits, exponent.parse::<i32>())) {
        Some((digits, Ok(exponent @ (..-4 | 17..)))) => format!("{digits}e{exponent:+03}"),
        _ => number.to_string().to_ascii_lowercase(),
    }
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

pub(super) fn value_of(lua: &Lua, reply: Reply) -> mlua::Result<Value> {
    Ok(match reply {
        Reply::Simple(text) => Value::Table(lua.create_table_from([("ok", &*text)])?),
        Reply::Error(text) => Value::Table(lua.create_table_from([("err", text)])?),
        Reply::Integer(number) => Value::Number(number as f64),
        Reply::Bulk(bytes) => Value::String(lua.create_string(bytes)?),
        Reply::Verbatim(text) | Reply::Number(_, text) => Value::String(lua.create_string(text)?),
        Reply::Null | Reply::NullArray => Value::Boolean(false),
        Reply::Map(pairs) => {
            value_of(lua, Reply::Array(pairs.into_iter().flat_map(<[_; 2]>::from).collect()))?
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

pub(super) fn reply_of(value: &Value, budget: &mut Budget, depth: usize) -> mlua::Result<Reply> {
    budget.count(value, depth)?;
    Ok(match value {
        Value::Boolean(true) => Reply::Integer(1),
        Value::Integer(number) => Reply::count(*number),
        #[expect(clippy::cast_possible_truncation, reason = "Redis drops the fraction too")]
        Value::Number(number) if number.abs() < i64::MAX as f64 => Reply::Integer(*number as i64),
        // As Redis on x86-64.
        Value::Number(_) => Reply::Integer(i64::MIN),
        Value::String(text) => Reply::Bulk(Bytes::copy_from_slice(&text.as_bytes())),
        Value::Table(table) => reply_of_table(table, budget, depth)?,
        _ => Reply::Null,
    })
}

/// A table is an array, unless one of its fields names another type of reply.
fn reply_of_table(table: &Table, budget: &mut Budget, depth: usize) -> mlua::Result<Reply> {
    for name in ["err", "ok", "double", "big_number", "verbatim_string", "map", "set"] {
        let field: Value = table.raw_get(name)?;
        if field.is_string() {
            budget.count(&field, depth)?;
        }
        let mut part = |value| reply_of(&value, budget, depth + 1);
        return Ok(match (name, field) {
            ("err", Value::String(text)) => {
                Reply::Error(text.to_string_lossy().trim_end_matches(['\r', '\n']).to_owned())
            }
            ("ok", Value::String(text)) => Reply::Simple(text.to_string_lossy().into()),
            ("double", Value::Integer(number)) => Reply::Number(b',', number_text(number as f64)),
            ("double", Value::Number(number)) => Reply::Number(b',', number_text(number)),
            ("big_number", Value::String(text)) => Reply::Number(b'(', text.to_string_lossy()),
            ("verbatim_string", Value::Table(fields)) => {
                match (part(fields.raw_get("format")?)?, part(fields.raw_get("string")?)?) {
                    (Reply::Bulk(format), Reply::Bulk(text)) => match String::from_utf8(text.into()) {
                        Ok(text) if format == "txt" => Reply::Verbatim(text),
                        _ => Reply::error("verbatim_string supports only UTF-8 in the format txt"),
                    },
                    _ => continue,
                }
            }
            ("map", Value::Table(map)) => {
                let pairs =
                    map.pairs().map(|pair| pair.and_then(|(key, value)| Ok((part(key)?, part(value)?))));
                Reply::Map(pairs.collect::<mlua::Result<_>>()?)
            }
            ("set", Value::Table(set)) => Reply::Set(
                set.pairs::<Value, Value>().map(|pair| part(pair?.0)).collect::<mlua::Result<_>>()?,
            ),
            _ => continue,
        });
    }
    let parts = table.sequence_values().map(|part| reply_of(&part?, budget, depth + 1));
    parts.collect::<mlua::Result<_>>().map(Reply::Array)
}
