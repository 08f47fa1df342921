//! Keeps long work off the workers of the runtime.

use std::future::poll_fn;
use std::pin::pin;

use tokio::task::block_in_place;

/// Runs `work` in this task. While `is_long` holds, another thread takes over the other tasks of the worker.
pub async fn off_workers<T>(is_long: impl Fn() -> bool, work: impl Future<Output = T>) -> T {
    let mut work = pin!(work);
    poll_fn(move |context| match is_long() {
        true => block_in_place(|| work.as_mut().poll(context)),
        false => work.as_mut().poll(context),
    })
    .await
}
