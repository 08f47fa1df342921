//! `Part`: the reads and the writes of a transaction in one namespace, and their steps in its commit.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock};

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use pentad_turns::{Claim, Cut, FENCE, KeySet, Span, merge};

use super::overlay::{Overlay, Spans};
use super::rows::{RangeRead, Ranges, lock};
use crate::batch::{Batch, Content, Expect, Expiry, Step};
use crate::error::{ErrorKind, Result};
use crate::range::KeyRange;
use crate::view::{Info, Lookup, READS_AT_ONCE, SHORT_BYTES_MAX, Scan, View};

#[derive(Clone, Debug)]
pub(super) enum Write {
    Put(Bytes, Expiry),
    SetExpiry(Expiry),
    Delete,
}

impl Write {
    fn bytes(&self) -> u64 {
        if let Self::Put(value, _) = self { value.len() as u64 } else { 0 }
    }

    /// The value after the write, if the write decides it.
    fn value(&self) -> Option<Option<Bytes>> {
        match self {
            Self::Put(value, _) => Some(Some(value.clone())),
            Self::Delete => Some(None),
            Self::SetExpiry(_) => None,
        }
    }
}

#[derive(Debug)]
pub(super) struct Part {
    pub(super) name: String,
    pub(super) view: Arc<dyn View>,
    /// The keys that the commit depends on.
    pub(super) keys: BTreeMap<Bytes, Option<Info>>,
    /// It exists from the first range on.
    ranges: OnceLock<Arc<Mutex<Ranges>>>,
    /// Each write has the rank of the first change to its key, so that the commit lists them in that order.
    writes: BTreeMap<Bytes, (usize, Write)>,
    last_rank: usize,
    /// The ranges that the commit deletes before its writes.
    deleted: Spans,
    pub(super) written_bytes: u64,
}

impl Part {
    pub(super) fn new(name: &str, view: Arc<dyn View>) -> Self {
        let (keys, ranges, writes, last_rank, deleted, written_bytes) = Default::default();
        Self { name: name.to_owned(), view, keys, ranges, writes, last_rank, deleted, written_bytes }
    }

    pub(super) fn has_writes(&self) -> bool {
        !(self.writes.is_empty() && self.deleted.is_empty())
    }

    pub(super) fn write_of(&self, key: &[u8]) -> Option<&Write> {
        let in_range = || self.deleted.holding(key).map(|_| &Write::Delete);
        self.writes.get(key).map(|(_, write)| write).or_else(in_range)
    }

    pub(super) fn own_value(&self, key: &[u8]) -> Option<Option<Bytes>> {
        self.write_of(key)?.value()
    }

    pub(super) fn ranges(&self) -> Arc<Mutex<Ranges>> {
        Arc::clone(self.ranges.get_or_init(|| {
            let mut overlay = Overlay { hidden: self.deleted.clone(), ..Overlay::default() };
            let values = self.writes.iter().filter_map(|(key, (_, write))| Some((key, write.value()?)));
            values.for_each(|(key, value)| overlay.write(key, value));
            Arc::new(Mutex::new(Ranges { overlay, reads: Vec::new() }))
        }))
    }

    pub(super) fn write(&mut self, key: &[u8], write: Write) {
        let key = Bytes::copy_from_slice(key);
        if let Some(ranges) = self.ranges.get()
            && let Some(value) = write.value()
        {
            lock(ranges).overlay.write(&key, value);
        }
        self.last_rank += 1;
        self.written_bytes += write.bytes();
        let (_, slot) = self.writes.entry(key).or_insert((self.last_rank, Write::Delete));
        self.written_bytes -= std::mem::replace(slot, write).bytes();
    }

    pub(super) fn delete_range(&mut self, range: KeyRange) {
        let span = Cut::span(&range);
        if span.is_empty() {
            return;
        }
        let mut ranges = self.ranges.get().map(|ranges| lock(ranges));
        for (key, (_, write)) in self.writes.extract_if(range, |_, _| true) {
            self.written_bytes -= write.bytes();
            ranges.iter_mut().for_each(|ranges| ranges.overlay.write(&key, None));
        }
        ranges.iter_mut().for_each(|ranges| ranges.overlay.hidden.insert(span.clone()));
        self.deleted.insert(span);
    }

    /// Forgets the writes that are committed.
    pub(super) fn forget_writes(&mut self) {
        (self.writes, self.deleted, self.written_bytes) = Default::default();
        if let Some(ranges) = self.ranges.get() {
            lock(ranges).overlay = Overlay::default();
        }
    }

    /// The ranges that the commit depends on, or else the whole ones that were asked for.
    fn read_spans(&self, is_whole: bool) -> Vec<Span> {
        let (Some(ranges), mut spans) = (self.ranges.get(), Vec::new()) else { return Vec::new() };
        for RangeRead { whole, unread } in &lock(ranges).reads {
            match unread.clone().filter(|_| !is_whole) {
                Some(unread) => {
                    spans.extend([whole.start.clone()..unread.start, unread.end..whole.end.clone()])
                }
                None => spans.push(whole.clone()),
            }
        }
        merge(&mut spans);
        spans
    }

    /// Adds the keys that the next turn needs.
    pub(super) fn add_keys(&self, set: &mut KeySet, has_whole_ranges: bool) {
        let keys = self.keys.keys().chain(self.writes.keys()).cloned().map(Cut::around);
        let spans = keys.chain(self.read_spans(has_whole_ranges)).chain(self.deleted.iter());
        spans.for_each(|span| set.add(&self.name, span));
    }

    /// Adds the conditions and the writes. An expiry would fail a condition. So a fence replaces the conditions on
    /// keys with deadlines, as far as `lock` covers them.
    pub(super) async fn add_steps(&mut self, batch: &mut Batch, lock: Option<&Claim>) -> Result<()> {
        let is_locked = |span: &Span| lock.is_some_and(|lock| lock.covers(&self.name, span));
        let mut fenced = None;
        for (key, info) in &self.keys {
            if let Some(Info { deadline: Some(_), length, .. }) = info
                && is_locked(&Cut::around(key.clone()))
            {
                // A new deadline has no effect on an expired key, so the commit puts the value again.
                if let Some((_, write)) = self.writes.get_mut(key).filter(|_| *length <= SHORT_BYTES_MAX)
                    && let Write::SetExpiry(expiry) = *write
                {
                    match self.view.get(Lookup::Key(key)).await {
                        // A token that only writes keeps its condition.
                        Err(error) if error.kind() == ErrorKind::PermissionDenied => {}
                        value => value?.into_iter().for_each(|value| *write = Write::Put(value, expiry)),
                    }
                }
                if !matches!(self.writes.get(key), Some((_, Write::SetExpiry(_)))) {
                    fenced = Some(key.clone());
                    continue;
                }
            }
            let expect = info.map_or(Expect::Absent, |info| Expect::Unmodified(info.sequence));
            batch.push(Step::When { key: key.clone(), expect });
        }
        let spans = self.read_spans(false);
        if !spans.is_empty() {
            let renews = |span: &Span| {
                self.writes
                    .range(KeyRange::of(span.clone()))
                    .any(|(_, (_, write))| matches!(write, Write::SetExpiry(_)))
            };
            let conditions = stream::iter(spans)
                .map(|span| condition(&*self.view, is_locked(&span) && !renews(&span), span));
            batch.steps.extend(conditions.buffered(READS_AT_ONCE).boxed().try_collect::<Vec<_>>().await?);
        }
        batch.steps.extend(fenced.map(fence));
        batch.steps.extend(self.deleted.iter().map(|span| Step::DeleteRange { range: KeyRange::of(span) }));
        let mut writes =
            Vec::from_iter(self.writes.iter_mut().map(|(key, (rank, write))| (*rank, key, write)));
        writes.sort_unstable_by_key(|(rank, ..)| *rank);
        // The keys stay for the next turn.
        batch.steps.extend(writes.into_iter().map(|(_, key, write)| {
            match (key.clone(), std::mem::replace(write, Write::Delete)) {
                (key, Write::Put(value, expiry)) => Step::Put { key, value: Content::Bytes(value), expiry },
                (key, Write::SetExpiry(expiry)) => Step::SetExpiry { key, expiry },
                (key, Write::Delete) => Step::Delete { key },
            }
        }));
        Ok(())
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
