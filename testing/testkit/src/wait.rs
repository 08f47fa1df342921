//! Waits for a condition, so that a slow machine only makes a test longer.
//!
//! A test may also repeat a setup that has missed its case. It never repeats a verdict.

use std::fmt::Display;
use std::time::{Duration, Instant};

/// A time limit that only a hanging test reaches.
pub const PATIENCE: Duration = Duration::from_secs(120);

/// The result of one attempt. `true`, `Some` and `Ok` end a wait.
pub trait Attempt {
    /// The value that the wait returns.
    type Value;

    /// The value, or the reason for another attempt.
    fn into_result(self) -> Result<Self::Value, String>;
}

impl Attempt for bool {
    type Value = ();

    fn into_result(self) -> Result<(), String> {
        self.then_some(()).into_result()
    }
}

impl<T> Attempt for Option<T> {
    type Value = T;

    fn into_result(self) -> Result<T, String> {
        self.ok_or_else(String::new)
    }
}

impl<T, E: Display> Attempt for Result<T, E> {
    type Value = T;

    fn into_result(self) -> Result<T, String> {
        self.map_err(|error| error.to_string())
    }
}

/// Repeats `attempt` until it succeeds. Panics after [`PATIENCE`], with the last error.
#[track_caller]
pub fn until<A: Attempt>(expected: &str, attempt: impl FnMut() -> A) -> A::Value {
    until_within(PATIENCE, expected, attempt)
}

/// [`until`] with another limit, for example one below a timer that would hide the defect.
#[track_caller]
pub fn until_within<A: Attempt>(limit: Duration, expected: &str, mut attempt: impl FnMut() -> A) -> A::Value {
    let begun = Instant::now();
    loop {
        match attempt().into_result() {
            Ok(value) => return value,
            Err(error) => std::thread::sleep(next_pause(begun, limit, expected, &error)),
        }
    }
}

/// [`until`] for asynchronous tests.
#[cfg(feature = "tokio")]
pub async fn eventually<A: Attempt>(expected: &str, attempt: impl AsyncFnMut() -> A) -> A::Value {
    eventually_within(PATIENCE, expected, attempt).await
}

/// [`until_within`] for asynchronous tests. It also ends an attempt that hangs.
#[cfg(feature = "tokio")]
pub async fn eventually_within<A: Attempt>(
    limit: Duration,
    expected: &str,
    mut attempt: impl AsyncFnMut() -> A,
) -> A::Value {
    let begun = Instant::now();
    loop {
        let error = match tokio::time::timeout(limit, attempt()).await.expect(expected).into_result() {
            Ok(value) => return value,
            Err(error) => error,
        };
        tokio::time::sleep(next_pause(begun, limit, expected, &error)).await;
    }
}

/// The pauses grow, so that a short wait ends soon and a long one takes little processor time.
#[track_caller]
fn next_pause(begun: Instant, limit: Duration, expected: &str, error: &str) -> Duration {
    assert!(begun.elapsed() < limit, "not within {limit:?}: {expected}\n{error}");
    (begun.elapsed() / 4).clamp(Duration::from_millis(2), Duration::from_millis(50))
}

#[cfg(test)]
mod tests {
    #[test]
    #[should_panic(expected = "it starts\nno disk")]
    fn a_wait_in_vain_fails_with_the_last_error() {
        super::until_within(super::Duration::from_millis(10), "it starts", || Err::<(), _>("no disk"));
    }
}
