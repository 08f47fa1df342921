//! `Part`: the state of a transaction in one namespace.
//!
//! The first half of the file serves the reads of `Transaction`. The second half, from `add_steps` on, turns the
//! draft into the steps of a batch:
//!
//! | in the draft | in the batch |
//! | --- | --- |
//! | a key that was read | the condition that the key has the same version, or is still absent |
//! | a range that was read | the condition that the range has the same number of keys, and no newer key |
//! | a write | the same operation |
//!
//! An expiry fails such a condition, and no lock can stop the time. So if the transaction has a lock on a key that
//! may expire, the batch has a fence instead. The kind of lock decides how many conditions remain:
//!
//! - Without a lock, every read has its condition.
//! - Under a plain lock, fences replace the conditions on the locked keys and ranges that have a deadline.
//! - An exclusive lock covers the whole namespace. So one fence replaces the conditions on all
//!   reads. Otherwise it is treated like a plain lock.
//!
//! A renewal has no effect on a key that has expired, so a fence is not enough for it. The commit turns the renewal
//! into a put of the old value, or keeps a condition.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use pentad_core::draft::{Dependency, End, Memory, Merge, OwnValue, Value, Write};
use pentad_core::turns::{Claim, Cut, FENCE, KeySet, RangeExtent, Span};

use super::scans::FirstScan;
use super::stored_rows::{Loan, SpareRows, StoredRows, readable};
use super::tables::PartTables;
use crate::batch::{Batch, Content, Expect, Expiry, Step};
use crate::direct::NamespaceDraft;
use crate::error::{ErrorKind, Result};
use crate::keyspace::Capabilities;
use crate::range::KeyRange;
use crate::view::{Info, Lookup, READS_AT_ONCE, Row, SHORT_BYTES_MAX, Scan, Values, View};

/// How a draft uses memory if the store is not in this process. After 1 MiB of writes, the draft looks for
/// overwritten values. They must go soon, because a server counts only the last write of each key against its
/// limits.
const MEMORY: Memory = Memory { unhashed_bytes_max: 1 << 20, advise: |_| {}, alignment: 1 };

pub(super) type Draft = pentad_core::draft::Draft<Content, Expiry, StoredRows>;

#[derive(Debug)]
pub(super) struct Part {
    pub(super) name: String,
    pub(super) view: Arc<dyn View>,
    /// The draft has a mutex, because even a read changes it: the read notes its key, and indexes the newest
    /// writes. Some reads have only a shared reference.
    draft: Mutex<Draft>,
    /// The metadata that the view has returned for each key; `None` for an absent key. A condition on such a
    /// key needs no further read.
    infos: Mutex<HashMap<Bytes, Option<Info>>>,
    /// The *stored rows* of a range are its scan of the view, before the merge with the draft's writes. This
    /// keeps those of the last range that was dropped. The next range may continue them, and so save a new
    /// scan.
    spare_rows: OnceLock<Arc<SpareRows>>,
    /// Whether the draft may have an upload.
    pub(super) has_streams: bool,
    /// Take this mutex before that of the draft.
    pub(super) tables: Mutex<PartTables>,
    /// Whether the transaction has written a typed table in this namespace.
    pub(super) has_used_tables: bool,
    /// The keys whose puts keep a stored deadline. A put cannot wait for a read, so the draft has
    /// `Expiry::Keep`, and the commit reads the deadline. Each key has the renewal that its put has replaced.
    pub(super) kept_deadlines: BTreeMap<Bytes, Option<Expiry>>,
}

/// The value of `key`, if a write of the transaction decides it:
///
/// - `None` if no write decides it, so that the caller must read the view.
/// - `Some(Ok(None))` if the transaction has deleted the key.
/// - `Some(Err(_))` if the transaction has put an upload, whose bytes it does not have.
pub(super) fn own_value(draft: &mut Draft, key: &[u8]) -> Option<Result<Option<Bytes>>> {
    match draft.writes.read(key)? {
        OwnValue::Put(value) => Some(readable(key, value).map(Some)),
        OwnValue::Deleted => Some(Ok(None)),
    }
}

impl Part {
    #[inline]
    pub(super) fn new(name: &str, view: Arc<dyn View>) -> Self {
        let memory = view.direct().map_or(MEMORY, |view| view.memory());
        let draft = Draft::new(Memory { alignment: view.alignment_bytes(), ..memory });
        Self {
            name: name.to_owned(),
            view,
            draft: Mutex::new(draft),
            infos: Mutex::default(),
            spare_rows: OnceLock::new(),
            has_streams: false,
            tables: Mutex::default(),
            has_used_tables: false,
            kept_deadlines: BTreeMap::new(),
        }
    }

    /// The draft, without the cost of locking.
    #[inline]
    pub(super) fn draft(&mut self) -> &mut Draft {
        self.draft.get_mut().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes the mutex of the draft. This has nothing to do with the transaction's lock on keys.
    pub(super) fn lock(&self) -> MutexGuard<'_, Draft> {
        self.draft.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn infos(&self) -> MutexGuard<'_, HashMap<Bytes, Option<Info>>> {
        self.infos.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes the commit depend on a key with this metadata.
    pub(super) fn add_read(&self, key: Bytes, info: Option<Info>) {
        self.lock().reads.add_key(&key);
        self.infos().insert(key, info);
    }

    /// Reads the metadata of `keys`, and makes the commit depend on them.
    pub(super) async fn read_infos(&self, keys: Vec<Bytes>) -> Result<()> {
        let lookups = Vec::from_iter(keys.iter().map(|key| Lookup::Key(key)));
        let infos = self.view.info_many(&lookups).await?;
        for (key, info) in keys.into_iter().zip(infos) {
            self.add_read(key, info);
        }
        Ok(())
    }

    /// The expiry for a put that keeps the deadline of `key`. It stays `Expiry::Keep` if it depends on the view.
    #[cold]
    pub(super) fn keep_deadline(&mut self, key: &[u8]) -> Expiry {
        let renewal = match self.draft().writes.get(key) {
            Some(Write::Put(_, expiry)) => return expiry,
            Some(Write::Delete) => return Expiry::Never,
            Some(Write::SetExpiry(expiry)) => Some(expiry),
            None => None,
        };
        self.kept_deadlines.insert(Bytes::copy_from_slice(key), renewal);
        Expiry::Keep
    }

    /// The expiry that an `Expiry::Keep` of the draft stands for. `infos` must have `key`.
    pub(super) fn kept_expiry(&self, key: &[u8]) -> Expiry {
        let Some(stored) = self.infos()[key] else { return Expiry::Never };
        self.kept_deadlines[key].unwrap_or(stored.deadline.into())
    }

    /// Reads the stored values of `keys`, and makes the commit depend on them.
    pub(super) async fn read_values(&self, keys: Vec<Bytes>) -> Result<Vec<Option<Bytes>>> {
        let lookups = Vec::from_iter(keys.iter().map(|key| Lookup::Key(key)));
        // A store in this process validates the reads itself. Any other store needs conditions, so the read
        // also fetches the metadata.
        if self.view.direct().is_some() {
            for key in &keys {
                self.lock().reads.add_key(key);
            }
            return self.view.get_many(&lookups).await;
        }
        let entries = self.view.entry_many(&lookups).await?;
        let values = keys.into_iter().zip(entries).map(|(key, entry)| {
            let (value, info) = entry.unzip();
            self.add_read(key, info);
            value
        });
        Ok(values.collect())
    }

    /// The number of rows in `range`, as the transaction sees them. Makes the commit depend on the range.
    ///
    /// This reads no value. It adds the puts to the stored rows, and subtracts the stored rows that the
    /// transaction has deleted or overwritten.
    pub(super) async fn count(&self, range: KeyRange) -> Result<u64> {
        let change = self.lock().count(&Cut::span(&range));
        // For example, the view has `a`, `b` and `c`. The transaction deletes `a`, and puts `b` and `d`. The
        // count is 2 puts + 3 stored rows - 2 replaced rows (`a` and `b`) = 3.
        let mut count = change.puts + self.view.count(range).await?;
        for span in change.deleted_ranges {
            count -= self.view.count(KeyRange::of(span)).await?;
        }
        let lookups = Vec::from_iter(change.replaced_keys.iter().map(|key| Lookup::Key(key)));
        let replaced_rows = self.view.info_many(&lookups).await?.iter().flatten().count() as u64;
        Ok(count - replaced_rows)
    }

    /// The stored rows of `span` merged with the draft's writes, with the options of `scan`. If there is a
    /// `Loan`, the caller hands the stored rows back through it, so that the next range can reuse them.
    pub(super) fn rows(
        &self,
        span: Span,
        scan: &Scan,
        dependency: Dependency,
    ) -> (Merge<StoredRows>, Option<Loan>) {
        let mut draft = self.lock();
        // Most transactions have at most one range, so only the later ranges pay for keeping their stored
        // rows. Only rows with all values and without deadlines are reused.
        let is_reusable = draft.reads.has_ranges() && scan.values == Values::All && !scan.deadlines;
        let may_end_early = dependency == Dependency::PartRead || !draft.writes.is_empty();
        let first_scan = if may_end_early { FirstScan::Short } else { FirstScan::ToLimit };
        let open = || StoredRows::open(&self.view, &span, scan, first_scan);
        if !is_reusable {
            let stored = open();
            return (draft.rows(span, dependency, |_| stored), None);
        }
        let (stored, loan) = self.spare_rows.get_or_init(Arc::default).lend(&span, open);
        (draft.rows(span, dependency, |_| stored), Some(loan))
    }

    /// Deletes and returns the row at one end of the keys with `prefix`.
    #[inline]
    pub(super) fn poll_pop(
        &mut self,
        prefix: &[u8],
        end: End,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Row>>> {
        let open = |span: &Span| {
            StoredRows::open(
                &self.view,
                span,
                &Scan { limit: 1, ..Scan::new(KeyRange::ALL) },
                FirstScan::Short,
            )
        };
        self.draft.get_mut().unwrap_or_else(PoisonError::into_inner).poll_pop(prefix, end, open, context)
    }

    /// Adds the keys that were read or written to `set`, so that the next attempt can claim them.
    pub(super) fn add_keys(&self, set: &mut KeySet, extent: RangeExtent) {
        let draft = self.lock();
        for span in draft.reads.spans(extent).chain(draft.writes.spans()) {
            set.add(&self.name, span);
        }
    }

    /// Takes the writes out of the draft, for a store in this process that validates the reads itself.
    pub(super) fn take_draft(&mut self) -> NamespaceDraft<'_> {
        let draft = self.draft.get_mut().unwrap_or_else(PoisonError::into_inner);
        NamespaceDraft { view: &*self.view, writes: draft.take_writes(), reads: &draft.reads }
    }

    /// Adds the conditions and then the writes to `batch`. `lock` has the keys that the transaction has
    /// locked, if any.
    pub(super) async fn add_steps(&mut self, batch: &mut Batch, lock: Option<&Claim>) -> Result<()> {
        // The store cannot keep these deadlines itself: under a lock, a key that was read may have expired by
        // the commit, and its put would then never expire.
        let unread = Vec::from_iter(
            self.kept_deadlines.keys().filter(|key| !self.infos().contains_key(*key)).cloned(),
        );
        if !unread.is_empty() {
            self.read_infos(unread).await?;
        }
        if lock.is_some_and(Claim::is_exclusive) {
            // The lock covers every renewed key, whether the transaction has read it or not.
            self.replace_renewals().await?;
            // One fence replaces the conditions on all reads. A fence never holds for any key, so the key `lock`
            // is only a placeholder.
            batch.push(fence(Bytes::from_static(b"lock")));
            // These renewals could not become puts, so their keys must still exist at the commit.
            for key in self.renewed_keys() {
                batch.push(Step::When { key, expect: Expect::Present });
            }
        } else {
            let fenced_key = self.add_key_conditions(batch, lock).await?;
            self.add_range_conditions(batch, lock).await?;
            if let Some(key) = fenced_key {
                batch.push(fence(key));
            }
        }
        self.add_writes(batch);
        Ok(())
    }

    /// Adds the range deletes, and then the last write of each key.
    fn add_writes(&self, batch: &mut Batch) {
        let uncut_deletes = self.lock_tables().uncut_deletes().map(<[_]>::to_vec);
        let writes = &mut self.lock().writes;
        for range in
            uncut_deletes.unwrap_or_else(|| writes.deleted_ranges().into_iter().map(KeyRange::of).collect())
        {
            batch.delete_range(range);
        }
        for (key, write) in writes.last_writes().iter() {
            let resolved = |expiry| if expiry == Expiry::Keep { self.kept_expiry(key) } else { expiry };
            match write {
                Write::Put(Value::Borrowed(value), expiry) => {
                    batch.put_expiring(key, value, resolved(expiry))
                }
                Write::Put(Value::Held(value), expiry) => batch.put_content(key, value, resolved(expiry)),
                Write::SetExpiry(expiry) => batch.set_expiry(key, expiry),
                Write::Delete => batch.delete(key),
            };
        }
    }

    /// Adds a condition for each key that was read, except for the expiring keys under `lock`. Returns one of
    /// those keys, if there are any, because they need a fence.
    async fn add_key_conditions(&mut self, batch: &mut Batch, lock: Option<&Claim>) -> Result<Option<Bytes>> {
        // A key beyond the limit can never exist, and a server would refuse its condition.
        let key_bytes_max = Capabilities::default().key_bytes_max;
        let read_keys = self.draft().reads.keys();
        let possible_keys = read_keys.iter().filter(|key| key.len() <= key_bytes_max);
        let keys = Vec::from_iter(possible_keys.map(|key| batch.copy(key)));
        // A read of a store in this process has not fetched the metadata that a condition needs.
        let keys_without_info =
            Vec::from_iter(keys.iter().filter(|key| !self.infos().contains_key(*key)).cloned());
        if !keys_without_info.is_empty() {
            self.read_infos(keys_without_info).await?;
        }

        let mut fenced_key = None;
        for key in keys {
            let info = self.infos()[&key];
            if let Some(Info { deadline: Some(_), length, .. }) = info
                && lock.is_some_and(|lock| lock.covers(&self.name, &Cut::around(key.clone())))
            {
                // The key may expire, and is locked. The fence covers it, unless it has a renewal that cannot
                // become a put.
                if length <= SHORT_BYTES_MAX {
                    self.renew_by_put(&key).await?;
                }
                let has_renewal = matches!(self.draft().writes.get(&key), Some(Write::SetExpiry(_)));
                if !has_renewal {
                    fenced_key = Some(key);
                    continue;
                }
            }
            let expect = info.map_or(Expect::Absent, |info| Expect::Unmodified(info.sequence));
            batch.push(Step::When { key, expect });
        }
        Ok(fenced_key)
    }

    /// Replaces the renewals by writes that need no condition: by a delete if the view does not have the key,
    /// and by a put if the value is short. The renewal of a long value stays.
    async fn replace_renewals(&mut self) -> Result<()> {
        let renewed = Vec::from_iter(self.renewed_keys());
        if !renewed.is_empty() {
            self.read_infos(renewed.clone()).await?;
        }
        for key in renewed {
            let info = self.infos()[&key];
            match info {
                None => self.draft().write(&key, Write::Delete),
                Some(info) if info.length <= SHORT_BYTES_MAX => self.renew_by_put(&key).await?,
                Some(_) => {}
            }
        }
        Ok(())
    }

    /// If the last write of `key` is a renewal, replaces it by a put of the stored value with the new expiry.
    /// The put works even if the key expires before the commit.
    async fn renew_by_put(&mut self, key: &[u8]) -> Result<()> {
        let Some(Write::SetExpiry(expiry)) = self.draft().writes.get(key) else { return Ok(()) };
        match self.view.get(Lookup::Key(key)).await {
            Ok(Some(value)) => self.draft().write(key, Write::Put(Value::Held(value.into()), expiry)),
            Err(error) if error.kind() != ErrorKind::PermissionDenied => return Err(error),
            // The key is absent, or the token may write but not read. The renewal stays, and keeps its
            // condition.
            _ => {}
        }
        Ok(())
    }

    /// Adds a condition or a fence for each range that was read.
    async fn add_range_conditions(&mut self, batch: &mut Batch, lock: Option<&Claim>) -> Result<()> {
        let spans = self.draft().reads.ranges();
        if spans.is_empty() {
            return Ok(());
        }
        let renewed = self.renewed_keys();
        // A range with a remaining renewal keeps its condition, even under the lock.
        let may_fence = |span: &Span| {
            lock.is_some_and(|lock| lock.covers(&self.name, span))
                && renewed.range(KeyRange::of(span.clone())).next().is_none()
        };
        let conditions = stream::iter(spans).map(|span| range_condition(&*self.view, may_fence(&span), span));
        batch.steps.extend(conditions.buffered(READS_AT_ONCE).boxed().try_collect::<Vec<_>>().await?);
        Ok(())
    }

    /// The keys whose last write changes only their deadline.
    fn renewed_keys(&mut self) -> BTreeSet<Bytes> {
        let writes = self.draft().writes.last_writes().iter();
        let renewals = writes.filter(|(_, write)| matches!(write, Write::SetExpiry(_)));
        renewals.map(|(key, _)| Bytes::copy_from_slice(key)).collect()
    }
}

/// A fence: the condition that the commit `FENCE`, which does not exist, has written `key`. The store removes
/// this condition if the lock is intact. Otherwise the condition fails, and the commit is a conflict.
fn fence(key: Bytes) -> Step {
    Step::When { key, expect: Expect::Unmodified(FENCE) }
}

/// The condition that no commit has changed `span` since `view`. With `may_fence`, a span that has an
/// expiring key gets a fence instead.
async fn range_condition(view: &dyn View, may_fence: bool, span: Span) -> Result<Step> {
    let range = KeyRange::of(span);
    let mut key_count = 0;
    if may_fence {
        let mut rows = view.scan(Scan { deadlines: true, ..Scan::keys(range.clone()) });
        while let Some(row) = rows.try_next().await? {
            if row.deadline.is_some() {
                return Ok(fence(row.key));
            }
            key_count += 1;
        }
    } else {
        key_count = view.count(range.clone()).await?;
    }
    Ok(Step::WhenRange { range, keys: key_count, since: view.sequence() })
}
