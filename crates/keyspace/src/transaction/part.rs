//! `Part`: the draft of a transaction in one namespace, and its steps in a commit with conditions.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use pentad_draft::{Dependency, End, Memory, Merge, OwnValue, Value, Write};
use pentad_turns::{Claim, Cut, FENCE, KeySet, Span};

use super::stored_rows::{Loan, SpareRows, StoredRows, readable};
use crate::batch::{Batch, Content, Expect, Expiry, Step};
use crate::direct::NamespaceDraft;
use crate::error::{ErrorKind, Result};
use crate::keyspace::Capabilities;
use crate::range::KeyRange;
use crate::view::{Info, Lookup, READS_AT_ONCE, Row, SHORT_BYTES_MAX, Scan, Values, View};

/// The policy for the buffer of writes outside the direct path. A server counts only the last write of each key against
/// its limits, so overwritten values must go soon.
const MEMORY: Memory = Memory { unhashed_bytes_max: 1 << 20, advise: |_| {}, alignment: 1 };

pub(super) type Draft = pentad_draft::Draft<Content, Expiry, StoredRows>;

#[derive(Debug)]
pub(super) struct Part {
    pub(super) name: String,
    pub(super) view: Arc<dyn View>,
    /// The draft has a mutex, because a read indexes the newest writes, and some reads have only a shared reference.
    draft: Mutex<Draft>,
    /// Metadata that the view has returned. A condition on such a key needs no further read.
    infos: Mutex<HashMap<Bytes, Option<Info>>>,
    spare_rows: OnceLock<Arc<SpareRows>>,
    /// Whether the draft may have an upload.
    pub(super) has_streams: bool,
}

/// The value of `key`, if a write of the transaction decides it.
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
        }
    }

    #[inline]
    pub(super) fn draft(&mut self) -> &mut Draft {
        self.draft.get_mut().unwrap_or_else(PoisonError::into_inner)
    }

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

    /// Reads the stored values of `keys`, and makes the commit depend on them.
    pub(super) async fn read_values(&self, keys: Vec<Bytes>) -> Result<Vec<Option<Bytes>>> {
        let lookups = Vec::from_iter(keys.iter().map(|key| Lookup::Key(key)));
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

    /// Counts the stored rows, and corrects the count by the writes. So it reads no value.
    pub(super) async fn count(&self, range: KeyRange) -> Result<u64> {
        let change = self.lock().count(&Cut::span(&range));
        let mut count = change.puts + self.view.count(range).await?;
        for span in change.deleted_ranges {
            count -= self.view.count(KeyRange::of(span)).await?;
        }
        let lookups = Vec::from_iter(change.replaced_keys.iter().map(|key| Lookup::Key(key)));
        let replaced_rows = self.view.info_many(&lookups).await?.iter().flatten().count() as u64;
        Ok(count - replaced_rows)
    }

    /// The rows of `span`, with the options of `scan`.
    pub(super) fn rows(
        &self,
        span: Span,
        scan: &Scan,
        dependency: Dependency,
    ) -> (Merge<StoredRows>, Option<Loan>) {
        let mut draft = self.lock();
        // Most transactions have at most one range, and should not pay for keeping it.
        let is_kept = draft.reads.has_ranges() && scan.values == Values::All && !scan.deadlines;
        let is_short = dependency == Dependency::PartRead || !draft.writes.is_empty();
        let open = || StoredRows::open(&self.view, &span, scan, is_short);
        if !is_kept {
            let stored = open();
            return (draft.rows(span, dependency, |_| stored), None);
        }
        let (stored, loan) = self.spare_rows.get_or_init(Arc::default).lend(&span, open);
        (draft.rows(span, dependency, |_| stored), Some(loan))
    }

    #[inline]
    pub(super) fn poll_pop(
        &mut self,
        prefix: &[u8],
        end: End,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Row>>> {
        let open = |span: &Span| {
            StoredRows::open(&self.view, span, &Scan { limit: 1, ..Scan::new(KeyRange::ALL) }, true)
        };
        self.draft.get_mut().unwrap_or_else(PoisonError::into_inner).poll_pop(prefix, end, open, context)
    }

    /// Adds the keys that the next turn needs.
    pub(super) fn add_keys(&self, set: &mut KeySet, has_whole_ranges: bool) {
        let draft = self.lock();
        for span in draft.reads.spans(has_whole_ranges).chain(draft.writes.spans()) {
            set.add(&self.name, span);
        }
    }

    /// Gives the writes away, for a direct commit.
    pub(super) fn take_draft(&mut self) -> NamespaceDraft<'_> {
        let draft = self.draft.get_mut().unwrap_or_else(PoisonError::into_inner);
        NamespaceDraft { view: &*self.view, writes: draft.take_writes(), reads: &draft.reads }
    }

    /// Adds the conditions and the writes. An expiry would fail a condition. So a fence replaces the conditions on
    /// keys with deadlines, as far as `lock` covers them. A fence is a condition that holds while the lock is intact.
    pub(super) async fn add_steps(&mut self, batch: &mut Batch, lock: Option<&Claim>) -> Result<()> {
        if lock.is_some_and(Claim::is_exclusive) {
            self.replace_renewals().await?;
        }
        if lock.is_some_and(Claim::is_honoured) {
            batch.push(fence(Bytes::from_static(b"lock")));
            // These long values must not be gone when they get their new deadlines.
            for key in self.renewed_keys() {
                batch.push(Step::When { key, expect: Expect::Present });
            }
        } else {
            let fenced = self.add_key_conditions(batch, lock).await?;
            self.add_range_conditions(batch, lock).await?;
            batch.steps.extend(fenced.map(fence));
        }
        let writes = &mut self.draft().writes;
        for span in writes.deleted_ranges() {
            batch.delete_range(KeyRange::of(span));
        }
        for (key, write) in writes.last_writes().iter() {
            match write {
                Write::Put(Value::Borrowed(value), expiry) => batch.put_expiring(key, value, expiry),
                Write::Put(Value::Held(value), expiry) => batch.put_content(key, value, expiry),
                Write::SetExpiry(expiry) => batch.set_expiry(key, expiry),
                Write::Delete => batch.delete(key),
            };
        }
        Ok(())
    }

    /// Adds a condition for each key that was read, except for the expiring keys under `lock`. Returns one of those
    /// keys, if there are any, because they need a fence.
    async fn add_key_conditions(&mut self, batch: &mut Batch, lock: Option<&Claim>) -> Result<Option<Bytes>> {
        // A key beyond the limit can never exist, and a server would refuse its condition.
        let key_bytes_max = Capabilities::default().key_bytes_max;
        let keys = self.draft().reads.keys();
        let keys = keys.iter().filter(|key| key.len() <= key_bytes_max).map(|key| batch.copy(key));
        let keys = Vec::from_iter(keys);
        let unknown = Vec::from_iter(keys.iter().filter(|key| !self.infos().contains_key(*key)).cloned());
        if !unknown.is_empty() {
            self.read_infos(unknown).await?;
        }
        let mut fenced = None;
        for key in keys {
            let info = self.infos()[&key];
            if let Some(Info { deadline: Some(_), length, .. }) = info
                && lock.is_some_and(|lock| lock.covers(&self.name, &Cut::around(key.clone())))
            {
                if length <= SHORT_BYTES_MAX {
                    self.renew_by_put(&key).await?;
                }
                if !matches!(self.draft().writes.get(&key), Some(Write::SetExpiry(_))) {
                    fenced = Some(key);
                    continue;
                }
            }
            let expect = info.map_or(Expect::Absent, |info| Expect::Unmodified(info.sequence));
            batch.push(Step::When { key, expect });
        }
        Ok(fenced)
    }

    /// A renewal needs a condition, which an expiry can fail. So this turns the renewals of short values into puts.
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

    /// A new deadline has no effect on an expired key, so the commit puts the value again.
    async fn renew_by_put(&mut self, key: &[u8]) -> Result<()> {
        let Some(Write::SetExpiry(expiry)) = self.draft().writes.get(key) else { return Ok(()) };
        match self.view.get(Lookup::Key(key)).await {
            Ok(Some(value)) => self.draft().write(key, Write::Put(Value::Held(value.into()), expiry)),
            Err(error) if error.kind() != ErrorKind::PermissionDenied => return Err(error),
            // A token that only writes keeps its condition.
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
        let is_locked = |span: &Span| {
            lock.is_some_and(|lock| lock.covers(&self.name, span))
                && renewed.range(KeyRange::of(span.clone())).next().is_none()
        };
        let conditions = stream::iter(spans).map(|span| condition(&*self.view, is_locked(&span), span));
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

fn fence(key: Bytes) -> Step {
    Step::When { key, expect: Expect::Unmodified(FENCE) }
}

/// The condition that no commit has changed `span` since `view`. A locked span with an expiring key gets a fence.
async fn condition(view: &dyn View, is_locked: bool, span: Span) -> Result<Step> {
    let range = KeyRange::of(span);
    let mut keys = 0;
    if is_locked {
        let mut rows = view.scan(Scan { deadlines: true, ..Scan::keys(range.clone()) });
        while let Some(row) = rows.try_next().await? {
            if row.deadline.is_some() {
                return Ok(fence(row.key));
            }
            keys += 1;
        }
    } else {
        keys = view.count(range.clone()).await?;
    }
    Ok(Step::WhenRange { range, keys, since: view.sequence() })
}
