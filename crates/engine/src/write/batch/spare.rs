//! Spare batches: emptied batches that keep their memory, so that a short commit allocates nothing.
//!
//! A write takes a batch with `Batch::spare`. After the commit, `keep_as_spare` empties that batch and stores
//! it in a slot of the current thread. A thread that commits for other threads ends up with their batches
//! too. It passes those to a pool of the process, where the other threads find them.
//!
//! Invariants: a spare batch equals a new one, so it holds no value, snapshot or ticket. A thread that finds
//! the pool locked does without it, so a fork while it is locked does no harm.

use std::cell::Cell;

use super::Batch;
use crate::env::lock::Mutex;

/// The most batches in the pool.
const POOLED_MAX: usize = 64;

#[expect(clippy::vec_box, reason = "a job needs the box")]
static POOL: Mutex<Vec<Box<Batch>>> = Mutex::new(Vec::new());

thread_local! {
    static SPARE: Cell<Option<Box<Batch>>> = const { Cell::new(None) };
}

impl Batch {
    /// An empty batch: the spare of this thread, or else one from the pool, or else a new one.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn spare() -> Box<Self> {
        // `try_with` fails in a thread that is ending.
        if let Ok(Some(own)) = SPARE.try_with(Cell::take) { own } else { Self::pooled_or_new() }
    }

    #[cold]
    fn pooled_or_new() -> Box<Self> {
        let pooled = POOL.try_lock().ok().and_then(|mut pool| pool.pop());
        pooled.unwrap_or_default()
    }

    /// Makes the batch equal to a new one. It resets field by field, because that is cheaper than building a
    /// new batch and moving it here.
    #[inline]
    fn reset(&mut self) {
        let Self {
            contents,
            durability,
            keyspace,
            at,
            always,
            merges_hashes,
            keys_max,
            limits_ranges,
            limits_operations,
            counting_rules,
            previous,
            reads,
            has_distinct_keys,
            deletes_live_since,
            receipt,
            admission,
        } = self;
        contents.clear();
        reads.clear();
        for flag in [always, merges_hashes, limits_ranges, limits_operations, previous, has_distinct_keys] {
            *flag = false;
        }
        *durability = None;
        *keyspace = Default::default();
        *counting_rules = Default::default();
        *at = None;
        *keys_max = None;
        *deletes_live_since = None;
        *receipt = None;
        *admission = Default::default();
    }

    /// Empties the batch, and makes it the spare of this thread. An earlier spare goes to the pool.
    #[inline]
    pub(crate) fn keep_as_spare(mut self: Box<Self>) {
        self.reset();
        // `try_with` fails in a thread that is ending, and the batch is then dropped.
        let Ok(Some(displaced)) = SPARE.try_with(|spare| spare.replace(Some(self))) else { return };
        if let Ok(mut pool) = POOL.try_lock()
            && pool.len() < POOLED_MAX
        {
            pool.push(displaced);
        }
    }
}
