//! `Accounts`: the open connections of a server, and the memory budget that they share.
//!
//! A port registers each new connection here, and gets its `Account`. The background task `Accounts::sweep`
//! frees the memory of clients that stall. Every `SWEEP_INTERVAL` it takes these steps:
//!
//! 1. It finds the clients with *awaited* memory: half-received requests and unread replies, which only the
//!    client can free.
//! 2. For each, it counts the sweeps since the client last made progress. After `STALLED_SWEEPS_MIN` sweeps
//!    the client stalls.
//! 3. If a call has lacked memory since the last sweep, it disconnects the largest stalled clients.
//!
//! Invariant: the server disconnects a client for its memory only if that client stalls, and a call lacks
//! memory. A client that waits for the server does not stall.

use std::collections::{BTreeMap, HashMap};
use std::net::SocketAddr;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use super::Account;
use super::budget::{ALLOWANCE_BYTES, Budget};
use super::running::RunningCalls;
use crate::telemetry::{Reason, Refusals};

const SWEEP_INTERVAL: Duration = Duration::from_millis(250);
/// A client stalls after this many sweeps without progress. A clock would blame clients for a pause of the
/// server.
const STALLED_SWEEPS_MIN: u32 = 8;
/// A client makes progress if it transfers more than this, or more than an eighth of its awaited memory.
const PROGRESS_BYTES: usize = 2 << 20;
/// The least time between two lines about slow calls.
const SLOW_CALL_LOG_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub struct Accounts {
    pub(super) budget: Budget,
    /// Counts and logs refused calls and disconnected clients.
    pub(crate) refusals: Arc<Refusals>,
    /// The calls that a shutdown waits for.
    pub(crate) running: RunningCalls,
    /// The accounts of the open connections, by their ids.
    open: Mutex<BTreeMap<u64, Arc<Account>>>,
    last_id: AtomicU64,
    slow_calls: AtomicU64,
    /// When a slow call was last logged.
    slow_call_logged: Mutex<Option<Instant>>,
}

/// Keeps an account in the list of open connections until this value is dropped.
#[derive(Debug)]
pub(crate) struct Registration {
    pub(crate) account: Arc<Account>,
}

/// The last progress of a client for which the server waits.
struct Progress {
    /// The bytes that the client had sent and received by then.
    transferred_bytes: u64,
    sweeps_since: u32,
}

struct StalledClient {
    /// All memory of the connection, whether it is awaited or not.
    held_bytes: usize,
    account: Arc<Account>,
}

impl Accounts {
    pub(crate) fn new(call_bytes_max: usize, refusals: Arc<Refusals>) -> Arc<Self> {
        Arc::new(Self { budget: Budget::new(call_bytes_max), refusals, ..Self::default() })
    }

    fn next_id(&self) -> u64 {
        self.last_id.fetch_add(1, SeqCst) + 1
    }

    pub(crate) fn register(
        self: &Arc<Self>,
        protocol: &'static str,
        peer: SocketAddr,
        local: SocketAddr,
    ) -> Registration {
        let id = self.next_id();
        let account = Arc::new(Account::new(Arc::clone(self), id, protocol, Some((peer, local))));
        locked(&self.open).insert(id, Arc::clone(&account));
        Registration { account }
    }

    /// An account for memory that belongs to no single connection.
    pub fn unlisted(self: &Arc<Self>) -> Arc<Account> {
        Arc::new(Account::new(Arc::clone(self), self.next_id(), "", None))
    }

    /// The open connections, oldest first.
    pub(crate) fn list(&self) -> Vec<Arc<Account>> {
        locked(&self.open).values().filter(|account| !account.is_closed()).cloned().collect()
    }

    pub(super) fn is_open(&self, id: u64) -> bool {
        locked(&self.open).contains_key(&id)
    }

    pub(crate) fn count(&self) -> u64 {
        locked(&self.open).len() as u64
    }

    pub(crate) fn used_bytes(&self) -> u64 {
        self.budget.used.load(SeqCst) as u64
    }

    pub(crate) fn slow_calls(&self) -> u64 {
        self.slow_calls.load(SeqCst)
    }

    /// Counts a slow call. Returns the new total if the call should be logged.
    pub(super) fn count_slow_call(&self, now: Instant) -> Option<u64> {
        let total = self.slow_calls.fetch_add(1, SeqCst) + 1;
        let mut logged = locked(&self.slow_call_logged);
        if logged.is_some_and(|last| now < last + SLOW_CALL_LOG_INTERVAL) {
            return None;
        }
        *logged = Some(now);
        Some(total)
    }

    /// Disconnects stalled clients whenever calls lack memory. Never returns.
    pub(crate) async fn sweep(self: Arc<Self>) {
        let mut progress = HashMap::new();
        loop {
            tokio::time::sleep(SWEEP_INTERVAL).await;
            let stalled = self.find_stalled(&mut progress);
            let has_lacked_memory = self.budget.was_short.swap(false, SeqCst);
            if has_lacked_memory {
                self.evict(stalled);
            }
        }
    }

    /// Returns the stalled clients. `progress` carries the last progress of each client from one sweep to the
    /// next, by the id of its account. A client without much awaited memory drops out of that map.
    fn find_stalled(&self, progress: &mut HashMap<u64, Progress>) -> Vec<StalledClient> {
        let mut earlier_progress = std::mem::take(progress);
        let mut stalled = Vec::new();
        for (id, account) in &*locked(&self.open) {
            let awaited_bytes = account.awaited_bytes.load(SeqCst);
            // Every connection may hold a little, unless it occupies the overdraft that other calls need.
            let allowance = if self.is_overdrawn_by(account) { 0 } else { ALLOWANCE_BYTES };
            if awaited_bytes <= allowance || account.is_closed() {
                continue;
            }
            let transferred_bytes = account.received_bytes() + account.sent_bytes();
            let required_bytes = PROGRESS_BYTES.min(awaited_bytes / 8) as u64;
            let last_progress = match earlier_progress.remove(id) {
                Some(earlier) if transferred_bytes <= earlier.transferred_bytes + required_bytes => {
                    Progress { sweeps_since: earlier.sweeps_since.saturating_add(1), ..earlier }
                }
                // The client has made progress, or the server has only just begun to wait for it.
                _ => Progress { transferred_bytes, sweeps_since: 0 },
            };
            if last_progress.sweeps_since >= STALLED_SWEEPS_MIN {
                stalled
                    .push(StalledClient { held_bytes: account.held_bytes(), account: Arc::clone(account) });
            }
            progress.insert(*id, last_progress);
        }
        stalled
    }

    /// Disconnects stalled clients. The smallest clients are spared, up to an eighth of the budget in all,
    /// because their memory would help nobody. The client with the overdraft is never spared.
    fn evict(&self, mut stalled: Vec<StalledClient>) {
        stalled.sort_by_key(|client| client.held_bytes);
        let spared_bytes_max = self.budget.bytes_max / 8;
        let mut total_bytes = 0;
        for StalledClient { held_bytes, account } in stalled {
            total_bytes += held_bytes;
            if total_bytes > spared_bytes_max || self.is_overdrawn_by(&account) {
                let why = format!(
                    "it stalls with {held_bytes} bytes of requests or replies, and other calls need the \
                     memory"
                );
                self.refusals.record(Reason::Stalled, account.peer(), &why);
                account.close();
            }
        }
    }

    /// Whether the account has the overdraft.
    fn is_overdrawn_by(&self, account: &Account) -> bool {
        self.budget.overdrawn_by.load(SeqCst) == account.id()
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        locked(&self.account.all.open).remove(&self.account.id());
    }
}

/// Locks a mutex, also after a panic. No change under these locks can panic halfway.
fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
