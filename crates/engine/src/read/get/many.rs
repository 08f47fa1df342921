//! Reads many keys of a pinned view, and overlaps their cache misses.

use super::{PointReader, VerifiedValue};
use crate::error::Result;
use crate::index::{LogReader, Newest, PendingLookup};
use crate::read::lookup::Target;
use crate::read::snapshot::PinnedView;
use crate::value::Value;

/// How many keys to look up together: a few more than the cache misses that a processor can overlap.
const LOOKUPS_AT_ONCE: usize = 32;

impl<'a> PointReader<'a> {
    /// The values of the targets of `items`, in their order.
    pub(crate) fn get_many<T>(
        pinned: &'a PinnedView,
        items: &[T],
        target_of: impl Fn(&T) -> Target<'_>,
    ) -> Result<Vec<Option<Value>>> {
        let mut values = Vec::with_capacity(items.len());
        Self::read_many(pinned, items, target_of, |found| values.push(found.map(VerifiedValue::into_value)))?;
        Ok(values)
    }

    /// Lends the value of each key to `read`, in order.
    pub(crate) fn with_values<K: AsRef<[u8]>>(
        pinned: &'a PinnedView,
        keys: &[K],
        mut read: impl FnMut(Option<&[u8]>),
    ) -> Result<()> {
        Self::read_many(
            pinned,
            keys,
            |key| Target::Key(key.as_ref()),
            |found| read(found.as_ref().map(VerifiedValue::bytes)),
        )
    }

    /// Passes the value of each target to `emit`, in order. Looks up a few targets at a time in three passes,
    /// so that their cache misses overlap.
    fn read_many<T>(
        pinned: &'a PinnedView,
        items: &[T],
        target_of: impl Fn(&T) -> Target<'_>,
        mut emit: impl FnMut(Option<VerifiedValue<'_>>),
    ) -> Result<()> {
        let reader = Self::at(pinned);
        reader.state.lifecycle.check_open()?;
        let get_alone = |target: Target<'_>| reader.get(target).map(|value| value.map(VerifiedValue::Owned));
        let index = &reader.state.index;
        let range_deletes = index.range_tombstones();
        let mut log = index.reader();
        let mut lookups = [PendingLookup::default(); LOOKUPS_AT_ONCE];
        let mut key_hashes = [0; LOOKUPS_AT_ONCE];
        for chunk in items.chunks(LOOKUPS_AT_ONCE) {
            if !log.is_current() {
                log.renew();
            }
            // The first pass hashes the targets, and prefetches their slots in the hash index.
            for ((item, lookup), key_hash) in chunk.iter().zip(&mut lookups).zip(&mut key_hashes) {
                *key_hash = target_of(item).hash();
                *lookup = index.begin(reader.keyspace.mixed(*key_hash));
            }
            // The second pass reads the slots, and prefetches the entries.
            for lookup in lookups.iter_mut().take(chunk.len()) {
                index.prefetch_entry(lookup, &mut log);
            }
            // The third pass reads the entries. A target that it cannot decide gets an ordinary get.
            for ((target, lookup), key_hash) in chunk.iter().map(&target_of).zip(&lookups).zip(&key_hashes) {
                let newest = match reader.key_of(target) {
                    _ if reader.may_be_shadowed(target) => Newest::Unsure,
                    Some(key) => index.finish(lookup, key, &log),
                    None => index.finish_by_hash(lookup, &log),
                };
                match newest {
                    Newest::Plain(_, entry)
                        if reader.exists(target, &entry, &range_deletes) == Some(true)
                            && let Some(found) = reader.verified(&entry, *key_hash) =>
                    {
                        emit(Some(found))
                    }
                    Newest::Absent => emit(reader.absent()?),
                    Newest::Plain(..) | Newest::Unsure => emit(get_alone(target)?),
                }
            }
        }
        Ok(())
    }
}
