//! `Timers`: the clock and the tasks of the turns. The simulation of a cluster brings its own.

use std::time::Duration;

use tokio::time::Instant;

pub trait Timers: 'static {
    fn now() -> Instant;

    fn sleep(time: Duration) -> impl Future<Output = ()> + Send;

    fn spawn(task: impl Future<Output = ()> + Send + 'static);
}

#[derive(Debug)]
pub struct TokioTimers;

impl Timers for TokioTimers {
    fn now() -> Instant {
        Instant::now()
    }

    fn sleep(time: Duration) -> impl Future<Output = ()> + Send {
        tokio::time::sleep(time)
    }

    fn spawn(task: impl Future<Output = ()> + Send + 'static) {
        crate::host::spawn(task);
    }
}
