//! Reads a store on object storage, as of one commit.

use std::io::Read;
use std::ops::{Bound, ControlFlow, RangeBounds as _};
use std::path::Path;

use bytes::Bytes;
use pentad_engine::{Timestamp, key_hash};
use pentad_object_backend::{Row, Snapshot};
use serde_json::{Value, json};

use crate::error::{Failure, Result};
use crate::human;
use crate::place::{
    Aged, Bounds, Commit, CommitChange, Info, Listing, Look, Readers, Rows, Seen, WatchWanted,
};
use crate::session::not_in_a_bucket;

/// A store in a bucket, open for reading.
pub(super) struct BucketLook<'u> {
    pub(super) view: Snapshot,
    pub(super) url: &'u str,
}

impl BucketLook<'_> {
    fn commit(&self, sequence: u64) -> Result<Commit> {
        let Some(commit) = self.view.commit(sequence)? else {
            let text = format!("commit {sequence} is not retained; `log` lists the retained commits");
            return Err(Failure::Bucket { text, outcome_unknown: false });
        };
        let changes = commit.changes.into_iter().map(|change| CommitChange {
            key: change.key,
            value: change.value,
            deadline: change.deadline_ns.map(Timestamp),
            previous: None,
        });
        Ok(Commit { sequence, time: Timestamp(commit.time_ns), changes: changes.collect() })
    }
}

impl Look for BucketLook<'_> {
    fn name(&self) -> String {
        self.url.to_owned()
    }

    fn directory(&self) -> Option<&Path> {
        None
    }

    fn sequence(&self) -> Result<u64> {
        Ok(self.view.sequence())
    }

    fn value(&self, key: &[u8]) -> Result<Option<Bytes>> {
        Ok(self.view.get(key)?)
    }

    fn reader(&self, key: &[u8]) -> Result<Option<Box<dyn Read + '_>>> {
        Ok(self.view.reader(key)?.map(|reader| Box::new(reader) as Box<dyn Read>))
    }

    fn info(&self, key: &[u8]) -> Result<Option<Info>> {
        Ok(self.view.entry_info(key)?.map(|info| Info {
            sequence: info.sequence,
            created: Some(info.created),
            versions: Some(info.versions),
            bytes: info.length,
            checksum: info.checksum,
            deadline: info.deadline_ns.map(Timestamp),
        }))
    }

    fn rows(&self, listing: &Listing) -> Result<Rows<'_>> {
        let rows = self.view.range(&listing.bounds, listing.reverse, !listing.keys_alone)?;
        let deadlines = listing.deadlines;
        Ok(Box::new(rows.take(listing.limit).map(move |row| Ok(seen(row?, deadlines)))))
    }

    fn readers(&self) -> Result<Readers<'_>> {
        let mut rows = self.view.range(&Listing::all().bounds, false, false)?;
        Ok(Box::new(std::iter::from_fn(move || rows.next_reader().transpose()).map(|next| {
            let (row, reader) = next?;
            Ok((seen(row, true), Box::new(reader) as Box<dyn Read>))
        })))
    }

    fn count(&self, bounds: &Bounds) -> Result<u64> {
        Ok(self.view.range(bounds, false, false)?.try_fold(0, |count, row| row.map(|_| count + 1))?)
    }

    fn estimate(&self, _: &Bounds) -> Result<(u64, u64)> {
        Err(not_in_a_bucket("--estimate"))
    }

    fn page(&self, listing: &Listing, token: Option<&[u8]>) -> Result<(Vec<Seen>, Option<Vec<u8>>)> {
        let mut rest = Listing { limit: listing.limit.saturating_add(1), ..listing.clone() };
        if let Some(token) = token {
            let key = token.get(1 + size_of::<u32>()..).unwrap_or_default().to_vec();
            if token != token_of(&key, listing.reverse) || !listing.bounds.contains(&key) {
                return Err(Failure::Refused("the token does not belong to this listing".to_owned()));
            }
            let bound = if listing.reverse { &mut rest.bounds.1 } else { &mut rest.bounds.0 };
            *bound = Bound::Excluded(key);
        }
        let mut rows = self.rows(&rest)?.collect::<Result<Vec<_>>>()?;
        let has_more = rows.len() > listing.limit;
        rows.truncate(listing.limit);
        let next = rows.last().filter(|_| has_more).map(|last| token_of(&last.key, listing.reverse));
        Ok((rows, next))
    }

    fn newest_first(
        &self,
        keys_alone: bool,
        limit: u64,
        each: &mut dyn FnMut(Aged) -> Result<()>,
    ) -> Result<()> {
        for entry in self.view.newest_first()?.take(usize::try_from(limit).unwrap_or(usize::MAX)) {
            let (key, value) = entry?;
            let key_hash = key.as_ref().map_or_else(|hash| *hash, |key| key_hash(key));
            each(Aged { key: key.ok(), key_hash, value: if keys_alone { Bytes::new() } else { value } })?;
        }
        Ok(())
    }

    fn namespaces(&self) -> Result<(Vec<String>, Option<String>)> {
        Ok((Vec::new(), None))
    }

    fn watch(
        &self,
        wanted: &WatchWanted,
        each: &mut dyn FnMut(Commit) -> Result<ControlFlow<()>>,
    ) -> Result<()> {
        let next = self.view.sequence() + 1;
        let from = wanted.from.or(self.view.oldest_commit()).unwrap_or(next);
        if from > next {
            return Err(Failure::Refused(format!(
                "commit {from} is not there yet; the next one will be {next}"
            )));
        }
        for sequence in from.max(1)..next {
            let mut commit = self.commit(sequence)?;
            commit.changes.retain(|change| {
                wanted.key.as_ref().is_none_or(|key| change.key == *key)
                    && wanted.prefix.as_ref().is_none_or(|prefix| change.key.starts_with(prefix))
            });
            if !commit.changes.is_empty() && each(commit)?.is_break() {
                break;
            }
        }
        Ok(())
    }

    fn oldest_commit(&self) -> Result<Option<u64>> {
        Ok(self.view.oldest_commit())
    }

    fn log(&self, from: u64, each: &mut dyn FnMut(Commit) -> Result<()>) -> Result<()> {
        (from..=self.view.sequence()).try_for_each(|sequence| each(self.commit(sequence)?))
    }

    fn pin(&self) -> Result<()> {
        // The view is already fixed.
        Ok(())
    }

    fn stats(&self) -> Result<(Vec<String>, Value)> {
        let (keys, sequence, oldest) = (self.view.len()?, self.view.sequence(), self.view.oldest_commit());
        let lines = [
            ("keys", human::count(keys)),
            ("last commit", human::count(sequence)),
            ("oldest kept", oldest.map_or("none".to_owned(), human::count)),
        ];
        let object = json!({ "keys": keys, "sequence": sequence, "oldest_batch": oldest });
        Ok((lines.map(|(name, value)| format!("{name:<16}{value}")).into(), object))
    }
}

fn seen(row: Row, deadlines: bool) -> Seen {
    let deadline = row.info.deadline_ns.filter(|_| deadlines).map(Timestamp);
    Seen { key: row.key, value: row.value, deadline }
}

/// The token for the page after `key`: the direction, a checksum, and the key. With the direction
/// first, its text never begins with a dash.
fn token_of(key: &[u8], reverse: bool) -> Vec<u8> {
    [&[u8::from(reverse)][..], &crc32fast::hash(key).to_le_bytes(), key].concat()
}
