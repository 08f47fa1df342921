//! `StoreEngine`: an ordered store whose batches are atomic, numbered, and readable by their number.
//!
//! The trait comes from exoware, and every backend of Pentad implements it. The batch log retains the key-value
//! pairs of commits until they are pruned.
//!
//! Invariant: the commit that [`StoreEngine::current_sequence`] returns is readable, and every number up to
//! it belongs to exactly one commit.

use std::ops::Bound;

use bytes::Bytes;

/// For implementations: converts the arguments of [`StoreEngine::range_scan`] into bounds. `None` if the scan
/// can return no row.
///
/// Both ends are included, and an empty `end` means that there is no upper bound.
pub fn scan_bounds<K: AsRef<[u8]>>(start: K, end: K, limit: usize) -> Option<(Bound<K>, Bound<K>)> {
    if limit == 0 {
        None
    } else if end.as_ref().is_empty() {
        Some((Bound::Included(start), Bound::Unbounded))
    } else if start.as_ref() <= end.as_ref() {
        Some((Bound::Included(start), Bound::Included(end)))
    } else {
        None
    }
}

/// An ordered store with a batch log. Synchronous and dyn-compatible; usually held as `Arc<dyn StoreEngine>`.
///
/// ```
/// use pentad_traits::{Bytes, StoreEngine};
///
/// fn add_order(store: &dyn StoreEngine) -> Result<(), String> {
///     let sequence = store.put_batch(&[(Bytes::from("order:7"), Bytes::from("tea"))])?;
///     println!("commit {sequence} wrote {:?}", store.get_batch(sequence)?);
///     for (key, value) in store.range_scan(b"order:0", b"order:9", 100, true)? {
///         println!("{key:?} = {value:?}");
///     }
///     Ok(())
/// }
/// ```
///
/// Source: the trait of the same name in exoware server 2026.4.1. The front page of this crate has the rules
/// that all traits share.
///
/// Methods may block on the disk, so asynchronous programs call them from a thread that may block. Any number
/// of threads may call them at once. Keys and values passed as `Bytes` are copied: the call does not keep the
/// caller's larger buffer alive.
///
/// An embedded node of a cluster reads its own replica, which may lag behind the writes of other handles. If
/// the replica lacks a write of this handle, a read waits for that write. The read fails if the node cannot
/// catch up within the time limit of a call. [`current_sequence`](Self::current_sequence) cannot fail, and
/// returns the last commit of the replica in that case.
///
/// # Errors
///
/// Errors are text for an operator, the same as in the other traits: the operation that failed, the key or
/// file, the limit and the actual size. A failed call has no visible effect and takes no sequence.
///
/// # Where this differs from exoware
///
/// An engine of exoware may keep no batch log, and the view of a call that reads several keys is unspecified.
/// Here the log holds every commit of every trait, and each call reads one consistent view.
///
/// | exoware | Pentad | reason |
/// | --- | --- | --- |
/// | keeps batches until they are pruned | **drops old batches unasked**, unless opened with `Retention::All` | most programs never prune, and their disks would fill |
/// | its server limits keys to 254 bytes | at most 65,535 bytes | all traits share the keys |
///
/// `interop/exoware/README.md` in the repository is the guide for moving data and code over. Its adapters
/// retain all batches.
pub trait StoreEngine: Send + Sync + 'static {
    /// Writes all pairs of `kvs` in one commit and returns its sequence once the commit is durable.
    ///
    /// If a key occurs more than once, its last value counts, but the batch log keeps every pair in the given
    /// order. An empty slice also takes a sequence, and is logged without pairs. Empty keys and values are
    /// ordinary. The call clears the deadlines of its keys.
    ///
    /// # Errors
    ///
    /// A key above 65,535 bytes, a value above 1 GiB, more than 1,048,576 pairs or 1 GiB in all; a full disk;
    /// a store that is closed, read-only, or refuses writes after a failed one.
    fn put_batch(&self, kvs: &[(Bytes, Bytes)]) -> Result<u64, String>;

    /// The value of `key`, or `None` if it is absent or expired.
    ///
    /// # Errors
    ///
    /// A value fails its checksum, or a read fails.
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, String>;

    /// The pairs from `start` to `end`, both inclusive, at most `limit` of them, in one consistent view.
    ///
    /// An empty `end` means no upper bound. With `forward` the rows ascend from `start`. Without it they
    /// descend from `end`, and `limit` keeps the highest rows. If `start` is above `end` or `limit` is 0,
    /// there are no rows. In both directions the cost depends on the number of rows returned, not on the size
    /// of the range.
    ///
    /// # Errors
    ///
    /// A returned value fails its checksum, or a read fails.
    fn range_scan(
        &self,
        start: &[u8],
        end: &[u8],
        limit: usize,
        forward: bool,
    ) -> Result<Vec<(Bytes, Bytes)>, String>;

    /// Deletes `keys` in one commit and returns its sequence once the commit is durable.
    ///
    /// The call always takes a sequence, also for missing or repeated keys and an empty slice. It is logged
    /// without pairs.
    ///
    /// # Errors
    ///
    /// As [`put_batch`](Self::put_batch).
    fn delete_batch(&self, keys: &[&[u8]]) -> Result<u64, String>;

    /// The sequence of the last commit that readers can see, whichever trait made it; 0 in an empty store.
    fn current_sequence(&self) -> u64;

    /// The pairs of the commit `sequence_number`, in the order given by its caller; an empty list if it wrote
    /// none.
    ///
    /// These are the puts into this keyspace, without the deletes. So they include a pair that has expired, or that
    /// the same commit has replaced or deleted.
    ///
    /// The pairs stay readable while the commit is retained, even if their keys are overwritten, deleted or
    /// compacted. The result is `None` for 0, for a future number, and for a commit that is no longer
    /// retained; [`oldest_retained_batch`](Self::oldest_retained_batch) then tells where to continue.
    ///
    /// # Errors
    ///
    /// A value fails its checksum, or a read fails.
    fn get_batch(&self, sequence_number: u64) -> Result<Option<Vec<(Bytes, Bytes)>>, String>;

    /// The lowest sequence in the batch log, or `None` if the log is empty.
    ///
    /// # Errors
    ///
    /// A failed read.
    fn oldest_retained_batch(&self) -> Result<Option<u64>, String>;

    /// Drops the commits below `cutoff_exclusive` from the batch log, and returns how many it dropped.
    ///
    /// The keys and values of the store stay. A repeated call drops 0 commits. A cutoff beyond the end
    /// empties the log; the next commit still takes the next sequence, also after the store is opened again.
    /// Compaction frees the space.
    ///
    /// # Errors
    ///
    /// Like [`put_batch`](Self::put_batch), except for the limits.
    fn prune_batch_log(&self, cutoff_exclusive: u64) -> Result<u64, String>;

    /// Each of `keys` with its value or `None`, in one consistent view. The result keeps the order and the
    /// duplicates of `keys`.
    ///
    /// This default calls [`get`](Self::get) for each key, so the view is consistent only while nobody
    /// writes. Implementations with concurrent writers override it.
    ///
    /// # Errors
    ///
    /// As [`get`](Self::get). An error for one key fails the call.
    #[expect(clippy::type_complexity, reason = "the signature is that of the system the trait comes from")]
    fn get_many(&self, keys: &[&[u8]]) -> Result<Vec<(Vec<u8>, Option<Vec<u8>>)>, String> {
        keys.iter().map(|key| Ok((key.to_vec(), self.get(key)?))).collect()
    }
}
