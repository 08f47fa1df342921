//! `LockWaiters`: paces the writes that an exclusive transaction has turned away.
//!
//! The writes to the same namespaces form a group. One of them *probes*: it is sent again and again. The others follow
//! when it has passed.
//!
//! Invariant: no write depends on the future of another one, which may be dropped or never polled again.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use futures_util::future::{Either, select};
use pentad_keyspace::effects::{Effects, Target};
use pentad_keyspace::turns::TURNED_AWAY;
use tokio::sync::Notify;
use tokio::time::Instant;

/// Well below the gap that the queue leaves after such a transaction.
const PROBE_PAUSE: Duration = Duration::from_millis(50);
/// A probe pauses once more for each this many bytes.
const BYTES_PER_PAUSE: usize = 1 << 20;
/// If a probe is this late, another write takes over.
const TAKEOVER_TIME: Duration = Duration::from_secs(1);

/// Whether an error with this message says that an exclusive transaction has turned the write away.
pub fn is_turned_away(message: &str) -> bool {
    message.contains(TURNED_AWAY)
}

#[derive(Debug, Default)]
pub struct LockWaiters(Mutex<BTreeMap<BTreeSet<String>, Weak<Group>>>);

#[derive(Debug, Default)]
struct Group {
    /// When the probing write will be sent again. The time also identifies that write; see `LockWaiter::own_probe`.
    next_probe: Mutex<Option<Instant>>,
    retry: Notify,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl LockWaiters {
    pub fn join(&self, write: &dyn Effects) -> LockWaiter {
        let mut namespaces = BTreeSet::new();
        let mut bytes = 0;
        write.visit(&mut |effect| {
            bytes += effect.value.len();
            let changes_keys = effect.is_write() && !matches!(effect.target, Target::Store);
            if changes_keys && !namespaces.contains(effect.namespace) {
                namespaces.insert(effect.namespace.to_owned());
            }
        });
        let mut groups = lock(&self.0);
        let group = match groups.get(&namespaces).and_then(Weak::upgrade) {
            Some(group) => group,
            None => {
                let group = Arc::default();
                groups.retain(|_, group| group.strong_count() > 0);
                groups.insert(namespaces, Arc::downgrade(&group));
                group
            }
        };
        let pauses = u32::try_from(1 + bytes / BYTES_PER_PAUSE).unwrap_or(u32::MAX);
        LockWaiter { group, pause: TAKEOVER_TIME.min(PROBE_PAUSE * pauses), own_probe: None, is_sent: false }
    }
}

/// One write of a group. Drop it when the write has its result.
#[derive(Debug)]
pub struct LockWaiter {
    group: Arc<Group>,
    pause: Duration,
    /// The time that this write has last stored in `Group::next_probe`. It probes as long as the two are equal.
    own_probe: Option<Instant>,
    /// Whether the last wait has ended with a new attempt.
    is_sent: bool,
}

impl LockWaiter {
    /// Returns `true` when the write should be sent again, and `false` after `last_start`.
    pub async fn wait<S: Future<Output = ()>>(
        &mut self,
        last_start: Instant,
        now: impl Fn() -> Instant,
        sleep: impl Fn(Duration) -> S,
    ) -> bool {
        self.is_sent = false;
        let group = Arc::clone(&self.group);
        while !self.is_sent && now() < last_start {
            let retry = pin!(group.retry.notified());
            let probes = self.takes_next_probe(now());
            let pause = if probes { self.pause } else { TAKEOVER_TIME };
            let timer = pin!(sleep(pause.min(last_start - now())));
            let is_woken = matches!(select(retry, timer).await, Either::Left(_));
            self.is_sent = probes || is_woken;
        }
        self.is_sent
    }

    /// Makes this write the next probe if it was the last one, if the group has none, or if the probe is overdue.
    fn takes_next_probe(&mut self, now: Instant) -> bool {
        let mut next = lock(&self.group.next_probe);
        let probes = *next == self.own_probe || next.is_none_or(|due| now >= due + TAKEOVER_TIME);
        if probes {
            self.own_probe = Some(now + self.pause);
            *next = self.own_probe;
        }
        probes
    }
}

impl Drop for LockWaiter {
    fn drop(&mut self) {
        let mut next = lock(&self.group.next_probe);
        if next.is_some() && *next != self.own_probe {
            return;
        }
        *next = None;
        drop(next);
        // After an attempt with a result, all others follow. Otherwise one of them takes over as the probe.
        if self.is_sent { self.group.retry.notify_waiters() } else { self.group.retry.notify_one() }
    }
}
