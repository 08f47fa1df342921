//! `TableKey`: encodes the keys of tables as bytes that sort like the keys.
//!
//! The store compares keys as bytes, so each type needs an encoding that keeps its order:
//!
//! | type | encoding |
//! | --- | --- |
//! | unsigned integers, `char` | big-endian |
//! | signed integers | big-endian, with the sign bit inverted |
//! | floats | as the signed integer that sorts like `total_cmp`; a table then makes 0.0 of -0.0 (`float_keys.rs`) |
//! | `bool`, byte arrays, `Uuid` | their bytes |
//! | text and bytes at the end of a key | their bytes |
//! | text and bytes before another part | their bytes with `00 ff` for each NUL, then `00 01` |
//! | tuples | their parts, one after another |
//!
//! For example, `("ab", 7_u16)` becomes `61 62 00 01 00 07`. The argument `is_last` tells a type whether it
//! is the last part of the key. Macros implement the trait for each family of types.
//!
//! Invariant: the encoding is part of the format (`docs/format.md`), so the encoding of a type never changes.

#[cfg(feature = "uuid")]
use uuid::Uuid;

use super::key_type::KeyType;

/// For `TableKey::write` and `read`: no further part follows, so the encoding need not mark its end.
pub const LAST_PART: bool = true;
/// For `TableKey::write`: further parts follow, so the encoding must mark its end.
pub const INNER_PART: bool = false;

/// A type that can be the key of a table: numbers, `bool`, `char`, text, bytes, byte arrays, and tuples of
/// two to four of these. The feature `uuid` adds `Uuid`. In a table, -0.0 is the key 0.0, and a put refuses NaN.
///
/// [`table_key!`](crate::table_key) implements it for a type such as `struct OrderId(u64)`. In an
/// implementation of your own, the encoded keys must sort like the keys.
pub trait TableKey {
    /// The type that callers pass as a key, such as `&str` for a text key.
    type Given<'k>;
    /// The type of a key prefix: the first part of a tuple, the beginning of a text, and the whole key for
    /// any other type.
    type Head<'k>;
    /// The type of the keys in rows that are read.
    type Read;

    /// The name of the encoding. `pentad-any` records it with a table, and refuses to use that table with
    /// another key type. The default stands for an unknown encoding, and matches every type.
    const KEY_TYPE: KeyType = KeyType::UNKNOWN;

    /// Appends the encoded key to `out`. If more may follow (`is_last` is false), the encoding must mark its
    /// end.
    fn write(key: &Self::Given<'_>, is_last: bool, out: &mut Vec<u8>);

    /// Appends the bytes with which all encoded keys with this prefix begin.
    fn write_head(prefix: &Self::Head<'_>, out: &mut Vec<u8>);

    /// Takes an encoded key from the beginning of `bytes`; `None` if there is no valid one.
    fn read(bytes: &mut &[u8], is_last: bool) -> Option<Self::Read>;
}

/// Makes a tuple struct with one field a [`TableKey`], with the bytes and the order of that field.
///
/// Calls take the struct by value, or by reference if the field is a `String` or a `Vec<u8>`.
///
/// ```
/// # use pentad_core::{table_key, tables::TableDefinition};
/// struct UserId(u64);
/// table_key!(UserId(u64));
/// struct Email(String);
/// table_key!(Email(String));
///
/// const CONFIRMED: TableDefinition<(UserId, Email), bool> = TableDefinition::new("confirmed");
///
/// let key = CONFIRMED.key(&(UserId(7), &Email("ada@example.org".into())));
/// let (user, email) = CONFIRMED.read_key(&key)?;
/// assert_eq!((user.0, &email.0[..]), (7, "ada@example.org"));
/// # Ok::<(), pentad_core::error::Error>(())
/// ```
#[macro_export]
macro_rules! table_key {
    ($name:ident(String)) => {
        $crate::table_key!(@implement $name, String, 'k, &'k Self, |key| &key.0.as_str());
    };
    ($name:ident(Vec<u8>)) => {
        $crate::table_key!(@implement $name, Vec<u8>, 'k, &'k Self, |key| &key.0.as_slice());
    };
    ($name:ident($field:ty)) => {
        $crate::table_key!(@implement $name, $field, 'k, Self, |key| &key.0);
    };
    // The three rules above end here. `$given` is the type that callers pass, with the lifetime `$life`.
    // `$inner` turns such a key into the argument for the field's own `write`.
    (@implement $name:ident, $field:ty, $life:lifetime, $given:ty, |$key:ident| $inner:expr) => {
        impl $crate::tables::TableKey for $name {
            type Given<$life> = $given;
            type Head<$life> = $given;
            type Read = Self;

            const KEY_TYPE: $crate::tables::KeyType = <$field as $crate::tables::TableKey>::KEY_TYPE;

            fn write($key: &Self::Given<'_>, is_last: bool, out: &mut ::std::vec::Vec<u8>) {
                <$field as $crate::tables::TableKey>::write($inner, is_last, out);
            }

            fn write_head($key: &Self::Head<'_>, out: &mut ::std::vec::Vec<u8>) {
                <$field as $crate::tables::TableKey>::write($inner, $crate::tables::LAST_PART, out);
            }

            fn read(bytes: &mut &[u8], is_last: bool) -> ::std::option::Option<Self> {
                <$field as $crate::tables::TableKey>::read(bytes, is_last).map(Self)
            }
        }
    };
}

/// Stands for a NUL within text or bytes that another part follows.
const ESCAPED_NUL: [u8; 2] = [0, 0xff];
/// Ends text or bytes that another part follows. It sorts before `ESCAPED_NUL` and before every other byte,
/// so `"a"` comes before `"a\0"` and `"ab"`, whatever the next part is.
pub(super) const END: [u8; 2] = [0, 1];

/// Longer text or bytes are cut here. The key is then still far too long for a store, and sorts as before
/// among the stored keys. Up to this length, a refusal can name the exact length of the key.
pub(super) const PART_BYTES_MAX: usize = 1 << 20;

/// Appends text or bytes. The last part of a key needs neither escapes nor an end.
fn write_bytes(bytes: &[u8], is_last: bool, out: &mut Vec<u8>) {
    let bytes = &bytes[..bytes.len().min(PART_BYTES_MAX)];
    if is_last {
        return out.extend_from_slice(bytes);
    }
    for byte in bytes {
        match byte {
            0 => out.extend_from_slice(&ESCAPED_NUL),
            byte => out.push(*byte),
        }
    }
    out.extend_from_slice(&END);
}

/// Takes the output of `write_bytes` from the beginning of `bytes`; `None` if it is malformed.
fn read_bytes(bytes: &mut &[u8], is_last: bool) -> Option<Vec<u8>> {
    if is_last {
        return Some(std::mem::take(bytes).to_vec());
    }
    let mut decoded = Vec::new();
    loop {
        let [byte] = read_array::<1>(bytes)?;
        if byte != 0 {
            decoded.push(byte);
            continue;
        }
        let [after_nul] = read_array::<1>(bytes)?;
        match [0, after_nul] {
            END => return Some(decoded),
            ESCAPED_NUL => decoded.push(0),
            _ => return None,
        }
    }
}

/// Takes `N` bytes from the beginning of `bytes`; `None` if there are fewer.
fn read_array<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    let (array, remaining) = bytes.split_first_chunk()?;
    *bytes = remaining;
    Some(*array)
}

/// Implements `TableKey` for types with a fixed encoded length, which callers pass by value.
///
/// Each line has the form `type: |key| the key as a byte array, |bytes| that array as an optional key;`.
macro_rules! fixed {
    ($($type:ty: |$key:ident| $write:expr, |$bytes:ident| $read:expr;)+) => {$(
        impl TableKey for $type {
            type Given<'k> = Self;
            type Head<'k> = Self;
            type Read = Self;

            const KEY_TYPE: KeyType = KeyType::named(stringify!($type));

            fn write($key: &Self, _is_last: bool, out: &mut Vec<u8>) {
                out.extend_from_slice(&$write);
            }

            fn write_head(prefix: &Self, out: &mut Vec<u8>) {
                Self::write(prefix, LAST_PART, out);
            }

            fn read(bytes: &mut &[u8], _is_last: bool) -> Option<Self> {
                let $bytes = read_array(bytes)?;
                $read
            }
        }
    )+};
}

/// Implements `TableKey` for pairs of an unsigned and a signed integer type. Both are big-endian.
/// `^ Self::MIN` inverts the sign bit of a signed number, so that negative numbers come first.
macro_rules! numbers {
    ($($unsigned:ty, $signed:ty;)+) => {
        fixed! {$(
            $unsigned: |key| key.to_be_bytes(), |bytes| Some(Self::from_be_bytes(bytes));
            $signed: |key| (key ^ Self::MIN).to_be_bytes(), |bytes| Some(Self::from_be_bytes(bytes) ^ Self::MIN);
        )+}
    };
}

numbers! {
    u8, i8;
    u16, i16;
    u32, i32;
    u64, i64;
    u128, i128;
}

/// Converts the bits of a float to a signed integer that sorts like `total_cmp`. A second use converts it
/// back.
///
/// The bits of a negative float grow with its magnitude, which is the wrong direction. So the macro inverts
/// all bits of a negative float except its sign, and leaves a positive float as it is.
macro_rules! float_order {
    ($bits:expr, $signed:ty) => {{
        let bits: $signed = $bits;
        let ones_if_negative = bits >> (<$signed>::BITS - 1);
        bits ^ (ones_if_negative & <$signed>::MAX)
    }};
}

// A float becomes a signed integer through `float_order!`, and then has its sign bit inverted like one.
fixed! {
    f32: |key| (float_order!(key.to_bits().cast_signed(), i32) ^ i32::MIN).to_be_bytes(),
        |bytes| Some(Self::from_bits(float_order!(i32::from_be_bytes(bytes) ^ i32::MIN, i32).cast_unsigned()));
    f64: |key| (float_order!(key.to_bits().cast_signed(), i64) ^ i64::MIN).to_be_bytes(),
        |bytes| Some(Self::from_bits(float_order!(i64::from_be_bytes(bytes) ^ i64::MIN, i64).cast_unsigned()));
    bool: |key| [u8::from(*key)], |bytes| match bytes { [0] => Some(false), [1] => Some(true), [_] => None };
    char: |key| u32::from(*key).to_be_bytes(), |bytes| Self::from_u32(u32::from_be_bytes(bytes));
}

#[cfg(feature = "uuid")]
fixed! {
    Uuid: |key| key.into_bytes(), |bytes| Some(Self::from_bytes(bytes));
}

impl<const N: usize> TableKey for [u8; N] {
    type Given<'k> = Self;
    type Head<'k> = Self;
    type Read = Self;

    const KEY_TYPE: KeyType = KeyType::array(N);

    fn write(key: &Self, _is_last: bool, out: &mut Vec<u8>) {
        out.extend_from_slice(key);
    }

    fn write_head(prefix: &Self, out: &mut Vec<u8>) {
        out.extend_from_slice(prefix);
    }

    fn read(bytes: &mut &[u8], _is_last: bool) -> Option<Self> {
        read_array(bytes)
    }
}

/// Implements `TableKey` for text and bytes: callers pass references, and rows return owned values.
///
/// Each line has the key type, the type that callers borrow, the type that rows return, and the name of the
/// encoding. Then follow `|key| the key as bytes` and `|bytes| that vector as an optional key`.
macro_rules! by_reference {
    ($($type:ty, $given:ty, $read:ty, $name:literal: |$key:ident| $write:expr, |$bytes:ident| $own:expr;)+) => {$(
        impl TableKey for $type {
            type Given<'k> = &'k $given;
            type Head<'k> = &'k $given;
            type Read = $read;

            const KEY_TYPE: KeyType = KeyType::named($name);

            fn write($key: &&$given, is_last: bool, out: &mut Vec<u8>) {
                write_bytes($write, is_last, out);
            }

            fn write_head($key: &&$given, out: &mut Vec<u8>) {
                // The prefix is written without an end, so the prefix "a" also finds the key "ab".
                write_bytes($write, LAST_PART, out);
            }

            fn read(bytes: &mut &[u8], is_last: bool) -> Option<$read> {
                let $bytes = read_bytes(bytes, is_last)?;
                $own
            }
        }
    )+};
}

by_reference! {
    &str, str, String, "str": |key| key.as_bytes(), |bytes| String::from_utf8(bytes).ok();
    String, str, String, "str": |key| key.as_bytes(), |bytes| Self::from_utf8(bytes).ok();
    &[u8], [u8], Vec<u8>, "bytes": |key| key, |bytes| Some(bytes);
    Vec<u8>, [u8], Vec<u8>, "bytes": |key| key, |bytes| Some(bytes);
}

/// Implements `TableKey` for tuples. `A B => C` stands for `(A, B, C)`. Every part before the arrow has a
/// successor, so it is written as an inner part. The last part inherits `is_last` from the tuple, because
/// the tuple may be a part of another tuple.
macro_rules! tuples {
    ($($first:ident $($middle:ident)* => $last:ident;)+) => {$(
        impl<$first: TableKey, $($middle: TableKey,)* $last: TableKey> TableKey for ($first, $($middle,)* $last) {
            type Given<'k> = ($first::Given<'k>, $($middle::Given<'k>,)* $last::Given<'k>);
            type Head<'k> = $first::Given<'k>;
            type Read = ($first::Read, $($middle::Read,)* $last::Read);

            const KEY_TYPE: KeyType = $first::KEY_TYPE$(.then($middle::KEY_TYPE))*.then($last::KEY_TYPE);

            #[expect(non_snake_case, reason = "each part is called like its type")]
            fn write(($first, $($middle,)* $last): &Self::Given<'_>, is_last: bool, out: &mut Vec<u8>) {
                $first::write($first, INNER_PART, out);
                $($middle::write($middle, INNER_PART, out);)*
                $last::write($last, is_last, out);
            }

            fn write_head(prefix: &Self::Head<'_>, out: &mut Vec<u8>) {
                // The prefix is written with its end, so the prefix "a" finds `("a", 1)` but not `("ab", 1)`.
                $first::write(prefix, INNER_PART, out);
            }

            fn read(bytes: &mut &[u8], is_last: bool) -> Option<Self::Read> {
                Some((
                    $first::read(bytes, INNER_PART)?,
                    $($middle::read(bytes, INNER_PART)?,)*
                    $last::read(bytes, is_last)?,
                ))
            }
        }
    )+};
}

tuples! {
    A => B;
    A B => C;
    A B C => D;
}

#[cfg(test)]
mod tests {
    use std::fmt::Debug;

    use super::{LAST_PART, TableKey};

    fn bytes_of<K: TableKey>(key: &K::Given<'_>) -> Vec<u8> {
        let mut bytes = Vec::new();
        K::write(key, LAST_PART, &mut bytes);
        bytes
    }

    /// Checks that `keys`, given in their natural order, have encodings that sort alike and decode to the
    /// same keys.
    fn check<K: TableKey>(keys: &[K::Given<'_>])
    where
        K::Read: Debug,
        for<'k> K::Given<'k>: Debug,
    {
        let encodings: Vec<Vec<u8>> = keys.iter().map(bytes_of::<K>).collect();
        assert!(encodings.is_sorted_by(|one, next| one < next), "{keys:?} are written as {encodings:?}");
        for (key, encoding) in keys.iter().zip(&encodings) {
            let mut unread = &encoding[..];
            let decoded = K::read(&mut unread, LAST_PART).expect("it was just written");
            // The given and the decoded key may have different types, so their debug texts are compared.
            assert_eq!((format!("{decoded:?}"), unread), (format!("{key:?}"), &b""[..]));
        }
    }

    #[test]
    fn keys_sort_as_their_bytes_do_and_come_back() {
        check::<u64>(&[0, 1, 255, 256, u64::MAX]);
        check::<i32>(&[i32::MIN, -256, -1, 0, 1, i32::MAX]);
        check::<i128>(&[i128::MIN, -1, 0, 1]);
        check::<f64>(&[f64::NEG_INFINITY, -1.5, -f64::MIN_POSITIVE, -0.0, 0.0, 1e-9, 2.0, f64::INFINITY]);
        check::<f32>(&[-2.0, -1.0, 0.0, 0.5]);
        check::<bool>(&[false, true]);
        check::<char>(&['a', 'ß', '茶']);
        check::<&str>(&["", "\0", "a", "a\0", "ab", "b"]);
        check::<[u8; 2]>(&[[0, 9], [1, 0]]);
        check::<(&str, &str)>(&[
            ("", ""),
            ("", "a"),
            ("a", "z"),
            ("a\0", ""),
            ("a\0", "b"),
            ("a\u{1}", ""),
            ("ab", ""),
        ]);
        check::<(&[u8], i8, &[u8])>(&[
            (b"a", -1, b"\0\0"),
            (b"a", 0, b""),
            (b"a\0", -5, b""),
            (b"a\xff", 0, b""),
        ]);
        check::<((u8, &str), u8)>(&[((1, "a"), 9), ((1, "b"), 0), ((2, ""), 0)]);
        check::<(bool, char, u16, String)>(&[(false, 'b', 2, "c"), (true, 'a', 1, "b")]);
    }

    /// Existing stores depend on these bytes.
    #[test]
    fn the_bytes_of_keys_do_not_change() {
        // The first text has an escaped NUL and an end, -2 is `7f fe`, 258 is `00 00 01 02`, and the last
        // text stays as it is.
        assert_eq!(
            bytes_of::<(&str, i16, u32, &str)>(&("a\0b", -2, 258, "c\0")),
            b"a\0\xffb\0\x01\x7f\xfe\0\0\x01\x02c\0"
        );
        // 1.0 is `3f f0 …` with the sign bit inverted. -1.0 is `bf 80 00 00` with all bits inverted.
        assert_eq!(bytes_of::<f64>(&1.0), [0xbf, 0xf0, 0, 0, 0, 0, 0, 0]);
        assert_eq!(bytes_of::<f32>(&-1.0), [0x40, 0x7f, 0xff, 0xff]);
        assert_eq!(bytes_of::<(bool, char)>(&(true, 'a')), [1, 0, 0, 0, 0x61]);
    }

    #[test]
    fn bytes_that_are_no_key_are_none() {
        assert_eq!(
            <(&str, u8)>::read(&mut &b"a\0\x02"[..], LAST_PART),
            None,
            "the byte after a NUL is neither an escape nor an end"
        );
        assert_eq!(<(&str, u8)>::read(&mut &b"a"[..], LAST_PART), None, "the text has no end");
        assert_eq!(u32::read(&mut &b"abc"[..], LAST_PART), None);
        assert_eq!(bool::read(&mut &b"\x02"[..], LAST_PART), None);
        assert_eq!(<&str>::read(&mut &b"\xff"[..], LAST_PART), None);
    }
}
