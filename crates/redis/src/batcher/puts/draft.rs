//! `PutDraft`: the puts of one commit, and the counters on which they depend.
//!
//! The fast path for SET and increments collects its writes in a draft, which is committed in one of two
//! ways:
//!
//! | store | an increment reads with | the commit |
//! | --- | --- | --- |
//! | a local directory | `read_counter`, from a *direct view* | The store takes the draft itself. |
//! | any other | a read by the caller, then `require_version` | The draft becomes a batch with conditions. |
//!
//! Invariants: the commit has the last put of each key, at the position of the key's first put. It depends on
//! every stored counter that was read, even if the increment has failed.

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

/// How a draft that becomes a batch uses memory. It looks for repeated keys after 1 MiB of writes, and needs
/// neither huge pages nor aligned values. A direct view has its own settings.
const BATCH_MEMORY: Memory = Memory { unhashed_bytes_max: 1 << 20, advise: |_| {}, alignment: 1 };

/// A key as an increment finds it.
pub(super) struct Counter {
    /// The number, or the error for a value that is no integer.
    value: Result<i64, Refusal>,
    expiry: Expiry,
}

impl Counter {
    /// A missing key counts as 0.
    pub(super) const ABSENT: Self = Self { value: Ok(0), expiry: Expiry::Never };

    pub(super) fn of(value: &[u8], expiry: Expiry) -> Self {
        Self { value: integer(value), expiry }
    }
}

/// The writes of one commit on the fast path.
pub(super) struct PutDraft {
    draft: Draft<Content, Expiry, NoRanges>,
    /// One condition for each counter that was read. A batch carries these conditions instead of the draft's
    /// reads.
    conditions: Vec<Step>,
}

impl PutDraft {
    /// An empty draft. `view` is the direct view from which it will read, if the store has one.
    pub(super) fn new(view: Option<&dyn DirectView>) -> Self {
        let memory = view.map_or(BATCH_MEMORY, DirectView::memory);
        Self { draft: Draft::new(memory), conditions: Vec::new() }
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

    /// The counter as an earlier command of the commit has left it; `None` if no command has written the key.
    pub(super) fn written_counter(&mut self, key: &[u8]) -> Option<Counter> {
        match self.draft.writes.get(key)? {
            Write::Put(Value::Borrowed(value), expiry) => Some(Counter::of(value, expiry)),
            Write::Put(Value::Held(Content::Bytes(value)), expiry) => Some(Counter::of(&value, expiry)),
            _ => unreachable!("the draft has only puts of bytes"),
        }
    }

    /// Reads a counter from a direct view, and records the read, so that a change of the key is a conflict.
    pub(super) fn read_counter(&mut self, view: &dyn DirectView, key: &[u8]) -> Result<Counter> {
        self.draft.reads.add_key(key);
        let Some(value) = view.value(key)? else { return Ok(Counter::ABSENT) };
        Ok(Counter::of(&value, view.deadline(key)?.into()))
    }

    /// Adds the condition that `key` was last written by the commit `version`, or is absent if that is
    /// `None`.
    pub(super) fn require_version(&mut self, key: &Bytes, version: Option<u64>) {
        let expect = version.map_or(Expect::Absent, Expect::Unmodified);
        self.conditions.push(Step::When { key: key.clone(), expect });
    }

    /// Commits the draft itself if it has a direct `view`, and otherwise as a batch.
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
            // A long lock fails the commit at once, instead of holding it back.
            is_impatient: true,
        })?;
        // The commit may wait for another transaction, and meanwhile the view would keep old versions alive.
        drop(view);
        commit.await
    }

    /// Converts the draft to a batch. Its keys and short values are slices of the draft's buffer.
    fn into_batch(mut self) -> Batch {
        let mut writes = self.draft.take_writes();
        // This leaves only the last write of each key.
        writes.last_writes();
        let log = writes.into_log();
        let buffer = Bytes::from(log.bytes);
        let mut batch = Batch::new();
        batch.steps = self.conditions;
        batch.steps.reserve(log.entries.len());
        for Entry { key: key_range, change } in log.entries {
            let (value, expiry) = match change {
                // A short value follows its key in the buffer.
                Change::Copied(length, expiry) => {
                    let value_range = key_range.end..key_range.end + usize::from(length);
                    (Content::Bytes(buffer.slice(value_range)), expiry)
                }
                // Any other value is held outside the buffer.
                Change::Held(value, expiry) => (*value, expiry),
                Change::Cancelled => continue,
                Change::SetExpiry(_) | Change::Delete => unreachable!("the draft has only puts"),
            };
            batch.push(Step::Put { key: buffer.slice(key_range), value, expiry });
        }
        batch
    }
}

/// `Draft` needs a type for the rows of range reads. This draft reads no range, so the type has no values,
/// and the methods that take `self` can never be called.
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
