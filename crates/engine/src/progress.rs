//! Progress reports of long operations, and the ways to stop such an operation.

use std::ops::ControlFlow;
use std::time::Duration;

/// The return value of a progress callback: `()` to continue always, or a [`ControlFlow`] to be able to stop
/// the work.
pub trait Answer: sealed::Sealed {
    /// Whether to continue.
    fn flow(self) -> ControlFlow<()>;
}

impl Answer for () {
    fn flow(self) -> ControlFlow<()> {
        ControlFlow::Continue(())
    }
}

impl Answer for ControlFlow<()> {
    fn flow(self) -> ControlFlow<()> {
        self
    }
}

mod sealed {
    use std::ops::ControlFlow;

    pub trait Sealed {}
    impl Sealed for () {}
    impl Sealed for ControlFlow<()> {}
}

/// The progress of a long operation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// Bytes done.
    pub done_bytes: u64,
    /// Bytes in total.
    pub total_bytes: u64,
}

/// Receives the progress, and can stop the work with `Break`.
pub(crate) type OnProgress<'a> = dyn FnMut(Progress) -> ControlFlow<()> + 'a;

/// Waits for this long. Returns `false` when it is time to stop.
pub(crate) type Wait<'a> = dyn Fn(Duration) -> bool + 'a;
