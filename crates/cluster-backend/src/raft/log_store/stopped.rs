//! Writes to the log of a stopped node, without openraft.
//!
//! Invariant: the log has no gaps, and no entry has a higher term than the vote.

use std::io;
use std::sync::mpsc;

use prost::Message as _;

use super::{LogStore, PURGED, VOTE, stored_entry};
use crate::raft::convert::Wire;
use crate::raft::types::{Entry, LogId, Vote};

impl LogStore {
    /// The id of the last entry that the log has or had.
    pub(in crate::raft) fn last_id(&self) -> io::Result<Option<LogId>> {
        let last = match self.log.last_index() {
            None => None,
            Some(index) => {
                let record = self.log.read(index..index + 1, 0)?.pop();
                record.map(|(index, record)| stored_entry::decode_id(index, record)).transpose()?
            }
        };
        match last {
            None => self.id(PURGED),
            last => Ok(last),
        }
    }

    /// The vote of this node; `None` if it never voted.
    pub(in crate::raft) fn last_vote(&self) -> io::Result<Option<Vote>> {
        self.vote()
    }

    /// Starts the log after `through`, which the store has applied and the log lacks. Drops all entries.
    pub(in crate::raft) fn restart_after(&self, through: LogId) -> io::Result<()> {
        self.log.truncate_after(through.index.checked_sub(1))?;
        self.log.put_small_later(PURGED, stored_entry::encode_id(Some(through)))?;
        Ok(self.log.purge(through.index)?)
    }

    /// Blocks until all earlier calls are durable.
    pub(in crate::raft) fn sync_now(&self) -> io::Result<()> {
        let (done, synced) = mpsc::channel::<pentad_engine::Result<()>>();
        self.log.flush(move |result| drop(done.send(result)))?;
        Ok(synced.recv().map_err(io::Error::other)??)
    }

    /// Writes a vote and then a new last entry. Both are durable when this returns.
    pub(in crate::raft) fn write_now(&self, vote: &Vote, entry: &Entry) -> io::Result<()> {
        let (sender, outcome) = mpsc::channel::<pentad_engine::Result<()>>();
        let voted = sender.clone();
        self.log.put_small(VOTE, vote.to_wire().encode_to_vec(), move |result| drop(voted.send(result)))?;
        let records = vec![stored_entry::encode(entry)];
        self.log.append(entry.log_id.index, records, move |result| drop(sender.send(result)))?;
        for result in outcome {
            result?;
        }
        Ok(())
    }
}
