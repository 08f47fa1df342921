//! Passes the entries of one keyspace to the loader.
//!
//! Invariants: the entries come from one view, with their deadlines. Long values pass piece by piece. A prehashed
//! entry stays older, or newer, than the keyed entry with its hash, because a lookup by hash finds the newest.
//! `collisions.rs` keeps the order among several keys with one hash.

use std::collections::HashSet;

use futures_util::{StreamExt as _, stream};
use pentad_keyspace::{
    Aged, Blocking, Bytes, Content, Items, KeyRange, Lookup, Row, Scan, ValueReader, Values, View, wait,
};

use super::collisions::Collisions;
use crate::error::{Failure, Result};
use crate::interrupt;
use crate::loader::{Loader, Position};
use crate::payload::{STREAM_BYTES_MIN, stage};
use crate::place::Place;
use crate::progress::Progress;

/// The entries without a key in one keyspace, which are stored by hash only.
#[derive(Default)]
struct Prehashed {
    hashes: HashSet<u64>,
    /// The hashes whose prehashed entry is newer than a keyed entry. These are copied after the keyed entries.
    copied_last: HashSet<u64>,
    /// The position of the oldest prehashed entry in a listing from newest to oldest, counted from 1.
    oldest_rank: usize,
}

impl Prehashed {
    /// Lists the entries of `from` by age, without their values.
    fn find(from: &Place) -> Result<Self> {
        let mut found = Self::default();
        // No prefix selects an entry without a key.
        if from.range != KeyRange::ALL || !from.held()?.may_have_prehashed() {
            return Ok(found);
        }
        for (entry, rank) in newest_first(from, Values::None, usize::MAX)?.zip(1..) {
            interrupt::check()?;
            let Aged { key, hash, .. } = entry?;
            if key.is_none() {
                found.hashes.insert(hash);
                found.oldest_rank = rank;
            } else if found.hashes.contains(&hash) {
                found.copied_last.insert(hash);
            }
        }
        Ok(found)
    }

    /// Copies the prehashed entries that go before the keyed entries. An entry that a newer keyed entry hides goes before
    /// them in any case, and leaves `copied_last`.
    fn copy_early_entries(
        &mut self,
        from: &Place,
        loader: &mut Loader<'_>,
        progress: &Progress,
    ) -> Result<()> {
        if self.oldest_rank == 0 {
            return Ok(());
        }
        let mut hidden = HashSet::new();
        for (entry, rank) in newest_first(from, Values::Short, self.oldest_rank)?.zip(1..) {
            interrupt::check()?;
            let Aged { key, hash, mut value, .. } = entry?;
            if key.is_some() {
                if self.hashes.contains(&hash) {
                    hidden.insert(hash);
                }
                continue;
            }
            if hidden.contains(&hash) {
                self.copied_last.remove(&hash);
                if value.is_none() {
                    // No lookup finds an entry that a keyed entry hides, so this long value must pass through memory.
                    value = Some(value_at_rank(from, rank)?.ok_or_else(|| unlisted(&Position::Hash(hash)))?);
                }
            }
            if !self.copied_last.contains(&hash) {
                copy_prehashed(from, hash, value, loader, progress)?;
            }
        }
        Ok(())
    }
}

fn newest_first(from: &Place, values: Values, limit: usize) -> Result<Blocking<Items<Aged>>> {
    Ok(Blocking(from.held()?.newest_first(values, limit)))
}

/// The whole value of the entry at `rank` in a listing from newest to oldest, counted from 1.
fn value_at_rank(from: &Place, rank: usize) -> Result<Option<Bytes>> {
    let mut value = None;
    for entry in newest_first(from, Values::All, rank)? {
        value = entry?.value;
    }
    Ok(value)
}

/// Copies one prehashed entry. `listed` is its value, unless the listing has left it out.
fn copy_prehashed(
    from: &Place,
    hash: u64,
    listed: Option<Bytes>,
    loader: &mut Loader<'_>,
    progress: &Progress,
) -> Result<()> {
    let value = content(from.held()?, Lookup::Hash(hash), listed, loader.target(), progress)?;
    loader.add_hashed(hash, None, value, Position::Hash(hash))
}

/// Copies the rows of `from` that `select` accepts, and its prehashed entries. Returns the number of prehashed entries.
pub(crate) fn copy_entries(
    from: &Place,
    loader: &mut Loader<'_>,
    progress: &Progress,
    select: &mut dyn FnMut(&Row) -> bool,
) -> Result<u64> {
    let mut prehashed = Prehashed::find(from)?;
    prehashed.copy_early_entries(from, loader, progress)?;
    let mut collisions = Collisions::default();
    for row in from.rows(Scan { values: Values::Short, deadlines: true, ..Scan::new(from.range.clone()) })? {
        let row = row?;
        if !select(&row) {
            collisions.add_skipped(&row.key);
            interrupt::check()?;
            continue;
        }
        collisions.add_copied(&row.key);
        let value = content(from.held()?, Lookup::Key(&row.key), row.value, loader.target(), progress)?;
        loader.add(&row.key, value, row.deadline.into(), Position::Key(row.key.clone()))?;
    }
    for hash in prehashed.copied_last {
        copy_prehashed(from, hash, None, loader, progress)?;
    }
    collisions.restore_order(from, loader, progress)?;
    Ok(prehashed.hashes.len() as u64)
}

/// The value of an entry, ready for a put into `into`. `listed` is that value, unless the listing has left it out.
pub(crate) fn content(
    from: &dyn View,
    lookup: Lookup<'_>,
    listed: Option<Bytes>,
    into: &Place,
    progress: &Progress,
) -> Result<Content> {
    interrupt::check()?;
    let position = || match lookup {
        Lookup::Key(key) | Lookup::KeyOrHash(key) => Position::Key(Bytes::copy_from_slice(key)),
        Lookup::Hash(hash) => Position::Hash(hash),
    };
    let pieces = match listed {
        Some(value) if value.len() as u64 <= STREAM_BYTES_MIN => {
            progress.add(value.len() as u64);
            return Ok(value.into());
        }
        Some(value) => stream::iter([Ok(value)]).boxed(),
        None => wait(from.pieces(lookup))?.ok_or_else(|| unlisted(&position()))?,
    };
    let staged = stage(&**into, &mut ValueReader::new(pieces), progress)?;
    staged.or_fail(|error| Failure::value(&position().to_string(), error))
}

fn unlisted(position: &Position) -> Failure {
    Failure::Damage(format!("{position} is listed, but has no value"))
}
