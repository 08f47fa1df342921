//! Reads many keys of a pinned view. It prefetches their slots and entries, so that the cache misses overlap, and
//! then makes an ordinary get for each.

use super::PointReader;
use crate::error::Result;
use crate::index::{LogReader, PendingLookup};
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
        let reader = Self::at(pinned).in_shared_index();
        let mut values = Vec::with_capacity(items.len());
        reader.each_prefetched(items, &target_of, |item| {
            values.push(reader.get(target_of(item))?);
            Ok(())
        })?;
        Ok(values)
    }

    /// Lends the value of each key to `read`, in order.
    pub(crate) fn with_values<K: AsRef<[u8]>>(
        pinned: &'a PinnedView,
        keys: &[K],
        mut read: impl FnMut(Option<&[u8]>),
    ) -> Result<()> {
        let reader = Self::at(pinned).in_shared_index();
        reader.each_prefetched(
            keys,
            |key| Target::Key(key.as_ref()),
            |key| {
                if reader.with_value(key.as_ref(), |value| read(Some(value)))?.is_none() {
                    read(None);
                }
                Ok(())
            },
        )
    }

    /// Calls `read` for each item, after it has prefetched the entry of its target.
    #[cfg_attr(optimized, inline(always))]
    fn each_prefetched<T>(
        self,
        items: &[T],
        target_of: impl Fn(&T) -> Target<'_>,
        mut read: impl FnMut(&T) -> Result<()>,
    ) -> Result<()> {
        self.state.lifecycle.check_open()?;
        let index = &self.state.index;
        let mut log = index.reader();
        let mut lookups = [PendingLookup::default(); LOOKUPS_AT_ONCE];
        for chunk in items.chunks(LOOKUPS_AT_ONCE) {
            if !log.is_current() {
                log.renew();
            }
            for (item, lookup) in chunk.iter().zip(&mut lookups) {
                *lookup = index.begin(self.hash_of(target_of(item)));
            }
            for lookup in lookups.iter().take(chunk.len()) {
                index.prefetch_entry(lookup, &mut log);
            }
            chunk.iter().try_for_each(&mut read)?;
        }
        Ok(())
    }
}
