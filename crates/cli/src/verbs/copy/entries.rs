//! Passes the entries of one keyspace to the loader.
//!
//! Invariants: the entries come from one view, with their deadlines. Long values pass piece by piece. A prehashed
//! entry stays older, or newer, than the keyed entry with its hash, because a lookup by hash finds the newest.
//! `collisions.rs` keeps the order among several keys with one hash.

use std::collections::HashSet;

use futures_util::{StreamExt as _, stream};
use pentad_keyspace::{
    Aged, Blocking, Bytes, Content, KeyRange, Lookup, Row, Scan, ValueReader, Values, View, wait,
};

use super::collisions::Collisions;
use crate::error::{Failure, Result};
use crate::interrupt;
use crate::loader::{Loader, Position};
use crate::payload::{STREAM_BYTES_MIN, stage};
use crate::place::Place;
use crate::progress::Progress;

/// Copies the rows of `from` that `select` accepts, and its prehashed entries. Returns the number of the latter.
pub(crate) fn copy_entries(
    from: &Place,
    loader: &mut Loader<'_>,
    progress: &Progress,
    select: &mut dyn FnMut(&Row) -> bool,
) -> Result<u64> {
    let by_age = |values, limit| Ok::<_, Failure>(Blocking(from.held()?.newest_first(values, limit)));
    // `newer` has the prehashed entries that shadow a keyed one. The oldest entry is at `end`.
    let (mut prehashed, mut newer, mut end) = (HashSet::new(), HashSet::new(), 0);
    // No prefix selects an entry without a key.
    let has_prehashed = from.range == KeyRange::ALL && from.held()?.may_have_prehashed();
    let entries = has_prehashed.then(|| by_age(Values::None, usize::MAX)).transpose()?;
    for (entry, rank) in entries.into_iter().flatten().zip(1..) {
        interrupt::check()?;
        let Aged { key, hash, .. } = entry?;
        if key.is_none() {
            prehashed.insert(hash);
            end = rank;
        } else if prehashed.contains(&hash) {
            newer.insert(hash);
        }
    }
    let add_hashed = |loader: &mut Loader<'_>, hash, value| {
        let value = content(from.held()?, Lookup::Hash(hash), value, loader.target(), progress)?;
        loader.add_hashed(hash, None, value, Position::Hash(hash))
    };
    let mut hidden = HashSet::new();
    let entries = (end > 0).then(|| by_age(Values::Short, end)).transpose()?;
    for (entry, rank) in entries.into_iter().flatten().zip(1..) {
        interrupt::check()?;
        let Aged { key, hash, mut value, .. } = entry?;
        if key.is_some() {
            hidden.extend(prehashed.get(&hash).copied());
            continue;
        }
        if hidden.contains(&hash) {
            newer.remove(&hash);
            if value.is_none() {
                // No lookup finds an entry that a keyed one shadows, so this long value must pass through
                // memory.
                let last =
                    by_age(Values::All, rank)?.try_fold(None, |_, entry| entry.map(|entry| entry.value))?;
                value = Some(last.ok_or_else(|| unlisted(&Position::Hash(hash)))?);
            }
        }
        if !newer.contains(&hash) {
            add_hashed(loader, hash, value)?;
        }
    }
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
    newer.into_iter().try_for_each(|hash| add_hashed(loader, hash, None))?;
    collisions.restore_order(from, loader, progress)?;
    Ok(prehashed.len() as u64)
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
    staged.map_err(|error| Failure::value(&position().to_string(), error))
}

fn unlisted(position: &Position) -> Failure {
    Failure::Damage(format!("{position} is listed, but has no value"))
}
