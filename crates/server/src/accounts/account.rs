//! `Account`: the figures of one connection, and the switch that closes it.
//!
//! The server makes an account for each connection on any port, and one of its own for the callers in its
//! process. An account serves four purposes:
//!
//! - It counts the connection's memory and traffic, from which the server finds clients that stall.
//! - Its `Activity` describes the connection for operators, as in `CLIENT LIST`.
//! - It logs slow calls, and the locks of exclusive transactions that the client holds for long.
//! - Any task can end the connection with `Account::close`.
//!
//! The module `budget` adds the methods for *reservations*: the parts of the server's memory that a
//! connection holds. The locks in an account are only notes for operators. The queue of turns decides who has
//! a lock.
//!
//! Invariant: a closed account stays closed, and every read and write of its connection fails.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Context;
use std::time::{Duration, Instant};

use futures_util::task::AtomicWaker;
use pentad_keyspace::turns::Claim;
use tokio::sync::{Notify, Semaphore};

use super::Accounts;
use super::requests::WAITING_BYTES_MAX;
use super::running::Counted;
use crate::telemetry::Reason;

/// How long a connection may stay open without a valid token or certificate.
const AUTHENTICATION_MAX: Duration = Duration::from_secs(10);
/// A call that takes this long is slow.
const SLOW_CALL_MIN: Duration = Duration::from_secs(1);
/// The log names the holder of a lock at this age, and each time the age has doubled.
const LONG_LOCK_MIN: Duration = Duration::from_secs(5);
/// A longer name of a call is cut, because a client of gRPC can choose any name.
const CALL_NAME_BYTES_MAX: usize = 64;

pub struct Account {
    /// The accounts of the whole server, with their shared memory budget.
    pub(super) all: Arc<Accounts>,
    id: u64,
    /// The address of the client, and the address of the port; `None` for the server's own account.
    addresses: Option<(SocketAddr, SocketAddr)>,
    activity: Mutex<Activity>,
    /// The sum of the connection's reservations of memory.
    pub(super) held_bytes: AtomicUsize,
    /// The part of `held_bytes` that only the client can free, by sending the rest of a request or reading a
    /// reply.
    pub(super) awaited_bytes: AtomicUsize,
    /// One permit for each byte of the connection's HTTP/2 window that requests may still fill while they
    /// wait for memory.
    pub(super) window: Semaphore,
    pub(crate) received_bytes: AtomicU64,
    pub(crate) sent_bytes: AtomicU64,
    is_closed: AtomicBool,
    /// Wakes the tasks that wait in `closed`.
    closing: Notify,
    /// Wakes the task that reads and writes the socket when the account is closed.
    transport: AtomicWaker,
}

/// The description of a connection for operators.
#[derive(Clone, Debug)]
pub struct Activity {
    pub protocol: &'static str,
    /// The id of the last valid token or certificate: empty for full access, and `None` until the client has
    /// authenticated.
    pub user: Option<String>,
    pub opened: Instant,
    /// The name of the last call that has ended.
    pub last_call: String,
    pub last_call_ended: Instant,
    pub calls: u64,
    pub slow_calls: u64,
    /// The name, the database and the subscriptions of a Redis client.
    pub name: String,
    pub database: String,
    pub subscriptions: usize,
    /// The locks of the client's exclusive transactions, by their ids.
    locks: BTreeMap<u64, HeldLock>,
}

#[derive(Clone, Debug)]
struct HeldLock {
    namespaces: Vec<String>,
    since: Instant,
    /// The next warning in the log is due when the lock has this age.
    warning_age: Duration,
    /// When the client last renewed the lock, which it does twice per second.
    confirmed: Instant,
}

impl HeldLock {
    /// Whether the lock may still be held. The client may release it on another connection, which this
    /// account does not see. So a lock counts as ended once the client has stopped renewing it.
    fn is_current(&self) -> bool {
        self.confirmed.elapsed() < Claim::SERVED_LENGTH_MAX
    }
}

impl Activity {
    /// The age of each lock that the client holds.
    pub fn lock_ages(&self) -> impl Iterator<Item = Duration> {
        self.locks.values().filter(|lock| lock.is_current()).map(|lock| lock.since.elapsed())
    }
}

impl Account {
    /// The protocol of a connection that another node has opened.
    pub const PEER: &str = "peer";

    pub(super) fn new(
        all: Arc<Accounts>,
        id: u64,
        protocol: &'static str,
        addresses: Option<(SocketAddr, SocketAddr)>,
    ) -> Self {
        let opened = Instant::now();
        let activity = Activity {
            protocol,
            user: None,
            opened,
            last_call: String::new(),
            last_call_ended: opened,
            calls: 0,
            slow_calls: 0,
            name: String::new(),
            database: "0".to_owned(),
            subscriptions: 0,
            locks: BTreeMap::new(),
        };
        Self {
            all,
            id,
            addresses,
            activity: Mutex::new(activity),
            held_bytes: AtomicUsize::new(0),
            awaited_bytes: AtomicUsize::new(0),
            window: Semaphore::new(WAITING_BYTES_MAX as usize),
            received_bytes: AtomicU64::new(0),
            sent_bytes: AtomicU64::new(0),
            is_closed: AtomicBool::new(false),
            closing: Notify::new(),
            transport: AtomicWaker::new(),
        }
    }

    /// A number from 1 on, unique over all ports.
    pub fn id(&self) -> u64 {
        self.id
    }

    /// The address of the client.
    pub fn peer(&self) -> Option<SocketAddr> {
        self.addresses.map(|(peer, _)| peer)
    }

    /// The address of the port.
    pub fn local(&self) -> Option<SocketAddr> {
        self.addresses.map(|(_, local)| local)
    }

    /// The sum of the connection's reservations.
    pub fn held_bytes(&self) -> usize {
        self.held_bytes.load(Relaxed)
    }

    pub fn received_bytes(&self) -> u64 {
        self.received_bytes.load(Relaxed)
    }

    pub fn sent_bytes(&self) -> u64 {
        self.sent_bytes.load(Relaxed)
    }

    pub fn activity(&self) -> MutexGuard<'_, Activity> {
        self.activity.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Measures `count` calls that run together under `name`, until the returned guard is dropped. So a call
    /// is recorded even if its client gives up. If the calls take long, they count as one slow call. A
    /// shutdown waits for the guard.
    pub fn begin_call<'a>(&'a self, name: &'a str, count: u64) -> impl Sized + 'a {
        RunningCall { account: self, name, count, begun: Instant::now(), _counted: self.all.running.begin() }
    }

    /// Records calls that have just ended, and logs them if they were slow.
    fn record_calls(&self, call_name: &str, count: u64, begun: Instant) {
        let now = Instant::now();
        let mut activity = self.activity();
        activity.calls += count;
        activity.last_call_ended = now;
        let call = &call_name[..call_name.floor_char_boundary(CALL_NAME_BYTES_MAX)];
        call.clone_into(&mut activity.last_call);
        if now - begun < SLOW_CALL_MIN {
            return;
        }
        activity.slow_calls += 1;
        // The whole server logs at most one slow call per second. `None` means that this call is not logged.
        let Some(total) = self.all.count_slow_call(now) else { return };
        let Activity { protocol, user, name, .. } = activity.clone();
        drop(activity);
        tracing::warn!(
            call,
            duration_ms = u64::try_from((now - begun).as_millis()).unwrap_or(u64::MAX),
            client = self.id,
            from = self.peer().map(tracing::field::display),
            protocol,
            token = user.filter(|user| !user.is_empty()),
            name = (!name.is_empty()).then_some(name),
            total,
            "a call was slow"
        );
    }

    /// Records that the client has got the lock `id` on `namespaces`, and forgets the locks that have ended.
    pub(crate) fn add_lock(&self, id: u64, namespaces: Vec<String>) {
        let since = Instant::now();
        let locks = &mut self.activity().locks;
        locks.retain(|_, lock| lock.is_current());
        locks.insert(id, HeldLock { namespaces, since, warning_age: LONG_LOCK_MIN, confirmed: since });
    }

    pub(crate) fn remove_lock(&self, id: u64) {
        self.activity().locks.remove(&id);
    }

    /// Records that the client has renewed the lock `id`. Logs a warning if the lock has reached its
    /// `warning_age`.
    pub(crate) fn confirm_lock(&self, id: u64) {
        let mut activity = self.activity();
        let Some(lock) = activity.locks.get_mut(&id) else { return };
        lock.confirmed = Instant::now();
        let age = lock.since.elapsed();
        if age < lock.warning_age {
            return;
        }
        lock.warning_age = 2 * age;
        let namespaces = lock.namespaces.clone();
        let token = activity.user.clone().filter(|user| !user.is_empty());
        drop(activity);
        tracing::warn!(
            ?namespaces,
            age_s = age.as_secs(),
            client = self.id,
            from = self.peer().map(tracing::field::display),
            token,
            "a client holds a lock"
        );
    }

    /// Records that the client was admitted with the token or certificate `user`, which is empty for full
    /// access.
    pub(crate) fn authenticate(&self, user: &str) {
        user.clone_into(self.activity().user.get_or_insert_default());
    }

    pub(crate) fn is_authenticated(&self) -> bool {
        self.activity().user.is_some()
    }

    /// Closes the connection unless its client authenticates in time.
    pub(crate) fn require_authentication(self: &Arc<Self>) {
        let account = Arc::downgrade(self);
        tokio::spawn(async move {
            tokio::time::sleep(AUTHENTICATION_MAX).await;
            let Some(account) = account.upgrade() else { return };
            if account.all.is_open(account.id) && !account.is_authenticated() {
                let why = format!("it showed no valid token within {AUTHENTICATION_MAX:?}");
                account.all.refusals.record(Reason::Unauthenticated, account.peer(), &why);
                account.close();
            }
        });
    }

    /// Ends the connection. Its running writes may still take effect.
    pub fn close(&self) {
        self.is_closed.store(true, SeqCst);
        self.closing.notify_waiters();
        self.transport.wake();
    }

    pub fn is_closed(&self) -> bool {
        self.is_closed.load(SeqCst)
    }

    /// Waits until the account is closed.
    pub(crate) async fn closed(&self) {
        // The future is made before the check, so that it notices a `close` in between.
        let closing = self.closing.notified();
        if !self.is_closed() {
            closing.await;
        }
    }

    /// Fails if the account is closed. It also registers the calling task, so that a later `close` wakes it.
    pub(crate) fn check_open(&self, context: &Context<'_>) -> io::Result<()> {
        self.transport.register(context.waker());
        if self.is_closed() { Err(io::ErrorKind::ConnectionAborted.into()) } else { Ok(()) }
    }
}

impl std::fmt::Debug for Account {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Account").field("id", &self.id).finish_non_exhaustive()
    }
}

/// The guard that `Account::begin_call` returns.
struct RunningCall<'a> {
    account: &'a Account,
    name: &'a str,
    count: u64,
    begun: Instant,
    /// Makes a shutdown wait for the call; `None` if the shutdown began first.
    _counted: Option<Counted<'a>>,
}

impl Drop for RunningCall<'_> {
    fn drop(&mut self) {
        self.account.record_calls(self.name, self.count, self.begun);
    }
}
