//! The traits through which verbs use a place.

use std::fmt::Debug;
use std::io::{Cursor, Read};
use std::ops::ControlFlow;
use std::path::Path;

use bytes::Bytes;
use pentad_engine::{Expect, Retention, Timestamp};
use serde_json::Value;

use super::change::{Bounds, Change, Done, Info};
use crate::error::{Failure, Result};
use crate::payload::Staged;

/// The rows of a listing, in its order. Rows after an unreadable one still follow.
pub(crate) type Rows<'a> = Box<dyn Iterator<Item = Result<Seen>> + 'a>;

/// Rows without their values, each with a reader for its value.
pub(crate) type Readers<'a> = Box<dyn Iterator<Item = Result<(Seen, Box<dyn Read>)>> + 'a>;

/// A row.
#[derive(Debug)]
pub(crate) struct Seen {
    pub(crate) key: Bytes,
    /// Empty if the listing has only keys.
    pub(crate) value: Bytes,
    /// Set only if the listing asks for deadlines.
    pub(crate) deadline: Option<Timestamp>,
}

/// An entry in a listing by age.
#[derive(Debug)]
pub(crate) struct Aged {
    /// `None` if the entry was stored under a hash alone.
    pub(crate) key: Option<Bytes>,
    pub(crate) key_hash: u64,
    /// Empty if the listing has only keys.
    pub(crate) value: Bytes,
}

/// Which rows to list, and which parts of them.
#[derive(Clone, Debug)]
pub(crate) struct Listing {
    pub(crate) bounds: Bounds,
    pub(crate) reverse: bool,
    pub(crate) keys_alone: bool,
    pub(crate) deadlines: bool,
    /// The most rows to list.
    pub(crate) limit: usize,
}

impl Listing {
    /// All rows with their values.
    pub(crate) fn all() -> Self {
        Self {
            bounds: (std::ops::Bound::Unbounded, std::ops::Bound::Unbounded),
            reverse: false,
            keys_alone: false,
            deadlines: false,
            limit: usize::MAX,
        }
    }
}

/// A place to read from, in one consistent view.
pub(crate) trait Look {
    /// The name of the place in messages.
    fn name(&self) -> String;

    /// The directory of the store, if it is on this machine.
    fn directory(&self) -> Option<&Path>;

    /// The last visible commit.
    fn sequence(&self) -> Result<u64>;

    /// The value of a key.
    fn value(&self, key: &[u8]) -> Result<Option<Bytes>>;

    /// A reader of the value of a key.
    fn reader(&self, key: &[u8]) -> Result<Option<Box<dyn Read + '_>>>;

    fn info(&self, key: &[u8]) -> Result<Option<Info>>;

    fn rows(&self, listing: &Listing) -> Result<Rows<'_>>;

    /// All entries with their deadlines, for values of any length.
    fn readers(&self) -> Result<Readers<'_>> {
        Ok(Box::new(self.rows(&Listing { deadlines: true, ..Listing::all() })?.map(|row| {
            let mut row = row?;
            let value = Cursor::new(std::mem::take(&mut row.value));
            Ok((row, Box::new(value) as Box<dyn Read>))
        })))
    }

    fn count(&self, bounds: &Bounds) -> Result<u64>;

    /// The estimated number of keys, and of their bytes on disk.
    fn estimate(&self, bounds: &Bounds) -> Result<(u64, u64)>;

    /// A page of rows, and the token for the next page.
    fn page(&self, listing: &Listing, token: Option<&[u8]>) -> Result<(Vec<Seen>, Option<Vec<u8>>)>;

    /// Calls `each` with at most `limit` entries, newest first.
    fn newest_first(
        &self,
        keys_alone: bool,
        limit: u64,
        each: &mut dyn FnMut(Aged) -> Result<()>,
    ) -> Result<()>;

    /// The names of all namespaces, and the reason if some are missing.
    fn namespaces(&self) -> Result<(Vec<String>, Option<String>)>;

    /// Runs `work` on a namespace, as of the same commit.
    fn in_namespace(&self, _name: &str, _work: &mut dyn FnMut(&dyn Look) -> Result<()>) -> Result<()> {
        Err(no_namespaces(&self.name()))
    }

    /// The number of entries, including those under a hash alone; `None` if the place does not count those.
    fn entries(&self) -> Option<u64> {
        None
    }

    /// Calls `each` with every commit until it breaks or there are no more commits.
    fn watch(
        &self,
        wanted: &WatchWanted,
        each: &mut dyn FnMut(Commit) -> Result<ControlFlow<()>>,
    ) -> Result<()>;

    /// The oldest retained commit; `None` if there is none.
    fn oldest_commit(&self) -> Result<Option<u64>>;

    /// Calls `each` with the existing commits from `from` on.
    fn log(&self, from: u64, each: &mut dyn FnMut(Commit) -> Result<()>) -> Result<()>;

    /// Fixes the view of all later reads, if it is not fixed already.
    fn pin(&self) -> Result<()>;

    /// Statistics: lines for people, and an object for programs.
    fn stats(&self) -> Result<(Vec<String>, Value)>;
}

/// The parameters of a watch.
#[derive(Clone, Debug)]
pub(crate) struct WatchWanted {
    pub(crate) key: Option<Vec<u8>>,
    pub(crate) prefix: Option<Vec<u8>>,
    /// The first commit; `None` for the oldest retained one.
    pub(crate) from: Option<u64>,
    pub(crate) previous: bool,
}

/// A commit with its watched changes.
#[derive(Debug)]
pub(crate) struct Commit {
    pub(crate) sequence: u64,
    pub(crate) time: Timestamp,
    pub(crate) changes: Vec<CommitChange>,
}

/// A change to one key.
#[derive(Debug)]
pub(crate) struct CommitChange {
    pub(crate) key: Bytes,
    /// `None` for a delete.
    pub(crate) value: Option<Bytes>,
    pub(crate) deadline: Option<Timestamp>,
    pub(crate) previous: Option<Bytes>,
}

/// Which commits of the batch log to retain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kept {
    /// Those from this one on.
    From(u64),
    /// This many of the newest ones.
    Newest(u64),
    /// Those in this window.
    Window(Retention),
}

/// A place to write to.
pub(crate) trait Alter: Debug {
    /// The name of the place in messages.
    fn name(&self) -> String;

    /// The directory of the store, if it is on this machine.
    fn directory(&self) -> Option<&Path>;

    /// Whether `key` exists.
    fn contains(&self, key: &[u8]) -> Result<bool>;

    /// The deadline of `key`; `None` if it has none or does not exist.
    fn deadline(&self, key: &[u8]) -> Result<Option<Timestamp>>;

    /// A new, empty commit.
    fn changes(&self) -> Box<dyn Changes + '_>;

    /// A new, empty commit to a namespace. The namespace exists after the commit at the latest.
    fn changes_in(&self, _namespace: &str) -> Result<Box<dyn Changes + '_>> {
        Err(no_namespaces(&self.name()))
    }

    /// Reads a value to its end, for a later commit. `broken` converts errors of the source, and `advance` is
    /// called for every piece.
    fn stage(
        &self,
        source: &mut dyn Read,
        broken: &dyn Fn(std::io::Error) -> Failure,
        advance: &dyn Fn(u64),
    ) -> Result<Staged>;

    /// Drops the commits that are not `kept`. Returns how many they were, and the oldest remaining one.
    fn prune(&self, kept: Kept) -> Result<(u64, Option<u64>)>;

    /// Drops a namespace.
    fn drop_namespace(&self, name: &str) -> Result<Done>;

    /// Makes all soft commits durable.
    fn sync(&self) -> Result<()>;
}

/// A commit in preparation.
pub(crate) trait Changes: Debug {
    /// Adds a condition on `key` for the whole commit.
    fn require(&mut self, key: &[u8], expect: Expect);

    fn add(&mut self, change: Change<'_>);

    /// Permits the commit to become durable only at the next [`Alter::sync`], if that is faster.
    fn soft(&mut self);

    /// The number of changes.
    fn len(&self) -> usize;

    fn commit(self: Box<Self>) -> Result<Done>;
}

fn no_namespaces(place: &str) -> Failure {
    Failure::Refused(format!("{place} has no namespaces"))
}

/// The first of the `count` newest commits, if `last` is the newest.
pub(crate) fn first_of_newest(count: u64, last: u64) -> u64 {
    (last + 1).saturating_sub(count)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_kept_is_counted_from_the_newest_commit() {
        let first = |count| first_of_newest(count, 10);
        assert_eq!([first(0), first(1), first(10), first(11), first(u64::MAX)], [11, 10, 1, 0, 0]);
    }
}
