//! The offsets of a cluster: a count of logical bytes that is equal on all nodes.
//!
//! Every commit counts 16 bytes. From the first write of level 1 on, the keys and values of puts count
//! too. Older nodes apply only the entries before that write, so an upgrade changes no count.
//!
//! A replica knows the offset before each of its last 1,024 commits. For an older entry, `prev_offset` is a
//! lower bound: 16 for each earlier commit. A token that is limited to a namespace or a prefix always gets
//! offsets of that kind, because the full count would reveal the size of foreign values.
//!
//! Invariant: the count is part of the commit that raises it, so it survives whatever the commit survives.

use pentad_engine::Store;
use pentad_protocol::wire::complete::{Write, operation::Kind};
use pentad_server::backend::offset_of_commits;

use super::keys::{self, OffsetRecord};

/// The counted bytes of keys and values.
#[derive(Clone, Copy, Debug)]
pub(super) struct Offsets(u64);

impl Offsets {
    pub(super) fn load(store: &Store) -> pentad_engine::Result<Self> {
        let records = store.system_entries(keys::OFFSETS)?;
        let records = records.iter().filter_map(|(_, record)| OffsetRecord::decode(record));
        Ok(Self(records.map(|record| record.after).max().unwrap_or(0)))
    }

    /// Adds the record of `write` to its batch, which follows the commit `last`. Returns the count after it.
    pub(super) fn record(self, last: u64, write: &Write, add: impl FnOnce(Vec<u8>, Vec<u8>)) -> Self {
        let Some(bytes) = write.kinds().filter_map(written_bytes).reduce(u64::saturating_add) else {
            return self;
        };
        let record = OffsetRecord { sequence: last + 1, before: self.0, after: self.0.saturating_add(bytes) };
        add(keys::offset_entry(record.sequence), record.encode());
        Self(record.after)
    }

    /// The offset after the commit `last`.
    pub(super) fn tail(self, last: u64) -> u64 {
        offset_of_commits(last).saturating_add(self.0)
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
            Some(8 + put.staged.as_ref().map_or(put.value.len() as u64, |value| value.length))
        }
        Kind::Increment(_) | Kind::SetExpiry(_) | Kind::Rename(_) => Some(0),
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

/// The offset before the commit `sequence`. For a commit that is no longer among the last 1,024, this is the lower
/// bound [`offset_of_commits`].
pub(crate) fn offset_of(store: &Store, sequence: u64) -> pentad_engine::Result<u64> {
    let record =
        store.get_system(keys::offset_entry(sequence))?.and_then(|record| OffsetRecord::decode(&record));
    let before = record.filter(|record| record.sequence == sequence).map_or(0, |record| record.before);
    Ok(Offsets(before).tail(sequence.saturating_sub(1)))
}
