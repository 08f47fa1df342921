//! `Budget`: makes a stream yield now and then.
//!
//! The streams of a directory are always ready. A loop over one would keep all other tasks from its thread.

use std::task::{Context, Poll, ready};

use futures_util::{StreamExt as _, stream};

use crate::view::Items;

const POLLS_MAX: usize = 512;
/// This many bytes cost as much as one poll.
const POLL_BYTES: usize = 2 << 10;

#[derive(Debug, Default)]
pub struct Budget(usize);

impl Budget {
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

/// The same items, with a yield now and then. `rows_in` counts the rows within an item, such as the changes of a commit.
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
