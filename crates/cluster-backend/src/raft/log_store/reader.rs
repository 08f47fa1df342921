//! Reads the Raft log for replication and for the state machine.
//!
//! Reads use memory or memory maps of the segments. If the caller accepts fewer entries than it requested,
//! the bytes of a read are limited.
//!
//! openraft collects all entries that wait for the state machine, whatever their size, and decoded rows take ten
//! times their bytes. So it gets placeholders for most commands, and the state machine loads those piece by piece.
//! A piece has about one mebibyte.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};

use bytes::Bytes;
use futures_util::stream::{self, Stream, StreamExt as _};
use openraft::{OptionalSend, RaftLogReader};

use super::{LogStore, READ_BYTES_MAX, stored_entry};
use crate::env::{self, TaskSet};
use crate::raft::types::{Entry, Types, Vote, is_placeholder};

/// The bytes of commands that one read for the state machine decodes at once. Short writes need no second read.
const DECODED_BYTES_MAX: usize = 2 << 10;

/// Stored entries with their indexes.
type Records = Vec<(u64, Bytes)>;

/// The first entries of a range, and the part of the range that follows them.
struct Piece {
    entries: Vec<Entry>,
    rest: Range<u64>,
}

impl LogStore {
    /// The entries that exist in a range, or the first of them.
    pub(in crate::raft) fn entries(&self, range: Range<u64>) -> io::Result<Vec<Entry>> {
        decode(self.log.read(range, READ_BYTES_MAX)?)
    }

    /// Replaces the first placeholders by their commands. Returns the number of leading entries that are now whole.
    pub(in crate::raft) async fn load<T>(&self, entries: &mut [(Entry, T)]) -> io::Result<usize> {
        let Some(first) = entries.iter().position(|(entry, _)| is_placeholder(entry)) else {
            return Ok(entries.len());
        };
        let wanted = &mut entries[first..];
        let (first_placeholder, _) = &wanted[0];
        let start = first_placeholder.log_id.index;
        let loaded = self.fetch(start..start + wanted.len() as u64, decode).await?;
        let count = loaded.len();
        if count == 0 || loaded.iter().zip(&*wanted).any(|(found, (entry, _))| found.log_id != entry.log_id) {
            let text = format!("the Raft log no longer has the committed entries from {start} on");
            return Err(io::Error::new(io::ErrorKind::NotFound, text));
        }
        for (found, (entry, _)) in loaded.into_iter().zip(wanted) {
            *entry = found;
        }
        Ok(first + count)
    }

    /// Reads the first entries of a range. A task of a [`TaskSet`] must not block, so it leaves a read from the disk
    /// to another thread.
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

fn decode_with_placeholders(records: Records) -> io::Result<Vec<Entry>> {
    let mut bytes = 0;
    let entries = records.into_iter().map(|(index, record)| {
        bytes += record.len();
        match bytes <= DECODED_BYTES_MAX {
            true => stored_entry::decode(index, record),
            false => stored_entry::decode_without_command(index, record),
        }
    });
    entries.collect()
}

/// Replaces open bounds by numbers.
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
        let is_whole = entries.first().is_some_and(|entry| entry.log_id.index == start);
        Ok(if is_whole { entries } else { Vec::new() })
    }

    async fn entries_stream<RB>(&mut self, range: RB) -> impl Stream<Item = io::Result<Entry>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let log = self.clone();
        // The remaining range; `None` after an error.
        let pieces = stream::unfold(Some(bounded(&range)), move |rest| {
            let log = log.clone();
            async move {
                match log.piece(rest?).await {
                    Ok(None) => None,
                    Ok(Some(Piece { entries, rest })) => {
                        let entries = entries.into_iter().map(Ok).collect::<Vec<_>>();
                        Some((stream::iter(entries), Some(rest)))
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

    /// The next entries of a range; `None` at the end of the range or the log. The entries must start at the start of
    /// the range, because the state machine would otherwise skip the missing entries for ever.
    async fn piece(&self, range: Range<u64>) -> io::Result<Option<Piece>> {
        if range.is_empty() {
            return Ok(None);
        }
        let entries = self.fetch(range.clone(), decode_with_placeholders).await?;
        let problem = match entries.first().zip(entries.last()) {
            Some((first, last)) if first.log_id.index == range.start => {
                let rest = last.log_id.index + 1..range.end;
                return Ok(Some(Piece { entries, rest }));
            }
            Some((first, _)) => format!("is purged; the log begins with {}", first.log_id.index),
            // No entry was ever written there.
            None if self.end() <= range.start => return Ok(None),
            None => "no longer exists".to_owned(),
        };
        let text = format!("entry {} of the Raft log {problem}", range.start);
        Err(io::Error::new(io::ErrorKind::NotFound, text))
    }
}
