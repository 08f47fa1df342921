//! `FloatKeys`: makes -0.0 and 0.0 one key, and finds NaN, which a put refuses.
//!
//! `TableKey::write` encodes a float by its bits, so the two zeros differ in that *literal* form of a stored key. The
//! *unified* form has 0.0 for each -0.0, and every put uses it. Versions before 0.2.0 stored the literal form. So a call
//! whose key has a -0.0 also reaches such an *old row*, and a call with any other key costs no further read or write.
//!
//! The floats are found by the name of the key type, which is all that the command has.

use std::ops::{Bound, Range};

use super::key::{END, LAST_PART, TableKey};
use crate::keys::prefix_bounds;

type Bounds = (Bound<Vec<u8>>, Bound<Vec<u8>>);

/// The floats in the stored keys of a table. Each key is given with the name of its table, in its literal form.
#[derive(Clone, Copy, Debug)]
pub struct FloatKeys<'t> {
    /// The name of the key type; empty if it has no float.
    key_type: &'t str,
}

/// A float in a stored key.
struct Float {
    bytes: Range<usize>,
    number: f64,
    is_last_part: bool,
}

impl Float {
    fn is_negative_zero(&self) -> bool {
        self.number == 0.0 && self.number.is_sign_negative()
    }
}

impl<'t> FloatKeys<'t> {
    /// The reason why a put refuses NaN.
    pub const NAN_REFUSAL: &'static str =
        "NaN equals no key and has no place in their order; use a number or infinity";

    /// For the keys of the type with this name.
    #[inline]
    pub const fn of(key_type: &'t str) -> Self {
        let mut unread = key_type.as_bytes();
        while let [first, rest @ ..] = unread {
            // Only `f32` and `f64` have this letter.
            if *first == b'f' {
                return Self { key_type };
            }
            unread = rest;
        }
        Self { key_type: "" }
    }

    /// Whether the key type has no float.
    #[inline]
    pub fn is_empty(self) -> bool {
        self.key_type.is_empty()
    }

    /// Whether a part of `key` is NaN.
    #[inline]
    pub fn has_nan(self, key: &[u8]) -> bool {
        !self.is_empty() && self.floats(key).any(|float| float.number.is_nan())
    }

    /// The key under which an old row may be stored; `None` if that is also the unified key. Only a type with a float
    /// calls `literal`.
    #[inline]
    pub fn old_key(self, literal: impl FnOnce() -> Vec<u8>) -> Option<Vec<u8>> {
        let key = (!self.is_empty()).then(literal)?;
        let has_negative_zero = self.floats(&key).any(|float| float.is_negative_zero());
        has_negative_zero.then_some(key)
    }

    /// The unified form of a key or a prefix.
    #[inline]
    pub fn unified(self, key: Vec<u8>) -> Vec<u8> {
        if self.is_empty() { key } else { self.unified_except(key, |_| false) }
    }

    /// The least stored key that stands for `key`. No key lies between the two zeros in the last part, so a -0.0 there
    /// stays, and covers its old row.
    pub fn lower_bound(self, key: Vec<u8>) -> Vec<u8> {
        if self.is_empty() { key } else { self.unified_except(key, |float| float.is_last_part) }
    }

    /// The unified form of a range.
    pub fn range(self, (start, end): Bounds) -> Bounds {
        let start = match start {
            Bound::Included(key) => Bound::Included(self.lower_bound(key)),
            start => start.map(|key| self.unified(key)),
        };
        let end = match end {
            Bound::Excluded(key) => Bound::Excluded(self.lower_bound(key)),
            end => end.map(|key| self.unified(key)),
        };
        (start, end)
    }

    /// The range of the keys with a prefix. If that ends with -0.0, the range includes the old rows.
    pub fn prefix(self, prefix: Vec<u8>) -> Bounds {
        if self.is_empty() {
            return prefix_bounds(&prefix);
        }
        let length = prefix.len();
        let (_, end) = prefix_bounds(&self.unified(prefix.clone()));
        (Bound::Included(self.unified_except(prefix, |float| float.bytes.end == length)), end)
    }

    fn unified_except(self, mut key: Vec<u8>, is_kept: impl Fn(&Float) -> bool) -> Vec<u8> {
        let zeros =
            Vec::from_iter(self.floats(&key).filter(|float| float.is_negative_zero() && !is_kept(float)));
        for zero in zeros {
            // The encodings are `7f ff …` for -0.0, and `80 00 …` for 0.0.
            key[zero.bytes].iter_mut().for_each(|byte| *byte = !*byte);
        }
        key
    }

    /// The floats of a key or a prefix. The search ends at a part of an unknown type, because its length is unknown.
    fn floats(self, key: &[u8]) -> impl Iterator<Item = Float> {
        let mut end = key.iter().position(|byte| *byte == 0).map_or(key.len(), |nul| nul + 1);
        let mut names = self.key_type.split(',').peekable();
        std::iter::from_fn(move || {
            loop {
                let name = names.next()?;
                let start = end;
                end += part_length(name, &key[start..])?;
                let mut part = key.get(start..end)?;
                let number = match name {
                    "f32" => f32::read(&mut part, LAST_PART)?.into(),
                    "f64" => f64::read(&mut part, LAST_PART)?,
                    _ => continue,
                };
                return Some(Float { bytes: start..end, number, is_last_part: names.peek().is_none() });
            }
        })
    }
}

/// The length of the inner part of the type `name` with which `bytes` begin.
fn part_length(name: &str, bytes: &[u8]) -> Option<usize> {
    match name {
        "u8" | "i8" | "bool" => Some(1),
        "u16" | "i16" => Some(2),
        "u32" | "i32" | "f32" | "char" => Some(4),
        "u64" | "i64" | "f64" => Some(8),
        "u128" | "i128" | "Uuid" => Some(16),
        "str" | "bytes" => Some(bytes.windows(END.len()).position(|pair| pair == END)? + END.len()),
        _ => name.strip_circumfix('[', ']')?.parse().ok(),
    }
}

#[cfg(test)]
mod tests {
    use crate::tables::TableDefinition;

    #[test]
    fn f47_floats_are_found_behind_every_kind_of_part() {
        type Numbers = ((u8, u16, u32, u64), (i8, i16, i32, i64), u128, i128);
        let table =
            TableDefinition::<(Numbers, (&str, f32, &[u8]), (bool, char, [u8; 4]), f64), ()>::new("t");
        // -1 and the array have the bytes of -0.0, and must stay.
        let numbers = ((1, 2, 3, 4), (-1, -1, -1, -1), 5, -1);
        let key = |narrow, wide| {
            (numbers, ("a\0\x01", narrow, &b"\0"[..]), (true, 'f', [0x7f, 0xff, 0xff, 0xff]), wide)
        };

        let stored = table.key(&key(-0.0, -0.0));
        assert_eq!(stored, table.key(&key(0.0, 0.0)));
        assert_eq!(format!("{:?}", table.read_key(&stored).unwrap()), format!("{:?}", key(0.0, 0.0)));
        assert!(
            table.row(&key(f32::NAN, 1.0), &()).is_err() && table.row(&key(1.0, -f64::NAN), &()).is_err()
        );
        table.row(&key(f32::INFINITY, f64::NEG_INFINITY), &()).unwrap();
    }
}
