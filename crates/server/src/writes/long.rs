//! Keeps writes with many operations from occupying a worker of the runtime.

use std::future::poll_fn;
use std::pin::Pin;

use pentad_client::wire::complete::{WriteRequest, call, operation::Kind, stage::Step};
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::task::block_in_place;

/// Checking and converting this many operations and conditions takes about a millisecond.
const SHORT_ITEMS_MAX: usize = 4_096;

/// Whether a call is a write with many operations, or a part of one.
pub fn is_long(kind: &call::Kind) -> bool {
    let call::Kind::Write(WriteRequest { write: Some(write), .. }) = kind else { return false };
    match write.kinds().next() {
        Some(Kind::Stage(stage)) => matches!(stage.step, Some(Step::Part(_))),
        Some(Kind::StagedWrite(_)) => true,
        _ => write.operations.len() + write.conditions.len() > SHORT_ITEMS_MAX,
    }
}

/// Runs `work`. If it `is_long`, another thread takes over the other tasks of this worker at each step.
pub async fn off_worker_if<F: Future>(is_long: bool, mut work: Pin<&mut F>) -> F::Output {
    let has_workers =
        || Handle::try_current().is_ok_and(|it| it.runtime_flavor() == RuntimeFlavor::MultiThread);
    if is_long && has_workers() {
        return poll_fn(|context| block_in_place(|| work.as_mut().poll(context))).await;
    }
    work.await
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::mpsc;

    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn f35_other_tasks_run_during_a_long_write() {
        let work = async {
            let (sender, receiver) = mpsc::channel();
            tokio::spawn(async move { sender.send(()) });
            receiver.recv_timeout(pentad_testkit::PATIENCE)
        };
        tokio::spawn(async { off_worker_if(true, pin!(work)).await }).await.unwrap().unwrap();
    }
}
