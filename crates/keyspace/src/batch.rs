//! `Batch`: the conditions and operations of one commit, and their `Outcome`.
//!
//! A caller fills a batch through its methods, each of which appends one `Step`. It passes the batch to
//! `Keyspace::commit`, and the backend evaluates the steps. This file only describes them. It first declares
//! the parts of a step, then `Batch`, and last `Outcome`.
//!
//! The fields of `Batch` after `steps` are options for the whole commit, which a caller sets directly.
//! `ensure` and `with_previous` set an option too, so one `ensure` makes every failed condition of the batch
//! an error.
//!
//! The methods cannot fail, and must not copy a key or a value beyond its limit. In place of such a step they
//! append a *refusal*: the put of a staged value that no store has. So every backend fails the commit, even
//! one that knows nothing of refusals, and even if the step is moved to another batch.

use std::any::Any;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::{Bytes, BytesMut};
use pentad_core::turns::KeySet;

use crate::effects::{Visitor, written_keys};
use crate::error::{Error, ErrorKind, Result};
use crate::limits::{KEY_BYTES_MAX, check_write};
use crate::range::KeyRange;

/// The bounds on the size of a buffer that copied keys and values share.
const BUFFER_BYTES: std::ops::RangeInclusive<usize> = 256..=32 << 10;
/// A new buffer has this many bytes for each step so far, so the buffers grow with the batch.
const BUFFER_BYTES_PER_STEP: usize = 64;

/// The state of a key that a condition requires.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Expect {
    /// Absent or expired.
    Absent,
    /// Present.
    Present,
    /// Present with exactly this value.
    Value(Bytes),
    /// Present, and last written by the commit with this sequence.
    Unmodified(u64),
}

/// When an entry expires. Calls take a [`Duration`] or a [`SystemTime`] in its place.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Expiry {
    /// Never, as after a plain write.
    #[default]
    Never,
    /// This long after the commit is accepted. Saturates.
    After(Duration),
    /// At this many **nanoseconds** after 1970-01-01 UTC. Prefer a [`SystemTime`], which converts to this.
    At(u64),
    /// When the entry that the write replaces would have expired. A new key never expires.
    Keep,
}

impl From<Duration> for Expiry {
    fn from(time_to_live: Duration) -> Self {
        Self::After(time_to_live)
    }
}

impl From<SystemTime> for Expiry {
    /// Saturates before 1970, and after the year 2554.
    fn from(deadline: SystemTime) -> Self {
        let since_epoch = deadline.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        Self::At(u64::try_from(since_epoch.as_nanos()).unwrap_or(u64::MAX).max(1))
    }
}

impl From<Option<u64>> for Expiry {
    /// Converts a deadline in nanoseconds since 1970-01-01 UTC. `None` never expires.
    fn from(deadline: Option<u64>) -> Self {
        deadline.map_or(Self::Never, Self::At)
    }
}

/// The failures that a commit survives once it has returned.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Durability {
    /// As the options of the store say.
    #[default]
    Default,
    /// The commit survives a power cut, whatever the options say.
    Durable,
    /// The commit may wait for the next [`Keyspace::sync`](crate::Keyspace::sync), if that is faster.
    Deferred,
}

/// A value that an [`Upload`](crate::Upload) has stored, and that no key refers to yet. It is removed when
/// the last clone is dropped without a commit.
#[derive(Clone, Debug)]
pub struct Staged {
    length: u64,
    /// Identifies the value to the backend that has stored it. Only that backend knows the type.
    receipt: Arc<dyn Any + Send + Sync>,
}

impl Staged {
    /// For implementations: a value of `length` bytes, which the backend finds by `receipt`.
    pub fn new(length: u64, receipt: impl Any + Send + Sync) -> Self {
        Self { length, receipt: Arc::new(receipt) }
    }

    /// The length of the value.
    pub fn length(&self) -> u64 {
        self.length
    }

    /// For implementations: the receipt of [`Staged::new`].
    ///
    /// # Errors
    ///
    /// [`ErrorKind::InvalidInput`] if another backend has staged the value, or if it stands for a step beyond
    /// a limit.
    pub fn receipt<T: Any>(&self) -> Result<&T> {
        self.check()?;
        let text = "a staged value can be put only into the store that it was written to";
        self.receipt.downcast_ref().ok_or_else(|| Error::new(ErrorKind::InvalidInput, text))
    }

    /// For implementations: fails if the value stands for a step beyond a limit.
    #[doc(hidden)]
    pub fn check(&self) -> Result<()> {
        match self.receipt.downcast_ref() {
            Some(Refusal(error)) => Err(error.clone()),
            None => Ok(()),
        }
    }
}

/// The receipt of a staged value that stands for a step beyond a limit.
struct Refusal(Error);

/// The value of a put.
#[derive(Clone, Debug)]
pub enum Content {
    /// In memory.
    Bytes(Bytes),
    /// In the store.
    Staged(Staged),
}

impl Content {
    /// The length of the value.
    pub fn length(&self) -> u64 {
        match self {
            Self::Bytes(bytes) => bytes.len() as u64,
            Self::Staged(staged) => staged.length,
        }
    }
}

#[doc(hidden)]
impl pentad_core::draft::HeldValue for Content {
    fn to_bytes(&self) -> Option<Bytes> {
        match self {
            Self::Bytes(bytes) => Some(bytes.clone()),
            Self::Staged(_) => None,
        }
    }
}

impl From<Bytes> for Content {
    fn from(bytes: Bytes) -> Self {
        Self::Bytes(bytes)
    }
}

impl From<Vec<u8>> for Content {
    fn from(bytes: Vec<u8>) -> Self {
        Self::Bytes(bytes.into())
    }
}

impl From<Staged> for Content {
    fn from(staged: Staged) -> Self {
        Self::Staged(staged)
    }
}

/// One condition or operation. The method of [`Batch`] with the same name describes it.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "the methods of `Batch` describe each step")]
pub enum Step {
    InNamespace(String),
    When {
        key: Bytes,
        expect: Expect,
    },
    WhenRange {
        range: KeyRange,
        keys: u64,
        since: u64,
    },
    Put {
        key: Bytes,
        value: Content,
        expiry: Expiry,
    },
    PutHashed {
        hash: u64,
        value: Content,
    },
    Delete {
        key: Bytes,
    },
    DeleteWithHashed {
        key: Bytes,
    },
    DeleteHashed {
        hash: u64,
    },
    DeleteRange {
        range: KeyRange,
    },
    Increment {
        key: Bytes,
        delta: i64,
        expiry: Expiry,
    },
    /// The increment of [`KvBackend`](crate::KvBackend): it clears the deadline, and its sum saturates.
    SaturatingIncrement {
        key: Bytes,
        delta: i64,
    },
    SetExpiry {
        key: Bytes,
        expiry: Expiry,
    },
    Rename {
        from: Bytes,
        to: Bytes,
    },
    DropNamespace(String),
}

/// Operations that are committed together: all of them become visible with one sequence, or none.
///
/// All conditions are evaluated before the first operation. The operations apply in order, so the last one on
/// a key wins. A batch that changes nothing takes no sequence. A key or a value that is too long for any
/// store is not copied, and makes the commit fail with [`ErrorKind::InvalidInput`].
///
/// ```
/// # use pentad_keyspace::{Batch, Expect};
/// let mut batch = Batch::new();
/// batch.ensure("user:1", Expect::Absent).put("user:1", "Ada").increment("users", 1);
/// assert_eq!(batch.len(), 2); // `store.commit(batch)` applies both operations, or none
/// ```
#[derive(Clone, Debug, Default)]
pub struct Batch {
    /// The conditions and operations.
    pub steps: Vec<Step>,
    /// Whether a condition that does not hold is an error; see [`Batch::ensure`].
    pub is_ensured: bool,
    /// Whether [`Outcome::previous`] is wanted.
    pub previous: bool,
    /// Whether [`Outcome::tail`] is wanted.
    pub tail: bool,
    /// Whether the commit takes a sequence even if it changes nothing.
    pub always: bool,
    /// Whether a key and its hash name one entry, as in `AsyncDataStoreWriter`:
    ///
    /// - [`Batch::put_hashed`] gives its value to the live key with that hash, if there is exactly one.
    /// - A put, a delete and a rename also remove the entries that were stored under the hashes of their
    ///   keys.
    /// - A rename and a condition on a key find the entry of [`Lookup::KeyOrHash`](crate::Lookup::KeyOrHash).
    ///
    /// This option has no effect for a token that is limited to a prefix, because such a token reaches no
    /// entry without a key.
    pub merges_hashes: bool,
    /// Refuses the batch if it adds keys and leaves more live keys than this.
    pub keys_max: Option<u64>,
    /// The failures that the commit survives once it has returned.
    pub durability: Durability,
    /// The id of the [`Turn`](crate::Turn) that this commit ends. A turn makes other writes to its keys wait.
    pub turn: Option<u64>,
    /// The id under which a client may repeat this batch. A repeat gets the first outcome and changes
    /// nothing. A directory remembers the id for ten minutes, and a bucket for an hour. A server or a
    /// cluster refuses the batch, because its clients repeat their writes under ids of their own.
    /// If a new table overtakes a range delete of the batch, the commit fails with [`ErrorKind::Conflict`].
    ///
    /// A directory reads an id of 24 bytes as two parts: 16 bytes that name the client, and a rising
    /// big-endian number. It may forget such a request after about 500,000 newer ones; a repeat then fails
    /// with an unknown outcome. After a compaction, a repeat may get a later [`Outcome::tail`].
    pub request: Option<Bytes>,
    /// For servers: if a long exclusive transaction has locked the keys, the commit fails instead of waiting.
    #[doc(hidden)]
    pub is_impatient: bool,
    /// The unused rest of the buffer into which [`Batch::copy`] copies.
    buffer: BytesMut,
    /// Notes on the typed tables that the batch changes, and on whether it drops a namespace; `None` until
    /// the first note.
    pub(crate) tables: Option<Box<crate::tables::BatchWrites>>,
}

impl Batch {
    /// For servers and their clients: refuses a batch with a [`Batch::request`], whose repeat would apply twice.
    #[doc(hidden)]
    pub fn check_no_request(&self) -> Result<()> {
        if self.request.is_none() {
            return Ok(());
        }
        let text = "a server takes no request id from a batch; guard your own repeat with a condition";
        Err(Error::new(ErrorKind::Unsupported, text))
    }

    /// An empty batch.
    pub fn new() -> Self {
        Self::default()
    }

    /// Copies `bytes`. Short keys and values share buffers, so most of them need no allocation.
    pub fn copy(&mut self, bytes: impl AsRef<[u8]>) -> Bytes {
        let bytes = bytes.as_ref();
        if self.buffer.capacity() < bytes.len() {
            let buffer_bytes =
                (BUFFER_BYTES_PER_STEP * self.steps.len()).clamp(*BUFFER_BYTES.start(), *BUFFER_BYTES.end());
            self.buffer = BytesMut::with_capacity(buffer_bytes.max(bytes.len()));
        }
        self.buffer.extend_from_slice(bytes);
        // `split` takes the bytes that were just written, and leaves the unused capacity in the buffer.
        self.buffer.split().freeze()
    }

    /// Adds a step as it is, without copying its keys or values.
    pub fn push(&mut self, step: Step) -> &mut Self {
        self.steps.push(step);
        self
    }

    /// Adds the step that `step_of` makes from a copy of `key`, unless the key is too long.
    #[inline]
    pub(crate) fn push_keyed(&mut self, key: &[u8], step_of: impl FnOnce(Bytes) -> Step) -> &mut Self {
        if let Err(error) = check_write(key, 0) {
            return self.refuse(key, error);
        }
        let key = self.copy(key);
        self.push(step_of(key))
    }

    /// Makes the commit fail with `error`. The refusal has the beginning of `key`, so that a token with the
    /// right to that key gets this error too.
    #[cold]
    pub(crate) fn refuse(&mut self, key: &[u8], error: Error) -> &mut Self {
        let key = self.copy(&key[..key.len().min(KEY_BYTES_MAX)]);
        let value = Staged::new(0, Refusal(error)).into();
        self.push(Step::Put { key, value, expiry: Expiry::Never })
    }

    /// Applies the following steps to the namespace `name`, which must exist. The empty name means the main
    /// keyspace. Steps before the first call go to the keyspace that commits the batch.
    pub fn in_namespace(&mut self, name: &str) -> &mut Self {
        self.push(Step::InNamespace(name.to_owned()))
    }

    /// Applies the batch only if `key` is in the state `expect`. [`Outcome::applied`] tells whether it was.
    pub fn when(&mut self, key: impl AsRef<[u8]>, expect: Expect) -> &mut Self {
        self.push_keyed(key.as_ref(), |key| Step::When { key, expect })
    }

    /// Like [`Batch::when`], but the commit fails with [`ErrorKind::ConditionFailed`] if any condition of the
    /// batch does not hold.
    pub fn ensure(&mut self, key: impl AsRef<[u8]>, expect: Expect) -> &mut Self {
        self.is_ensured = true;
        self.when(key, expect)
    }

    /// Applies the batch only if `range` has exactly `keys` live keys, and no commit after `since` has
    /// written one of them. Pass the count of the range in a view, and the sequence of that view: the
    /// condition then says that the range still has the rows of the view.
    pub fn when_range(&mut self, range: KeyRange, keys: u64, since: u64) -> &mut Self {
        self.push(Step::WhenRange { range, keys, since })
    }

    /// Stores a copy of `value` under `key`, and clears the deadline of the key.
    pub fn put(&mut self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> &mut Self {
        self.put_expiring(key, value, Expiry::Never)
    }

    /// Stores a copy of `value` under `key` until it expires. [`Expiry::Keep`] keeps the deadline of the key.
    pub fn put_expiring(
        &mut self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
        expiry: impl Into<Expiry>,
    ) -> &mut Self {
        let (key, value) = (key.as_ref(), value.as_ref());
        if let Err(error) = check_write(key, value.len()) {
            return self.refuse(key, error);
        }
        let value = self.copy(value);
        self.put_content(key, value, expiry)
    }

    /// Like [`Batch::put_expiring`], for owned bytes or a staged value. The value is not copied.
    pub fn put_content(
        &mut self,
        key: impl AsRef<[u8]>,
        value: impl Into<Content>,
        expiry: impl Into<Expiry>,
    ) -> &mut Self {
        self.push_keyed(key.as_ref(), |key| Step::Put { key, value: value.into(), expiry: expiry.into() })
    }

    /// Stores `value` under a key hash, without the key. Ranges, watches and the batch log do not show such
    /// entries.
    pub fn put_hashed(&mut self, hash: u64, value: impl Into<Content>) -> &mut Self {
        self.push(Step::PutHashed { hash, value: value.into() })
    }

    /// Deletes `key` if it exists.
    pub fn delete(&mut self, key: impl AsRef<[u8]>) -> &mut Self {
        self.push_keyed(key.as_ref(), |key| Step::Delete { key })
    }

    /// Deletes `key`, and the entry that was stored under its hash without a key.
    pub fn delete_with_hashed(&mut self, key: impl AsRef<[u8]>) -> &mut Self {
        self.push_keyed(key.as_ref(), |key| Step::DeleteWithHashed { key })
    }

    /// Deletes every entry with this hash, with or without a key.
    pub fn delete_hashed(&mut self, hash: u64) -> &mut Self {
        self.push(Step::DeleteHashed { hash })
    }

    /// Deletes every key in `range`.
    pub fn delete_range(&mut self, range: KeyRange) -> &mut Self {
        self.push(Step::DeleteRange { range })
    }

    /// Deletes every key that starts with `prefix`.
    pub fn delete_prefix(&mut self, prefix: impl AsRef<[u8]>) -> &mut Self {
        self.delete_range(KeyRange::prefix(prefix))
    }

    /// Adds `delta` to the decimal number at `key`, and keeps its deadline. A missing key counts as 0. The
    /// commit fails with [`ErrorKind::InvalidInput`] if the sum is no `i64`.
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
        self.push_keyed(key.as_ref(), |key| Step::Increment { key, delta, expiry: expiry.into() })
    }

    /// Changes the deadline of `key` and keeps its value. A missing key stays absent.
    pub fn set_expiry(&mut self, key: impl AsRef<[u8]>, expiry: impl Into<Expiry>) -> &mut Self {
        self.push_keyed(key.as_ref(), |key| Step::SetExpiry { key, expiry: expiry.into() })
    }

    /// Moves an entry with its deadline, and replaces the entry of `to`. The commit fails with
    /// [`ErrorKind::KeyNotFound`] if `from` is absent.
    pub fn rename(&mut self, from: impl AsRef<[u8]>, to: impl AsRef<[u8]>) -> &mut Self {
        let to = to.as_ref();
        if let Err(error) = check_write(to, 0) {
            return self.refuse(to, error);
        }
        let to = self.copy(to);
        self.push_keyed(from.as_ref(), |from| Step::Rename { from, to })
    }

    /// Drops a namespace with its contents. If it existed, it counts as one in [`Outcome::deleted`].
    pub fn drop_namespace(&mut self, name: &str) -> &mut Self {
        self.tables.get_or_insert_default().drops_namespace = true;
        self.push(Step::DropNamespace(name.to_owned()))
    }

    /// Asks for [`Outcome::previous`].
    pub fn with_previous(&mut self) -> &mut Self {
        self.previous = true;
        self
    }

    /// For implementations: the keys that the batch may change. `namespace` is the name of the keyspace that
    /// commits the batch.
    pub fn written_keys<'b>(&'b self, namespace: &'b str) -> KeySet {
        written_keys(&|visitor: Visitor<'_>| self.visit_steps(namespace, visitor))
    }

    /// The number of operations, without conditions and selections of a namespace. The call iterates over all
    /// steps.
    pub fn len(&self) -> usize {
        self.steps.iter().filter(|step| step.is_operation()).count()
    }

    /// Whether the batch has no operation.
    pub fn is_empty(&self) -> bool {
        !self.steps.iter().any(Step::is_operation)
    }
}

impl Step {
    pub(crate) fn is_operation(&self) -> bool {
        !matches!(self, Self::InNamespace(_) | Self::When { .. } | Self::WhenRange { .. })
    }
}

/// The result of a commit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outcome {
    /// Whether the conditions held. If not, nothing has changed.
    pub applied: bool,
    /// The sequence of the commit; `None` if it changed nothing.
    pub sequence: Option<u64>,
    /// The end of the log after the commit, if [`Batch::tail`] asked for it. It grows with every write.
    pub tail: u64,
    /// How many live entries the operations deleted. The old key of a rename does not count.
    pub deleted: u64,
    /// How many live entries got another deadline by [`Batch::set_expiry`].
    pub renewed: u64,
    /// The result of the last increment.
    pub counter: Option<i64>,
    /// The previous value for each put and delete by key, in their order, if [`Batch::previous`] asked for
    /// it.
    pub previous: Vec<Option<Bytes>>,
}

impl Outcome {
    /// For implementations: turns a failed condition into an error if the batch
    /// [`is_ensured`](Batch::is_ensured).
    ///
    /// # Errors
    ///
    /// [`ErrorKind::ConditionFailed`].
    pub fn ensured(self, is_ensured: bool) -> Result<Self> {
        if is_ensured && !self.applied {
            let text = "a condition of the batch does not hold; nothing was written";
            return Err(Error::new(ErrorKind::ConditionFailed, text));
        }
        Ok(self)
    }
}
