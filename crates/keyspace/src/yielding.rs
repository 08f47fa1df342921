//! Lets the other tasks of a thread run between reads that never wait.

use std::cell::Cell;
use std::future::poll_fn;
use std::task::Poll;

/// After this many reads that have not waited, a thread lets its other tasks run.
const READS_PER_YIELD: u32 = 128;

/// Yields now and then, in a way that suits every executor. Otherwise a loop of reads that never wait would starve
/// the other tasks of its thread.
pub async fn yield_periodically() {
    thread_local! {
        static READS: Cell<u32> = const { Cell::new(0) };
    }
    let mut is_due = READS.replace(READS.get().wrapping_add(1)) % READS_PER_YIELD == READS_PER_YIELD - 1;
    poll_fn(|context| {
        if !std::mem::take(&mut is_due) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}
