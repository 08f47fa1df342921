//! Shows the key of a row in a message, as a program would write it.

use super::key::TableKey;
use crate::error::escape_key;

const SHOWN_CHARACTERS_MAX: usize = 100;

/// For example `("ada", 42) in the table "orders"`. A key that does not have the type is shown as bytes.
pub(super) fn describe_row(key_type: &str, stored_key: &[u8]) -> String {
    let mut halves = stored_key.splitn(2, |byte| *byte == 0);
    let (Some(table), Some(key)) = (halves.next(), halves.next()) else { return escape_key(stored_key) };
    let mut text = key_text(key_type, key).unwrap_or_else(|| escape_key(key));
    if let Some((end, _)) = text.char_indices().nth(SHOWN_CHARACTERS_MAX) {
        text.replace_range(end.., "…");
    }
    format!("{text} in the table {:?}", String::from_utf8_lossy(table))
}

/// Formats an encoded key. `key_type` has the names of its parts with commas between them, such as `str,u32,[16]`.
fn key_text(key_type: &str, mut key: &[u8]) -> Option<String> {
    let last = key_type.matches(',').count();
    let parts = key_type.split(',').enumerate().map(|(at, name)| part_text(name, &mut key, at == last));
    let text = parts.collect::<Option<Vec<_>>>()?.join(", ");
    if !key.is_empty() {
        return None;
    }
    Some(if last == 0 { text } else { format!("({text})") })
}

fn part_text(name: &str, key: &mut &[u8], is_last: bool) -> Option<String> {
    macro_rules! by_debug {
        ($($type:ty)+) => {$(
            if name == <$type>::KEY_TYPE.name() {
                return <$type>::read(key, is_last).map(|part| format!("{part:?}"));
            }
        )+};
    }
    by_debug!(u8 u16 u32 u64 u128 i8 i16 i32 i64 i128 f32 f64 bool char String);
    #[cfg(feature = "uuid")]
    by_debug!(uuid::Uuid);
    if name == "bytes" {
        return Some(format!("b{}", escape_key(&Vec::read(key, is_last)?)));
    }
    let length: usize = name.strip_circumfix('[', ']')?.parse().ok()?;
    Some(format!("{:?}", key.split_off(..length)?))
}
