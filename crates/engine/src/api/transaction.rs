//! `Transaction`: an optimistic transaction. It reads a snapshot, buffers its writes, and commits only if
//! nothing that it read has changed.
//!
//! 1. `Store::transaction` takes a snapshot.
//! 2. Each call goes to the selected *scope*. A transaction has one scope for each keyspace that it uses. A
//!    scope holds the snapshot and a draft. The commit *depends* on the reads in that draft.
//! 3. `commit` turns the drafts into one batch. The group leader validates the reads and applies the writes
//!    in one step.
//!
//! This is validation at commit ("On Optimistic Methods for Concurrency Control", Kung and Robinson, 1981),
//! with the group leader as its critical section. `Store::transact` repeats the steps after a conflict.
//!
//! Invariant: a committed transaction has the same effect as if it had run alone at the moment of its commit.
//! Validation compares when a key was written, not its value, so a value that changed and changed back is a
//! conflict. Two cases depend on whether several processes share the store:
//!
//! | since the snapshot | unshared store | shared store |
//! | --- | --- | --- |
//! | a key that was read has expired | no conflict | conflict |
//! | a key was added and deleted again | conflict | no conflict |
//!
//! An expiry is also a conflict in an unshared store if the transaction deletes
//! the expired key. `commit.rs` has these rules.

mod commit;
mod retry;
mod rows;
mod scope;

use std::collections::HashMap;
use std::ops::RangeBounds;

use bytes::Bytes;
use pentad_core::draft::{Dependency, End, Memory, Value, Write, prefix_span};
use pentad_core::turns::{Cut, Span};

pub use self::rows::Rows;
use self::scope::Scope;
use super::store::Store;
use crate::env::advise_large;
use crate::error::{Error, ErrorKind, Result};
use crate::format::keyspace::Keyspace;
use crate::format::limits::BATCH_BYTES_MAX;
use crate::numbers::Sequence;
use crate::options::Durability;
use crate::read::snapshot::Snapshot;
use crate::write::batch::{Expiry, Payload, PayloadSource, StoreKeyspace};

/// The position of the first scope, which belongs to the handle that began the transaction.
const HOME_SCOPE: usize = 0;

/// A running transaction; see [`Store::transaction`].
///
/// Dropping it discards its writes, which are in memory until the commit. It holds a snapshot, so keep it
/// short. After a failed read of the store it does not commit, even if the caller has ignored the error.
#[derive(Debug)]
pub struct Transaction {
    store: Store,
    /// One scope for each keyspace that was selected. The keyspace of `store` comes first.
    scopes: Vec<Scope>,
    /// For each keyspace except that of `store`, the position of its scope in `scopes`.
    positions: HashMap<StoreKeyspace, usize>,
    /// The position of the scope that the next calls use.
    selected: usize,
    /// The newest namespace before the snapshot was taken. Later namespaces have higher numbers.
    last_namespace: Keyspace,
    /// Whether a selected namespace may have been dropped and created again since the snapshot. The snapshot
    /// would show that namespace as empty, so the commit reports a conflict.
    is_outdated: bool,
    /// The part of a range on which the commit depends: `PartRead` under `Store::transact`, and `WholeRange`
    /// after `Store::transaction`. Applies to `range`, `prefix` and `iter`. The commit also uses this field
    /// to tell these two callers apart.
    dependency: Dependency,
    /// `None` for the store's default.
    durability: Option<Durability>,
}

/// # Transactions
impl Store {
    /// Begins a transaction. It reads the store as it is now, and its own writes.
    ///
    /// ```
    /// # let dir = tempfile::tempdir()?;
    /// # let store = pentad_engine::Store::open(dir.path())?;
    /// store.put("stock", "3")?;
    /// let mut transaction = store.transaction()?;
    /// let left: u32 = std::str::from_utf8(&transaction.get("stock")?.unwrap_or_default())?.parse()?;
    /// transaction.put("stock", (left - 1).to_string()).put("order", "1 piece");
    /// transaction.commit()?; // fails with `Conflict` if someone else has changed the stock meanwhile
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// As [`Store::snapshot`].
    pub fn transaction(&self) -> Result<Transaction> {
        Transaction::begin(self, Dependency::WholeRange)
    }
}

impl Transaction {
    /// How a draft uses memory. `pentad-local-backend` uses the same settings. The commit finds repeated
    /// writes of a key anyway, so a draft need not look for them before it has the size of the largest batch.
    #[doc(hidden)]
    #[expect(clippy::cast_possible_truncation, reason = "the limit fits into 32 bits")]
    pub const MEMORY: Memory =
        Memory { unhashed_bytes_max: BATCH_BYTES_MAX as usize, advise: advise_large, alignment: 1 };

    fn begin(store: &Store, dependency: Dependency) -> Result<Self> {
        let state = store.state();
        let last_namespace = state.namespaces.last();
        Ok(Self {
            store: store.clone(),
            scopes: vec![Scope::new(Snapshot::now(&state, store.keyspace())?)],
            positions: HashMap::new(),
            selected: HOME_SCOPE,
            last_namespace,
            is_outdated: false,
            dependency,
            durability: None,
        })
    }

    #[inline]
    fn scope(&mut self) -> &mut Scope {
        &mut self.scopes[self.selected]
    }

    /// The last commit that the transaction sees.
    pub fn sequence(&self) -> Sequence {
        self.scopes[HOME_SCOPE].snapshot.sequence()
    }

    /// Applies the following calls to the keyspace of `handle`: a [namespace](Store::namespace) or the
    /// store's own keyspace. All keyspaces are read at the same moment, and written in one commit.
    ///
    /// ```
    /// # let store = pentad_engine::Store::in_memory()?;
    /// let (waiting, running) = (store.namespace("waiting")?, store.namespace("running")?);
    /// waiting.put("job:1", "resize")?;
    /// waiting.transact(|transaction| {
    ///     if let Some((key, job)) = transaction.pop_first("job:")? {
    ///         transaction.in_namespace(&running).put(key, job);
    ///     }
    ///     Ok(())
    /// })?;
    /// assert_eq!((waiting.len(), running.len()), (0, 1));
    /// # Ok::<(), pentad_engine::Error>(())
    /// ```
    ///
    /// The commit fails with [`ErrorKind::InvalidInput`] if `handle` belongs to another store. A commit with
    /// writes fails with [`ErrorKind::KeyNotFound`] if the namespace was dropped. A namespace that was
    /// dropped and made again since the transaction began is a conflict.
    pub fn in_namespace(&mut self, handle: &Store) -> &mut Self {
        // A place is a keyspace together with the incarnation of its store, which tells the store from all
        // others, even from its restored copies.
        let place = handle.place();
        let home = self.scopes[HOME_SCOPE].place();
        // An unknown keyspace gets the next free position, at which its scope is then pushed.
        let new_position = self.scopes.len();
        self.selected =
            if place == home { HOME_SCOPE } else { *self.positions.entry(place).or_insert(new_position) };
        let has_scope = self.selected < new_position;
        if has_scope {
            return self;
        }
        if place.incarnation == home.incarnation {
            self.add_scope(handle);
        } else {
            self.add_foreign_scope(handle);
        }
        self
    }

    /// Adds the scope for another keyspace of the transaction's store.
    fn add_scope(&mut self, handle: &Store) {
        // The snapshot shows a later namespace as empty. That is right for a new name, but wrong if the name
        // belonged to another namespace at the time of the snapshot.
        let is_created_later = handle.keyspace() > self.last_namespace;
        if is_created_later {
            let may_replace_dropped = match handle.namespace_name() {
                Some(name) => !handle.state().namespaces.drops_after(self.sequence(), &name).is_empty(),
                // Without the name, an earlier namespace of that name cannot be ruled out.
                None => true,
            };
            self.is_outdated |= may_replace_dropped;
        }
        // All scopes read the same moment, so the new scope gets the same view in another keyspace.
        let mut snapshot = self.scopes[HOME_SCOPE].snapshot.clone();
        snapshot.pinned.keyspace = handle.keyspace();
        self.scopes.push(Scope::new(snapshot));
    }

    /// Adds the scope for a keyspace of another store, which makes the commit fail.
    fn add_foreign_scope(&mut self, handle: &Store) {
        let text = format!(
            "the transaction uses a namespace of another store than {}; nothing was written",
            self.store.path().display()
        );
        self.scopes.push(Scope::new(Snapshot { pinned: handle.pinned() }));
        self.scope().failure.record(|| Error::new(ErrorKind::InvalidInput, text));
    }

    /// The value of `key`: the transaction's own write, or else the value in its snapshot. In the latter case
    /// the commit depends on that value.
    ///
    /// # Errors
    ///
    /// As [`Snapshot::get`]. [`ErrorKind::InvalidInput`] for a stream that the transaction itself has put;
    /// only this error does not stop the commit.
    pub fn get(&mut self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>> {
        self.scope().get(key.as_ref())
    }

    /// The values of `keys`, in their order; see [`Transaction::get`].
    ///
    /// # Errors
    ///
    /// As [`Transaction::get`].
    pub fn get_many<K: AsRef<[u8]>>(&mut self, keys: &[K]) -> Result<Vec<Option<Bytes>>> {
        self.scope().get_many(keys)
    }

    /// The rows with keys in `bounds`, from either end: those of the snapshot, merged with the transaction's
    /// own writes so far.
    ///
    /// Under [`Store::transact`] the commit depends only on the part of the range that was read. After
    /// [`Store::transaction`] it depends on the whole range, however many rows are taken: it fails if any of
    /// its keys was written or added.
    pub fn range<K: AsRef<[u8]>>(&mut self, bounds: impl RangeBounds<K>) -> Rows {
        self.rows(Cut::span(&bounds))
    }

    /// All rows; see [`Transaction::range`].
    pub fn iter(&mut self) -> Rows {
        self.rows(Cut::START..Cut::END)
    }

    /// The rows whose keys start with `prefix`; see [`Transaction::range`].
    pub fn prefix(&mut self, prefix: impl AsRef<[u8]>) -> Rows {
        self.rows(prefix_span(prefix.as_ref()))
    }

    fn rows(&mut self, span: Span) -> Rows {
        self.scopes[self.selected].rows(span, self.dependency)
    }

    /// The first row whose key starts with `prefix`. The commit depends on no key after that row.
    ///
    /// # Errors
    ///
    /// As [`Transaction::get`].
    pub fn first(&mut self, prefix: impl AsRef<[u8]>) -> Result<Option<(Bytes, Bytes)>> {
        self.scope().rows(prefix_span(prefix.as_ref()), Dependency::PartRead).next().transpose()
    }

    /// The last row whose key starts with `prefix`. The commit depends on no key before that row.
    ///
    /// # Errors
    ///
    /// As [`Transaction::get`].
    pub fn last(&mut self, prefix: impl AsRef<[u8]>) -> Result<Option<(Bytes, Bytes)>> {
        self.scope().rows(prefix_span(prefix.as_ref()), Dependency::PartRead).next_back().transpose()
    }

    /// Deletes and returns the row of [`Transaction::first`].
    ///
    /// # Errors
    ///
    /// As [`Transaction::get`].
    pub fn pop_first(&mut self, prefix: impl AsRef<[u8]>) -> Result<Option<(Bytes, Bytes)>> {
        self.scope().pop(prefix.as_ref(), End::Front)
    }

    /// Deletes and returns the row of [`Transaction::last`].
    ///
    /// # Errors
    ///
    /// As [`Transaction::get`].
    pub fn pop_last(&mut self, prefix: impl AsRef<[u8]>) -> Result<Option<(Bytes, Bytes)>> {
        self.scope().pop(prefix.as_ref(), End::Back)
    }

    /// Stores `value` under `key` when the transaction commits, and clears a deadline that the key had.
    /// Borrowed values are copied. A key or a value beyond its limit is left out, and makes the commit fail.
    pub fn put<'v>(&mut self, key: impl AsRef<[u8]>, value: impl Into<Payload<'v>>) -> &mut Self {
        self.put_expiring(key, value, Expiry::Never)
    }

    /// Stores `value` under `key` until `expiry`. A time to live begins at the commit. [`Expiry::Keep`] reads
    /// the deadline, so the commit depends on the key.
    pub fn put_expiring<'v>(
        &mut self,
        key: impl AsRef<[u8]>,
        value: impl Into<Payload<'v>>,
        expiry: impl Into<Expiry>,
    ) -> &mut Self {
        let payload = value.into();
        let value_bytes = payload.limited_bytes();
        // The draft copies a borrowed value, and takes over a held one. `Value::of` chooses the cheaper way.
        let value = match &payload.0 {
            PayloadSource::Borrowed(bytes) => Value::Borrowed(bytes),
            PayloadSource::Bytes(bytes) => Value::of(bytes),
            _ => Value::Held(payload.into_owned()),
        };
        let expiry = match expiry.into() {
            Expiry::Keep => self.scope().expiry(key.as_ref()),
            expiry => expiry,
        };
        self.scope().write(key.as_ref(), Write::Put(value, expiry), value_bytes);
        self
    }

    /// Deletes `key`, if it exists, when the transaction commits.
    pub fn delete(&mut self, key: impl AsRef<[u8]>) -> &mut Self {
        self.scope().write(key.as_ref(), Write::Delete, 0);
        self
    }

    /// Deletes every key in `bounds` that exists at the commit, except those that the transaction puts later.
    /// The call reads nothing, so it causes no conflict. [`Batch::delete_range`](crate::Batch::delete_range)
    /// has the cost.
    pub fn delete_range<K: AsRef<[u8]>>(&mut self, bounds: impl RangeBounds<K>) -> &mut Self {
        self.scope().draft.delete_range(Cut::span(&bounds));
        self
    }

    /// Deletes every key that starts with `prefix`; see [`Transaction::delete_range`].
    pub fn delete_prefix(&mut self, prefix: impl AsRef<[u8]>) -> &mut Self {
        self.scope().draft.delete_range(prefix_span(prefix.as_ref()));
        self
    }

    /// The durability of the commit instead of the store's default.
    pub fn durability(&mut self, durability: Durability) -> &mut Self {
        self.durability = Some(durability);
        self
    }
}
