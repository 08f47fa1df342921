//! `cjson.encode`. Unlike Redis, it rounds no number, and sorts the members of an object.

use mlua::{Error, Lua, Result, Table, Value};

use crate::scripts::lua::values::{MEMORY_BYTES_MAX, number_text};

/// The deepest nesting of arrays and objects.
pub(super) const DEPTH_MAX: usize = 1_000;
/// A longer array must be at least half full.
const SPARSE_LENGTH_MAX: i64 = 10;

pub(crate) fn encode(lua: &Lua, value: Value) -> Result<Value> {
    let mut encoder = Encoder::default();
    encoder.value(&value, 1)?;
    lua.create_string(encoder.text).map(Value::String)
}

#[derive(Default)]
struct Encoder {
    text: Vec<u8>,
    /// The memory of the members that wait in sorted lists.
    member_bytes: usize,
}

impl Encoder {
    fn value(&mut self, value: &Value, depth: usize) -> Result<()> {
        match value {
            Value::Nil | Value::LightUserData(_) => self.write(b"null"),
            Value::Boolean(is) => self.write(is.to_string().as_bytes()),
            Value::String(text) => self.string(&text.as_bytes()),
            Value::Table(_) if depth > DEPTH_MAX => {
                Err(Error::runtime(format!("Cannot serialise, excessive nesting ({depth})")))
            }
            Value::Table(table) => match array_length(table)? {
                0 => self.object(table, depth),
                length => self.array(table, length, depth),
            },
            _ => self.write(number(value, "type not supported")?.as_bytes()),
        }
    }

    fn array(&mut self, table: &Table, length: i64, depth: usize) -> Result<()> {
        for index in 1..=length {
            self.write(if index == 1 { b"[" } else { b"," })?;
            self.value(&table.raw_get(index)?, depth + 1)?;
        }
        self.write(b"]")
    }

    fn object(&mut self, table: &Table, depth: usize) -> Result<()> {
        let mut members = Vec::new();
        let bytes_before = self.member_bytes;
        // The list holds no Lua values, because `mlua` limits the number of references.
        table.for_each(|key: Value, _: Value| {
            let name = match &key {
                Value::String(name) => name.as_bytes().to_vec(),
                _ => number(&key, "table key must be a number or string")?.into_bytes(),
            };
            self.member_bytes += size_of::<(Vec<u8>, Value)>() + name.len();
            let numeric_key = if key.is_string() { None } else { Some(key) };
            members.push((name, numeric_key));
            self.check_memory()
        })?;
        members.sort_by(|(name, _), (other_name, _)| name.cmp(other_name));
        self.write(b"{")?;
        for (index, (name, numeric_key)) in members.into_iter().enumerate() {
            if index > 0 {
                self.write(b",")?;
            }
            self.string(&name)?;
            self.write(b":")?;
            let value = match numeric_key {
                Some(key) => table.raw_get(key)?,
                None => table.raw_get(mlua::BString::from(name))?,
            };
            self.value(&value, depth + 1)?;
        }
        self.member_bytes = bytes_before;
        self.write(b"}")
    }

    fn string(&mut self, bytes: &[u8]) -> Result<()> {
        self.write(b"\"")?;
        bytes.iter().try_for_each(|&byte| match byte {
            b'"' | b'\\' | b'/' => self.write(&[b'\\', byte]),
            0x08 => self.write(b"\\b"),
            0x0c => self.write(b"\\f"),
            b'\n' => self.write(b"\\n"),
            b'\r' => self.write(b"\\r"),
            b'\t' => self.write(b"\\t"),
            _ if byte.is_ascii_control() => self.write(format!("\\u{byte:04x}").as_bytes()),
            _ => self.write(&[byte]),
        })?;
        self.write(b"\"")
    }

    fn write(&mut self, bytes: &[u8]) -> Result<()> {
        self.text.extend_from_slice(bytes);
        self.check_memory()
    }

    /// Limits the memory of the encoder, because a small table can refer to one string or table any number of times.
    fn check_memory(&self) -> Result<()> {
        if self.text.len() + self.member_bytes > MEMORY_BYTES_MAX {
            return Err(Error::MemoryError("the JSON text is too long".to_owned()));
        }
        Ok(())
    }
}

/// The highest key of a table whose keys are all positive integers; otherwise 0.
fn array_length(table: &Table) -> Result<i64> {
    let mut length = 0;
    let mut items = 0;
    for pair in table.pairs::<Value, Value>() {
        let (Value::Integer(index @ 1..), _) = pair? else { return Ok(0) };
        length = length.max(index);
        items += 1;
    }
    if length > SPARSE_LENGTH_MAX.max(2 * items) {
        return Err(Error::runtime("Cannot serialise table: excessively sparse array"));
    }
    Ok(length)
}

/// The text of a number. `problem` is the error for another type.
fn number(value: &Value, problem: &str) -> Result<String> {
    let problem = match value {
        Value::Integer(number) => return Ok(number.to_string()),
        Value::Number(number) if number.is_finite() => return Ok(number_text(*number)),
        Value::Number(_) => "must not be NaN or Inf",
        _ => problem,
    };
    Err(Error::runtime(format!("Cannot serialise {}: {problem}", value.type_name())))
}
