//! `PutDraft`: the puts of one commit, and the counters on which they depend.
//!
//! Invariants: the commit has the last put of each key, in the place of its first. It depends on every stored counter
//! that was read, even if the increment has failed.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use pentad_keyspace::direct::{DirectView, Drafts, NamespaceDraft};
use pentad_keyspace::draft::{Change, Draft, End, Entry, Memory, Source, Value, Write};
use pentad_keyspace::turns::Span;
use pentad_keyspace::{Batch, Content, Durability, Expect, Expiry, Keyspace, Outcome, Result, Step, View};

use crate::arguments::integer;
use crate::commands::checked_sum;
use crate::refusal::Refusal;
use crate::reply::{INTEGER_BYTES_MAX, decimal};

/// The policy for a draft that becomes a batch.
const MEMORY: Memory = Memory { unhashed_bytes_max: 1 << 20, advise: |_| {}, alignment: 1 };

/// A key as an increment finds it.
pub(super) struct Counter {
    value: Result<i64, Refusal>,
    expiry: Expiry,
}

impl Counter {
    pub(super) const ABSENT: Self = Self { value: Ok(0), expiry: Expiry::Never };

    pub(super) fn of(value: &[u8], expiry: Expiry) -> Self {
        Self { value: integer(value), expiry }
    }
}

pub(super) struct PutDraft {
    draft: Draft<Content, Expiry, NoRanges>,
    /// One condition for each counter that was read. A batch carries these conditions instead of the draft's reads.
    conditions: Vec<Step>,
}

impl PutDraft {
    pub(super) fn new(view: Option<&dyn DirectView>) -> Self {
        Self { draft: Draft::new(view.map_or(MEMORY, DirectView::memory)), conditions: Vec::new() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.draft.writes.is_empty()
    }

    pub(super) fn set(&mut self, key: &[u8], value: &Bytes, expiry: Expiry) {
        self.draft.write(key, Write::Put(Value::of(value), expiry));
    }

    /// Adds `delta` to the counter and keeps its expiry. Returns the sum.
    pub(super) fn increment(&mut self, key: &[u8], counter: Counter, delta: i64) -> Result<i64, Refusal> {
        let sum = checked_sum(counter.value?, delta)?;
        let mut buffer = [0; INTEGER_BYTES_MAX];
        self.draft.write(key, Write::Put(Value::Borrowed(decimal(sum, &mut buffer)), counter.expiry));
        Ok(sum)
    }

    /// The counter as an earlier command of the commit has left it.
    pub(super) fn written_counter(&mut self, key: &[u8]) -> Option<Counter> {
        match self.draft.writes.get(key)? {
            Write::Put(Value::Borrowed(value), expiry) => Some(Counter::of(value, expiry)),
            Write::Put(Value::Held(Content::Bytes(value)), expiry) => Some(Counter::of(&value, expiry)),
            _ => unreachable!("the draft has only puts of bytes"),
        }
    }

    /// Reads a counter from the view of a directory.
    pub(super) fn read_counter(&mut self, view: &dyn DirectView, key: &[u8]) -> Result<Counter> {
        self.draft.reads.add_key(key);
        let Some(value) = view.value(key)? else { return Ok(Counter::ABSENT) };
        Ok(Counter::of(&value, view.deadline(key)?.into()))
    }

    /// Makes a batch depend on the commit that wrote a key, or on its absence.
    pub(super) fn require(&mut self, key: &Bytes, version: Option<u64>) {
        let expect = version.map_or(Expect::Absent, Expect::Unmodified);
        self.conditions.push(Step::When { key: key.clone(), expect });
    }

    /// Commits the draft itself if it was read from a `view` of a directory, and otherwise a batch.
    pub(super) async fn commit(
        mut self,
        keyspace: &dyn Keyspace,
        view: Option<Arc<dyn View>>,
    ) -> Result<Outcome> {
        let Some((view, direct)) = view.zip(keyspace.direct()) else {
            return keyspace.commit(self.into_batch()).await;
        };
        let writes = self.draft.take_writes();
        let commit = direct.submit_drafts(Drafts {
            namespaces: vec![NamespaceDraft { view: &*view, reads: &self.draft.reads, writes }],
            steps: Vec::new(),
            durability: Durability::Durable,
            turn: None,
            is_exclusive: false,
            is_impatient: true,
        })?;
        // The commit may wait for a turn, and a view keeps old versions alive.
        drop(view);
        commit.await
    }

    fn into_batch(mut self) -> Batch {
        let mut writes = self.draft.take_writes();
        writes.last_writes();
        let log = writes.into_log();
        let buffer = Bytes::from(log.bytes);
        let mut batch = Batch::new();
        batch.steps = self.conditions;
        batch.steps.reserve(log.entries.len());
        for Entry { key, change } in log.entries {
            let (value, expiry) = match change {
                Change::Copied(length, expiry) => {
                    (buffer.slice(key.end..key.end + usize::from(length)).into(), expiry)
                }
                Change::Held(value, expiry) => (*value, expiry),
                Change::Cancelled => continue,
                Change::SetExpiry(_) | Change::Delete => unreachable!("the draft has only puts"),
            };
            batch.push(Step::Put { key: buffer.slice(key), value, expiry });
        }
        batch
    }
}

/// The source of rows for a draft that reads no range.
enum NoRanges {}

impl Source for NoRanges {
    type Row = Bytes;
    type Error = Infallible;

    fn key(row: &Bytes) -> &Bytes {
        row
    }

    fn own_row(key: Bytes, _: Option<Bytes>) -> Result<Bytes, Infallible> {
        Ok(key)
    }

    fn poll_row(&mut self, _: End, _: &mut Context<'_>) -> Poll<Option<Result<Bytes, Infallible>>> {
        match *self {}
    }

    fn seek_past(&mut self, _: &Span, _: End) {
        match *self {}
    }

    fn restart(&mut self, _: &Span) {
        match *self {}
    }
}
