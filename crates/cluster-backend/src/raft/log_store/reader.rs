//! Reads the Raft log, from memory or from memory maps of its segments. openraft has three ways to read:
//!
//! | method | purpose | result |
//! | --- | --- | --- |
//! | `try_get_log_entries` | the start of the group | the whole range, with placeholders |
//! | `limited_get_log_entries` | replication | the first piece of the range, with all commands |
//! | `entries_stream` | the state machine | the whole range piece by piece, with placeholders |
//!
//! A *piece* is as many entries as have about one mebibyte. A *placeholder* is an entry with the right id,
//! but without its command.
//!
//! Placeholders bound the memory. openraft collects all entries that wait for the state machine, whatever
//! their size, and a decoded command can take ten times its stored bytes. So openraft gets placeholders for
//! most commands. The state machine calls `load` to replace them, one piece at a time.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};

use bytes::Bytes;
use futures_util::stream::{self, Stream, StreamExt as _};
use openraft::{OptionalSend, RaftLogReader};

use super::{LogStore, READ_BYTES_MAX, stored_entry};
use crate::env::{self, TaskSet};
use crate::raft::types::{Entry, Types, Vote, is_placeholder};

/// A read with placeholders still decodes its first entries up to this many bytes, so that a few short writes
/// need no second read.
const DECODED_BYTES_MAX: usize = 2 << 10;

/// Stored entries with their indexes.
type Records = Vec<(u64, Bytes)>;

/// The first entries of a range, and the part of the range that follows them.
struct Piece {
    entries: Vec<Entry>,
    remaining: Range<u64>,
}

impl LogStore {
    /// The first piece of the entries that exist in `range`, with their commands.
    pub(in crate::raft) fn entries(&self, range: Range<u64>) -> io::Result<Vec<Entry>> {
        decode(self.log.read(range, READ_BYTES_MAX)?)
    }

    /// Replaces one piece of placeholders in `entries` by the real entries, from the first placeholder on.
    /// The `T` beside each entry stays as it is. Returns how many leading entries are now free of
    /// placeholders.
    pub(in crate::raft) async fn load<T>(&self, entries: &mut [(Entry, T)]) -> io::Result<usize> {
        let Some(first_position) = entries.iter().position(|(entry, _)| is_placeholder(entry)) else {
            return Ok(entries.len());
        };
        let unloaded = &mut entries[first_position..];
        let (first_placeholder, _) = &unloaded[0];
        let start = first_placeholder.log_id.index;
        let loaded = self.fetch(start..start + unloaded.len() as u64, decode).await?;

        // A purge may have removed the entries since openraft got their placeholders.
        let loaded_count = loaded.len();
        let has_other_ids =
            loaded.iter().zip(&*unloaded).any(|(found, (entry, _))| found.log_id != entry.log_id);
        if loaded_count == 0 || has_other_ids {
            let text = format!("the Raft log no longer has the committed entries from {start} on");
            return Err(io::Error::new(io::ErrorKind::NotFound, text));
        }
        for (found, (entry, _)) in loaded.into_iter().zip(unloaded) {
            *entry = found;
        }
        Ok(first_position + loaded_count)
    }

    /// Reads the first piece of `range`, and converts it with `decode`.
    ///
    /// The tasks of a group take turns in one [`TaskSet`], so none of them may block. If the caller is such a
    /// task and the entries are not in memory, another thread reads them.
    async fn fetch(
        &self,
        range: Range<u64>,
        decode: fn(Records) -> io::Result<Vec<Entry>>,
    ) -> io::Result<Vec<Entry>> {
        if TaskSet::current().is_none() || self.log.is_in_memory(range.start) {
            return decode(self.log.read(range, READ_BYTES_MAX)?);
        }
        let log = self.log.clone();
        env::spawn_blocking(move || decode(log.read(range, READ_BYTES_MAX)?))
            .await
            .map_err(io::Error::other)?
    }
}

fn decode(records: Records) -> io::Result<Vec<Entry>> {
    records.into_iter().map(|(index, record)| stored_entry::decode(index, record)).collect()
}

/// Decodes the first `DECODED_BYTES_MAX` bytes of `records` fully. Later commands become placeholders.
fn decode_with_placeholders(records: Records) -> io::Result<Vec<Entry>> {
    let mut bytes_so_far = 0;
    let entries = records.into_iter().map(|(index, record)| {
        bytes_so_far += record.len();
        if bytes_so_far <= DECODED_BYTES_MAX {
            stored_entry::decode(index, record)
        } else {
            stored_entry::decode_without_command(index, record)
        }
    });
    entries.collect()
}

/// Converts any bounds to a half-open range. Reversed bounds give an empty range.
fn bounded(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(&start) => start,
        Bound::Excluded(&before) => before.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(&last) => last.saturating_add(1),
        Bound::Excluded(&end) => end,
        Bound::Unbounded => u64::MAX,
    };
    start..end.max(start)
}

impl RaftLogReader<Types> for LogStore {
    async fn try_get_log_entries<RB>(&mut self, range: RB) -> io::Result<Vec<Entry>>
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        // Only the start calls this: for ids, for memberships, and for the entries that it applies again.
        decode_with_placeholders(self.log.read(bounded(&range), u64::MAX)?)
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        self.vote()
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        let entries = self.fetch(start..end.max(start), decode).await?;
        // Replication sends these entries as the successors of `start - 1`. If a concurrent purge has removed
        // the first ones, the rest would leave a gap in the log of the other node. An empty result becomes a
        // heartbeat, and then a snapshot is sent.
        let begins_at_start = entries.first().is_some_and(|entry| entry.log_id.index == start);
        Ok(if begins_at_start { entries } else { Vec::new() })
    }

    async fn entries_stream<RB>(&mut self, range: RB) -> impl Stream<Item = io::Result<Entry>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let log = self.clone();
        // The state of the stream is the range that is still to be read. After an error it is `None`, which
        // ends the stream.
        let pieces = stream::unfold(Some(bounded(&range)), move |remaining| {
            let log = log.clone();
            async move {
                match log.next_piece(remaining?).await {
                    Ok(None) => None,
                    Ok(Some(Piece { entries, remaining })) => {
                        let entries = entries.into_iter().map(Ok).collect::<Vec<_>>();
                        Some((stream::iter(entries), Some(remaining)))
                    }
                    Err(error) => Some((stream::iter(vec![Err(error)]), None)),
                }
            }
        });
        pieces.flatten()
    }
}

impl LogStore {
    /// The index after the last entry.
    fn end(&self) -> u64 {
        self.log.last_index().max(self.log.purged()).map_or(0, |last| last + 1)
    }

    /// The first piece of `range`, with placeholders; `None` at the end of the range or of the log. Fails if
    /// the entries at the start of the range are gone, because the state machine would otherwise skip them
    /// for ever.
    async fn next_piece(&self, range: Range<u64>) -> io::Result<Option<Piece>> {
        if range.is_empty() {
            return Ok(None);
        }
        let entries = self.fetch(range.clone(), decode_with_placeholders).await?;
        let problem = match entries.first().zip(entries.last()) {
            Some((first, last)) if first.log_id.index == range.start => {
                let remaining = last.log_id.index + 1..range.end;
                return Ok(Some(Piece { entries, remaining }));
            }
            Some((first, _)) => format!("is purged; the log begins with {}", first.log_id.index),
            // The range begins after the end of the log, so no entry is missing.
            None if self.end() <= range.start => return Ok(None),
            None => "no longer exists".to_owned(),
        };
        let text = format!("entry {} of the Raft log {problem}", range.start);
        Err(io::Error::new(io::ErrorKind::NotFound, text))
    }
}
