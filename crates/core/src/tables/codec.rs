//! Encodes and decodes the values of a typed table, for `TableDefinition`.
//!
//! The first byte of a stored value says how the value is encoded:
//!
//! | first byte | encoding |
//! | --- | --- |
//! | `0xf5` | postcard follows |
//! | `0xf6` | raw bytes follow |
//! | any other | the whole value is JSON |
//!
//! Invariant: a value names its own codec, so a table never decodes it with another one.

use std::convert::Infallible;

use postcard::{BufferFull, DecodeError, DeserializerError, SerializerError, UnexpectedEnd};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde::de::value::SeqDeserializer;

use super::json;
use super::output::Output;
use super::round_trip::{Loss, RoundTrip};
use crate::limits::VALUE_BYTES_MAX;

/// The first byte of a value in postcard. UTF-8 never has this byte, so JSON cannot begin with it.
pub(super) const POSTCARD: u8 = 0xf5;
/// The first byte of a raw value, which `TableDefinition` writes itself. UTF-8 never has this byte either.
pub(super) const RAW: u8 = 0xf6;
/// The capacity with which the buffer for JSON begins.
const JSON_CAPACITY_BYTES: usize = 128;

/// The encoding in which a table writes its values. Every table reads all of them, so you can change the
/// codec of a table that has rows. With either codec, a write refuses a value that would not read back as it is, as
/// far as serde shows the difference.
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
    /// So the fields of a type must never change; add a last variant to an enum instead. A write refuses a
    /// value that needs names, such as one with `#[serde(untagged)]` or with a field that `skip_serializing_if` skips.
    Postcard,
}

/// Encodes `value` into the empty `buffer`, and refuses it if it would not read back as it is.
///
/// An error is the end of a sentence that begins with "the value for this row".
pub(super) fn encode<V: Serialize>(
    codec: Codec,
    value: &V,
    round_trip: RoundTrip<V>,
    buffer: Vec<u8>,
) -> Result<Vec<u8>, String> {
    let bytes = match codec {
        Codec::Json => encode_json(value, buffer)?,
        Codec::Postcard => encode_postcard(value, buffer)?,
    };
    round_trip.check(codec, value, &bytes).map_err(|loss| refusal(codec, loss, &bytes))?;
    Ok(bytes)
}

fn encode_json<V: Serialize>(value: &V, mut buffer: Vec<u8>) -> Result<Vec<u8>, String> {
    buffer.reserve(JSON_CAPACITY_BYTES);
    let mut output = Output::new(buffer, VALUE_BYTES_MAX);
    let written = json::write(value, &mut output);
    // If the value is too long, that has also failed the encoder, and only the output knows the reason.
    let bytes = output.finish()?;
    written.map_err(|error| format!("cannot be written as JSON: {error}"))?;
    Ok(bytes)
}

fn encode_postcard<V: Serialize>(value: &V, mut buffer: Vec<u8>) -> Result<Vec<u8>, String> {
    buffer.push(POSTCARD);
    let mut output = Output::new(buffer, VALUE_BYTES_MAX);
    let written = postcard::serialize_with_flavor(value, &mut output);
    let bytes = output.finish()?;
    written.map_err(|error| format!("cannot be written as postcard: {}", why_unwritable(&error)))?;
    Ok(bytes)
}

/// Postcard itself prints only the names of its errors, such as `Pop`.
#[cold]
fn why_unwritable(error: &SerializerError<BufferFull, Infallible>) -> &str {
    match error {
        SerializerError::SeqLengthUnknown => "a sequence or a map has no known length, as with `flatten`",
        SerializerError::Custom(custom) => custom.message().unwrap_or_default(),
        _ => "it does not fit",
    }
}

#[cold]
fn why_unreadable(error: &DeserializerError<UnexpectedEnd, Infallible>) -> &str {
    match error {
        DeserializerError::Decode(DecodeError::Pop(UnexpectedEnd)) => "it ends before its last field",
        DeserializerError::Decode(_) => "a field has bytes that its type does not allow",
        DeserializerError::Custom(custom) => custom.message().unwrap_or_default(),
        _ => "its type needs a format that describes itself, as with `untagged`, `tag` or `flatten`",
    }
}

/// Describes the `loss` of the value that `codec` has encoded as `bytes`, and names the remedy.
#[cold]
fn refusal(codec: Codec, loss: Loss, bytes: &[u8]) -> String {
    let why = match loss {
        Loss::Unreadable(why) => why,
        Loss::Changed => "it would come back as another value".to_owned(),
    };
    let has_null = bytes.windows(b"null".len()).any(|text| text == b"null");
    let (name, other_codec) = match codec {
        Codec::Json if has_null => ("JSON", ", or use `Codec::Postcard` for NaN, infinity and `Some(None)`"),
        Codec::Json => ("JSON", ""),
        Codec::Postcard => ("postcard", ", or use `Codec::Json`"),
    };
    format!("cannot be read back from {name}: {why}; change the serde attributes of its type{other_codec}")
}

/// Decodes a stored value in the encoding that its first byte names. An error says why it is not a `V`.
pub(super) fn decode<V: DeserializeOwned>(bytes: &[u8]) -> Result<V, String> {
    match bytes {
        [RAW, raw @ ..] => {
            // The type sees a sequence of `u8`, so a table of `Vec<u8>` with a codec can read raw values too.
            let sequence = SeqDeserializer::<_, serde::de::value::Error>::new(raw.iter().copied());
            V::deserialize(sequence).map_err(|error| format!("it has raw bytes: {error}"))
        }
        [POSTCARD, encoded @ ..] => match postcard::take_from_bytes(encoded) {
            Ok((value, [])) => Ok(value),
            Ok((_, trailing)) => Err(format!("{} bytes follow its last field", trailing.len())),
            Err(error) => Err(why_unreadable(&error).to_owned()),
        },
        _ => json::read(bytes).map_err(|error| error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::Codec;
    use crate::error::ErrorKind;
    use crate::tables::TableDefinition;

    const JSON: TableDefinition<u8, (u32, String)> = TableDefinition::new("t");

    /// Existing stores depend on these bytes.
    #[test]
    fn the_bytes_of_values_do_not_change_and_every_table_reads_them() {
        let value = (300, "tea".to_owned());
        let postcard = JSON.with_codec(Codec::Postcard);
        // In postcard, `ac 02` is 300 as a varint, and `03` is the length of the text.
        for (table, bytes) in [(JSON, &b"[300,\"tea\"]"[..]), (postcard, b"\xf5\xac\x02\x03tea")] {
            let (_key, stored) = table.row(&1, &value).unwrap();
            assert_eq!(stored, bytes);
            assert!([JSON, postcard].iter().all(|reader| reader.read_value(b"", bytes).unwrap() == value));
        }

        // A value that is one byte too short, or one byte too long, is refused.
        for (bytes, why) in [
            (&b"\xf5\xac\x02\x03te"[..], "ends before its last field"),
            (b"\xf5\xac\x02\x03teas", "follow its last"),
        ] {
            let error = postcard.read_value(b"", bytes).unwrap_err();
            assert_eq!(error.kind(), ErrorKind::WrongType);
            assert!(error.to_string().contains(why), "{error}");
        }
    }

    #[test]
    fn raw_values_follow_one_byte_and_a_table_can_change_to_them() {
        let json = TableDefinition::<u8, Vec<u8>>::new("t");
        let (_key, stored) = json.raw().row(&1, &b"[1]".to_vec()).unwrap();
        assert_eq!(stored, b"\xf6[1]");

        // After the raw marker, `[1]` is three bytes. Without the marker, it is a JSON array of one byte.
        for table in [json, json.raw()] {
            assert_eq!(table.read_value(b"", b"\xf6[1]").unwrap(), b"[1]");
            assert_eq!(table.read_value(b"", b"[1]").unwrap(), [1]);
        }
        // Raw bytes are no pair of a number and a text.
        assert_eq!(JSON.read_value(b"", b"\xf6[1]").unwrap_err().kind(), ErrorKind::WrongType);
    }

    #[test]
    fn a_value_that_postcard_cannot_read_back_is_refused() {
        let table = TableDefinition::<u8, serde_json::Value>::new("t").with_codec(Codec::Postcard);
        assert_eq!(table.row(&1, &"text".into()).unwrap_err().kind(), ErrorKind::InvalidInput);
    }
}
