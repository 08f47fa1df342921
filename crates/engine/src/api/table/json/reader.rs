//! Reads JSON, also where serde forgets the types of keys.
//!
//! JSON writes the key `7` as `"7"`. For a tagged or untagged enum and a flattened field, serde copies the input
//! before it knows the types, and then refuses that text for a number. A second attempt hands it the number.

use std::fmt;

use serde::de::value::{MapAccessDeserializer, MapDeserializer, SeqDeserializer};
use serde::de::{DeserializeOwned, Deserializer, IntoDeserializer, MapAccess, Visitor};
use serde::{Deserialize, forward_to_deserialize_any};
use serde_json::value::RawValue;
use serde_json::{Error, Number, Result, Value};

/// Reads a value from JSON. If both attempts fail, returns the error of the first attempt, which has a position.
pub(crate) fn read<V: DeserializeOwned>(bytes: &[u8]) -> Result<V> {
    serde_json::from_slice(bytes).or_else(|error| read_with_scalar_keys(bytes).map_err(|_| error))
}

fn read_with_scalar_keys<V: DeserializeOwned>(bytes: &[u8]) -> Result<V> {
    // Raw values have no limit on their depth, so this parse bounds the recursion.
    serde_json::from_slice::<Value>(bytes)?;
    V::deserialize(Node::value(serde_json::from_slice(bytes)?))
}

/// Whether JSON writes a number or a boolean in this way.
pub(super) fn is_scalar(text: &str) -> bool {
    let may_be_number = text.starts_with(|first: char| first == '-' || first.is_ascii_digit());
    matches!(text, "true" | "false") || (may_be_number && text.parse::<Number>().is_ok())
}

/// A value or a key.
struct Node<'a> {
    written: &'a RawValue,
    /// The text of `written`, but a key that looks like a number or a boolean lacks its quotes.
    unquoted: &'a RawValue,
}

impl<'a> Node<'a> {
    fn value(written: &'a RawValue) -> Self {
        Self { written, unquoted: written }
    }

    fn key(written: &'a RawValue) -> Self {
        let scalar = Some(written.get().trim_matches('"')).filter(|text| is_scalar(text));
        Self { written, unquoted: scalar.and_then(|text| serde_json::from_str(text).ok()).unwrap_or(written) }
    }

    fn members(&self) -> Result<MapDeserializer<'a, std::vec::IntoIter<(Self, Self)>, Error>> {
        Ok(MapDeserializer::new(self.written.deserialize_map(Members)?.into_iter()))
    }
}

macro_rules! forward {
    ($field:ident: $($method:ident)*) => {$(
        fn $method<V: Visitor<'a>>(self, visitor: V) -> Result<V::Value> {
            self.$field.$method(visitor)
        }
    )*};
}

impl<'a> Deserializer<'a> for Node<'a> {
    type Error = Error;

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
        // `serde_json` asks for a raw value by such a name.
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
        if !self.written.get().starts_with('{') {
            return self.written.deserialize_enum(name, variants, visitor);
        }
        let mut members = self.members()?;
        let variant = visitor.visit_enum(MapAccessDeserializer::new(&mut members))?;
        members.end()?;
        Ok(variant)
    }

    forward!(written: deserialize_char deserialize_str deserialize_string deserialize_bytes deserialize_byte_buf);
    forward!(written: deserialize_identifier deserialize_ignored_any);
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
