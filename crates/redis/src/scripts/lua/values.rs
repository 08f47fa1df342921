//! Converts between replies and Lua values, by the rules of Redis for RESP2.
//!
//! Invariant: a conversion out of Lua has a budget, because a small table can refer to one string or to itself
//! any number of times.

use bytes::Bytes;
use mlua::{Lua, Value};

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
    pub(super) fn count(&mut self, value: &Value, depth: usize) -> mlua::Result<()> {
        self.0 += size_of::<Reply>() + value.as_string().map_or(0, |text| text.as_bytes().len());
        if self.0 > MEMORY_BYTES_MAX || depth > DEPTH_MAX {
            let text = format!("a value has more than {MEMORY_BYTES_MAX} bytes or {DEPTH_MAX} levels");
            return Err(mlua::Error::runtime(text));
        }
        Ok(())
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
            Value::Number(number) => Ok(number.to_string().into()),
            _ => wrong("Lua redis lib command arguments must be strings or integers"),
        }
    };
    words.iter().map(bytes_of).collect()
}

pub(super) fn value_of(lua: &Lua, reply: Reply) -> mlua::Result<Value> {
    Ok(match reply {
        Reply::Simple(text) => Value::Table(lua.create_table_from([("ok", &*text)])?),
        Reply::Error(text) => Value::Table(lua.create_table_from([("err", text)])?),
        Reply::Integer(number) => Value::Number(number as f64),
        Reply::Bulk(bytes) => Value::String(lua.create_string(bytes)?),
        Reply::Verbatim(text) => Value::String(lua.create_string(text)?),
        Reply::Null | Reply::NullArray => Value::Boolean(false),
        Reply::Map(pairs) => {
            value_of(lua, Reply::Array(pairs.into_iter().flat_map(<[_; 2]>::from).collect()))?
        }
        Reply::Array(parts) | Reply::Set(parts) | Reply::Push(parts) => {
            let table = lua.create_table_with_capacity(parts.len(), 0)?;
            parts.into_iter().try_for_each(|part| table.raw_push(value_of(lua, part)?))?;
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
        Value::Number(number) => Reply::Integer(*number as i64),
        Value::String(text) => Reply::Bulk(Bytes::copy_from_slice(&text.as_bytes())),
        Value::Table(table) => {
            for field in ["err", "ok"] {
                if let found @ Value::String(text) = &table.raw_get(field)? {
                    budget.count(found, depth)?;
                    let text = text.to_string_lossy();
                    return Ok(if field == "err" { Reply::Error(text) } else { Reply::Simple(text.into()) });
                }
            }
            let parts = table.sequence_values().map(|part| reply_of(&part?, budget, depth + 1));
            Reply::Array(parts.collect::<mlua::Result<_>>()?)
        }
        _ => Reply::Null,
    })
}
