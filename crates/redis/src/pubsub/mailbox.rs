//! The messages that wait for one connection.
//!
//! Invariant: a mailbox that has lost a message takes no further one, and its connection ends.

use std::sync::Mutex;

use tokio::sync::Notify;

use crate::reply::Reply;
use crate::server::locked;

/// A subscriber that lags by more bytes is disconnected. Redis has the same default.
const BYTES_MAX: u64 = 32 << 20;

#[derive(Default)]
pub(crate) struct Mailbox {
    state: Mutex<State>,
    /// Notified after each message.
    pub(crate) filled: Notify,
    /// Notified when the connection has to end.
    pub(crate) closed: Notify,
}

#[derive(Default)]
struct State {
    messages: Vec<Reply>,
    bytes: u64,
    is_closed: bool,
}

impl Mailbox {
    pub(super) fn add(&self, message: Reply) {
        let mut state = locked(&self.state);
        if state.is_closed || state.bytes > BYTES_MAX {
            drop(state);
            return self.close("it reads its messages too slowly");
        }
        state.bytes += message.bytes();
        state.messages.push(message);
        self.filled.notify_one();
    }

    pub(crate) fn take(&self) -> Vec<Reply> {
        let mut state = locked(&self.state);
        state.bytes = 0;
        std::mem::take(&mut state.messages)
    }

    pub(super) fn close(&self, why: &str) {
        if !std::mem::replace(&mut locked(&self.state).is_closed, true) {
            tracing::warn!(why, "a Redis subscriber is disconnected");
            self.closed.notify_one();
        }
    }
}
