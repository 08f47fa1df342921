//! [`Batch`]: the operations of one commit, with their conditions and options. [`Outcome`] is the result of
//! the commit.
//!
//! The methods of a batch only record what the caller asks for. The group leader later checks the conditions
//! and applies the operations (`evaluate.rs`).
//!
//! This file has the public interface. [`operation`] stores the contents, [`payload`] converts the caller's
//! values, and [`reads`] and [`writes`] serve transactions. [`spare`] saves the allocations of short batches.
//!
//! Several private fields serve *replicas*, the stores of a cluster, which must all refuse the same commits
//! even if their versions differ.
//!
//! A batch copies its keys and short borrowed values into one buffer, and shares owned values. So a value is
//! copied at most once before its frame. Short batches, the tickets of the queue and the vectors of the group
//! leader are used again. A steady stream of short puts therefore allocates nothing, with or without a sync.

pub(crate) mod buffer_pool;
mod condition;
mod encoding;
mod operation;
mod payload;
mod reads;
mod spare;
mod writes;

use std::ops::RangeBounds;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::format::keyspace::Keyspace;
use crate::format::limits::{BATCH_OPERATIONS_MAX, COMMIT_OPERATIONS_MAX};
use crate::numbers::{LogOffset, Sequence, Timestamp};
use crate::options::{Durability, Options};

pub(crate) use self::condition::{Condition, IfUnmet};
pub(crate) use self::encoding::{put_bounds, take_bound};
pub(crate) use self::operation::{
    Content, Contents, Operation, Span, StoreKeyspace, StoredValue, SystemValue,
};
pub use self::payload::Payload;
pub(crate) use self::payload::PayloadSource;
pub(crate) use self::reads::{RangeCondition, Validation, bounds_of_span};

/// When an entry expires.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Expiry {
    /// Never: the plain write.
    #[default]
    Never,
    /// This long after the commit is accepted, in store time. Saturates.
    After(Duration),
    /// At this store time. [`Store::to_store_time`](crate::Store::to_store_time) converts a time of day.
    At(Timestamp),
    /// When the entry that the write replaces would have expired. A new key never expires.
    Keep,
}

impl From<Duration> for Expiry {
    fn from(time_to_live: Duration) -> Self {
        Self::After(time_to_live)
    }
}

/// The state of a key that a condition requires.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Expect {
    /// Absent or expired.
    Absent,
    /// Present.
    Present,
    /// Present with exactly this value.
    Value(Bytes),
    /// Present, and last written by the commit with this sequence.
    Unmodified(Sequence),
}

/// How streams and ranges count towards the limits of a commit. All replicas must refuse the same commits, so
/// their rules differ from those of a single store.
///
/// A stream may have a file of its own. A rename or a new expiry *moves* a value: it writes the entry again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum CountingRules {
    /// The put of a stream that waits in a file does not count towards the bytes of the commit. Neither does
    /// a moved value that keeps its file, or that has the length of a long copied stream: above 1 MiB and up
    /// to 32 MiB.
    #[default]
    Standalone,
    /// A short stream counts even if it has a file, because another replica may store it without one.
    Replica,
    /// Like `Replica`, but no put of a stream counts, in memory or in a file.
    ReplicaOfStreams,
    /// Like `Replica`, with the rules of 0.1.2. A long stream keeps its file, and every moved value without a
    /// file counts. A range delete also counts the keys that the commit has already deleted one by one.
    BesideOlderReplicas,
}

/// Operations that are committed together: all of them become visible and durable, with one sequence, or
/// none.
///
/// Operations apply in order, so a later operation on a key wins over an earlier one. A batch that changes
/// nothing, for example because its keys to delete are missing, is not written and takes no sequence, unless
/// [`Batch::always`] is set.
///
/// ```
/// use pentad_engine::{Batch, ErrorKind, Expect, Store};
///
/// # let dir = tempfile::tempdir()?;
/// # let store = Store::open(dir.path())?;
/// let mut batch = Batch::new();
/// batch.ensure("lock", Expect::Absent).put("lock", "me").delete("request");
/// store.commit(batch.clone())?;
/// assert_eq!(store.commit(batch).unwrap_err().kind(), ErrorKind::ConditionFailed, "the lock is taken");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, Default)]
pub struct Batch {
    /// The operations and conditions, with their keys and values.
    pub(crate) contents: Contents,
    /// `None` for the default of the store.
    pub(crate) durability: Option<Durability>,
    /// The keyspace of the handle that commits the batch.
    pub(crate) keyspace: Keyspace,
    /// The earliest store time of the commit.
    pub(crate) at: Option<Timestamp>,
    /// Whether the commit takes a sequence even if it changes nothing.
    pub(crate) always: bool,
    /// Whether a key and its hash name one entry; see `merge_hashes`.
    pub(crate) merges_hashes: bool,
    /// The most live keys that the commit may leave, if it adds any.
    pub(crate) keys_max: Option<u64>,
    /// Whether each key of a deleted range counts towards the limits of the commit, even if one range
    /// tombstone deletes them all.
    pub(crate) limits_ranges: bool,
    /// Whether the batch is limited to `BATCH_OPERATIONS_MAX` operations even in a store that allows more.
    limits_operations: bool,
    pub(crate) counting_rules: CountingRules,
    /// Whether the caller wants the previous values.
    pub(crate) previous: bool,
    /// The reads of a transaction, which must still hold at the commit.
    pub(crate) reads: Vec<Validation>,
    /// Whether it is known that no two operations touch the same key. The group leader then need not track
    /// the changes within the batch. `false` is always safe.
    pub(crate) has_distinct_keys: bool,
    /// The view of a transaction. If a key that the batch deletes was live in this view and has expired
    /// since, the batch is not applied. Such a delete would write no tombstone, so two transactions could
    /// both believe that they had removed the row.
    pub(crate) deletes_live_since: Option<crate::index::View>,
    /// Asks the commit to record its result, so that a repeated request gets the same result and is not
    /// applied twice. It comes from the caller's request id, or else from the leader of a shared store, for
    /// the batch of another process.
    pub(crate) receipt: Option<Box<super::receipt::Receipt>>,
    /// The state of the batch in the queue of turns, where it waits for the transactions that have claimed
    /// its keys.
    pub(crate) admission: super::turns::Admission,
}

impl Batch {
    /// An empty batch.
    pub fn new() -> Self {
        Self::default()
    }

    /// An empty batch with capacity for this many operations and bytes of keys and values. Saves allocations
    /// when large batches are filled often.
    pub fn with_capacity(operations: usize, bytes: usize) -> Self {
        Self { contents: Contents::with_capacity(operations, bytes), ..Self::default() }
    }

    /// Stores `value` under `key` and clears a deadline that the key had.
    pub fn put<'v>(&mut self, key: impl AsRef<[u8]>, value: impl Into<Payload<'v>>) -> &mut Self {
        self.put_expiring(key, value, Expiry::Never)
    }

    /// Stores each value under the key beside it, like [`Batch::put`] for each row in order. Faster for rows
    /// that are not in the cache of the processor, because their cache misses overlap.
    pub fn put_all<K: AsRef<[u8]>, V: AsRef<[u8]>>(&mut self, rows: &[(K, V)]) -> &mut Self {
        self.contents.put_all(rows);
        self
    }

    /// Stores `value` under `key` until `expiry`: a time to live or a point in store time.
    #[inline]
    pub fn put_expiring<'v>(
        &mut self,
        key: impl AsRef<[u8]>,
        value: impl Into<Payload<'v>>,
        expiry: impl Into<Expiry>,
    ) -> &mut Self {
        self.contents.put(key.as_ref(), value.into(), expiry.into());
        self
    }

    /// Stores `value` under a key hash, without a key. The entry is found by that hash, and by
    /// [`Store::get_with_hashed`](crate::Store::get_with_hashed) for any key that has this hash and no newer
    /// entry of its own. Such entries count in `len` and appear in no range. See also
    /// [`Batch::merge_hashes`].
    pub fn put_hashed<'v>(&mut self, hash: u64, value: impl Into<Payload<'v>>) -> &mut Self {
        self.contents.put_hash(hash, value.into());
        self
    }

    /// For `pentad-local-backend`: calls [`Batch::put_hashed`] for each row, and allocates only once.
    #[doc(hidden)]
    pub fn put_all_hashed(&mut self, rows: &[(u64, &[u8])]) -> &mut Self {
        self.contents.put_all_hashed(rows);
        self
    }

    /// Lets a key and its hash name one entry throughout this batch, as they do in simd-r-drive:
    ///
    /// - [`Batch::put_hashed`] gives its value to the live key with that hash, if there is exactly one.
    /// - A put, a delete and a rename also remove the hash-only entries under the hashes of their keys.
    /// - A rename and a condition on a key find the entry that
    ///   [`Store::get_with_hashed`](crate::Store::get_with_hashed) reads.
    ///
    /// ```
    /// # let store = pentad_engine::Store::in_memory()?;
    /// store.put("key", "old")?;
    /// let mut batch = pentad_engine::Batch::new();
    /// batch.merge_hashes().put_hashed(pentad_engine::key_hash(b"key"), "new");
    /// store.commit(batch)?;
    /// assert_eq!(store.get("key")?.unwrap(), b"new");
    /// # Ok::<(), pentad_engine::Error>(())
    /// ```
    pub fn merge_hashes(&mut self) -> &mut Self {
        self.merges_hashes = true;
        self
    }

    /// Deletes `key`, if it exists.
    pub fn delete(&mut self, key: impl AsRef<[u8]>) -> &mut Self {
        self.contents.delete(key.as_ref());
        self
    }

    /// Deletes `key` and the hash-only entry under its hash, if they exist.
    pub fn delete_with_hashed(&mut self, key: impl AsRef<[u8]>) -> &mut Self {
        self.contents.delete_any(key.as_ref());
        self
    }

    /// Deletes every entry whose key has this hash, hash-only entries included.
    pub fn delete_hashed(&mut self, hash: u64) -> &mut Self {
        self.contents.delete_hash(hash);
        self
    }

    /// Deletes every key in `bounds` that exists when the batch is committed; hash-only entries stay.
    /// [`Outcome::deleted`] counts each key. The range can hold any number of keys. Each takes about 100
    /// nanoseconds and a few bytes of log, and other commits wait meanwhile.
    ///
    /// From [`Options::range_tombstone_keys`](crate::Options::range_tombstone_keys) keys on, one entry
    /// deletes them all. Versions of Pentad that do not know such entries refuse to open the store from then
    /// on.
    pub fn delete_range<K: AsRef<[u8]>>(&mut self, bounds: impl RangeBounds<K>) -> &mut Self {
        let lower = bounds.start_bound().map(AsRef::as_ref);
        let upper = bounds.end_bound().map(AsRef::as_ref);
        self.contents.delete_range(lower, upper);
        self
    }

    /// Deletes every key that starts with `prefix`; see [`Batch::delete_range`].
    pub fn delete_prefix(&mut self, prefix: impl AsRef<[u8]>) -> &mut Self {
        self.delete_range(crate::format::keyspace::prefix_bounds(prefix.as_ref()))
    }

    /// Changes the expiry of `key` and keeps its value; [`Expiry::Never`] removes the deadline. An absent key
    /// stays absent, and [`Outcome::renewed`] counts the present ones. The entry is written again, with its
    /// value unless that is a [very long stream](crate::StreamWriter).
    pub fn set_expiry(&mut self, key: impl AsRef<[u8]>, expiry: impl Into<Expiry>) -> &mut Self {
        self.contents.set_expiry(key.as_ref(), expiry.into());
        self
    }

    /// Moves the entry of `from` to `to`, deadline included, and replaces an entry at `to`. The commit fails
    /// with [`ErrorKind::KeyNotFound`](crate::ErrorKind::KeyNotFound) if `from` is missing, and with
    /// [`ErrorKind::InvalidInput`](crate::ErrorKind::InvalidInput) if the two keys are equal.
    pub fn rename(&mut self, from: impl AsRef<[u8]>, to: impl AsRef<[u8]>) -> &mut Self {
        self.contents.rename(from.as_ref(), to.as_ref());
        self
    }

    /// Adds `delta` to the decimal number at `key` and keeps its deadline. A missing key counts as 0.
    /// [`Outcome::counter`] has the sum. The commit fails with
    /// [`ErrorKind::WrongType`](crate::ErrorKind::WrongType) if the value is not a number, and with
    /// [`ErrorKind::InvalidInput`](crate::ErrorKind::InvalidInput) if the sum is no `i64`.
    pub fn increment(&mut self, key: impl AsRef<[u8]>, delta: i64) -> &mut Self {
        self.increment_expiring(key, delta, Expiry::Never)
    }

    /// Like [`Batch::increment`]. If the key is missing, the new counter gets `expiry`.
    pub fn increment_expiring(
        &mut self,
        key: impl AsRef<[u8]>,
        delta: i64,
        expiry: impl Into<Expiry>,
    ) -> &mut Self {
        self.contents.increment(key.as_ref(), delta, expiry.into());
        self
    }

    /// For `KvBackend` and the Raft log: an increment that clears the deadline, and whose sum saturates.
    #[doc(hidden)]
    pub fn saturating_increment(&mut self, key: impl AsRef<[u8]>, delta: i64) -> &mut Self {
        self.contents.saturating_increment(key.as_ref(), delta);
        self
    }

    /// Makes the commit fail with [`ErrorKind::ConditionFailed`](crate::ErrorKind::ConditionFailed) if `key`
    /// is not as expected before the commit. Conditions are checked in their order and atomically with the
    /// commit.
    pub fn ensure(&mut self, key: impl AsRef<[u8]>, expect: Expect) -> &mut Self {
        self.contents.require(key.as_ref(), expect, IfUnmet::Fail);
        self
    }

    /// Applies the batch only if `key` is as expected before the commit. Otherwise the commit returns `Ok`,
    /// changes nothing, and sets [`Outcome::applied`] to false, so check that field. Use [`Batch::ensure`] to
    /// get an error instead.
    pub fn when(&mut self, key: impl AsRef<[u8]>, expect: Expect) -> &mut Self {
        self.contents.require(key.as_ref(), expect, IfUnmet::Skip);
        self
    }

    /// Applies the batch only if `bounds` hold exactly `keys` live keys, and no commit after `since` has
    /// written one of them. [`Outcome::applied`] tells whether it did.
    ///
    /// With the count and the sequence of a snapshot, this means that the range still has the rows of that
    /// snapshot. The snapshot need not be held. The cost follows the number of keys.
    pub fn when_range<K: AsRef<[u8]>>(
        &mut self,
        bounds: impl RangeBounds<K>,
        keys: u64,
        since: Sequence,
    ) -> &mut Self {
        self.contents.require_range(crate::format::keyspace::bounds_of(&bounds), keys, since);
        self
    }

    /// Makes the commit fail with [`ErrorKind::LimitExceeded`](crate::ErrorKind::LimitExceeded) if it would
    /// add keys and leave more than `keys` live keys.
    pub fn limit_keys(&mut self, keys: u64) -> &mut Self {
        self.keys_max = Some(keys);
        self
    }

    /// Counts each key that [`Batch::delete_range`] deletes as an entry of the commit. A commit with more
    /// than 1,048,576 entries fails with [`ErrorKind::InvalidInput`](crate::ErrorKind::InvalidInput).
    /// Replicas need this while some of them do not know range tombstones.
    pub fn limit_ranges(&mut self) -> &mut Self {
        self.limits_ranges = true;
        self.limit_operations()
    }

    /// Lowers the limit of this commit from [`COMMIT_OPERATIONS_MAX`] to [`BATCH_OPERATIONS_MAX`]. Replicas
    /// need this, because all versions of Pentad must refuse the same commits.
    pub fn limit_operations(&mut self) -> &mut Self {
        self.limits_operations = true;
        self
    }

    /// The most operations and entries that the batch may have in a store with these options.
    pub(crate) fn operations_max(&self, options: &Options) -> usize {
        if self.limits_operations || options.shared { BATCH_OPERATIONS_MAX } else { COMMIT_OPERATIONS_MAX }
    }

    /// Sets the durability of this commit instead of the store's default.
    pub fn durability(&mut self, durability: Durability) -> &mut Self {
        self.durability = Some(durability);
        self
    }

    /// Asks for the values that the puts and deletes of this batch replace: see [`Outcome::previous`].
    pub fn with_previous(&mut self) -> &mut Self {
        self.previous = true;
        self.contents.summary.reads_state = true;
        self
    }

    /// Makes the batch fail unless the reads of a transaction still hold.
    pub(crate) fn require_unchanged(&mut self, reads: Validation) -> &mut Self {
        self.contents.summary.reads_state = true;
        self.contents.summary.condition_bytes += reads.bytes();
        self.reads.push(reads);
        self
    }

    /// Drops the namespace `name` with all its keys, also those that this batch has written before; see
    /// [`Store::drop_namespace`](crate::Store::drop_namespace). An existing namespace counts as one in
    /// [`Outcome::deleted`]. Conditions can refer to its keys.
    ///
    /// Later operations of the batch must not use the namespace, not even through the handle that commits the
    /// batch. Otherwise the commit fails with [`ErrorKind::KeyNotFound`](crate::ErrorKind::KeyNotFound) and
    /// writes nothing. If the registration of a namespace is damaged, an unknown name could be that
    /// namespace, so it is refused with `Damaged`.
    pub fn drop_namespace(&mut self, name: &str) -> &mut Self {
        self.contents.drop_namespace(name);
        self
    }

    /// The number of operations, without those on system entries.
    #[inline]
    pub fn len(&self) -> usize {
        // A switch to another keyspace is stored as an operation, but is not one for the caller.
        self.contents.operations.len() - self.contents.summary.keyspace_switches
    }

    /// Whether the batch has neither operations nor system entries.
    pub fn is_empty(&self) -> bool {
        self.contents.entries() == 0
    }
}

/// # For replicas
///
/// These methods serve programs that replicate a store. Ordinary programs need none of them.
impl Batch {
    /// Puts a *system entry*: data that a program built on the store keeps about it, outside every keyspace.
    /// The entry is written and recovered together with its commit. It appears in no range, count, batch log
    /// or watch, and it has neither older versions nor a deadline.
    /// [`Store::get_system`](crate::Store::get_system) reads it.
    ///
    /// If the batch is refused or fails, its system entries are not written. A batch with system entries that
    /// changes no user key is written without a sequence, unless [`Batch::always`] is set. Of several
    /// operations on one key, the last one counts. Key and value count towards the limits like any put. Keys
    /// that begin with `pentad/` are reserved and refused.
    ///
    /// The first system entry raises the format version of the store; versions of Pentad without system
    /// entries then refuse to open it.
    pub fn put_system(&mut self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> &mut Self {
        self.contents.note_system_key(key.as_ref());
        self.contents.put_system(key.as_ref(), value.as_ref().into());
        self
    }

    /// Puts a system entry whose value `make` computes from the outcome of the batch, once the outcome is
    /// decided and before anything is written. [`Outcome::tail`] is then the end of the log before the
    /// commit.
    ///
    /// If the disk is full at the first attempt, `make` may run again with another outcome. Every other
    /// commit waits for `make`, and a panic in it closes the store for writing.
    pub fn put_system_with(
        &mut self,
        key: impl AsRef<[u8]>,
        make: impl Fn(&Outcome) -> Vec<u8> + Send + Sync + 'static,
    ) -> &mut Self {
        self.contents.note_system_key(key.as_ref());
        self.contents.put_system_with(key.as_ref(), Arc::new(make));
        self
    }

    /// Deletes a system entry. The deletion is written even if the entry does not exist.
    pub fn delete_system(&mut self, key: impl AsRef<[u8]>) -> &mut Self {
        self.contents.note_system_key(key.as_ref());
        self.contents.delete_system(key.as_ref());
        self
    }

    /// Sets the store time of the commit. If store time is already later, the commit takes place at the later
    /// time. Its conditions, expiries and time stamp use this time, and store time continues from there. On a
    /// [`StoppedClock`](crate::env::StoppedClock) only commits advance store time. A batch that is not
    /// written does not advance it.
    pub fn at(&mut self, time: Timestamp) -> &mut Self {
        self.at = Some(time);
        self
    }

    /// For `pentad-cluster-backend`: counts moved streams by their lengths alone.
    #[doc(hidden)]
    pub fn count_as_replica(&mut self) {
        self.counting_rules = CountingRules::Replica;
    }

    /// For `pentad-cluster-backend`: like `count_as_replica`, and takes any number of short streams.
    #[doc(hidden)]
    pub fn count_as_replica_of_streams(&mut self) {
        self.counting_rules = CountingRules::ReplicaOfStreams;
    }

    /// For `pentad-cluster-backend`: stores long streams, and counts them and ranges, as version 0.1.2 does.
    #[doc(hidden)]
    pub fn count_as_older_replica(&mut self) {
        self.counting_rules = CountingRules::BesideOlderReplicas;
    }

    /// Takes a sequence and an entry in the batch log even if the batch changes nothing.
    pub fn always(&mut self) -> &mut Self {
        self.always = true;
        self
    }
}

/// The result of a commit.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Outcome {
    /// Whether the conditions of [`Batch::when`] held. If not, the commit changed nothing.
    pub applied: bool,
    /// The sequence of the commit; `None` if it changed nothing.
    pub sequence: Option<Sequence>,
    /// The end of the log after the commit.
    pub tail: LogOffset,
    /// How many live entries the operations deleted. The old key of a rename does not count.
    pub deleted: u64,
    /// The result of the last increment.
    pub counter: Option<i64>,
    /// How many live entries got another expiry through [`Batch::set_expiry`].
    pub renewed: u64,
    /// The previous value of each put and each delete by key, in their order; `None` for an absent key. Empty
    /// unless [`Batch::with_previous`] was set. Values that are in the store are not copied.
    pub previous: Vec<Option<Bytes>>,
}
