//! The stored position of a named feed (`docs/format.md` §17).
//!
//! A feed has one entry, its *record*, in the namespace [`FEEDS`]. So a position commits together with the consumer's
//! own rows, and reaches every replica. `pentad-any` writes the records. The engine only reads them, to learn which part
//! of the log it must keep.

use bytes::{Buf as _, BufMut as _, Bytes};

use crate::limits::KEY_BYTES_MAX;

/// The namespace with the records of all feeds of a store.
pub const FEEDS: &str = "pentad-feeds";
/// The longest name of a feed, in bytes.
pub const NAME_BYTES_MAX: usize = 255;
/// Ends the name of the namespace in the key of a record. UTF-8 never has this byte.
const SEPARATOR: u8 = 0xff;

/// The position of a feed, and the keys that it follows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The id of the history in which `next` counts.
    pub history: u128,
    /// The feed follows the keys that begin with this.
    pub prefix: Bytes,
    /// The first commit that is not acknowledged as a whole.
    pub next: u64,
    pub phase: Phase,
}

/// The stage of a feed, which decides its next batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Phase {
    /// Nothing is acknowledged, so a listing of any later state will do. `next` only tells the feed from earlier feeds of
    /// its name.
    New,
    /// The rows after the key `last`, in the state before the commit `next`.
    Listing { last: Bytes },
    /// The changes of the commit `next`, without the first `skipped` ones.
    Following { skipped: u64 },
}

/// A feed, as the store sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FeedStatus {
    /// Empty for the main keyspace.
    pub namespace: String,
    pub name: String,
    /// The number of commits from its position on, whichever keys they change.
    pub lag: u64,
    /// The bytes of the log from its position on; `None` if the store has dropped changes that the feed needs.
    pub held_bytes: Option<u64>,
}

/// The key of the record of the feed `name` in `namespace`.
pub fn record_key(namespace: &str, name: &str) -> Vec<u8> {
    [namespace.as_bytes(), &[SEPARATOR], name.as_bytes()].concat()
}

/// Splits the result of [`record_key`] into the namespace and the name.
pub fn split_record_key(key: &[u8]) -> Option<(&str, &str)> {
    let at = key.iter().position(|byte| *byte == SEPARATOR)?;
    let namespace = str::from_utf8(&key[..at]).ok()?;
    let name = str::from_utf8(&key[at + 1..]).ok()?;
    (1..=NAME_BYTES_MAX).contains(&name.len()).then_some((namespace, name))
}

/// Whether an entry is the record of a feed whose keys all begin with `prefix`.
pub fn is_record_within(key: &[u8], value: &[u8], prefix: &[u8]) -> bool {
    split_record_key(key).is_some()
        && Record::decode(value).is_some_and(|record| record.prefix.starts_with(prefix))
}

impl Record {
    /// The oldest commit that the feed needs. A listing reads the state of that commit.
    pub fn oldest_needed(&self) -> u64 {
        match self.phase {
            Phase::Listing { .. } => self.next.saturating_sub(1),
            Phase::New | Phase::Following { .. } => self.next,
        }
    }

    /// # Panics
    ///
    /// If the prefix is longer than any key.
    pub fn encode(&self) -> Vec<u8> {
        let (phase, skipped, last) = match &self.phase {
            Phase::New => (1, 0, &[][..]),
            Phase::Listing { last } => (2, 0, &last[..]),
            Phase::Following { skipped } => (3, *skipped, &[][..]),
        };
        let mut bytes = vec![phase];
        bytes.put_u128_le(self.history);
        bytes.put_u64_le(self.next);
        bytes.put_u64_le(skipped);
        bytes.put_u16_le(u16::try_from(self.prefix.len()).expect("a prefix is no longer than a key"));
        bytes.put_slice(&self.prefix);
        bytes.put_slice(last);
        bytes
    }

    /// Returns `None` unless [`Record::encode`] can have written the bytes.
    pub fn decode(mut bytes: &[u8]) -> Option<Self> {
        let phase = bytes.try_get_u8().ok()?;
        let history = bytes.try_get_u128_le().ok()?;
        let next = bytes.try_get_u64_le().ok()?;
        let skipped = bytes.try_get_u64_le().ok()?;
        let prefix_length = bytes.try_get_u16_le().ok()?;
        let (prefix, last) = bytes.split_at_checked(prefix_length.into())?;
        let phase = match (phase, skipped, last) {
            (1, 0, []) => Phase::New,
            (2, 0, _) if last.len() <= KEY_BYTES_MAX => Phase::Listing { last: Bytes::copy_from_slice(last) },
            (3, _, []) => Phase::Following { skipped },
            _ => return None,
        };
        Some(Self { history, prefix: Bytes::copy_from_slice(prefix), next, phase })
    }
}

#[cfg(test)]
mod tests {
    use super::{Phase, Record, is_record_within, record_key};

    #[test]
    fn the_stored_form_never_changes() {
        let head = b"\x07\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x09\0\0\0\0\0\0\0";
        let forms: [(Phase, u8, &[u8]); 3] = [
            (Phase::New, 1, b"\0\0\0\0\0\0\0\0\x02\0u:"),
            (Phase::Listing { last: "u:1".into() }, 2, b"\0\0\0\0\0\0\0\0\x02\0u:u:1"),
            (Phase::Following { skipped: 5 }, 3, b"\x05\0\0\0\0\0\0\0\x02\0u:"),
        ];
        for (phase, code, rest) in forms {
            let record = Record { history: 7, prefix: "u:".into(), next: 9, phase };
            let stored = [&[code], &head[..], rest].concat();
            assert_eq!(record.encode(), stored);
            assert_eq!(Record::decode(&stored), Some(record));
            assert!(is_record_within(b"shop\xffindex", &stored, b"u"));
            assert!(!is_record_within(b"shop\xffindex", &stored, b"u:1"));
            assert!(!is_record_within(b"shop\xff", &stored, b""));
            assert!(!is_record_within(b"shop\xffindex", &stored[..36], b""));
        }
        assert_eq!(record_key("shop", "index"), b"shop\xffindex");
    }
}
