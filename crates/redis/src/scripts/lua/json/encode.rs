//! `cjson.encode`: turns a Lua value into JSON text.
//!
//! The encoder walks the value recursively. A table whose keys are all positive integers becomes an array,
//! with `null` in its gaps. Any other table becomes an object, and so does an empty table.
//!
//! Unlike Redis, the encoder rounds no number, and sorts the members of an object by name.

use mlua::{Error, Lua, Result, Table, Value};

use crate::scripts::lua::values::{MEMORY_BYTES_MAX, number_text};

/// The deepest nesting of arrays and objects.
pub(super) const DEPTH_MAX: usize = 1_000;
/// An array of up to this length may have any gaps. A longer array must be at least half full.
const SPARSE_LENGTH_MAX: i64 = 10;
const BACKSPACE: u8 = 0x08;
const FORM_FEED: u8 = 0x0c;

pub(crate) fn encode(lua: &Lua, value: Value) -> Result<Value> {
    let mut encoder = Encoder::default();
    encoder.value(&value, 1)?;
    lua.create_string(encoder.text).map(Value::String)
}

#[derive(Default)]
struct Encoder {
    text: Vec<u8>,
    /// The memory of the sorted lists of members, for all objects that are being written.
    member_bytes: usize,
}

/// The key of one member of an object. It holds no Lua string, because `mlua` limits the number of
/// references.
struct Member {
    name: Vec<u8>,
    /// The key if it is a number, because `name` would not find such a member in the table again.
    numeric_key: Option<Value>,
}

impl Encoder {
    /// Writes any value. The outermost value has the `depth` 1.
    fn value(&mut self, value: &Value, depth: usize) -> Result<()> {
        match value {
            // `cjson.null` is light userdata.
            Value::Nil | Value::LightUserData(_) => self.write(b"null"),
            Value::Boolean(boolean) => self.write(boolean.to_string().as_bytes()),
            Value::String(text) => self.string(&text.as_bytes()),
            Value::Table(_) if depth > DEPTH_MAX => {
                Err(Error::runtime(format!("Cannot serialise, excessive nesting ({depth})")))
            }
            Value::Table(table) => match array_length(table)? {
                0 => self.object(table, depth),
                length => self.array(table, length, depth),
            },
            _ => self.write(finite_number_text(value, "type not supported")?.as_bytes()),
        }
    }

    fn array(&mut self, table: &Table, length: i64, depth: usize) -> Result<()> {
        for index in 1..=length {
            self.write(if index == 1 { b"[" } else { b"," })?;
            self.value(&table.raw_get(index)?, depth + 1)?;
        }
        self.write(b"]")
    }

    /// The members of a table, sorted by name.
    fn sorted_members(&mut self, table: &Table) -> Result<Vec<Member>> {
        let mut members: Vec<Member> = Vec::new();
        table.for_each(|key: Value, _: Value| {
            let name = match &key {
                Value::String(name) => name.as_bytes().to_vec(),
                _ => finite_number_text(&key, "table key must be a number or string")?.into_bytes(),
            };
            self.member_bytes += size_of::<(Vec<u8>, Value)>() + name.len();
            let numeric_key = if key.is_string() { None } else { Some(key) };
            members.push(Member { name, numeric_key });
            self.check_memory()
        })?;
        members.sort_by(|left, right| left.name.cmp(&right.name));
        Ok(members)
    }

    fn object(&mut self, table: &Table, depth: usize) -> Result<()> {
        let outer_member_bytes = self.member_bytes;
        let members = self.sorted_members(table)?;
        self.write(b"{")?;
        for (index, Member { name, numeric_key }) in members.into_iter().enumerate() {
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
        // The list of this object is freed.
        self.member_bytes = outer_member_bytes;
        self.write(b"}")
    }

    fn string(&mut self, bytes: &[u8]) -> Result<()> {
        self.write(b"\"")?;
        for &byte in bytes {
            match byte {
                b'"' | b'\\' | b'/' => self.write(&[b'\\', byte])?,
                BACKSPACE => self.write(b"\\b")?,
                FORM_FEED => self.write(b"\\f")?,
                b'\n' => self.write(b"\\n")?,
                b'\r' => self.write(b"\\r")?,
                b'\t' => self.write(b"\\t")?,
                _ if byte.is_ascii_control() => self.write(format!("\\u{byte:04x}").as_bytes())?,
                _ => self.write(&[byte])?,
            }
        }
        self.write(b"\"")
    }

    fn write(&mut self, bytes: &[u8]) -> Result<()> {
        self.text.extend_from_slice(bytes);
        self.check_memory()
    }

    /// Limits the memory of the encoder, because a small table can refer to one string or table any number of
    /// times.
    fn check_memory(&self) -> Result<()> {
        if self.text.len() + self.member_bytes > MEMORY_BYTES_MAX {
            return Err(Error::MemoryError("the JSON text is too long".to_owned()));
        }
        Ok(())
    }
}

/// The length of the table as an array, which is its highest key. Returns 0 if the table has to be an object:
/// it is empty, or one of its keys is no positive integer.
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

/// The text of a finite number. If `value` is no number at all, the error says `type_problem`.
fn finite_number_text(value: &Value, type_problem: &str) -> Result<String> {
    let problem = match value {
        Value::Integer(number) => return Ok(number.to_string()),
        Value::Number(number) if number.is_finite() => return Ok(number_text(*number)),
        Value::Number(_) => "must not be NaN or Inf",
        _ => type_problem,
    };
    Err(Error::runtime(format!("Cannot serialise {}: {problem}", value.type_name())))
}
