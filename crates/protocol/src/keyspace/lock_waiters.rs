//! `LockWaiters`: paces the retries of writes that an exclusive transaction has turned away.
//!
//! If an exclusive transaction lasts long, other writes to its namespaces are *turned away*:
//! they fail at once, and wait in the client or in the server's waiting room. Nothing announces the end of
//! the lock, so one write tries on behalf of the others:
//!
//! 1. Each write calls [`LockWaiters::join`]. The writes to the same namespaces form a group.
//! 2. The write calls [`LockWaiter::wait`] before each retry. One write of the group is the *probe*: its
//!    waits are short, so it is sent again and again. The other writes keep waiting.
//! 3. The probe gets its result, and drops its waiter. That wakes the whole group.
//!
//! Invariant: no write depends on the future of another write, which may be dropped or never polled again. So
//! the waiting writes look at the probe every second, and one of them takes over if the probe is late.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use futures_util::future::{Either, select};
use pentad_keyspace::effects::{Effects, Target};
use pentad_keyspace::turns::TURNED_AWAY;
use tokio::sync::Notify;
use tokio::time::Instant;

/// The pause between two attempts of a probe. After a long lock, the next exclusive transaction waits 200 ms,
/// so a probe with this pause gets through between the two.
const PROBE_PAUSE: Duration = Duration::from_millis(50);
/// A large probe is sent less often: its pause grows by `PROBE_PAUSE` for each this many bytes of values.
const BYTES_PER_PAUSE: usize = 1 << 20;
/// If a probe is this late, another write takes over.
const TAKEOVER_TIME: Duration = Duration::from_secs(1);

/// Whether an error with this message says that an exclusive transaction has turned the write away.
pub fn is_turned_away(message: &str) -> bool {
    message.contains(TURNED_AWAY)
}

/// The groups of waiting writes, by the namespaces that they write. A group ends with its last waiter.
#[derive(Debug, Default)]
pub struct LockWaiters(Mutex<BTreeMap<BTreeSet<String>, Weak<Group>>>);

#[derive(Debug, Default)]
struct Group {
    /// When the probe will be sent next; `None` if the group has no probe. The time also identifies the
    /// probe, which has the same time in `LockWaiter::own_probe`.
    next_probe: Mutex<Option<Instant>>,
    /// Wakes waiting writes, which are then sent again.
    retry: Notify,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl LockWaiters {
    /// Adds a write that was turned away to the group of its namespaces.
    pub fn join(&self, write: &dyn Effects) -> LockWaiter {
        let mut namespaces = BTreeSet::new();
        let mut value_bytes = 0;
        write.visit(&mut |effect| {
            value_bytes += effect.value.len();
            let changes_keys = effect.is_write() && !matches!(effect.target, Target::Store);
            if changes_keys && !namespaces.contains(effect.namespace) {
                namespaces.insert(effect.namespace.to_owned());
            }
        });
        let group = self.group_of(namespaces);
        let pause_factor = u32::try_from(1 + value_bytes / BYTES_PER_PAUSE).unwrap_or(u32::MAX);
        let pause = TAKEOVER_TIME.min(PROBE_PAUSE * pause_factor);
        LockWaiter { group, pause, own_probe: None, is_sent: false }
    }

    /// Finds or creates the group of the writes to `namespaces`.
    fn group_of(&self, namespaces: BTreeSet<String>) -> Arc<Group> {
        let mut groups = lock(&self.0);
        if let Some(group) = groups.get(&namespaces).and_then(Weak::upgrade) {
            return group;
        }
        let group = Arc::new(Group::default());
        // Forget the groups that have ended.
        groups.retain(|_, group| group.strong_count() > 0);
        groups.insert(namespaces, Arc::downgrade(&group));
        group
    }
}

/// One write of a group. Drop it when the write has its result.
#[derive(Debug)]
pub struct LockWaiter {
    group: Arc<Group>,
    /// The pause between the attempts of this write while it is the probe.
    pause: Duration,
    /// The time that this write has last stored in `Group::next_probe`. The write is the probe as long as the
    /// two times are equal.
    own_probe: Option<Instant>,
    /// Whether the last wait has ended with a new attempt.
    is_sent: bool,
}

impl LockWaiter {
    /// Waits until the write should be sent again, and returns `true`. Returns `false` if the time
    /// `last_start` has come first. `now` and `sleep` are the caller's clock.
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
            let is_probe = self.try_become_probe(now());
            let pause = if is_probe { self.pause } else { TAKEOVER_TIME };
            let timer = pin!(sleep(pause.min(last_start - now())));
            let is_woken = matches!(select(retry, timer).await, Either::Left(_));
            // A write that is not the probe and was not woken only looks again whether it has to take over.
            self.is_sent = is_probe || is_woken;
        }
        self.is_sent
    }

    /// Makes this write the probe and schedules its next attempt, unless another write probes on time.
    /// Returns whether this write is the probe.
    fn try_become_probe(&mut self, now: Instant) -> bool {
        let mut next_probe = lock(&self.group.next_probe);
        let is_probe = match *next_probe {
            None => true,
            Some(due) if self.own_probe == Some(due) => true,
            // Another write is the probe. This write takes over only if that probe is late.
            Some(due) => now >= due + TAKEOVER_TIME,
        };
        if is_probe {
            self.own_probe = Some(now + self.pause);
            *next_probe = self.own_probe;
        }
        is_probe
    }
}

impl Drop for LockWaiter {
    fn drop(&mut self) {
        let mut next_probe = lock(&self.group.next_probe);
        let has_other_probe = next_probe.is_some() && *next_probe != self.own_probe;
        if has_other_probe {
            return;
        }
        *next_probe = None;
        drop(next_probe);
        if self.is_sent {
            // The last attempt was not followed by another wait, so the lock has probably ended.
            self.group.retry.notify_waiters();
        } else {
            // This write has given up while it waited. One other write tries, and takes over as the probe.
            self.group.retry.notify_one();
        }
    }
}
