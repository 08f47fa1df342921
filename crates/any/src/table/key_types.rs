//! Compares the names of key types, such as `str,u64`.

use pentad_engine::TableKey;

/// The name of a type that does not state its encoding.
pub(super) const UNKNOWN: &str = "?";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Unit<'t> {
    /// The byte at this position in a number of this type.
    Number(&'t str, u16),
    /// A byte of an array, which shows any number as it is stored.
    Byte,
    /// Text or bytes that mark their end.
    Delimited,
    /// Text at the end of a key.
    Text,
    /// Any bytes up to the end of the key.
    Rest,
}

fn units(key_type: &str) -> impl Iterator<Item = Unit<'_>> {
    let last = key_type.matches(',').count();
    key_type.split(',').enumerate().flat_map(move |(at, part)| {
        let (unit, count) = first_unit(part, at == last).unwrap_or((Unit::Rest, 1));
        (0..count).map(move |at| if let Unit::Number(name, _) = unit { Unit::Number(name, at) } else { unit })
    })
}

/// The first unit of a part, and the number of its units. `None` if the part can have any bytes.
fn first_unit(part: &str, is_last: bool) -> Option<(Unit<'_>, u16)> {
    Some(match part {
        "str" | "bytes" if !is_last => (Unit::Delimited, 1),
        "str" => (Unit::Text, 1),
        "bool" => (Unit::Number("u8", 0), 1),
        "char" => (Unit::Number("u32", 0), 4),
        "Uuid" => (Unit::Byte, 16),
        _ if let Some(length) = part.strip_prefix('[') => {
            (Unit::Byte, length.strip_suffix(']')?.parse().ok()?)
        }
        _ => (Unit::Number(part, 0), part.strip_prefix(['u', 'i', 'f'])?.parse::<u16>().ok()? / 8),
    })
}

/// Whether each type reads the keys of the other as they were written, or as their plain bytes.
pub(super) fn agree(one: &str, other: &str) -> bool {
    let mut one = units(one);
    let mut other = units(other);
    loop {
        match (one.next(), other.next()) {
            (None, None) | (Some(Unit::Rest), _) | (_, Some(Unit::Rest)) => return true,
            (Some(Unit::Text), Some(Unit::Byte)) | (Some(Unit::Byte), Some(Unit::Text)) => {
                return one.chain(other).all(|unit| matches!(unit, Unit::Byte | Unit::Text));
            }
            (Some(Unit::Byte), Some(Unit::Number(..))) | (Some(Unit::Number(..)), Some(Unit::Byte)) => {}
            (first, second) if first == second => {}
            _ => return false,
        }
    }
}

/// Whether `key` has the form of the type.
pub(super) fn fits(key_type: &str, mut key: &[u8]) -> bool {
    for unit in units(key_type) {
        let is_present = match unit {
            Unit::Number(..) | Unit::Byte => key.split_off_first().is_some(),
            Unit::Delimited => Vec::<u8>::read(&mut key, false).is_some(),
            Unit::Text => String::read(&mut key, true).is_some_and(|text| !text.contains('\0')),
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
        let agreeing =
            "u64=[8] u64=bytes str=bytes str=[3] Uuid=u128 str,u8=bytes,u8 u8,u8,str=u8,bytes u8,?=u8,i8";
        let differing = "u64=i64 u64=f64 u64=u128 u64=u32,u32 u64=[9] u64=str str=str,u8 u8=u8,u8 u8,?=i8,?";
        for (pairs, expected) in [(agreeing, true), (differing, false)] {
            for (one, other) in pairs.split(' ').map(|pair| pair.split_once('=').unwrap()) {
                assert_eq!([agree(one, other), agree(other, one)], [expected; 2], "{one}, {other}");
            }
        }
    }

    #[test]
    fn a_key_fits_by_its_length_and_its_delimiters() {
        let fitting = ["str,u16", "[5]", "?", "str,u8", "u64", "str"].map(|it| fits(it, b"a\0\x01\0\x07"));
        assert_eq!(fitting, [true, true, true, false, false, false]);
    }
}
