//! Counts and logs refused requests and refused connections.
//!
//! The listeners, the checks of tokens and the memory budget report each refusal with its `Reason`. The
//! metrics show the total of each reason.
//!
//! Invariant: every refusal is counted, but each reason causes at most one warning a minute. Further refusals
//! are logged at the debug level, so no client can flood the log.

use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// The least time between two warnings with the same reason.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reason {
    /// The client needs a token, and has sent none.
    NoToken,
    /// The token is malformed, unknown, revoked or expired.
    InvalidToken,
    /// The token lacks a scope, or does not cover a key.
    NotPermitted,
    /// The token has made too many calls per second.
    RateLimit,
    /// The server's memory budget has no room for the call.
    Memory,
    /// The port has its maximum number of connections.
    ConnectionLimit,
    /// The process has too few file descriptors left.
    Descriptors,
    /// The TLS handshake failed.
    Handshake,
    /// The client did not use TLS on an encrypted port.
    NotEncrypted,
    /// The client speaks a different protocol than the port.
    WrongProtocol,
    /// The client showed no valid token in time.
    Unauthenticated,
    /// The client stalled with memory that others needed.
    Stalled,
}

impl Reason {
    /// The reasons for refusing the request of a client.
    pub(crate) const OF_CLIENTS: [Self; 5] =
        [Self::NoToken, Self::InvalidToken, Self::NotPermitted, Self::RateLimit, Self::Memory];
    /// The reasons for closing a connection.
    pub(crate) const OF_CONNECTIONS: [Self; 7] = [
        Self::ConnectionLimit,
        Self::Descriptors,
        Self::Handshake,
        Self::NotEncrypted,
        Self::WrongProtocol,
        Self::Unauthenticated,
        Self::Stalled,
    ];

    /// The name in metrics and in the log.
    pub(crate) fn label(self) -> &'static str {
        match self {
            Self::NoToken => "no_token",
            Self::InvalidToken => "invalid_token",
            Self::NotPermitted => "not_permitted",
            Self::RateLimit => "rate_limit",
            Self::ConnectionLimit => "connection_limit",
            Self::Descriptors => "descriptors",
            Self::Handshake => "handshake",
            Self::NotEncrypted => "not_encrypted",
            Self::WrongProtocol => "wrong_protocol",
            Self::Memory => "memory",
            Self::Unauthenticated => "unauthenticated",
            Self::Stalled => "stalled",
        }
    }
}

/// The refusals since the start of the node.
#[derive(Debug, Default)]
pub(crate) struct Refusals {
    /// Indexed by `Reason`. Every reason is in exactly one of the two lists.
    by_reason: [Mutex<Counter>; Reason::OF_CLIENTS.len() + Reason::OF_CONNECTIONS.len()],
}

#[derive(Debug, Default)]
struct Counter {
    total: u64,
    last_warning: Option<Instant>,
}

impl Refusals {
    /// Counts a refusal and logs it. `why` must contain no secret.
    pub(crate) fn record(&self, reason: Reason, from: Option<SocketAddr>, why: &str) {
        let what = if Reason::OF_CLIENTS.contains(&reason) { "a client" } else { "a connection" };
        let (total, is_warning_due) = self.counter(reason).add(Instant::now());
        let reason = reason.label();
        let from = from.map(tracing::field::display);
        if is_warning_due {
            tracing::warn!(reason, from, total, "{what} was refused: {why}");
        } else {
            tracing::debug!(reason, from, total, "{what} was refused: {why}");
        }
    }

    /// Counts a refusal that the caller logs itself.
    pub(crate) fn count(&self, reason: Reason) {
        self.counter(reason).total += 1;
    }

    /// The number of refusals with this reason.
    pub(crate) fn total(&self, reason: Reason) -> u64 {
        self.counter(reason).total
    }

    fn counter(&self, reason: Reason) -> MutexGuard<'_, Counter> {
        self.by_reason[reason as usize].lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Counter {
    /// Counts one refusal. Returns the new total, and whether the caller should log a warning.
    fn add(&mut self, now: Instant) -> (u64, bool) {
        self.total += 1;
        let is_warning_due = self.last_warning.is_none_or(|last| now >= last + WARNING_INTERVAL);
        if is_warning_due {
            self.last_warning = Some(now);
        }
        (self.total, is_warning_due)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn f24_every_refusal_counts_and_one_a_minute_warns() {
        let mut counter = Counter::default();
        let start = Instant::now();
        // The first refusal warns, and so does the first one that comes 60 s after that warning.
        let added = [0, 1, 59, 60, 61].map(|seconds| counter.add(start + Duration::from_secs(seconds)));
        assert_eq!(added, [(1, true), (2, false), (3, false), (4, true), (5, false)]);
    }
}
