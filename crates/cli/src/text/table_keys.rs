//! Converts the keys of a typed table to text and back: `ada,42` for the key type `str,u64`.
//!
//! A key type is a list of parts with commas between them. A part is `str`, `bytes`, `char`, `bool`, `Uuid`, a number
//! type such as `u64` or `f32`, or `[N]` for an array of N bytes. The text of a key has one value for each part, also
//! with commas between them. A comma within any part but the last is written `\x2c`.
//!
//! Invariant: the text of a key parses to the same bytes. Only NaN loses its sign and payload.

use std::fmt::{Debug, Write as _};
use std::str::FromStr;

use pentad_any::TableKey;
use uuid::Uuid;

use super::escape::{escape, unescape};

/// One part of a key.
#[derive(Clone, Copy, Debug)]
enum Part {
    /// A number, a `bool` or a UUID.
    Plain {
        parse: fn(&str, &mut Vec<u8>) -> Option<()>,
        show: fn(&mut &[u8]) -> Option<String>,
    },
    Char,
    /// Text or bytes, with escapes.
    Text,
    /// So many bytes, in hexadecimal.
    Array(usize),
}

impl Part {
    fn plain<K: for<'k> TableKey<Given<'k> = K, Read = K> + FromStr + Debug>() -> Self {
        Self::Plain {
            parse: |text, out| text.parse().ok().map(|key| K::write(&key, true, out)),
            show: |bytes| K::read(bytes, true).map(|key| format!("{key:?}")),
        }
    }

    fn named(name: &str) -> Option<Self> {
        macro_rules! plain {
            ($($type:ty)+) => { [$((stringify!($type), Self::plain::<$type>())),+] };
        }
        let plain = plain!(u8 u16 u32 u64 u128 i8 i16 i32 i64 i128 f32 f64 bool Uuid);
        match name {
            "str" | "bytes" => Some(Self::Text),
            "char" => Some(Self::Char),
            _ if let Some(length) = name.strip_prefix('[') => {
                length.strip_suffix(']')?.parse().ok().map(Self::Array)
            }
            _ => plain.into_iter().find_map(|(known, part)| (known == name).then_some(part)),
        }
    }

    fn parse(self, text: &[u8], is_last: bool, out: &mut Vec<u8>) -> Option<()> {
        match self {
            Self::Plain { parse, .. } => parse(str::from_utf8(text).ok()?, out)?,
            Self::Char => char::write(&str::from_utf8(text).ok()?.parse().ok()?, is_last, out),
            Self::Text => <&[u8] as TableKey>::write(&text, is_last, out),
            Self::Array(length) if length.checked_mul(2) != Some(text.len()) => return None,
            Self::Array(_) => {
                for digits in text.chunks(2) {
                    out.extend(unescape(&[b"\\x", digits].concat()).ok()?);
                }
            }
        }
        Some(())
    }

    fn show(self, bytes: &mut &[u8], is_last: bool) -> Option<String> {
        let text = match self {
            Self::Plain { show, .. } => show(bytes)?,
            Self::Char => escape(char::read(bytes, is_last)?.to_string().as_bytes()),
            Self::Text => escape(&<&[u8] as TableKey>::read(bytes, is_last)?),
            Self::Array(length) => {
                let mut text = String::new();
                for byte in bytes.split_off(..length)? {
                    write!(text, "{byte:02x}").ok()?;
                }
                text
            }
        };
        Some(if is_last { text } else { text.replace(',', "\\x2c") })
    }
}

/// The parts of a key type, with their names.
#[derive(Debug)]
pub(crate) struct KeyFormat {
    parts: Vec<(String, Part)>,
}

impl KeyFormat {
    /// Parses a key type. An unknown part has an unknown length, so it takes the rest of the key as bytes.
    pub(crate) fn new(key_type: &str) -> Self {
        let mut parts = Vec::new();
        for name in key_type.split(',') {
            let part = Part::named(name);
            parts.push((name.to_owned(), part.unwrap_or(Part::Text)));
            if part.is_none() {
                break;
            }
        }
        Self { parts }
    }

    /// The bytes of a key, or of its first parts unless it `is_whole`.
    pub(crate) fn parse(&self, text: &[u8], is_whole: bool) -> Result<Vec<u8>, String> {
        let texts = Vec::from_iter(text.splitn(self.parts.len(), |byte| *byte == b','));
        if is_whole && let Some((name, _)) = self.parts.get(texts.len()) {
            return Err(format!("part {} ({name}) is missing; commas separate the parts", texts.len() + 1));
        }
        let mut bytes = Vec::new();
        for (number, (text, (name, part))) in (1..).zip(texts.into_iter().zip(&self.parts)) {
            let is_last = number == self.parts.len();
            part.parse(&unescape(text)?, is_last, &mut bytes).ok_or_else(|| match part {
                Part::Array(length) => format!("part {number} must be {length} bytes in hexadecimal"),
                _ => format!("part {number} must have the type {name}; a comma within a part is \\x2c"),
            })?;
        }
        Ok(bytes)
    }

    /// The bytes of a key to store. A program could not read a `str` that is not UTF-8.
    pub(crate) fn parse_new(&self, text: &[u8]) -> Result<Vec<u8>, String> {
        for (part, (name, _)) in text.splitn(self.parts.len(), |byte| *byte == b',').zip(&self.parts) {
            if name == "str" && String::from_utf8(unescape(part)?).is_err() {
                return Err("a part of the type str must be UTF-8".to_owned());
            }
        }
        self.parse(text, true)
    }

    /// The name of a part whose type the command does not know.
    pub(crate) fn unknown_part(&self) -> Option<&str> {
        self.parts.iter().map(|(name, _)| &**name).find(|name| Part::named(name).is_none())
    }

    /// The printable text of a key. `None` if the key has another type.
    pub(crate) fn show(&self, mut key: &[u8]) -> Option<String> {
        let parts =
            (1..).zip(&self.parts).map(|(number, (_, part))| part.show(&mut key, number == self.parts.len()));
        let text = parts.collect::<Option<Vec<_>>>()?.join(",");
        key.is_empty().then_some(text)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    type Wide = ((String, i64, char), (f64, [u8; 3], Uuid), bool, Vec<u8>);

    proptest! {
        #[test]
        fn the_text_of_a_key_parses_to_its_bytes(
            text in "[a,\\\\\0é\t]{0,5}",
            character in prop::sample::select(&[',', '\\', '\n', '茶'][..]),
            (number, float, array, id, flag, rest) in any::<(i64, f64, [u8; 3], u128, bool, Vec<u8>)>(),
        ) {
            let key = ((&*text, number, character), (float, array, Uuid::from_u128(id)), flag, &*rest);
            let mut bytes = Vec::new();
            Wide::write(&key, true, &mut bytes);
            let format = KeyFormat::new(Wide::KEY_TYPE.name());
            let shown = format.show(&bytes).unwrap();
            prop_assert!(!shown.contains(char::is_control));
            prop_assert_eq!(format.parse(shown.as_bytes(), true), Ok(bytes));
        }
    }

    #[test]
    fn an_unknown_part_takes_the_rest_of_the_key() {
        assert_eq!(KeyFormat::new("u8,?,u8").show(b"\x07a,\x01").unwrap(), "7,a,\\x01");
    }
}
