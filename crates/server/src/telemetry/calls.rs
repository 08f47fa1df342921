//! Counts the calls of clients by kind: their durations and their failures. It also counts their conflicts.
//!
//! The server starts a `Timer` when a call arrives, and passes it to `Calls::finished` with the result.
//! Counting takes no lock. The metrics and the status page read the counters.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use pentad_protocol::wire::{call, within_request};
use pentad_protocol::{Failure, FailureKind};

use super::durations::{Counted, Durations};

/// The kinds of calls, under their names in metrics. A read in a namespace counts as a read of its kind.
pub(crate) const CALLS: [&str; 11] = [
    "get",
    "get_multi",
    "range",
    "describe",
    "extent",
    "batch",
    "namespaces",
    "write",
    "prune_batches",
    "view",
    "turn",
];

/// The kinds of calls, in the order of their names in [`CALLS`].
#[derive(Clone, Copy, Debug)]
pub(crate) enum CallKind {
    Get,
    GetMulti,
    Range,
    Describe,
    Extent,
    Batch,
    Namespaces,
    Write,
    PruneBatches,
    View,
    Turn,
}

/// The number of failure counters for each kind of call. It exceeds every number that the protocol gives to a
/// `FailureKind`. A failure with a number out of this range counts as kind 0, `Unspecified`.
const FAILURES_MAX: usize = 32;

#[derive(Debug, Default)]
pub(crate) struct Calls {
    /// Indexed by `CallKind`.
    kinds: [Kind; CALLS.len()],
    conflicts: AtomicU64,
}

/// The counters of one kind of call.
#[derive(Debug, Default)]
struct Kind {
    durations: Durations,
    /// Indexed by the number of the `FailureKind`.
    failures: [AtomicU64; FAILURES_MAX],
}

/// Measures a call in progress.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timer {
    kind: CallKind,
    begun: Instant,
}

impl Timer {
    /// Starts when the call arrives.
    pub(crate) fn start(kind: CallKind) -> Self {
        Self { kind, begun: Instant::now() }
    }
}

impl Calls {
    /// Counts a call that has just finished.
    pub(crate) fn finished(&self, timer: Timer, failure: Option<&Failure>) {
        let counters = &self.kinds[timer.kind as usize];
        counters.durations.record(timer.begun.elapsed());
        if let Some(failure) = failure {
            let number = usize::try_from(failure.kind).ok().filter(|number| *number < FAILURES_MAX);
            counters.failures[number.unwrap_or(0)].fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Counts a commit whose conditions did not hold. A client sends the reads of a transaction as conditions, so a
    /// server cannot tell its conflict from a compare-and-swap that has missed.
    pub(crate) fn count_conflict(&self) {
        self.conflicts.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn conflicts(&self) -> u64 {
        self.conflicts.load(Ordering::Relaxed)
    }

    /// The durations of each kind, in the order of [`CALLS`].
    pub(crate) fn durations(&self) -> [Counted; CALLS.len()] {
        std::array::from_fn(|kind| self.kinds[kind].durations.read())
    }

    /// The failures so far, each as the name of the call, the name of the failure, and a count above zero.
    pub(crate) fn failures(&self) -> impl Iterator<Item = (&'static str, String, u64)> {
        CALLS.iter().zip(&self.kinds).flat_map(|(call, counters)| {
            counters.failures.iter().enumerate().filter_map(move |(number, counter)| {
                let count = counter.load(Ordering::Relaxed);
                if count > 0 { Some((*call, failure_name(number), count)) } else { None }
            })
        })
    }
}

/// The protocol's name of a failure kind without its prefix, for example `not_leader`.
fn failure_name(number: usize) -> String {
    let kind = i32::try_from(number).ok().and_then(|number| FailureKind::try_from(number).ok());
    let name = kind.unwrap_or(FailureKind::Unspecified).as_str_name();
    name.trim_start_matches("FAILURE_KIND_").to_ascii_lowercase()
}

/// The name of a call in metrics and in the log.
pub(crate) fn name_of(call: &call::Kind) -> &'static str {
    CALLS[CallKind::of(call) as usize]
}

impl CallKind {
    /// The kind under which `call` is counted.
    pub(crate) fn of(call: &call::Kind) -> Self {
        use within_request::Kind as Within;
        match call {
            call::Kind::Get(_) => Self::Get,
            call::Kind::GetMulti(_) => Self::GetMulti,
            call::Kind::Range(_) => Self::Range,
            call::Kind::Describe(_) => Self::Describe,
            call::Kind::Extent(_) => Self::Extent,
            call::Kind::Batch(_) => Self::Batch,
            call::Kind::Namespaces(_) => Self::Namespaces,
            call::Kind::Write(_) => Self::Write,
            call::Kind::PruneBatches(_) => Self::PruneBatches,
            call::Kind::View(_) => Self::View,
            call::Kind::Turn(_) => Self::Turn,
            // `Within` wraps a read in a namespace. A read of an unknown kind counts as a get.
            call::Kind::Within(within) => match within.kind {
                None | Some(Within::Get(_)) => Self::Get,
                Some(Within::GetMulti(_)) => Self::GetMulti,
                Some(Within::Range(_)) => Self::Range,
                Some(Within::Describe(_)) => Self::Describe,
                Some(Within::Extent(_)) => Self::Extent,
                Some(Within::Batch(_)) => Self::Batch,
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use pentad_protocol::wire;

    use super::*;

    #[test]
    fn calls_are_counted_by_kind_and_failures_by_reason() {
        let calls = Calls::default();

        // A range in a namespace succeeds.
        let within = within_request::Kind::Range(wire::RangeRequest::default());
        let range = call::Kind::Within(wire::WithinRequest { kind: Some(within), ..Default::default() });
        calls.finished(Timer::start(CallKind::of(&range)), None);

        // Two writes fail, the second with a kind of failure that this version does not know.
        let write = call::Kind::Write(wire::WriteRequest::default());
        let full = wire::Failure { kind: FailureKind::DiskFull.into(), ..Default::default() };
        calls.finished(Timer::start(CallKind::of(&write)), Some(&full));
        let unknown = wire::Failure { kind: 1_000, ..Default::default() };
        calls.finished(Timer::start(CallKind::of(&write)), Some(&unknown));

        let count = |name| calls.durations()[CALLS.iter().position(|call| *call == name).unwrap()].count();
        assert_eq!([count("range"), count("write"), count("get")], [1, 2, 0]);
        let failures: Vec<_> = calls.failures().collect();
        assert_eq!(failures, [("write", "unspecified".to_owned(), 1), ("write", "disk_full".to_owned(), 1)]);
    }
}
