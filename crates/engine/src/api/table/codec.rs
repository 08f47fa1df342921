//! The encodings of the values of a table.
//!
//! Invariant: a value names its own codec, so a table never decodes it with another one.

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde::de::value::SeqDeserializer;

use super::json;

/// The first byte of a value in postcard. Neither JSON nor any other UTF-8 has it.
const POSTCARD: u8 = 0xf5;
/// The first byte of a raw value.
pub(super) const RAW: u8 = 0xf6;

/// The encoding in which a table writes its values. Every table reads all of them, so you can change the codec of a
/// table that has rows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Codec {
    /// JSON. A type can gain and lose fields, and any program can read the rows.
    ///
    /// A write refuses NaN, infinity, `Some(None)`, and more than 127 levels of nesting.
    #[default]
    Json,
    /// [postcard](https://docs.rs/postcard), which is compact because it has no field names.
    ///
    /// So the fields of a type must never change; add a last variant to an enum instead. A write refuses a value
    /// that it cannot read back, such as one with `#[serde(untagged)]`. Do not use `skip_serializing_if`.
    Postcard,
}

/// [`decode`] for one type.
pub(super) type Decoder<V> = fn(&[u8]) -> Result<V, String>;

/// Encodes a value that reads back unchanged. The result may take over the empty `buffer`. An error
/// continues a sentence about the value.
pub(super) fn encode<V: Serialize>(
    codec: Codec,
    value: &V,
    decoder: Option<Decoder<V>>,
    mut buffer: Vec<u8>,
) -> Result<Vec<u8>, String> {
    let read_back = |bytes: &[u8]| decoder.map(|decode| decode(bytes)).transpose();
    match codec {
        Codec::Json => {
            let refused = |error| format!("cannot be written as JSON: {error}");
            let bytes = json::write(value).map_err(refused)?;
            let copy = read_back(&bytes);
            let nulls = json::lossy_nulls(value).map_err(refused)?;
            if let Some(part) = nulls.first() {
                // A type with its own `Deserialize` may restore these parts.
                let is_restored = match &copy {
                    Ok(Some(copy)) => json::lossy_nulls(copy).map_err(refused)? == nulls,
                    _ => false,
                };
                if !is_restored {
                    return Err(format!(
                        "cannot be written as JSON: it contains {part}; use `Codec::Postcard`"
                    ));
                }
            }
            copy.map_err(|why| format!("cannot be read back from JSON: {why}"))?;
            Ok(bytes)
        }
        Codec::Postcard => {
            buffer.push(POSTCARD);
            let bytes = postcard::to_extend(value, buffer)
                .map_err(|error| format!("cannot be written as postcard: {error}"))?;
            read_back(&bytes).map_err(|why| format!("needs `Codec::Json` to be read back: {why}"))?;
            Ok(bytes)
        }
    }
}

pub(super) fn decode<V: DeserializeOwned>(bytes: &[u8]) -> Result<V, String> {
    if let [RAW, bytes @ ..] = bytes {
        let bytes = SeqDeserializer::<_, serde::de::value::Error>::new(bytes.iter().copied());
        return V::deserialize(bytes).map_err(|error| format!("it has raw bytes: {error}"));
    }
    let [POSTCARD, bytes @ ..] = bytes else {
        return json::read(bytes).map_err(|error| error.to_string());
    };
    match postcard::take_from_bytes(bytes) {
        Ok((value, [])) => Ok(value),
        Ok((_, rest)) => Err(format!("{} bytes follow its last field", rest.len())),
        Err(error) => Err(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::Codec;
    use crate::{ErrorKind, TableDefinition};

    const JSON: TableDefinition<u8, (u32, String)> = TableDefinition::new("t");

    /// Existing stores depend on these bytes.
    #[test]
    fn the_bytes_of_values_do_not_change_and_every_table_reads_them() {
        let value = (300, "tea".to_owned());
        let postcard = JSON.with_codec(Codec::Postcard);
        for (table, bytes) in [(JSON, &b"[300,\"tea\"]"[..]), (postcard, b"\xf5\xac\x02\x03tea")] {
            assert_eq!(table.row(&1, &value).unwrap().1, bytes);
            assert!([JSON, postcard].iter().all(|table| table.read_value(b"", bytes).unwrap() == value));
        }
        for bytes in [&b"\xf5\xac\x02\x03te"[..], b"\xf5\xac\x02\x03teas"] {
            assert_eq!(postcard.read_value(b"", bytes).unwrap_err().kind(), ErrorKind::WrongType);
        }
    }

    #[test]
    fn raw_values_follow_one_byte_and_a_table_can_change_to_them() {
        let json = TableDefinition::<u8, Vec<u8>>::new("t");
        assert_eq!(json.raw().row(&1, &b"[1]".to_vec()).unwrap().1, b"\xf6[1]");
        for table in [json, json.raw()] {
            assert_eq!(table.read_value(b"", b"\xf6[1]").unwrap(), b"[1]");
            assert_eq!(table.read_value(b"", b"[1]").unwrap(), [1]);
        }
        assert_eq!(JSON.read_value(b"", b"\xf6[1]").unwrap_err().kind(), ErrorKind::WrongType);
    }

    #[test]
    fn a_value_that_postcard_cannot_read_back_is_refused() {
        let table = TableDefinition::<u8, serde_json::Value>::new("t").with_codec(Codec::Postcard);
        assert_eq!(table.row(&1, &"text".into()).unwrap_err().kind(), ErrorKind::InvalidInput);
    }
}
