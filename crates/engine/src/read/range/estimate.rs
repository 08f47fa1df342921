//! The size of a range in a snapshot, exact or estimated, and ranges that are split for several threads.
//!
//! - [`Snapshot::len`] and [`Snapshot::count`] are exact. The index records the number of live entries of
//!   each keyspace for the views in use. They take that number where it applies, and otherwise scan the keys.
//! - [`Snapshot::estimate`] and [`Snapshot::parts`] use the positions of keys in the ordered index, which
//!   also has old versions. So their results are approximate.
//!
//! A hash-only entry counts in `len`, but lies in no range.

use std::ops::{Bound, ControlFlow, RangeBounds};

use super::Range;
use crate::error::{Error, ErrorKind, Result};
use crate::format::keyspace::{Bounds, Keyspace, borrowed, bounds_of};
use crate::index::{Direction, View};
use crate::read::snapshot::Snapshot;
use crate::state::store_state::StoreState;

/// The estimated size of a range.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Estimate {
    /// Number of keys. Keys that were deleted or overwritten lately may count too, until the index has merged
    /// its runs.
    pub keys: u64,
    /// Bytes of their entries on disk, and of their streams. Beyond 4,096 keys, it comes from a sample of them.
    pub bytes: u64,
}

impl Snapshot {
    /// The exact number of entries, hash-only ones included, like [`Store::len`](crate::Store::len).
    ///
    /// Takes constant time, also after later commits. It may count key by key in a view of the history, or if
    /// keys have expired since the snapshot's commit.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Closed`].
    pub fn len(&self) -> Result<u64> {
        let state = &self.pinned.state;
        let len =
            self.recorded_len().unwrap_or_else(|| state.count_live(self.pinned.keyspace, self.pinned.view));
        // The check comes last, because a scan that finds a part of the index lost makes the store fail.
        state.lifecycle.check_open().map(|()| len)
    }

    /// Whether [`Snapshot::len`] is 0.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Closed`].
    pub fn is_empty(&self) -> Result<bool> {
        Ok(self.len()? == 0)
    }

    /// The number of entries, if it is known without a scan. This may first make the index note the keys that
    /// have expired, which also wakes the watches.
    pub(super) fn recorded_len(&self) -> Option<u64> {
        let state = &self.pinned.state;
        let view = self.pinned.view;
        let keyspace = self.pinned.keyspace;
        if !state.namespaces.is_visible(keyspace, view) {
            return Some(0);
        }
        if let Some(len) = state.index.recorded_len(keyspace, view) {
            return Some(len);
        }
        // The recorded number may still include keys that have expired by the time of the view. A view can
        // lie in the future, but no key may be counted as expired before the present time.
        state.note_expiries_at(view.time.min(state.time.now()));
        state.index.recorded_len(keyspace, view)
    }

    /// The exact number of keys in `bounds`. Takes time in proportion to them, but reads no value. In a
    /// keyspace without hash-only entries, the count of all keys is as fast as [`Snapshot::len`].
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Closed`].
    /// [`ErrorKind::Damaged`] if a damaged key leaves the answer unknown.
    pub fn count<K: AsRef<[u8]>>(&self, bounds: impl RangeBounds<K>) -> Result<u64> {
        let state = &self.pinned.state;
        let bounds = bounds_of(&bounds);
        // The recorded number includes hash-only entries, so it serves only if there are none.
        if is_everything(&bounds)
            && let Some(len) = self.recorded_len()
            && !state.index.may_have_hash_only(self.pinned.keyspace, self.pinned.view)
        {
            return state.lifecycle.check_open().map(|()| len);
        }
        let counted = state.count_between(self.pinned.keyspace, self.pinned.view, bounds);
        // The count is too low if the store has released or lost a part of its index.
        state.lifecycle.check_open()?;
        state.check_readable(counted.are_all_readable)?;
        Ok(counted.keys)
    }

    /// The estimated size of `bounds`. For a range of any size, the call reads the headers of up to 4,096 entries, and
    /// looks up the streams of the store.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Closed`].
    pub fn estimate<K: AsRef<[u8]>>(&self, bounds: impl RangeBounds<K>) -> Result<Estimate> {
        let bounds = bounds_of(&bounds);
        let keys = self.estimate_keys(bounds.clone())?;
        let keyspace = self.pinned.keyspace;
        if !self.pinned.state.namespaces.is_visible(keyspace, self.pinned.view) {
            return Ok(Estimate::default());
        }
        let is_whole = is_everything(&bounds);
        let bytes = self.sampled_bytes(&keyspace.bounds(bounds), keys, is_whole)?;
        Ok(Estimate { keys, bytes })
    }

    /// For servers: [`Estimate::keys`] alone, which costs only a few searches.
    #[doc(hidden)]
    pub fn estimate_keys<K: AsRef<[u8]>>(&self, bounds: impl RangeBounds<K>) -> Result<u64> {
        let state = &self.pinned.state;
        let keyspace = self.pinned.keyspace;
        state.prepare_scan(keyspace)?;
        if !state.namespaces.is_visible(keyspace, self.pinned.view) {
            return Ok(0);
        }
        let full_bounds = keyspace.bounds(bounds_of(&bounds));
        state.note_expiries();
        // The index counts old versions too, so its estimate may exceed the live keys of the whole store.
        Ok(state.index.count_about(keyspace.keys(), borrowed(&full_bounds)).min(state.index.total_len()))
    }

    /// Splits `bounds` into at most `parts` ranges of about the same size, in key order; fewer if there are
    /// few rows. Together they contain each row once. Each can be read by a thread of its own.
    ///
    /// ```
    /// use pentad_engine::Result;
    /// # let dir = tempfile::tempdir()?;
    /// # let store = pentad_engine::Store::open(dir.path())?;
    /// store.put("a", "1")?;
    /// store.put("b", "2")?;
    /// let parts = store.snapshot()?.parts::<&str>(.., 4)?;
    /// let bytes = std::thread::scope(|scope| {
    ///     let read = |part: pentad_engine::Range| part.map(|row| Ok(row?.1.len())).sum::<Result<usize>>();
    ///     let threads: Vec<_> = parts.into_iter().map(|part| scope.spawn(move || read(part))).collect();
    ///     threads.into_iter().map(|thread| thread.join().expect("no reader panics")).sum::<Result<usize>>()
    /// })?;
    /// assert_eq!(bytes, 2);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Closed`].
    pub fn parts<K: AsRef<[u8]>>(&self, bounds: impl RangeBounds<K>, parts: usize) -> Result<Vec<Range>> {
        let state = &self.pinned.state;
        state.prepare_scan(self.pinned.keyspace)?;
        let bounds = bounds_of(&bounds);
        let dividers = state.dividing_keys(self.pinned.keyspace, &bounds, parts);
        let (mut lower, upper) = bounds;
        let mut ranges = Vec::with_capacity(dividers.len() + 1);
        for divider in dividers {
            let end = Bound::Excluded(divider.clone());
            ranges.push(Range::new(self.pinned.clone(), (lower, end)));
            lower = Bound::Included(divider);
        }
        ranges.push(Range::new(self.pinned.clone(), (lower, upper)));
        Ok(ranges)
    }
}

/// The result of a scan that counts keys.
struct KeyCount {
    keys: u64,
    /// False if the scan has met an entry whose key is damaged.
    are_all_readable: bool,
}

impl StoreState {
    /// At most `parts - 1` ascending keys that divide `bounds` into about equal parts.
    fn dividing_keys(&self, keyspace: Keyspace, bounds: &Bounds, parts: usize) -> Vec<Vec<u8>> {
        // In the index, the keys of a namespace begin with its number.
        let full_bounds = keyspace.bounds(bounds.clone());
        let mut keys = Vec::new();
        for full_key in self.index.dividers(keyspace.keys(), borrowed(&full_bounds), parts) {
            if keyspace.is_own() || full_key.starts_with(&keyspace.number().to_be_bytes()) {
                keys.push(keyspace.strip(&full_key).to_vec());
            }
        }
        keys
    }

    /// Fails if a scan has met an unreadable key.
    pub(crate) fn check_readable(&self, is_readable: bool) -> Result<()> {
        if is_readable {
            return Ok(());
        }
        let text = format!(
            "{} has an entry in the range whose key cannot be read any more, so the keys of the range are not known",
            self.dir.display()
        );
        Err(Error::new(ErrorKind::Damaged, text))
    }

    /// Counts the keys between the bounds that a view sees.
    fn count_between(&self, keyspace: Keyspace, view: View, bounds: Bounds) -> KeyCount {
        let mut count = KeyCount { keys: 0, are_all_readable: true };
        if self.namespaces.is_visible(keyspace, view) {
            let bounds = keyspace.bounds(bounds);
            self.index.scan_keys(keyspace.keys(), borrowed(&bounds), view, Direction::Forward, |_, entry| {
                count.keys += 1;
                count.are_all_readable &= !entry.is_damaged;
                ControlFlow::Continue(())
            });
        }
        count
    }

    /// The number of entries of a keyspace that a view sees, hash-only ones included. Takes time in
    /// proportion to them.
    fn count_live(&self, keyspace: Keyspace, view: View) -> u64 {
        let mut count = self.count_between(keyspace, view, (Bound::Unbounded, Bound::Unbounded)).keys;
        if self.namespaces.is_visible(keyspace, view) {
            self.index.scan_hash_only(keyspace, view, |_| count += 1);
        }
        count
    }
}

/// Whether the bounds include every key.
fn is_everything(bounds: &Bounds) -> bool {
    matches!(borrowed(bounds), (Bound::Unbounded | Bound::Included([]), Bound::Unbounded))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::time::Duration;

    use crate::env::Environment;
    use crate::env::sim::SimClock;
    use crate::{Batch, Durability, Options, Snapshot, Timestamp};

    /// A read-only handle applies the put and the delete together, and their changes add up to zero. A view
    /// between the two commits must still count the key.
    #[test]
    #[cfg_attr(windows, ignore = "needs a reader beside a writer")]
    fn a_view_between_a_put_and_its_delete_counts_the_key() {
        let dir = tempfile::tempdir().unwrap();
        let store = Options::new().open(dir.path()).unwrap();
        store.put("base", "").unwrap();
        let reader = Options::new().open_read_only(dir.path()).unwrap();
        let _before = reader.snapshot().unwrap();
        let between = store.put("a", "").unwrap().sequence.unwrap();
        store.delete("a").unwrap();
        assert_eq!(reader.len(), 1);
        assert_eq!(reader.at(between).unwrap().len().unwrap(), 2);
    }

    /// Snapshots of a writer and of a reader know their length without a scan, whatever is committed after
    /// them.
    #[test]
    #[cfg_attr(windows, ignore = "needs a reader beside a writer")]
    fn a_snapshot_knows_its_number_of_keys_after_an_open_and_after_later_commits() {
        let dir = tempfile::tempdir().unwrap();
        let open = || Options::new().range_tombstone_keys(1).open(dir.path()).unwrap();
        open().put("a", "").unwrap();
        let store = open();
        let reader = Options::new().open_read_only(dir.path()).unwrap();
        let mut snapshots = Vec::new();
        // Takes a snapshot of both handles, and notes the length that it must report at the end.
        let mut snapshot_with_len = |len| {
            for snapshot in [&store, &reader].map(|store| store.snapshot().unwrap()) {
                snapshots.push((snapshot, len));
            }
        };
        snapshot_with_len(1);
        store.put_expiring("b", "", Duration::from_secs(3600)).unwrap();
        snapshot_with_len(2);
        store.delete_prefix("a").unwrap();
        snapshot_with_len(1);
        // The hash-only entry counts. The key "c" expires at once, and does not.
        let mut batch = Batch::new();
        batch.put_hashed(7, "").put_expiring("c", "", Duration::ZERO);
        store.commit(batch).unwrap();
        snapshot_with_len(2);
        for (snapshot, len) in &snapshots {
            assert_eq!(snapshot.recorded_len(), Some(*len));
            assert_eq!(snapshot.count::<&str>(..).unwrap(), snapshot.iter().count() as u64);
        }
        // At the end of time "b" has expired. That view of the future must not change the count of the store.
        assert_eq!(store.snapshot().unwrap().later(Timestamp(u64::MAX)).len().unwrap(), 1);
        assert_eq!(store.len(), 2);
    }

    /// One random operation on a small set of keys, which begin with "0" or "1".
    fn random_batch(random: &mut pentad_testkit::Random) -> Batch {
        let key = format!("{}{}", random.below(2), random.below(8));
        let mut batch = Batch::new();
        match random.below(30) {
            0 => batch.drop_namespace("a"),
            1..3 => batch.delete_prefix(&key[..1]),
            3..6 => batch.put_hashed(random.below(4), ""),
            6..10 => batch.delete(key),
            10..20 => batch.put_expiring(key, "", Duration::from_secs(random.below(40))),
            _ => batch.put(key, ""),
        };
        batch
    }

    /// After each random commit to one of three keyspaces, the recorded length equals the result of a scan.
    /// Each round opens the store again.
    #[test]
    #[cfg_attr(windows, ignore = "needs a reader beside a writer")]
    fn each_keyspace_knows_its_number_of_keys() {
        let dir = tempfile::tempdir().unwrap();
        let clock = SimClock::new(1_000);
        let options = Options::new().durability(Durability::Os).range_tombstone_keys(2);
        let options =
            options.environment(Environment { clock: Arc::new(clock.clone()), ..Environment::real() });
        let mut random = pentad_testkit::Random::new(3);
        let len_by_scan = |snapshot: &Snapshot| {
            snapshot.pinned.state.count_live(snapshot.pinned.keyspace, snapshot.pinned.view)
        };
        for round in 0..4 {
            let store = options.clone().open(dir.path()).unwrap();
            let reader = options.clone().open_read_only(dir.path()).unwrap();
            let mut snapshots = Vec::new();
            for _ in 0..200 {
                let name = ["", "a", "b"][usize::try_from(random.below(3)).unwrap()];
                let handles = [&store, &reader].map(|store| match name {
                    "" => store.clone(),
                    _ => store.namespace(name).unwrap(),
                });
                let [writer, _] = &handles;
                writer.commit(random_batch(&mut random)).unwrap();
                // The clock advances by one second after half of the commits, so that keys expire.
                clock.advance(random.below(2) * 1_000_000_000);
                for handle in handles {
                    let snapshot = handle.snapshot().unwrap();
                    let len = len_by_scan(&snapshot);
                    assert_eq!((snapshot.recorded_len(), handle.len()), (Some(len), len));
                    if random.below(5) == 0 {
                        snapshots.push((snapshot, len));
                    }
                }
            }
            // The snapshots that were kept still report the length that they had.
            let known = snapshots.iter().filter(|(snapshot, _)| snapshot.recorded_len().is_some()).count();
            assert!(known > snapshots.len() / 2, "only an expiry may cost a scan");
            for (snapshot, len) in &snapshots {
                assert_eq!(snapshot.len().unwrap(), *len);
                assert_eq!(snapshot.count::<&str>(..).unwrap(), snapshot.iter().count() as u64);
            }
            // The snapshots keep expired keys in the checkpoint.
            if round == 1 {
                store.checkpoint().unwrap();
            }
        }
    }
}
