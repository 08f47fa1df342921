//! The encodings of the values of a table.
//!
//! Invariant: a value names its own codec, so a table never decodes it with another one.

use serde::Serialize;
use serde::de::DeserializeOwned;

/// The first byte of a value in postcard. Neither JSON nor any other UTF-8 has it.
const POSTCARD: u8 = 0xf5;

/// The encoding in which a table writes its values. Every table reads all of them, so you can change the codec of a
/// table that has rows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Codec {
    /// JSON. A type can gain and lose fields, and any program can read the rows.
    #[default]
    Json,
    /// [postcard](https://docs.rs/postcard), which is compact because it has no field names.
    ///
    /// So the fields of a type must never change; add a last variant to an enum instead. A write refuses a value
    /// that it cannot read back, such as one with `#[serde(untagged)]`. Do not use `skip_serializing_if`.
    Postcard,
}

pub(super) fn encode<V: Serialize>(codec: Codec, value: &V) -> Result<Vec<u8>, String> {
    match codec {
        Codec::Json => serde_json::to_vec(value).map_err(|error| format!("JSON: {error}")),
        Codec::Postcard => {
            postcard::to_extend(value, vec![POSTCARD]).map_err(|error| format!("postcard: {error}"))
        }
    }
}

pub(super) fn decode<V: DeserializeOwned>(bytes: &[u8]) -> Result<V, String> {
    let [POSTCARD, bytes @ ..] = bytes else {
        return serde_json::from_slice(bytes).map_err(|error| error.to_string());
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
        let (value, postcard) = ((300, "tea".to_owned()), JSON.with_codec(Codec::Postcard));
        for (table, bytes) in [(JSON, &b"[300,\"tea\"]"[..]), (postcard, b"\xf5\xac\x02\x03tea")] {
            assert_eq!(table.row(&1, &value).unwrap().1, bytes);
            assert!([JSON, postcard].iter().all(|table| table.read_value(b"", bytes).unwrap() == value));
        }
        for bytes in [&b"\xf5\xac\x02\x03te"[..], b"\xf5\xac\x02\x03teas"] {
            assert_eq!(postcard.read_value(b"", bytes).unwrap_err().kind(), ErrorKind::WrongType);
        }
    }

    #[test]
    fn a_value_that_postcard_cannot_read_back_is_refused() {
        let table = TableDefinition::<u8, serde_json::Value>::new("t").with_codec(Codec::Postcard);
        assert_eq!(table.row(&1, &"text".into()).unwrap_err().kind(), ErrorKind::InvalidInput);
    }
}
