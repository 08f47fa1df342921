//! Converts the keys of a typed table to text and back, for `--table`: `ada,42` for the key type `str,u64`.
//!
//! Programs store such keys in the binary encoding of the trait [`TableKey`], and the store records the name
//! of the *key type*. The command has only that name. [`KeyFormat`] parses it, and then calls the encoding of
//! each part in turn.
//!
//! A key type is a list of *parts* with commas between them. A part is `str`, `bytes`, `char`, `bool`,
//! `Uuid`, a number type such as `u64` or `f32`, or `[N]` for an array of N bytes. The text of a key has one
//! value for each part, also with commas between them. A comma within any part but the last is written
//! `\x2c`.
//!
//! The encoding depends on `is_last`: text must mark its end, unless it is the last part of the key.
//!
//! Invariant: the text of a key parses to the same bytes. Only NaN loses its payload. The bytes keep the
//! sign of -0.0, which `FloatKeys` then removes.

use std::fmt::Debug;
use std::str::FromStr;

use pentad_any::TableKey;
use uuid::Uuid;

use super::escape::{escape, unescape};

/// The type of one part of a key.
#[derive(Clone, Copy, Debug)]
enum Part {
    /// A number, a `bool` or a UUID. It has a fixed length, so `is_last` makes no difference.
    Plain {
        /// Appends the encoding of a text; `None` if the text is not of this type.
        parse: fn(&str, &mut Vec<u8>) -> Option<()>,
        /// Takes one value from the front of the bytes, and returns its text.
        show: fn(&mut &[u8]) -> Option<String>,
    },
    Char,
    /// Text or bytes, with escapes.
    Text,
    /// An array with this number of bytes, in hexadecimal.
    Array(usize),
}

impl Part {
    /// The part for the type `K`. Its text is parsed with `FromStr` and written with `Debug`.
    fn plain<K: for<'k> TableKey<Given<'k> = K, Read = K> + FromStr + Debug>() -> Self {
        const IS_LAST: bool = true;
        Self::Plain {
            parse: |text, out| {
                let key: K = text.parse().ok()?;
                K::write(&key, IS_LAST, out);
                Some(())
            },
            show: |bytes| K::read(bytes, IS_LAST).map(|key| format!("{key:?}")),
        }
    }

    /// The part with this name in a key type; `None` for an unknown name.
    fn named(name: &str) -> Option<Self> {
        // An array with the name and the part of each type.
        macro_rules! plain_parts {
            ($($type:ty)+) => { [$((stringify!($type), Self::plain::<$type>())),+] };
        }
        let plain_parts = plain_parts!(u8 u16 u32 u64 u128 i8 i16 i32 i64 i128 f32 f64 bool Uuid);
        match name {
            "str" | "bytes" => Some(Self::Text),
            "char" => Some(Self::Char),
            _ if let Some(after_bracket) = name.strip_prefix('[') => {
                let digits = after_bracket.strip_suffix(']')?;
                digits.parse().ok().map(Self::Array)
            }
            _ => plain_parts.into_iter().find(|(type_name, _)| *type_name == name).map(|(_, part)| part),
        }
    }

    /// Appends the encoding of the unescaped `text` to `out`; `None` if the text is not of this type.
    fn parse(self, text: &[u8], is_last: bool, out: &mut Vec<u8>) -> Option<()> {
        match self {
            Self::Plain { parse, .. } => parse(str::from_utf8(text).ok()?, out)?,
            Self::Char => {
                let character: char = str::from_utf8(text).ok()?.parse().ok()?;
                char::write(&character, is_last, out);
            }
            Self::Text => <&[u8] as TableKey>::write(&text, is_last, out),
            Self::Array(length) => out.extend(hex::decode(text).ok().filter(|bytes| bytes.len() == length)?),
        }
        Some(())
    }

    /// Takes this part from the front of `bytes`, and returns its text; `None` if the bytes are no such part.
    fn show(self, bytes: &mut &[u8], is_last: bool) -> Option<String> {
        let text = match self {
            Self::Plain { show, .. } => {
                // Rust prints no sign for NaN, but parses one. Older versions have stored such keys.
                let is_negative = bytes.first().is_some_and(|byte| *byte < 0x80);
                let text = show(bytes)?;
                if is_negative && text == "NaN" { "-NaN".to_owned() } else { text }
            }
            Self::Char => escape(char::read(bytes, is_last)?.to_string().as_bytes()),
            Self::Text => escape(&<&[u8] as TableKey>::read(bytes, is_last)?),
            Self::Array(length) => hex::encode(bytes.split_off(..length)?),
        };
        Some(if is_last { text } else { text.replace(',', "\\x2c") })
    }
}

/// A parsed key type.
#[derive(Debug)]
pub(crate) struct KeyFormat {
    parts: Vec<NamedPart>,
}

/// A part, with its name in the key type.
#[derive(Debug)]
struct NamedPart {
    name: String,
    part: Part,
}

/// The parts that the text of a key must have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeyParts {
    All,
    /// The last parts may be missing, as in a prefix.
    First,
}

impl KeyFormat {
    /// Parses a key type. An unknown part has an unknown length, so it takes the rest of the key as bytes.
    pub(crate) fn new(key_type: &str) -> Self {
        let mut parts = Vec::new();
        for name in key_type.split(',') {
            let part = Part::named(name);
            parts.push(NamedPart { name: name.to_owned(), part: part.unwrap_or(Part::Text) });
            if part.is_none() {
                break;
            }
        }
        Self { parts }
    }

    /// The bytes for the text of a key.
    pub(crate) fn parse(&self, text: &[u8], required: KeyParts) -> Result<Vec<u8>, String> {
        let part_texts: Vec<&[u8]> = self.split(text).collect();
        if required == KeyParts::All
            && let Some(missing) = self.parts.get(part_texts.len())
        {
            let number = part_texts.len() + 1;
            return Err(format!("part {number} ({}) is missing; commas separate the parts", missing.name));
        }
        let mut bytes = Vec::new();
        for (index, part_text) in part_texts.into_iter().enumerate() {
            let NamedPart { name, part } = &self.parts[index];
            let number = index + 1;
            let is_last = number == self.parts.len();
            let parsed = part.parse(&unescape(part_text)?, is_last, &mut bytes);
            if parsed.is_none() {
                return Err(match part {
                    Part::Array(length) => format!("part {number} must be {length} bytes in hexadecimal"),
                    _ => format!("part {number} must have the type {name}; a comma within a part is \\x2c"),
                });
            }
        }
        Ok(bytes)
    }

    /// The bytes of a whole key that will be stored. Unlike `parse`, it refuses a `str` that is not UTF-8,
    /// because a program could not read that key.
    pub(crate) fn parse_new(&self, text: &[u8]) -> Result<Vec<u8>, String> {
        for (part_text, part) in self.split(text).zip(&self.parts) {
            if part.name == "str" && String::from_utf8(unescape(part_text)?).is_err() {
                return Err("a part of the type str must be UTF-8".to_owned());
            }
        }
        self.parse(text, KeyParts::All)
    }

    /// Splits the text of a key at its commas. The last part of the key type keeps any further commas.
    fn split<'t>(&self, text: &'t [u8]) -> impl Iterator<Item = &'t [u8]> {
        text.splitn(self.parts.len(), |byte| *byte == b',')
    }

    /// The name of a part whose type the command does not know.
    pub(crate) fn unknown_part(&self) -> Option<&str> {
        self.parts.iter().map(|part| part.name.as_str()).find(|name| Part::named(name).is_none())
    }

    /// The printable text of a key. `None` if the key has another type.
    pub(crate) fn show(&self, key: &[u8]) -> Option<String> {
        let mut unread = key;
        let mut part_texts = Vec::new();
        for (index, NamedPart { part, .. }) in self.parts.iter().enumerate() {
            let is_last = index + 1 == self.parts.len();
            part_texts.push(part.show(&mut unread, is_last)?);
        }
        unread.is_empty().then(|| part_texts.join(","))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// A key type with every kind of part. Nested tuples give one flat list of parts.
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
            prop_assert_eq!(format.parse(shown.as_bytes(), KeyParts::All), Ok(bytes));
        }
    }

    #[test]
    fn an_unknown_part_takes_the_rest_of_the_key() {
        assert_eq!(KeyFormat::new("u8,?,u8").show(b"\x07a,\x01").unwrap(), "7,a,\\x01");
    }
}
