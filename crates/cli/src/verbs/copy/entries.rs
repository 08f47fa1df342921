//! Passes the entries of one keyspace to the loader, which commits them to the target of a copy.
//!
//! Most entries are *keyed*, and one scan copies them in key order. A scan does not show a prehashed entry;
//! only a listing by age does. A lookup by hash finds the newest entry with that hash, keyed or not. So the
//! copy must keep their order, and [`copy_entries`] takes these steps:
//!
//! 1. List the source by age, to find the prehashed entries.
//! 2. Copy the prehashed entries, except those that share their hash with keyed entries and are newer than
//!    all of them.
//! 3. Copy the keyed entries.
//! 4. Copy the prehashed entries that step 2 has left.
//! 5. Let `Collisions` restore the order among several keys with one hash.
//!
//! Invariants: the entries come from one view, with their deadlines. Long values pass piece by piece. A
//! prehashed entry stays older, or newer, than the keyed entry with its hash.

use std::collections::HashSet;

use futures_util::{StreamExt as _, stream};
use pentad_keyspace::{
    Aged, Blocking, Bytes, Content, Items, KeyRange, Lookup, Row, Scan, ValueReader, Values, View, wait,
};

use super::collisions::Collisions;
use crate::error::{Failure, Result};
use crate::place::Place;
use crate::place::loader::{Loader, Position};
use crate::place::payload::{STREAM_BYTES_MIN, stage};
use crate::terminal::interrupt;
use crate::terminal::progress::Progress;

/// The prehashed entries of one keyspace.
#[derive(Default)]
struct Prehashed {
    /// The hashes of all prehashed entries.
    hashes: HashSet<u64>,
    /// The hashes whose prehashed entry is newer than a keyed entry. Those entries are copied after the keyed
    /// entries.
    copied_last: HashSet<u64>,
    /// The rank of the oldest prehashed entry; 0 if there is none. An entry's *rank* is its position in a
    /// listing from newest to oldest, counted from 1.
    oldest_rank: usize,
}

impl Prehashed {
    /// Lists the entries of `from` by age, without their values.
    fn find(from: &Place) -> Result<Self> {
        let mut found = Self::default();
        // A prehashed entry is in no range of keys, so only a copy of all keys takes it.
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
                // The prehashed entry came earlier in the listing, so it is newer than this keyed entry.
                found.copied_last.insert(hash);
            }
        }
        Ok(found)
    }

    /// Copies the prehashed entries that go before the keyed entries.
    ///
    /// A prehashed entry is *hidden* if a newer keyed entry has its hash. A hidden entry is copied here even
    /// if it is newer than some other keyed entry, so this function removes it from `copied_last`.
    fn copy_early_entries(
        &mut self,
        from: &Place,
        loader: &mut Loader<'_>,
        progress: &Progress,
    ) -> Result<()> {
        if self.oldest_rank == 0 {
            return Ok(());
        }
        let mut hidden_hashes = HashSet::new();
        for (entry, rank) in newest_first(from, Values::Short, self.oldest_rank)?.zip(1..) {
            interrupt::check()?;
            let Aged { key, hash, mut value, .. } = entry?;
            if key.is_some() {
                if self.hashes.contains(&hash) {
                    hidden_hashes.insert(hash);
                }
                continue;
            }
            if hidden_hashes.contains(&hash) {
                self.copied_last.remove(&hash);
                if value.is_none() {
                    // The listing has left out this long value, and no lookup finds a hidden entry. So the
                    // value must come from another listing, and pass through memory.
                    let whole_value = value_at_rank(from, rank)?;
                    value = Some(whole_value.ok_or_else(|| missing_value(&Position::Hash(hash)))?);
                }
            }
            if !self.copied_last.contains(&hash) {
                copy_prehashed(from, hash, value, loader, progress)?;
            }
        }
        Ok(())
    }
}

/// Lists at most `limit` entries by age. `values` says which of their values the listing includes.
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

/// Copies one prehashed entry. `listed_value` is its value, unless the listing has left it out.
fn copy_prehashed(
    from: &Place,
    hash: u64,
    listed_value: Option<Bytes>,
    loader: &mut Loader<'_>,
    progress: &Progress,
) -> Result<()> {
    let value = content(from.held()?, Lookup::Hash(hash), listed_value, loader.target(), progress)?;
    loader.add_hashed(hash, None, value, Position::Hash(hash))
}

/// Copies the keyed entries of `from` that `select` accepts, and its prehashed entries. Returns the number of
/// prehashed entries.
pub(crate) fn copy_entries(
    from: &Place,
    loader: &mut Loader<'_>,
    progress: &Progress,
    select: &mut dyn FnMut(&Row) -> bool,
) -> Result<u64> {
    let mut prehashed = Prehashed::find(from)?;
    prehashed.copy_early_entries(from, loader, progress)?;

    let mut collisions = Collisions::default();
    let scan = Scan { values: Values::Short, deadlines: true, ..Scan::new(from.range.clone()) };
    for row in from.rows(scan)? {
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

/// The value of an entry, ready for a put into `into`. A long value is uploaded to `into` at once.
///
/// `listed_value` is the value if the caller has it from a listing. Otherwise `lookup` finds it in `from`.
pub(crate) fn content(
    from: &dyn View,
    lookup: Lookup<'_>,
    listed_value: Option<Bytes>,
    into: &Place,
    progress: &Progress,
) -> Result<Content> {
    interrupt::check()?;
    let position = || match lookup {
        Lookup::Key(key) | Lookup::KeyOrHash(key) => Position::Key(Bytes::copy_from_slice(key)),
        Lookup::Hash(hash) => Position::Hash(hash),
    };
    let pieces = match listed_value {
        Some(value) if value.len() as u64 <= STREAM_BYTES_MIN => {
            progress.add(value.len() as u64);
            return Ok(value.into());
        }
        Some(value) => stream::iter([Ok(value)]).boxed(),
        None => wait(from.pieces(lookup))?.ok_or_else(|| missing_value(&position()))?,
    };
    let staged = stage(&**into, &mut ValueReader::new(pieces), progress)?;
    staged.or_fail(|error| Failure::value(&position().to_string(), error))
}

fn missing_value(position: &Position) -> Failure {
    Failure::Damage(format!("{position} is listed, but has no value"))
}
