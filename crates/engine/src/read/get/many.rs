//! Reads many keys of a pinned view. It prefetches their slots and entries, so that the cache misses overlap, and
//! then makes an ordinary get for each.

use super::PointReader;
use super::short::Source;
use crate::error::Result;
use crate::index::{LogReader, PendingLookup, Probe};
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
        Self::each_prefetched(
            pinned,
            items,
            &target_of,
            #[inline(always)]
            |reader, item| reader.get_then(target_of(item), |value| value.map(|value| values.push(value))),
        )?;
        Ok(values)
    }

    /// Lends the value of each key to `read`, in order.
    pub(crate) fn with_values<K: AsRef<[u8]>>(
        pinned: &'a PinnedView,
        keys: &[K],
        mut read: impl FnMut(Option<&[u8]>),
    ) -> Result<()> {
        Self::each_prefetched(
            pinned,
            keys,
            |key| Target::Key(key.as_ref()),
            #[inline(always)]
            |reader, key| {
                if reader.with_value(key.as_ref(), |value| read(Some(value)))?.is_none() {
                    read(None);
                }
                Ok(())
            },
        )
    }

    /// Calls `read` for each item, with a reader that has the candidate for its target.
    #[cfg_attr(optimized, inline(always))]
    fn each_prefetched<T>(
        pinned: &'a PinnedView,
        items: &[T],
        target_of: impl Fn(&T) -> Target<'_>,
        mut read: impl FnMut(Self, &T) -> Result<()>,
    ) -> Result<()> {
        let reader = Self::at(pinned);
        reader.state.lifecycle.check_open()?;
        let index = &reader.state.index;
        let mut log = index.reader();
        let mut lookups = [PendingLookup::default(); LOOKUPS_AT_ONCE];
        let mut candidates = [Probe::Unsure; LOOKUPS_AT_ONCE];
        for chunk in items.chunks(LOOKUPS_AT_ONCE) {
            if !log.is_current() {
                log.renew();
            }
            // A sweep may remove a range tombstone between the probe of a deleted key and its read.
            let may_be_deleted = index.has_range_tombstones();
            for (item, lookup) in chunk.iter().zip(&mut lookups) {
                *lookup = index.begin(reader.hash_of(target_of(item)));
            }
            for (lookup, candidate) in lookups.iter().zip(&mut candidates).take(chunk.len()) {
                *candidate = index.prefetch_entry(lookup, &mut log);
            }
            if may_be_deleted {
                candidates.fill(Probe::Unsure);
            }
            for (item, candidate) in chunk.iter().zip(&candidates) {
                read(Self { source: Source::Prefetched(*candidate), ..reader }, item)?;
            }
        }
        Ok(())
    }
}
