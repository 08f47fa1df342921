//! How the bare limit lays out an entry: four bytes of lengths, key, value, and zeros up to a multiple of eight.
//!
//! Nothing is checked: no checksum, no sequence, no kind. That is the point of it.

/// Entries begin on multiples of this many bytes.
pub(super) const UNIT: usize = 8;

/// Two bytes of key length, two of value length.
const HEADER_BYTES: usize = 4;

/// An entry in the log.
#[derive(Clone, Copy, Debug)]
pub(super) struct Entry<'a> {
    pub(super) key: &'a [u8],
    pub(super) value: &'a [u8],
    /// Where the next one begins, from the start of this one.
    pub(super) length: usize,
}

/// Appends an entry to `to`, which ends on a unit.
pub(super) fn write(key: &[u8], value: &[u8], to: &mut Vec<u8>) {
    let key_length = u16::try_from(key.len()).expect("keys of the data sets are short");
    let value_length = u16::try_from(value.len()).expect("values of the data sets are short");
    to.extend_from_slice(&key_length.to_le_bytes());
    to.extend_from_slice(&value_length.to_le_bytes());
    to.extend_from_slice(key);
    to.extend_from_slice(value);
    to.resize(to.len().next_multiple_of(UNIT), 0);
}

/// The entry that begins at `at`.
#[inline]
pub(super) fn read(log: &[u8], at: usize) -> Entry<'_> {
    let number = |at: usize| u16::from_le_bytes([log[at], log[at + 1]]);
    let key_length = usize::from(number(at));
    let start = at + HEADER_BYTES;
    let end = start + key_length + usize::from(number(at + 2));
    let (key, value) = log[start..end].split_at(key_length);
    Entry { key, value, length: (end - at).next_multiple_of(UNIT) }
}

#[cfg(test)]
mod tests {
    use super::{UNIT, read, write};

    #[test]
    fn entries_of_every_kind_are_read_as_they_were_written() {
        let long = vec![7; 4_096];
        let entries: [(&[u8], &[u8]); 3] = [(b"key", b"value"), (b"", b""), (b"long", &long)];
        let mut log = Vec::new();
        for (key, value) in entries {
            write(key, value, &mut log);
        }
        let mut at = 0;
        for (key, value) in entries {
            let entry = read(&log, at);
            assert_eq!((entry.key, entry.value), (key, value));
            at += entry.length;
            assert_eq!(at % UNIT, 0);
        }
        assert_eq!(at, log.len());
    }
}
