//! `TableDefinition`: converts the typed rows of a table to keys and values of the store, and back.
//!
//! A definition reads and writes no store. The table handles of the engine and of `pentad-any` call it for
//! each row. A *stored key* is the key that a row has in the store:
//!
//! ```text
//! table "stock", key "tea"   ->   stock\0tea
//! ```
//!
//! So the rows of a table are one range of the store's keys. A stored value is either the output of a codec,
//! or *raw*: a marker byte, followed by the bytes of the value.

use std::fmt;
use std::marker::PhantomData;
use std::ops::{Bound, RangeBounds};

use bytes::{Buf as _, Bytes};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::codec::{Codec, RAW, decode, encode};
use super::float_keys::FloatKeys;
use super::key::{LAST_PART, PART_BYTES_MAX, TableKey};
use super::key_text::describe_row;
use super::output::too_long;
use super::round_trip::RoundTrip;
use super::value::TableValue;
use crate::error::{Error, ErrorKind, Result, escape_key};
use crate::keys::prefix_bounds;
use crate::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX};

/// The room that a new stored key has after the name of its table: enough for the NUL and a short key.
const KEY_CAPACITY_BYTES: usize = 16;

/// The name of a table and the types of its keys and values; usually a constant.
///
/// Rows are sorted by key: numbers by value, texts by their bytes, tuples by their first part, then by the
/// next. Values are any serde type. They are stored as JSON, unless you choose another [`Codec`].
/// [`TableDefinition::raw`] stores bytes as they are. A value owns its data: use `String` for a `&str`.
///
/// Rows are ordinary keys of the store: the name of the table, a NUL, and the bytes of the key
/// ([`TableKey`]). So one transaction, batch or snapshot can span several tables and other keys.
///
/// `Store::table` opens a definition, and has a longer example.
///
/// ```
/// # use pentad_core::tables::TableDefinition;
/// const STOCK: TableDefinition<&str, u64> = TableDefinition::new("stock");
///
/// let (key, value) = STOCK.row(&"tea", &3)?;
/// assert_eq!(key, b"stock\0tea");
/// assert_eq!(value, b"3");
/// # Ok::<(), pentad_core::error::Error>(())
/// ```
pub struct TableDefinition<K, V> {
    name: &'static str,
    /// The encoding of written values. Reads detect the encoding from the first byte of a value.
    codec: Codec,
    /// Checks that a written value reads back.
    round_trip: RoundTrip<V>,
    /// If set, values are written as raw bytes, and `codec` is ignored.
    raw: Option<RawCodec<V>>,
    /// The name of the type of the whole key, for messages. `pentad-any` sets it when a handle has fixed the
    /// first parts of a tuple key, so that `K` is only the remaining parts.
    key_type: Option<&'static str>,
    types: PhantomData<fn(K) -> V>,
}

/// The conversions of a raw value to bytes and back.
struct RawCodec<V> {
    as_bytes: fn(&V) -> &[u8],
    from_bytes: fn(Bytes) -> V,
}

// A derived `Clone` would require the type of the values to be `Clone` as well.
impl<V> Clone for RawCodec<V> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<V> Copy for RawCodec<V> {}

impl<K, V> TableDefinition<K, V> {
    /// The table `name`. It needs no creation: it exists as soon as it has a row.
    ///
    /// # Panics
    ///
    /// When the name is empty or contains a NUL. In a constant, this is a compile-time error.
    pub const fn new(name: &'static str) -> Self
    where
        V: TableValue,
    {
        assert!(!name.is_empty(), "a table has a name");
        let mut at = 0;
        while at < name.len() {
            assert!(name.as_bytes()[at] != 0, "the name of a table has no NUL in it");
            at += 1;
        }
        Self {
            name,
            codec: Codec::Json,
            round_trip: RoundTrip::new(),
            raw: None,
            key_type: None,
            types: PhantomData,
        }
    }

    /// A definition of this table that writes its values with `codec`.
    #[must_use]
    pub const fn with_codec(self, codec: Codec) -> Self {
        Self { codec, raw: None, ..self }
    }

    /// A definition of this table that writes the bytes of its values as they are. With values of the type
    /// `Bytes`, a read through `pentad-any` copies nothing.
    #[must_use]
    pub const fn raw(self) -> Self
    where
        V: AsRef<[u8]> + From<Bytes>,
    {
        Self { raw: Some(RawCodec { as_bytes: V::as_ref, from_bytes: V::from }), ..self }
    }

    /// For `pentad-any`: a definition of this table with another type of keys.
    #[doc(hidden)]
    pub fn with_keys<L>(self) -> TableDefinition<L, V> {
        let Self { name, codec, round_trip, raw, key_type, .. } = self;
        TableDefinition { name, codec, round_trip, raw, key_type, types: PhantomData }
    }

    /// For `pentad-any`: names the type of the whole key, of which `K` is only the last parts. Messages need
    /// that type to show the key of a row.
    #[doc(hidden)]
    #[must_use]
    pub fn within(self, key_type: &'static str) -> Self {
        Self { key_type: Some(key_type), ..self }
    }

    /// The name of the table.
    pub const fn name(&self) -> &'static str {
        self.name
    }

    /// The common prefix of all stored keys of the table: its name and a NUL.
    pub fn start(self) -> Vec<u8> {
        let mut start = Vec::with_capacity(self.name.len() + KEY_CAPACITY_BYTES);
        start.extend_from_slice(self.name.as_bytes());
        start.push(0);
        start
    }

    /// The bounds of all rows.
    pub fn all(self) -> (Bound<Vec<u8>>, Bound<Vec<u8>>) {
        prefix_bounds(&self.start())
    }
}

impl<K: TableKey, V> TableDefinition<K, V> {
    /// The key of a row in the store.
    pub fn key(self, key: &K::Given<'_>) -> Vec<u8> {
        self.floats().unified(self.literal_key(key))
    }

    fn literal_key(self, key: &K::Given<'_>) -> Vec<u8> {
        let mut bytes = self.start();
        K::write(key, LAST_PART, &mut bytes);
        bytes
    }

    /// For `pentad-engine`: the stored key that versions before 0.2.0 gave this row, if that is another one.
    #[doc(hidden)]
    #[inline]
    pub fn old_key(self, key: &K::Given<'_>) -> Option<Vec<u8>> {
        self.floats().old_key(|| self.literal_key(key))
    }

    /// For `pentad-any`: the floats in the stored keys.
    #[doc(hidden)]
    #[inline]
    pub fn floats(self) -> FloatKeys<'static> {
        self.key_type.map_or(const { FloatKeys::of(K::KEY_TYPE.name()) }, FloatKeys::of)
    }

    /// For `pentad-any`: names the row with the stored key `key` in a message.
    #[doc(hidden)]
    #[cold]
    pub fn describe(self, key: &[u8]) -> String {
        describe_row(self.key_type.unwrap_or(const { K::KEY_TYPE.name() }), key)
    }

    /// The bounds of the rows with keys in `bounds`.
    pub fn range<'k>(self, bounds: &impl RangeBounds<K::Given<'k>>) -> (Bound<Vec<u8>>, Bound<Vec<u8>>) {
        let (table_start, table_end) = self.all();
        // An unbounded side stops at the edge of the table, and not at the edge of the store.
        let encode_bound = |bound: Bound<&K::Given<'k>>, table_edge| match bound {
            Bound::Unbounded => table_edge,
            bound => bound.map(|key| self.literal_key(key)),
        };
        let start = encode_bound(bounds.start_bound(), table_start);
        let end = encode_bound(bounds.end_bound(), table_end);
        self.floats().range((start, end))
    }

    /// The bounds of the rows whose keys begin with `prefix`.
    pub fn prefix(self, prefix: &K::Head<'_>) -> (Bound<Vec<u8>>, Bound<Vec<u8>>) {
        let mut start = self.start();
        K::write_head(prefix, &mut start);
        self.floats().prefix(start)
    }
}

impl<K: TableKey, V: Serialize> TableDefinition<K, V> {
    /// The key and the value of a row as bytes.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::InvalidInput`] if the key or the value is too long, the key has a NaN, or the value would
    /// not read back as it is.
    pub fn row(self, key: &K::Given<'_>, value: &V) -> Result<(Vec<u8>, Vec<u8>)> {
        let key = self.key(key);
        let value = self.write_value(&key, value)?;
        Ok((key, value))
    }

    /// For `pentad-any`: refuses a stored key of more than `limit` bytes, and names its row in the error.
    #[doc(hidden)]
    pub fn check_length(self, key: &[u8], limit: usize) -> Result<()> {
        if key.len() <= limit {
            return Ok(());
        }
        let or_more = if key.len() > PART_BYTES_MAX { " or more" } else { "" };
        let text = format!(
            "cannot put {}: with the name of its table, the key's length in bytes is {}{or_more}, and the limit is {limit}",
            self.describe(key),
            key.len()
        );
        Err(Error::new(ErrorKind::InvalidInput, text))
    }

    /// For `pentad-any`: encodes `value` for the stored key `key`. Also refuses a key that is too long, or has a NaN.
    #[doc(hidden)]
    pub fn write_value(self, key: &[u8], value: &V) -> Result<Vec<u8>> {
        self.write_value_with(Vec::new(), key, value)
    }

    /// Does the work of [`TableDefinition::write_value`], and may reuse the memory of `buffer`.
    #[doc(hidden)]
    pub fn write_value_with(self, mut buffer: Vec<u8>, key: &[u8], value: &V) -> Result<Vec<u8>> {
        self.check_length(key, KEY_BYTES_MAX)?;
        if self.floats().has_nan(key) {
            return Err(self.refused_nan(key));
        }
        buffer.clear();
        if let Some(RawCodec { as_bytes, .. }) = self.raw {
            let bytes = as_bytes(value);
            self.check_value_length(key, 1 + bytes.len())?;
            buffer.reserve_exact(1 + bytes.len());
            buffer.push(RAW);
            buffer.extend_from_slice(bytes);
            return Ok(buffer);
        }
        encode(self.codec, value, self.round_trip, buffer).map_err(|why| self.refused_value(key, &why))
    }

    /// For `pentad-any`: refuses a value for the stored key `key` that takes at least `bytes`, if no store
    /// takes that many.
    #[doc(hidden)]
    #[inline]
    pub fn check_value_length(self, key: &[u8], bytes: usize) -> Result<()> {
        if bytes <= VALUE_BYTES_MAX {
            return Ok(());
        }
        Err(self.refused_value(key, &too_long(bytes, VALUE_BYTES_MAX)))
    }

    #[cold]
    fn refused_nan(self, key: &[u8]) -> Error {
        Error::new(
            ErrorKind::InvalidInput,
            format!("cannot put {}: {}", self.describe(key), FloatKeys::NAN_REFUSAL),
        )
    }

    #[cold]
    fn refused_value(self, key: &[u8], why: &str) -> Error {
        Error::new(ErrorKind::InvalidInput, format!("the value for {} {why}", self.describe(key)))
    }
}

impl<K: TableKey, V: DeserializeOwned> TableDefinition<K, V> {
    /// Decodes the value of the stored key `key`.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::WrongType`] if it is not of the table's type.
    pub fn read_value(self, key: &[u8], value: &[u8]) -> Result<V> {
        if let Some(RawCodec { from_bytes, .. }) = self.raw
            && let [RAW, bytes @ ..] = value
        {
            return Ok(from_bytes(Bytes::copy_from_slice(bytes)));
        }
        decode(value).map_err(|error| {
            let type_name = std::any::type_name::<V>();
            let text = format!("the value of {} is not a {type_name}: {error}", self.describe(key));
            Error::new(ErrorKind::WrongType, text)
        })
    }

    /// For `pentad-any`: whether the table writes raw values, so that [`TableDefinition::take_value`] saves a
    /// copy.
    #[doc(hidden)]
    pub fn is_raw(self) -> bool {
        self.raw.is_some()
    }

    /// For `pentad-any`: [`TableDefinition::read_value`] without a copy of a raw value.
    #[doc(hidden)]
    #[inline]
    pub fn take_value(self, key: &[u8], mut value: Bytes) -> Result<V> {
        match (self.raw, &value[..]) {
            (Some(RawCodec { from_bytes, .. }), [RAW, ..]) => {
                value.advance(size_of_val(&RAW));
                Ok(from_bytes(value))
            }
            _ => self.read_value(key, &value),
        }
    }

    /// Decodes a stored key and its value.
    ///
    /// # Errors
    ///
    /// As [`TableDefinition::read_value`].
    pub fn read_row(self, key: &[u8], value: &[u8]) -> Result<(K::Read, V)> {
        Ok((self.read_key(key)?, self.read_value(key, value)?))
    }

    /// Decodes a stored key.
    ///
    /// # Errors
    ///
    /// As [`TableDefinition::read_value`].
    pub fn read_key(self, key: &[u8]) -> Result<K::Read> {
        // Skip the name of the table and its NUL. `K::read` must consume all bytes after them.
        let mut unread = key.get(self.name.len() + 1..).unwrap_or_default();
        if let Some(decoded) = K::read(&mut unread, LAST_PART)
            && unread.is_empty()
        {
            return Ok(decoded);
        }
        let text = format!("{} is not a key of the table {:?}", escape_key(key), self.name);
        Err(Error::new(ErrorKind::WrongType, text))
    }
}

// A derived `Clone` would require the types of keys and values to be `Clone` as well.
impl<K, V> Clone for TableDefinition<K, V> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<K, V> Copy for TableDefinition<K, V> {}

impl<K, V> fmt::Debug for TableDefinition<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TableDefinition").field("name", &self.name).finish()
    }
}
