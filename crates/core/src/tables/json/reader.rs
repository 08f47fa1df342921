//! Reads the JSON value of a table row, also where serde forgets the types of map keys.
//!
//! JSON quotes every key, so it writes the map key `7` as `"7"`. Usually `serde_json` knows that the map
//! wants a number, and converts the key. But for a tagged or untagged enum and for a flattened field, serde
//! buffers the input before it knows the types. It then refuses the buffered text `"7"` as a number.
//!
//! So `read` makes two attempts:
//!
//! 1. It lets `serde_json` read the value.
//! 2. If that fails, it reads through `Node`. This deserializer presents each key that looks like a scalar without
//!    its quotes, unless the caller explicitly asks for text.

use std::fmt;

use serde::de::value::{MapAccessDeserializer, MapDeserializer, SeqDeserializer};
use serde::de::{DeserializeOwned, Deserializer, IntoDeserializer, MapAccess, Visitor};
use serde::{Deserialize, forward_to_deserialize_any};
use serde_json::value::RawValue;
use serde_json::{Error, Number, Result, Value};

/// Reads a value from JSON. If both attempts fail, returns the error of the first attempt, which has a
/// position.
pub(crate) fn read<V: DeserializeOwned>(bytes: &[u8]) -> Result<V> {
    serde_json::from_slice(bytes).or_else(|error| read_with_scalar_keys(bytes).map_err(|_| error))
}

fn read_with_scalar_keys<V: DeserializeOwned>(bytes: &[u8]) -> Result<V> {
    // `Node` recurses through `RawValue`s, which have no limit on their depth. This parse refuses input that
    // is nested too deeply, and so bounds the recursion.
    serde_json::from_slice::<Value>(bytes)?;
    let root: &RawValue = serde_json::from_slice(bytes)?;
    V::deserialize(Node::value(root))
}

/// Whether `text` is a JSON number or boolean, such as `7`, `-1.5` or `true`.
pub(super) fn is_scalar(text: &str) -> bool {
    let may_be_number = text.starts_with(|first: char| first == '-' || first.is_ascii_digit());
    matches!(text, "true" | "false") || (may_be_number && text.parse::<Number>().is_ok())
}

/// A deserializer for one JSON value, or for one key of an object.
struct Node<'a> {
    /// The JSON text as it stands in the input.
    written: &'a RawValue,
    /// For a key that looks like a scalar, the text without its quotes. Otherwise equal to `written`.
    unquoted: &'a RawValue,
}

impl<'a> Node<'a> {
    fn value(written: &'a RawValue) -> Self {
        Self { written, unquoted: written }
    }

    fn key(written: &'a RawValue) -> Self {
        let text = written.get().trim_matches('"');
        let unquoted = if is_scalar(text) { serde_json::from_str(text).unwrap_or(written) } else { written };
        Self { written, unquoted }
    }

    /// A deserializer for the keys and values of this node, which must be an object.
    fn members(&self) -> Result<MapDeserializer<'a, std::vec::IntoIter<(Self, Self)>, Error>> {
        let members = self.written.deserialize_map(Members)?;
        Ok(MapDeserializer::new(members.into_iter()))
    }
}

/// Implements the listed methods by passing them to the `RawValue` in `$field`.
macro_rules! forward {
    ($field:ident: $($method:ident)*) => {$(
        fn $method<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value> {
            self.$field.$method(visitor)
        }
    )*};
}

impl<'a> Deserializer<'a> for Node<'a> {
    type Error = Error;

    /// Serde buffers its input through this method. The parts of objects and arrays become nodes too, so that
    /// keys at every depth lose their quotes.
    fn deserialize_any<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value> {
        match self.written.get().as_bytes() {
            [b'{', ..] => self.members()?.deserialize_any(visitor),
            [b'[', ..] => {
                let items = Vec::<&RawValue>::deserialize(self.written)?;
                SeqDeserializer::new(items.into_iter().map(Node::value)).deserialize_any(visitor)
            }
            _ => self.unquoted.deserialize_any(visitor),
        }
    }

    fn deserialize_option<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value> {
        if self.written.get() == "null" { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_newtype_struct<V: Visitor<'a>>(self, name: &'static str, visitor: V) -> Result<V::Value> {
        // A `RawValue` in the user's type asks `serde_json` for its text by a private name that begins with
        // `$`.
        if name.starts_with('$') {
            return self.written.deserialize_newtype_struct(name, visitor);
        }
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'a>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value> {
        // A unit variant is a plain string. Every other variant is an object with one member, which may
        // contain further keys.
        if !self.written.get().starts_with('{') {
            return self.written.deserialize_enum(name, variants, visitor);
        }
        let mut members = self.members()?;
        let variant = visitor.visit_enum(MapAccessDeserializer::new(&mut members))?;
        members.end()?;
        Ok(variant)
    }

    // A caller that asks for text gets a key as it was written.
    forward!(written: deserialize_char deserialize_str deserialize_string deserialize_bytes deserialize_byte_buf);
    forward!(written: deserialize_identifier deserialize_ignored_any);
    // These numbers could lose their range or their precision on the way through `deserialize_any`.
    forward!(unquoted: deserialize_i128 deserialize_u128 deserialize_f32);
    forward_to_deserialize_any! {
        <V: Visitor<'a>>
        bool i8 i16 i32 i64 u8 u16 u32 u64 f64 unit unit_struct seq tuple tuple_struct map struct
    }
}

impl<'a> IntoDeserializer<'a, Error> for Node<'a> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

/// Collects the members of an object in their order.
struct Members;

impl<'a> Visitor<'a> for Members {
    type Value = Vec<(Node<'a>, Node<'a>)>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<M: MapAccess<'a>>(self, mut map: M) -> std::result::Result<Self::Value, M::Error> {
        let mut members = Vec::new();
        while let Some((key, value)) = map.next_entry()? {
            members.push((Node::key(key), Node::value(value)));
        }
        Ok(members)
    }
}
