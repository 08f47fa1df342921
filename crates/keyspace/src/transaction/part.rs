//! `Part`: the draft of a transaction in one namespace, and its steps in a commit with conditions.

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use pentad_draft::{End, Memory, Value, Write};
use pentad_turns::{Claim, Cut, FENCE, KeySet, Span};

use super::rows::StoredRows;
use crate::batch::{Batch, Expect, Expiry, Step};
use crate::direct::NamespaceDraft;
use crate::error::{ErrorKind, Result};
use crate::keyspace::Capabilities;
use crate::range::KeyRange;
use crate::view::{Info, Lookup, READS_AT_ONCE, Row, SHORT_BYTES_MAX, Scan, View};

/// A server counts only the last write of each key against its limits, so the others must go soon.
const MEMORY: Memory = Memory { unhashed_bytes_max: 1 << 20, advise: |_| {} };

pub(super) type Draft = pentad_draft::Draft<Bytes, Expiry, StoredRows>;

#[derive(Debug)]
pub(super) struct Part {
    pub(super) name: String,
    pub(super) view: Arc<dyn View>,
    /// A read indexes the newest writes, and some reads have only a shared reference.
    draft: Mutex<Draft>,
    /// Metadata that the view has returned. A condition on such a key needs no further read.
    pub(super) infos: HashMap<Bytes, Option<Info>>,
}

/// The value of `key`, if a write of the transaction decides it.
pub(super) fn own_value(draft: &mut Draft, key: &[u8]) -> Option<Option<Bytes>> {
    match draft.writes.get(key)? {
        Write::Put(value, _) => Some(value.to_bytes()),
        Write::Delete => Some(None),
        Write::SetExpiry(_) => None,
    }
}

impl Part {
    pub(super) fn new(name: &str, view: Arc<dyn View>) -> Self {
        let draft = Draft::new(view.direct().map_or(MEMORY, |view| view.memory()));
        Self { name: name.to_owned(), view, draft: Mutex::new(draft), infos: HashMap::new() }
    }

    #[inline]
    pub(super) fn draft(&mut self) -> &mut Draft {
        self.draft.get_mut().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Draft> {
        self.draft.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes the commit depend on a key with this metadata.
    pub(super) fn add_read(&mut self, key: Bytes, info: Option<Info>) {
        self.draft().reads.add_key(&key);
        self.infos.insert(key, info);
    }

    /// Reads the metadata of `keys`, and makes the commit depend on them.
    pub(super) async fn read_infos(&mut self, keys: Vec<Bytes>) -> Result<()> {
        let lookups = Vec::from_iter(keys.iter().map(|key| Lookup::Key(key)));
        let infos = self.view.info_many(&lookups).await?;
        keys.into_iter().zip(infos).for_each(|(key, info)| self.add_read(key, info));
        Ok(())
    }

    /// Reads the stored values of `keys`, and makes the commit depend on them.
    pub(super) async fn read_values(&mut self, keys: Vec<Bytes>) -> Result<Vec<Option<Bytes>>> {
        let lookups = Vec::from_iter(keys.iter().map(|key| Lookup::Key(key)));
        if self.view.direct().is_some() {
            keys.iter().for_each(|key| self.draft().reads.add_key(key));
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
    pub(super) async fn count(&mut self, range: KeyRange) -> Result<u64> {
        let span = Cut::span(&range);
        let writes = &mut self.draft().writes;
        let deleted = Vec::from_iter(writes.deleted_ranges().into_iter().filter_map(|deleted| {
            let common = deleted.start.max(span.start.clone())..deleted.end.min(span.end.clone());
            (!common.is_empty()).then(|| KeyRange::of(common))
        }));
        let mut count = 0;
        let mut replaced = Vec::new();
        for (key, write) in writes.last_writes().iter().filter(|(key, _)| range.holds(key)) {
            count += u64::from(matches!(write, Write::Put(..)));
            if !matches!(write, Write::SetExpiry(_)) && !deleted.iter().any(|range| range.holds(key)) {
                replaced.push(Bytes::copy_from_slice(key));
            }
        }
        count += self.view.count(range).await?;
        for range in deleted {
            count -= self.view.count(range).await?;
        }
        let lookups = Vec::from_iter(replaced.iter().map(|key| Lookup::Key(key)));
        Ok(count - self.view.info_many(&lookups).await?.iter().flatten().count() as u64)
    }

    /// Pops a row, if the view has a direct path.
    #[inline]
    pub(super) fn pop_directly(&mut self, prefix: &[u8], end: End) -> Option<Result<Option<Row>>> {
        let view = self.view.direct()?;
        let draft = self.draft.get_mut().unwrap_or_else(PoisonError::into_inner);
        Some(draft.pop(prefix, end, |span| StoredRows::Direct(view.range(span))).transpose())
    }

    /// Adds the keys that the next turn needs.
    pub(super) fn add_keys(&self, set: &mut KeySet, has_whole_ranges: bool) {
        let draft = self.lock();
        draft
            .reads
            .spans(has_whole_ranges)
            .chain(draft.writes.spans())
            .for_each(|span| set.add(&self.name, span));
    }

    /// Gives the writes away, for a direct commit.
    pub(super) fn take_draft(&mut self) -> NamespaceDraft<'_> {
        let draft = self.draft.get_mut().unwrap_or_else(PoisonError::into_inner);
        NamespaceDraft { view: &*self.view, writes: draft.take_writes(), reads: &draft.reads }
    }

    /// Adds the conditions and the writes. An expiry would fail a condition. So a fence replaces the conditions on
    /// keys with deadlines, as far as `lock` covers them.
    pub(super) async fn add_steps(&mut self, batch: &mut Batch, lock: Option<&Claim>) -> Result<()> {
        if lock.is_some_and(Claim::is_exclusive) {
            self.replace_renewals().await?;
        }
        let fenced = self.add_key_conditions(batch, lock).await?;
        self.add_range_conditions(batch, lock).await?;
        batch.steps.extend(fenced.map(fence));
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

    /// Returns a key that needs a fence.
    async fn add_key_conditions(&mut self, batch: &mut Batch, lock: Option<&Claim>) -> Result<Option<Bytes>> {
        // A key beyond the limit can never exist, and a server would refuse its condition.
        let key_bytes_max = Capabilities::default().key_bytes_max;
        let keys = self.draft().reads.keys();
        let keys = keys.iter().filter(|key| key.len() <= key_bytes_max).map(|key| batch.copy(key));
        let keys = Vec::from_iter(keys);
        let unknown = Vec::from_iter(keys.iter().filter(|key| !self.infos.contains_key(*key)).cloned());
        if !unknown.is_empty() {
            self.read_infos(unknown).await?;
        }
        let mut fenced = None;
        for key in keys {
            let info = self.infos[&key];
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
            match self.infos[&key] {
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
            Ok(Some(value)) => self.draft().write(key, Write::Put(Value::Held(value), expiry)),
            Err(error) if error.kind() != ErrorKind::PermissionDenied => return Err(error),
            // A token that only writes keeps its condition.
            _ => {}
        }
        Ok(())
    }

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

    fn renewed_keys(&mut self) -> BTreeSet<Bytes> {
        let writes = self.draft().writes.last_writes().iter();
        let renewals = writes.filter(|(_, write)| matches!(write, Write::SetExpiry(_)));
        renewals.map(|(key, _)| Bytes::copy_from_slice(key)).collect()
    }
}

fn fence(key: Bytes) -> Step {
    Step::When { key, expect: Expect::Unmodified(FENCE) }
}

/// The condition that no commit has changed `span` since `view`.
async fn condition(view: &dyn View, is_locked: bool, span: Span) -> Result<Step> {
    let (range, mut keys) = (KeyRange::of(span), 0);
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
