//! `KeyType`: the name under which a store records the key type of a table.
//!
//! `pentad-any` compares these names to refuse a table that is opened with the wrong key type. A name lists
//! the parts of the key: `(String, i8, [u8; 16])` has the name `str,i8,[16]`. Names are built at compile
//! time, so they live in a fixed array, and the functions here use only what a `const fn` may call.
//!
//! Invariant: the names are part of the format (`docs/format.md`).

use std::fmt;

/// The room for a name. A tuple with a longer name counts as an unknown type.
const NAME_BYTES_MAX: usize = 120;

/// The encoding of a [`TableKey`](super::TableKey). Take it from the type whose bytes your key has:
/// `const KEY_TYPE: KeyType = u64::KEY_TYPE`.
#[derive(Clone, Copy)]
pub struct KeyType {
    /// The name in ASCII, in the first `length` bytes.
    name: [u8; NAME_BYTES_MAX],
    length: usize,
}

impl KeyType {
    /// The type of a key whose implementation does not name its encoding.
    pub(super) const UNKNOWN: Self = Self::named("?");

    pub(super) const fn named(name: &str) -> Self {
        Self { name: [0; NAME_BYTES_MAX], length: 0 }.append(name.as_bytes())
    }

    /// The type of `[u8; length]`, such as `[16]`.
    pub(super) const fn array(length: usize) -> Self {
        Self::named("[").append_number(length).append(b"]")
    }

    /// The type of a tuple in which `next` follows this type. A nested tuple has the same bytes as a flat
    /// one, and so gets the same name.
    pub(super) const fn then(self, next: Self) -> Self {
        if self.length + ",".len() + next.length > NAME_BYTES_MAX {
            return Self::UNKNOWN;
        }
        self.append(b",").append(next.name().as_bytes())
    }

    const fn append(mut self, text: &[u8]) -> Self {
        let (_, free) = self.name.split_at_mut(self.length);
        let (target, _) = free.split_at_mut(text.len());
        target.copy_from_slice(text);
        self.length += text.len();
        self
    }

    /// Appends `number` in decimal.
    const fn append_number(self, number: usize) -> Self {
        let with_leading_digits = if number < 10 { self } else { self.append_number(number / 10) };
        let last_digit = b"0123456789"[number % 10];
        with_leading_digits.append(&[last_digit])
    }

    /// For `pentad-any`: the names of the parts, with commas between them.
    #[doc(hidden)]
    pub const fn name(&self) -> &str {
        let (name, _) = self.name.split_at(self.length);
        match str::from_utf8(name) {
            Ok(name) => name,
            Err(_) => panic!("the names are ASCII"),
        }
    }
}

impl fmt::Debug for KeyType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

#[cfg(test)]
mod tests {
    use crate::tables::TableKey;

    /// Existing stores depend on these names.
    #[test]
    fn the_names_of_key_types_do_not_change() {
        assert_eq!(<(String, (i8, [u8; 120]), &[u8])>::KEY_TYPE.name(), "str,i8,[120],bytes");
        assert_eq!(<(&str, char, f64, Vec<u8>)>::KEY_TYPE.name(), "str,char,f64,bytes");
    }
}
