//! The memory budget for the requests and replies of all clients.
//!
//! Each connection has an `Account`, and holds its part of the budget as `Reservation`s. A port reserves a
//! request before it reads it, and reserves the memory of the decoded request before it decodes it. The size
//! of a reply is known only after the work. So a unary read, a Redis job and an etcd transaction reserve
//! their reply before any commit. If it does not fit, they drop the reply, wait for the memory, and run
//! again.
//!
//! A reservation that wants to grow tries these ways in order:
//!
//! 1. If it has at most 4 KiB, or its connection at most 64 KiB, it grows at once, even beyond the budget.
//! 2. If its connection holds at most 4 MiB, it skips the queue and may fill the whole budget. An urgent
//!    reply of another connection also skips the queue, and may fill seven eighths.
//! 3. Otherwise it waits in the queue. At the head of the queue it may fill three quarters of the budget.
//! 4. If that is not enough, it becomes the *overdraft*, which the budget does not count, and which grows
//!    without a limit. If another reservation is the overdraft already, it goes on waiting.
//!
//! These sizes include the growth. `try_skipping_queue` has the ways 1 and 2, and `try_at_head_of_queue` the
//! ways 3 and 4. A call that lacks memory also sets `was_short`, so that `Accounts::sweep` disconnects
//! stalled clients.
//!
//! Invariants:
//! - A small call never waits, and large calls leave a quarter of the budget to connections that hold little.
//! - Other calls wait in order, and for at most [`WAIT_MAX`].
//! - Only one reservation at a time is the overdraft. With it a call of any size can run, and half-received
//!   requests cannot deadlock.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::time::Duration;

use pentad_protocol::MESSAGE_BYTES_MAX;
use tokio::sync::{Mutex, Notify};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::Account;
use crate::error::{Failure, FailureKind, Result, stopped};
use crate::telemetry::Reason;

/// A reservation of this size always succeeds. The limits on streams and calls bound their number.
const SMALL_BYTES_MAX: usize = 4 << 10;
/// Every connection may hold this much, however full the budget is.
pub(super) const ALLOWANCE_BYTES: usize = 64 << 10;
/// A connection that holds at most this much skips the queue, and may use the last quarter of the budget.
const LIGHT_BYTES_MAX: usize = 4 << 20;
/// A call that has waited this long for memory is refused.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// The value of `Budget::overdrawn_by` while there is no overdraft. The ids of accounts begin at 1.
const NO_ACCOUNT: u64 = 0;
/// How often a waiting call checks whether its connection may skip the queue by now.
pub(super) const RECHECK_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, Default)]
pub(super) struct Budget {
    pub(super) bytes_max: usize,
    /// The reserved bytes, without the overdraft.
    pub(super) used: AtomicUsize,
    /// The id of the connection with the overdraft, or `NO_ACCOUNT`.
    pub(super) overdrawn_by: AtomicU64,
    /// Whether a call has lacked memory since the last search for stalled clients.
    pub(super) was_short: AtomicBool,
    /// This fair lock is the queue of waiting calls. The call at the head of the queue holds it.
    queue: Mutex<()>,
    /// Notified when a reservation shrinks. Only the call at the head of the queue listens.
    released: Notify,
}

impl Budget {
    /// A budget of `bytes_max`, but at least as large as the longest message.
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { bytes_max: bytes_max.max(MESSAGE_BYTES_MAX), ..Self::default() }
    }

    /// Adds `bytes` to the used bytes, unless the sum would exceed `limit`. Returns whether they were added.
    fn try_add(&self, bytes: usize, limit: usize) -> bool {
        let sum = |used: usize| used.checked_add(bytes).filter(|sum| *sum <= limit);
        self.used.try_update(SeqCst, SeqCst, sum).is_ok()
    }

    /// The part of the budget that large calls may fill.
    fn large_bytes_max(&self) -> usize {
        self.bytes_max / 4 * 3
    }
}

/// Where the bytes of a reservation count, besides in its account.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Source {
    Budget,
    Overdraft,
    /// Nowhere, because another reservation covers them. All receivers of a published message share its
    /// bytes.
    Shared,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Priority {
    Normal,
    /// For replies that have to leave before their stream frees the memory of its requests. They skip the
    /// queue, and may use half of the last quarter of the budget.
    Urgent,
}

/// Memory that a connection holds until this value is dropped.
#[derive(Debug)]
pub struct Reservation {
    account: Arc<Account>,
    bytes: usize,
    source: Source,
    pub(super) priority: Priority,
    /// Whether only the client can free the memory. The bytes then also count in the account's
    /// `awaited_bytes`.
    awaits_client: bool,
}

impl Account {
    /// An empty reservation.
    pub fn reservation(self: &Arc<Self>) -> Reservation {
        Reservation {
            account: Arc::clone(self),
            bytes: 0,
            priority: Priority::Normal,
            source: Source::Budget,
            awaits_client: false,
        }
    }

    /// An empty reservation for unread messages that the budget counts once for all their receivers.
    pub fn shared_reservation(self: &Arc<Self>) -> Reservation {
        Reservation {
            account: Arc::clone(self),
            bytes: 0,
            priority: Priority::Normal,
            source: Source::Shared,
            awaits_client: true,
        }
    }

    /// The size of the budget.
    pub fn call_bytes_max(&self) -> usize {
        self.all.budget.bytes_max
    }

    /// Whether the budget is used up. If so, the server begins to disconnect stalled clients.
    pub fn lacks_memory(&self) -> bool {
        let budget = &self.all.budget;
        let is_full = budget.used.load(SeqCst) >= budget.bytes_max;
        if is_full {
            budget.was_short.store(true, SeqCst);
        }
        is_full
    }

    /// Counts and logs the refusal of a call for which the budget has no room.
    pub fn refuse_for_memory(&self) -> Failure {
        let text =
            "the server has no memory left for a call of this size; try again, or raise --call-bytes-max";
        self.all.refusals.record(Reason::Memory, self.peer(), text);
        Failure::new(FailureKind::Overloaded, text)
    }
}

impl Reservation {
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Says that only the client can free the memory, by sending or by reading. The server may disconnect a
    /// client that stalls with such memory.
    pub fn begin_awaiting_client(&mut self) {
        if !self.awaits_client {
            replace_term(&self.account.awaited_bytes, 0, self.bytes);
        }
        self.awaits_client = true;
    }

    /// Says that the memory no longer depends on the client.
    pub fn end_awaiting_client(&mut self) {
        if self.awaits_client {
            replace_term(&self.account.awaited_bytes, self.bytes, 0);
        }
        self.awaits_client = false;
    }

    /// Sets the size without a check: to shrink, or to count memory that exists already. Shrinking is also
    /// the only way in which an overdraft ends.
    pub fn set(&mut self, bytes: usize) {
        let budget = &self.account.all.budget;
        let shrinks = bytes < self.bytes;
        match self.source {
            Source::Budget => replace_term(&budget.used, self.bytes, bytes),
            Source::Overdraft if shrinks => {
                // The overdraft ends as soon as the remaining bytes fit into the budget. A remainder within
                // the allowance of a connection always fits.
                let limit = if bytes <= ALLOWANCE_BYTES { usize::MAX } else { budget.large_bytes_max() };
                if budget.try_add(bytes, limit) {
                    self.source = Source::Budget;
                    budget.overdrawn_by.store(NO_ACCOUNT, SeqCst);
                }
            }
            Source::Overdraft | Source::Shared => {}
        }
        if shrinks {
            budget.released.notify_one();
        }
        self.update_account(bytes);
    }

    /// Sets the size if that needs no wait, and returns whether it did.
    pub fn try_resize(&mut self, bytes: usize) -> bool {
        if self.try_skipping_queue(bytes) {
            return true;
        }
        let has_waiters = self.account.all.budget.queue.try_lock().is_err();
        if has_waiters {
            return false;
        }
        self.try_at_head_of_queue(bytes)
    }

    /// Waits until the budget allows this size. Fails with `Overloaded` if that takes too long, and then
    /// keeps the old size. If the future is dropped during the wait, `self` is left as a new, empty
    /// reservation.
    pub async fn resize(&mut self, bytes: usize) -> Result<()> {
        if self.try_resize(bytes) {
            return Ok(());
        }
        // The reservation moves into a task of its own for the wait. If the caller itself waited and then
        // stopped polling, it would block the whole queue. If the caller is dropped, the `JoinSet` aborts the
        // task.
        let mut waiting = std::mem::replace(self, self.account.reservation());
        let mut task = JoinSet::new();
        task.spawn(async move {
            let result = waiting.wait(bytes).await;
            (result, waiting)
        });
        let Some(Ok((result, reservation))) = task.join_next().await else { return Err(stopped()) };
        *self = reservation;
        result
    }

    /// Waits in the queue until the reservation has grown to `bytes`, or `WAIT_MAX` has passed.
    async fn wait(&mut self, bytes: usize) -> Result<()> {
        let all = Arc::clone(&self.account.all);
        let deadline = Instant::now() + WAIT_MAX;
        let mut queued = pin!(all.budget.queue.lock());
        // `Some` once this call is at the head of the queue.
        let mut queue_lock = None;
        while Instant::now() < deadline {
            // Try again on reaching the head, after a release while at the head, and at regular intervals.
            tokio::select! {
                lock = &mut queued, if queue_lock.is_none() => queue_lock = Some(lock),
                () = all.budget.released.notified(), if queue_lock.is_some() => {}
                () = sleep(RECHECK_INTERVAL) => {}
            }
            if self.try_skipping_queue(bytes) {
                return Ok(());
            }
            if queue_lock.is_some() && self.try_at_head_of_queue(bytes) {
                return Ok(());
            }
            all.budget.was_short.store(true, SeqCst);
        }
        Err(self.account.refuse_for_memory())
    }

    /// Grows the reservation ahead of the waiting calls. Only small calls, connections that hold little, and
    /// urgent replies may do so. Shrinking always succeeds, and so does a reservation that lies outside of
    /// the budget.
    fn try_skipping_queue(&mut self, bytes: usize) -> bool {
        let budget = &self.account.all.budget;
        let added_bytes = bytes.saturating_sub(self.bytes);
        let connection_bytes = self.account.held_bytes().saturating_add(added_bytes);
        let is_small = bytes <= SMALL_BYTES_MAX || connection_bytes <= ALLOWANCE_BYTES;
        let is_outside_budget = self.source != Source::Budget;
        if added_bytes == 0 || is_small || is_outside_budget {
            self.set(bytes);
            return true;
        }
        let limit = if connection_bytes <= LIGHT_BYTES_MAX {
            budget.bytes_max
        } else if self.priority == Priority::Urgent {
            budget.bytes_max / 8 * 7
        } else {
            return false;
        };
        if !budget.try_add(added_bytes, limit) {
            return false;
        }
        self.update_account(bytes);
        true
    }

    /// Grows the reservation of a call that has no waiting call ahead of it. If the budget has no room, the
    /// reservation becomes the overdraft, unless another reservation is the overdraft already.
    ///
    /// The caller must have tried `try_skipping_queue`. So `bytes` exceeds the present size, and the source
    /// is the budget.
    fn try_at_head_of_queue(&mut self, bytes: usize) -> bool {
        let budget = &self.account.all.budget;
        let fits = budget.try_add(bytes - self.bytes, budget.large_bytes_max());
        if !fits {
            let overdraft =
                budget.overdrawn_by.compare_exchange(NO_ACCOUNT, self.account.id(), SeqCst, SeqCst);
            if overdraft.is_err() {
                budget.was_short.store(true, SeqCst);
                return false;
            }
            // The bytes that were reserved so far leave the budget too.
            self.source = Source::Overdraft;
            replace_term(&budget.used, self.bytes, 0);
        }
        self.update_account(bytes);
        true
    }

    /// Stores the new size, in this reservation and in the figures of its account. The caller updates the
    /// budget.
    fn update_account(&mut self, bytes: usize) {
        replace_term(&self.account.held_bytes, self.bytes, bytes);
        if self.awaits_client {
            replace_term(&self.account.awaited_bytes, self.bytes, bytes);
        }
        self.bytes = bytes;
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// Replaces the term `old` of a sum by `new`. The difference wraps around, so that one addition can also
/// subtract.
fn replace_term(sum: &AtomicUsize, old: usize, new: usize) {
    if old != new {
        sum.fetch_add(new.wrapping_sub(old), SeqCst);
    }
}
