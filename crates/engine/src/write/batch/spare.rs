//! Spare batches: the memory of short commits, which later commits use again.
//!
//! Each thread keeps one. A leader that executes the commits of other threads passes the rest to a pool of the process.
//!
//! Invariants: a spare batch equals a new one, so it holds no value, snapshot or ticket. Nobody waits for the pool, so
//! a fork while it is locked does no harm.

use std::cell::Cell;

use super::Batch;
use crate::env::lock::Mutex;

const POOLED_MAX: usize = 64;

#[expect(clippy::vec_box, reason = "a job needs the box")]
static POOL: Mutex<Vec<Box<Batch>>> = Mutex::new(Vec::new());

thread_local! {
    static SPARE: Cell<Option<Box<Batch>>> = const { Cell::new(None) };
}

impl Batch {
    /// An empty batch.
    #[inline]
    pub(crate) fn spare() -> Box<Self> {
        // A thread that is ending has lost its spare.
        let own = SPARE.try_with(Cell::take).ok().flatten();
        own.or_else(|| POOL.try_lock().ok()?.pop()).unwrap_or_default()
    }

    /// Makes the batch equal to a new one. It goes field by field, because a new batch would have to be built and
    /// moved.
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

    #[inline]
    pub(crate) fn keep_as_spare(mut self: Box<Self>) {
        self.reset();
        // A thread that is ending drops the batch.
        if let Ok(Some(other)) = SPARE.try_with(|spare| spare.replace(Some(self)))
            && let Ok(mut pool) = POOL.try_lock()
            && pool.len() < POOLED_MAX
        {
            pool.push(other);
        }
    }
}
