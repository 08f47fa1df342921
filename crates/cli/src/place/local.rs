//! A place that is a store in a directory of this machine.
//!
//! Invariant: the verbs see and give deadlines on the wall clock, even if store time is ahead of it.

use std::io::Read;
use std::ops::ControlFlow;
use std::path::Path;

use bytes::Bytes;
use pentad_engine::{
    Batch, Durability, Entry, ErrorKind, Expect, Expiry, Order, Outcome, PageToken, Sequence, Snapshot,
    Store, StreamWriter, Timestamp, WatchEvent, WatchFilter,
};
use serde_json::Value;

use super::change::{Bounds, Change, Content, Done, Info};
use super::seam::{
    Aged, Alter, Changes, Commit, CommitChange, Kept, Listing, Look, Rows, Seen, WatchWanted, first_of_newest,
};
use crate::error::{Failure, Result};
use crate::payload::{Staged, stage};
use crate::verbs::stats;

/// An open store, seen as of a commit or now.
pub(crate) struct LocalLook<'s> {
    pub(crate) store: &'s Store,
    pub(crate) view: &'s Snapshot,
    /// The path as the user gave it.
    pub(crate) name: &'s Path,
}

impl Look for LocalLook<'_> {
    fn name(&self) -> String {
        self.name.display().to_string()
    }

    fn directory(&self) -> Option<&Path> {
        Some(self.store.path())
    }

    fn sequence(&self) -> Result<u64> {
        Ok(self.view.sequence().0)
    }

    fn value(&self, key: &[u8]) -> Result<Option<Bytes>> {
        Ok(self.view.get(key)?.map(Bytes::from))
    }

    fn reader(&self, key: &[u8]) -> Result<Option<Box<dyn Read + '_>>> {
        Ok(self.view.reader(key)?.map(|reader| Box::new(reader) as Box<dyn Read>))
    }

    fn info(&self, key: &[u8]) -> Result<Option<Info>> {
        let info = self.view.entry_info(key)?;
        Ok(info.map(|info| Info {
            sequence: info.sequence.0,
            created: info.created.map(|created| created.0),
            versions: info.versions,
            bytes: info.length,
            checksum: u32::from_le_bytes(info.checksum),
            deadline: on_the_wall_clock(self.store, info.deadline),
        }))
    }

    fn rows(&self, listing: &Listing) -> Result<Rows<'_>> {
        let range = self.view.range::<Vec<u8>>(listing.bounds.clone());
        let deadlines = listing.deadlines;
        let seen = move |key: Bytes, value: Bytes| -> Result<Seen> {
            // The snapshot still has the entry if it has expired since.
            let info = if deadlines { self.view.entry_info(&key)? } else { None };
            Ok(Seen {
                key,
                value,
                deadline: on_the_wall_clock(self.store, info.and_then(|info| info.deadline)),
            })
        };
        let row = move |row: pentad_engine::Result<(Bytes, pentad_engine::Value)>| {
            let (key, value) = row?;
            seen(key, value.into())
        };
        let key = move |key: pentad_engine::Result<Bytes>| seen(key?, Bytes::new());
        let limit = listing.limit;
        Ok(match (listing.keys_alone, listing.reverse) {
            (false, false) => Box::new(range.take(limit).map(row)),
            (false, true) => Box::new(range.rev().take(limit).map(row)),
            (true, false) => Box::new(range.keys().take(limit).map(key)),
            (true, true) => Box::new(range.keys().rev().take(limit).map(key)),
        })
    }

    fn count(&self, bounds: &Bounds) -> Result<u64> {
        Ok(self.view.count::<Vec<u8>>(bounds.clone())?)
    }

    fn estimate(&self, bounds: &Bounds) -> Result<(u64, u64)> {
        let estimate = self.view.estimate::<Vec<u8>>(bounds.clone())?;
        Ok((estimate.keys, estimate.bytes))
    }

    fn page(&self, listing: &Listing, token: Option<&[u8]>) -> Result<(Vec<Seen>, Option<Vec<u8>>)> {
        let refused = |error: pentad_engine::Error| match error.kind() {
            ErrorKind::InvalidInput => Failure::Refused(error.to_string()),
            _ => error.into(),
        };
        let token = token.map(PageToken::from_bytes).transpose().map_err(refused)?;
        let order = if listing.reverse { Order::Backward } else { Order::Forward };
        let page = self.store.page::<Vec<u8>>(listing.bounds.clone(), order, listing.limit, token.as_ref());
        let page = page.map_err(refused)?;
        let seen = |(key, value)| Seen { key, value: Bytes::from(value), deadline: None };
        Ok((page.rows.into_iter().map(seen).collect(), page.next.map(|token| token.to_bytes())))
    }

    fn newest_first(
        &self,
        keys_alone: bool,
        limit: u64,
        each: &mut dyn FnMut(Aged) -> Result<()>,
    ) -> Result<()> {
        let limit = usize::try_from(limit).unwrap_or(usize::MAX);
        for entry in self.view.newest_first()?.take(limit) {
            let Entry { key, key_hash, value, .. } = entry?;
            let value = if keys_alone { Bytes::new() } else { Bytes::from(value) };
            each(Aged { key, key_hash, value })?;
        }
        Ok(())
    }

    fn namespaces(&self) -> Result<(Vec<String>, Option<String>)> {
        Ok((self.store.namespaces(), self.store.stats().namespaces_fault))
    }

    fn in_namespace(&self, name: &str, work: &mut dyn FnMut(&dyn Look) -> Result<()>) -> Result<()> {
        let absent = || Failure::Absent(format!("there is no namespace {name:?} in {}", self.name.display()));
        let store = self.store.find_namespace(name)?.ok_or_else(absent)?;
        // A store that is open for reading gets no commits.
        work(&LocalLook { store: &store, view: &store.snapshot()?, name: self.name })
    }

    fn entries(&self) -> Option<u64> {
        Some(self.store.len())
    }

    fn watch(
        &self,
        wanted: &WatchWanted,
        each: &mut dyn FnMut(Commit) -> Result<ControlFlow<()>>,
    ) -> Result<()> {
        let filter = match (&wanted.key, &wanted.prefix) {
            (Some(key), _) => WatchFilter::key(key),
            (None, Some(prefix)) => WatchFilter::prefix(prefix),
            (None, None) => WatchFilter::All,
        };
        let from = wanted.from.map(Sequence).or(self.store.oldest_batch());
        let mut watch = self.store.watch(filter, from)?;
        if wanted.previous {
            watch = watch.with_previous();
        }
        for event in watch {
            // A store that is open for reading only reports no expiries.
            let WatchEvent::Commit(commit) = event? else { continue };
            let changes = commit.changes.into_iter().map(|change| CommitChange {
                key: change.key,
                value: change.value.map(Bytes::from),
                deadline: on_the_wall_clock(self.store, change.deadline),
                previous: change.previous.map(Bytes::from),
            });
            let told = Commit { sequence: commit.sequence.0, time: commit.time, changes: changes.collect() };
            if each(told)?.is_break() {
                break;
            }
        }
        Ok(())
    }

    fn oldest_commit(&self) -> Result<Option<u64>> {
        Ok(self.store.oldest_batch().map(u64::from))
    }

    fn log(&self, from: u64, each: &mut dyn FnMut(Commit) -> Result<()>) -> Result<()> {
        for commit in self.store.commits(Sequence(from))? {
            let commit = commit?;
            let changes = commit.changes.into_iter().map(|(key, value)| CommitChange {
                key,
                value: value.map(Bytes::from),
                deadline: None,
                previous: None,
            });
            each(Commit { sequence: commit.sequence.0, time: commit.time, changes: changes.collect() })?;
        }
        Ok(())
    }

    fn pin(&self) -> Result<()> {
        // The view is already fixed.
        Ok(())
    }

    fn stats(&self) -> Result<(Vec<String>, Value)> {
        Ok(stats::of_store(self.store))
    }
}

/// A store that is open for writing.
#[derive(Debug)]
pub(crate) struct LocalAlter<'s> {
    pub(crate) store: &'s Store,
    /// The path as the user gave it.
    pub(crate) name: &'s Path,
}

impl Alter for LocalAlter<'_> {
    fn name(&self) -> String {
        self.name.display().to_string()
    }

    fn directory(&self) -> Option<&Path> {
        Some(self.store.path())
    }

    fn contains(&self, key: &[u8]) -> Result<bool> {
        Ok(self.store.contains_key(key)?)
    }

    fn deadline(&self, key: &[u8]) -> Result<Option<Timestamp>> {
        Ok(on_the_wall_clock(self.store, self.store.entry_info(key)?.and_then(|info| info.deadline)))
    }

    fn changes(&self) -> Box<dyn Changes + '_> {
        Box::new(LocalChanges { store: self.store, batch: Batch::new() })
    }

    fn changes_in(&self, namespace: &str) -> Result<Box<dyn Changes + '_>> {
        let mut batch = Batch::new();
        batch.in_namespace(&self.store.namespace(namespace)?);
        Ok(Box::new(LocalChanges { store: self.store, batch }))
    }

    fn stage(
        &self,
        source: &mut dyn Read,
        broken: &dyn Fn(std::io::Error) -> Failure,
        advance: &dyn Fn(u64),
    ) -> Result<Staged> {
        let finish = |stream: StreamWriter| Ok(Content::Staged(stream.finish()?));
        stage(|| Ok(self.store.stream()?), finish, source, broken, advance)
    }

    fn prune(&self, kept: Kept) -> Result<(u64, Option<u64>)> {
        let pruned = match kept {
            Kept::From(sequence) => self.store.prune(Sequence(sequence))?,
            Kept::Newest(count) => {
                self.store.prune(Sequence(first_of_newest(count, self.store.sequence().0)))?
            }
            Kept::Window(window) => self.store.set_retention(window)?,
        };
        Ok((pruned, self.store.oldest_batch().map(u64::from)))
    }

    fn drop_namespace(&self, name: &str) -> Result<Done> {
        let mut batch = Batch::new();
        batch.drop_namespace(name);
        Ok(done(self.store.commit(batch)?))
    }

    fn sync(&self) -> Result<()> {
        Ok(self.store.sync()?)
    }
}

#[derive(Debug)]
struct LocalChanges<'s> {
    store: &'s Store,
    batch: Batch,
}

impl Changes for LocalChanges<'_> {
    fn require(&mut self, key: &[u8], expect: Expect) {
        self.batch.when(key, expect);
    }

    fn add(&mut self, mut change: Change<'_>) {
        if let Change::Put { expiry: Expiry::At(deadline), .. }
        | Change::SetExpiry { expiry: Expiry::At(deadline), .. } = &mut change
        {
            *deadline = self.store.to_store_time(*deadline);
        }
        let batch = &mut self.batch;
        match change {
            Change::Put { key, value: Content::Bytes(value), expiry } => {
                batch.put_expiring(key, value, expiry)
            }
            Change::Put { key, value: Content::Staged(value), expiry } => {
                batch.put_expiring(key, value, expiry)
            }
            Change::PutHashed { hash, value: Content::Bytes(value) } => batch.put_hashed(hash, value),
            Change::PutHashed { hash, value: Content::Staged(value) } => batch.put_hashed(hash, value),
            Change::PutNamed { key, value: Content::Bytes(value) } => {
                batch.delete_with_hashed(&key).put(key, value)
            }
            Change::PutNamed { key, value: Content::Staged(value) } => {
                batch.delete_with_hashed(&key).put(key, value)
            }
            Change::Put { value: Content::Uploaded(_), .. }
            | Change::PutHashed { value: Content::Uploaded(_), .. }
            | Change::PutNamed { value: Content::Uploaded(_), .. } => {
                unreachable!("the value was staged for a bucket")
            }
            Change::Delete { key } => batch.delete(key),
            Change::DeleteRange { bounds } => batch.delete_range::<Vec<u8>>(bounds),
            Change::DeletePrefix { prefix } => batch.delete_prefix(prefix),
            Change::Increment { key, by } => batch.increment(key, by),
            Change::SetExpiry { key, expiry } => batch.set_expiry(key, expiry),
            Change::Rename { from, to } => batch.rename(from, to),
        };
    }

    fn soft(&mut self) {
        self.batch.durability(Durability::Os);
    }

    fn len(&self) -> usize {
        self.batch.len()
    }

    fn commit(self: Box<Self>) -> Result<Done> {
        Ok(done(self.store.commit(self.batch)?))
    }
}

fn on_the_wall_clock(store: &Store, deadline: Option<Timestamp>) -> Option<Timestamp> {
    deadline.map(|deadline| store.to_wall_time(deadline))
}

fn done(outcome: Outcome) -> Done {
    Done {
        applied: outcome.applied,
        sequence: outcome.sequence.map(u64::from),
        deleted: outcome.deleted,
        renewed: outcome.renewed,
        counter: outcome.counter,
    }
}
