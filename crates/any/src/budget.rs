//! `Budget`: makes a stream yield now and then.
//!
//! The streams of a directory are always ready. A loop over one would keep all other tasks from its thread.

use std::task::{Context, Poll};

const POLLS_MAX: usize = 512;
/// This many bytes cost as much as one poll.
const POLL_BYTES: usize = 2 << 10;

#[derive(Debug, Default)]
pub(crate) struct Budget(usize);

impl Budget {
    #[inline]
    pub(crate) fn spend(&mut self, context: &Context<'_>) -> Poll<()> {
        self.0 += 1;
        if self.0 < POLLS_MAX {
            return Poll::Ready(());
        }
        std::hint::cold_path();
        self.0 = 0;
        context.waker().wake_by_ref();
        Poll::Pending
    }

    pub(crate) fn spend_bytes(&mut self, bytes: usize) {
        self.0 += bytes / POLL_BYTES;
    }
}
