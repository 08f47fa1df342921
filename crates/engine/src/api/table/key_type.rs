//! `KeyType`: the name under which a store records the key type of a table.
//!
//! Invariant: the names are part of the format (`docs/format.md`).

use std::fmt;

const NAME_BYTES_MAX: usize = 120;

/// The encoding of a [`TableKey`](super::TableKey). Take it from the type whose bytes your key has:
/// `const KEY_TYPE: KeyType = u64::KEY_TYPE`.
#[derive(Clone, Copy)]
pub struct KeyType {
    name: [u8; NAME_BYTES_MAX],
    length: usize,
}

impl KeyType {
    pub(super) const UNKNOWN: Self = Self::named("?");

    pub(super) const fn named(name: &str) -> Self {
        Self { name: [0; NAME_BYTES_MAX], length: 0 }.append(name.as_bytes())
    }

    pub(super) const fn array(length: usize) -> Self {
        Self::named("[").append_number(length).append(b"]")
    }

    /// This type, and then `next`. Nested tuples have the bytes of flat ones, and so get the same name.
    pub(super) const fn then(self, next: Self) -> Self {
        if self.length + 1 + next.length > NAME_BYTES_MAX {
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

    const fn append_number(self, number: usize) -> Self {
        let start = if number < 10 { self } else { self.append_number(number / 10) };
        start.append(&[b"0123456789"[number % 10]])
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
    use crate::TableKey;

    /// Existing stores depend on these names.
    #[test]
    fn the_names_of_key_types_do_not_change() {
        assert_eq!(<(String, (i8, [u8; 120]), &[u8])>::KEY_TYPE.name(), "str,i8,[120],bytes");
        assert_eq!(<(&str, char, f64, Vec<u8>)>::KEY_TYPE.name(), "str,char,f64,bytes");
    }
}
