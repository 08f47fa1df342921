//! Compares the names of key types, such as `str,u64`.
//!
//! The store records such a name for each table. `agree` decides whether a program with another key type may
//! use the table. `fits` decides whether a stored key could have a given type, for a table without a definition.
//!
//! `docs/format.md` defines the names:
//!
//! ```text
//! key type = part { "," part }
//! part     = number | "bool" | "char" | "Uuid" | "[" length "]" | "str" | "bytes" | "?"
//! number   = ( "u" | "i" | "f" ) bits
//! ```
//!
//! A name expands to a sequence of [`Unit`]s: one for each byte of a part with a fixed length, and one for
//! any other part. Two types are then compared unit by unit. For example:
//!
//! | key type | units |
//! | --- | --- |
//! | `str,u16` | `Delimited`, `Number("u16", 0)`, `Number("u16", 1)` |
//! | `bytes,[2]` | `Delimited`, `Byte`, `Byte` |
//! | `str,u8,u8` | `Delimited`, `Number("u8", 0)`, `Number("u8", 0)` |
//!
//! The second type agrees with both others, because an array shows any number as it is stored. The first and
//! the third type do not agree, because each would read the bytes as other numbers than were written.

use pentad_core::tables::{INNER_PART, LAST_PART, TableKey};

/// The name of a type that does not state its encoding.
pub(super) const UNKNOWN: &str = "?";

/// The smallest piece of a key that a comparison of types looks at.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Unit<'t> {
    /// The byte at this position in a number of this type.
    Number(&'t str, u16),
    /// A byte of an array, which shows any number as it is stored.
    Byte,
    /// Text or bytes before the last part of a key. Their encoding ends with a delimiter.
    Delimited,
    /// Text at the end of a key.
    Text,
    /// Any bytes up to the end of the key.
    Rest,
}

/// Expands the name of a key type to its units.
fn units(key_type: &str) -> impl Iterator<Item = Unit<'_>> {
    let last_index = key_type.matches(',').count();
    key_type.split(',').enumerate().flat_map(move |(index, name)| {
        let part = Part::parse(name, index == last_index).unwrap_or(Part::ANY_BYTES);
        (0..part.unit_count).map(move |position| part.unit_at(position))
    })
}

/// The piece of a key type between two commas.
#[derive(Clone, Copy)]
struct Part<'t> {
    /// The later units repeat this unit, except that each byte of a number has its own position.
    first_unit: Unit<'t>,
    unit_count: u16,
}

impl<'t> Part<'t> {
    const ANY_BYTES: Self = Self { first_unit: Unit::Rest, unit_count: 1 };

    /// Returns `None` if the part can have any bytes: for `?`, for `bytes` at the end, and for an unknown
    /// name.
    fn parse(name: &'t str, is_last: bool) -> Option<Self> {
        let (first_unit, unit_count) = match name {
            "str" | "bytes" if !is_last => (Unit::Delimited, 1),
            "str" => (Unit::Text, 1),
            "bool" => (Unit::Number("u8", 0), 1),
            "char" => (Unit::Number("u32", 0), 4),
            "Uuid" => (Unit::Byte, 16),
            // An array of bytes, such as `[8]`.
            _ if let Some(after_bracket) = name.strip_prefix('[') => {
                let length = after_bracket.strip_suffix(']')?.parse().ok()?;
                (Unit::Byte, length)
            }
            // A number, such as `u64`.
            _ => {
                let bits: u16 = name.strip_prefix(['u', 'i', 'f'])?.parse().ok()?;
                (Unit::Number(name, 0), bits / 8)
            }
        };
        Some(Self { first_unit, unit_count })
    }

    fn unit_at(self, position: u16) -> Unit<'t> {
        match self.first_unit {
            Unit::Number(name, _) => Unit::Number(name, position),
            unit => unit,
        }
    }
}

/// Whether each type reads the keys of the other as they were written, or as their plain bytes.
pub(super) fn agree(one: &str, other: &str) -> bool {
    let mut one_units = units(one);
    let mut other_units = units(other);
    loop {
        match (one_units.next(), other_units.next()) {
            // Both types have ended, or one type takes any bytes from here on.
            (None, None) | (Some(Unit::Rest), _) | (_, Some(Unit::Rest)) => return true,
            // Text takes the rest of the key, so the other type may have only plain bytes or text from here
            // on.
            (Some(Unit::Text), Some(Unit::Byte)) | (Some(Unit::Byte), Some(Unit::Text)) => {
                return one_units.chain(other_units).all(|unit| matches!(unit, Unit::Byte | Unit::Text));
            }
            // An array may read a byte of any number.
            (Some(Unit::Byte), Some(Unit::Number(..))) | (Some(Unit::Number(..)), Some(Unit::Byte)) => {}
            (first, second) if first == second => {}
            _ => return false,
        }
    }
}

/// Whether `key` has the lengths and delimiters of `key_type`. The key must lack the prefix of its table.
pub(super) fn fits(key_type: &str, mut key: &[u8]) -> bool {
    for unit in units(key_type) {
        // Each arm takes its unit off the front of `key`.
        let is_present = match unit {
            Unit::Number(..) | Unit::Byte => key.split_off_first().is_some(),
            Unit::Delimited => Vec::<u8>::read(&mut key, INNER_PART).is_some(),
            Unit::Text => String::read(&mut key, LAST_PART).is_some_and(|text| !text.contains('\0')),
            Unit::Rest => return true,
        };
        if !is_present {
            return false;
        }
    }
    key.is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn types_agree_only_if_they_invent_no_key() {
        let agreeing = [
            ("u64", "[8]"),
            ("u64", "bytes"),
            ("str", "bytes"),
            ("str", "[3]"),
            ("Uuid", "u128"),
            ("str,u8", "bytes,u8"),
            ("u8,u8,str", "u8,bytes"),
            ("u8,?", "u8,i8"),
        ];
        for (one, other) in agreeing {
            assert!(agree(one, other), "{one}, {other}");
            assert!(agree(other, one), "{other}, {one}");
        }

        // Each pair would read the same bytes as other values, or expects other lengths.
        let differing = [
            ("u64", "i64"),
            ("u64", "f64"),
            ("u64", "u128"),
            ("u64", "u32,u32"),
            ("u64", "[9]"),
            ("u64", "str"),
            ("str", "str,u8"),
            ("u8", "u8,u8"),
            ("u8,?", "i8,?"),
        ];
        for (one, other) in differing {
            assert!(!agree(one, other), "{one}, {other}");
            assert!(!agree(other, one), "{other}, {one}");
        }
    }

    /// Versions before 0.2.0 know the mark of a migration only as a key type.
    #[test]
    fn the_mark_of_a_migration_agrees_with_no_usual_type() {
        for key_type in ["u8", "u8,str,u8", "u64", "str", "str,u64", "bytes,u8", "[32]", "Uuid", "Uuid,str"] {
            assert!(!agree(pentad_keyspace::tables::MIGRATING, key_type), "{key_type}");
        }
    }

    #[test]
    fn a_key_fits_by_its_length_and_its_delimiters() {
        // The key `("a", 7_u16)`: the text, a delimiter of two bytes, and the two bytes of the number.
        let key = b"a\0\x01\0\x07";
        assert!(fits("str,u16", key));
        assert!(fits("[5]", key));
        assert!(fits("?", key));

        assert!(!fits("str,u8", key), "one byte is left over");
        assert!(!fits("u64", key), "three bytes are missing");
        assert!(!fits("str", key), "the text would have a NUL");
    }
}
