//! The *offsets* of a cluster: positions in its log of commits, measured in logical bytes. The files of the
//! nodes differ, so clients get this count instead of a position in a file. It is equal on all nodes.
//!
//! The offset after a commit is the sum of two parts:
//!
//! - 16 bytes for every commit so far.
//! - The bytes of the keys and values of puts. `Offsets` is this part. It counts only from the cluster's
//!   first write of level 1 on, which is the first command that the oldest nodes do not understand. Those
//!   nodes apply only the entries before that write, so an upgrade changes no count.
//!
//! For example, after three commits of which two have put 10 counted bytes each, the offset is 3 × 16 + 20 =
//! 68.
//!
//! A commit that writes a value stores a `StoredOffset` in one of 1,024 system entries, which are reused in
//! turn. So a replica knows the offset before each of its last 1,024 commits. For an older commit,
//! `offset_of` returns only the first part, as a lower bound. A token that is limited to a namespace or a
//! prefix always gets that lower bound, because the full count would reveal the size of foreign values.
//!
//! Invariant: the count is part of the commit that raises it, so it survives whatever the commit survives.

use pentad_engine::Store;
use pentad_protocol::wire::{Write, operation::Kind};
use pentad_server::backend::offset_of_commits;

use super::keys::{self, StoredOffset};

/// The length of a key hash, which counts in place of the key of a prehashed put.
const HASH_BYTES: u64 = 8;

/// The counted bytes of keys and values.
#[derive(Clone, Copy, Debug)]
pub(super) struct Offsets(u64);

impl Offsets {
    /// Loads the count. It only grows, so the highest stored count is the latest.
    pub(super) fn load(store: &Store) -> pentad_engine::Result<Self> {
        let offsets = store.system_entries(keys::OFFSETS)?;
        let offsets = offsets.iter().filter_map(|(_, offset)| StoredOffset::decode(offset));
        Ok(Self(offsets.map(|offset| offset.after).max().unwrap_or(0)))
    }

    /// Returns the count after `write`, whose commit follows the commit `last_sequence`. Passes the name and
    /// the value of the commit's system entry to `add_system_entry`, unless the write has no operation that
    /// counts.
    pub(super) fn advance(
        self,
        last_sequence: u64,
        write: &Write,
        add_system_entry: impl FnOnce(Vec<u8>, Vec<u8>),
    ) -> Self {
        let Some(bytes) = write.kinds().filter_map(written_bytes).reduce(u64::saturating_add) else {
            return self;
        };
        let offset =
            StoredOffset { sequence: last_sequence + 1, before: self.0, after: self.0.saturating_add(bytes) };
        add_system_entry(keys::offset_entry(offset.sequence), offset.encode());
        Self(offset.after)
    }

    /// The offset after the commit `last_sequence`.
    pub(super) fn tail(self, last_sequence: u64) -> u64 {
        offset_of_commits(last_sequence).saturating_add(self.0)
    }
}

/// The bytes that an operation counts; `None` if it writes no entry.
fn written_bytes(kind: &Kind) -> Option<u64> {
    match kind {
        Kind::Put(put) => Some((put.key.len() + put.value.len()) as u64),
        Kind::PutStaged(put) => {
            Some(put.key.len() as u64 + put.value.as_ref().map_or(0, |value| value.length))
        }
        Kind::PutHashed(put) => {
            let value_bytes = put.staged.as_ref().map_or(put.value.len() as u64, |value| value.length);
            Some(HASH_BYTES + value_bytes)
        }
        // These count no bytes, but they write an entry, so their commit needs a stored offset.
        Kind::Increment(_) | Kind::CheckedIncrement(_) | Kind::SetExpiry(_) | Kind::Rename(_) => Some(0),
        Kind::Delete(_)
        | Kind::DeleteWithHashed(_)
        | Kind::DeleteHashed(_)
        | Kind::DeleteRange(_)
        | Kind::Within(_)
        | Kind::MakeNamespace(_)
        | Kind::DropNamespace(_)
        | Kind::Stage(_)
        | Kind::StagedWrite(_)
        | Kind::Tail(_) => None,
    }
}

/// The offset before the commit `sequence`. For a commit that is no longer among the last 1,024, this is the
/// lower bound [`offset_of_commits`].
pub(crate) fn offset_of(store: &Store, sequence: u64) -> pentad_engine::Result<u64> {
    let stored = store.get_system(keys::offset_entry(sequence))?;
    let offset = stored.and_then(|bytes| StoredOffset::decode(&bytes));
    let bytes_before = match offset {
        Some(offset) if offset.sequence == sequence => offset.before,
        // The system entry is absent, or belongs to another commit that shares it.
        _ => 0,
    };
    Ok(Offsets(bytes_before).tail(sequence.saturating_sub(1)))
}
