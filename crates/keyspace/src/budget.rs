//! `Budget`: makes a task yield now and then, on any executor.
//!
//! The streams and reads of a directory are always ready. A loop over them would keep all other tasks from its thread.

use std::cell::RefCell;
use std::future::poll_fn;
use std::task::{Context, Poll, ready};

use futures_util::{StreamExt as _, stream};

use crate::view::Items;

const POLLS_MAX: usize = 512;
/// This many bytes cost as much as one poll.
const POLL_BYTES: usize = 2 << 10;
/// A single read costs as much as this many polls of a stream.
const READ_POLLS: usize = 4;

/// The work since the last yield, counted in polls.
#[derive(Debug, Default)]
pub struct Budget(usize);

impl Budget {
    /// Counts one poll. If the budget is used up, it wakes the task and returns `Pending`.
    #[inline]
    pub fn spend(&mut self, context: &Context<'_>) -> Poll<()> {
        self.0 += 1;
        if self.0 < POLLS_MAX {
            return Poll::Ready(());
        }
        std::hint::cold_path();
        self.0 = 0;
        context.waker().wake_by_ref();
        Poll::Pending
    }

    /// Counts work that costs as much as this many polls.
    pub fn spend_polls(&mut self, polls: usize) {
        self.0 += polls;
    }

    pub fn spend_bytes(&mut self, bytes: usize) {
        self.0 += bytes / POLL_BYTES;
    }
}

/// Charges a single read to the budget of its thread, and yields if that budget is used up.
pub async fn yield_periodically() {
    thread_local! {
        static BUDGET: RefCell<Budget> = const { RefCell::new(Budget(0)) };
    }
    BUDGET.with_borrow_mut(|budget| budget.spend_polls(READ_POLLS - 1));
    poll_fn(|context| BUDGET.with_borrow_mut(|budget| budget.spend(context))).await;
}

/// Makes `items` yield now and then. `rows_in` counts the rows within an item, such as the changes of a commit.
pub fn yielding<T: 'static>(mut items: Items<T>, rows_in: fn(&T) -> usize) -> Items<T> {
    let mut budget = Budget::default();
    Box::pin(stream::poll_fn(move |context| {
        ready!(budget.spend(context));
        let item = ready!(items.poll_next_unpin(context));
        if let Some(Ok(item)) = &item {
            budget.spend_polls(rows_in(item));
        }
        Poll::Ready(item)
    }))
}
