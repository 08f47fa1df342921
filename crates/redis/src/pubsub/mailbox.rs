//! The messages that wait for one connection.
//!
//! Invariant: a mailbox that has lost a message takes no further message, and its connection ends.

use std::sync::{Arc, Mutex};

use pentad_server::accounts::{Account, Reservation};
use tokio::sync::Notify;

use crate::reply::Reply;
use crate::server::locked;

/// A subscriber that lags by more bytes is disconnected. Redis has the same default.
const BYTES_MAX: usize = 32 << 20;
/// While the memory budget is used up, a subscriber that lags by more bytes is disconnected.
const SHORTAGE_BYTES_MAX: usize = 1 << 20;

pub(crate) struct Mailbox {
    account: Arc<Account>,
    unread: Mutex<Option<Unread>>,
    /// Notified after each message.
    pub(crate) filled: Notify,
}

pub(crate) struct Unread {
    pub(crate) messages: Vec<Reply>,
    memory: Reservation,
}

impl Mailbox {
    pub(crate) fn new(account: &Arc<Account>) -> Self {
        Self { account: Arc::clone(account), unread: Mutex::default(), filled: Notify::new() }
    }

    /// Adds a message that the budget counts already.
    pub(super) fn add(&self, message: Reply) {
        let mut unread = locked(&self.unread);
        let Unread { messages, memory } = unread.get_or_insert_with(|| Unread {
            messages: Vec::new(),
            memory: self.account.shared_reservation(),
        });
        let bytes_max = if self.account.lacks_memory() { SHORTAGE_BYTES_MAX } else { BYTES_MAX };
        if self.account.is_closed() || memory.bytes() > bytes_max {
            return self.close("it reads its messages too slowly");
        }
        memory.set(memory.bytes() + message.bytes());
        messages.push(message);
        self.filled.notify_one();
    }

    pub(crate) fn take(&self) -> Option<Unread> {
        locked(&self.unread).take()
    }

    pub(super) fn close(&self, why: &str) {
        if !self.account.is_closed() {
            let from = self.account.peer().map(tracing::field::display);
            tracing::warn!(why, from, "a Redis subscriber is disconnected");
            self.account.close();
        }
    }
}
