//! `Deadlines`: the deadlines of all leases, in the memory of the lessor.
//!
//! The store has an entry for each lease with its time to live, and one entry that names the lessor. It has
//! no deadlines, so a renewal writes nothing. The version of an entry is the sequence of the commit that
//! wrote it.
//!
//! A node calls `take_over` to become the lessor. Its loop in `lessor.rs` then repeats these calls:
//!
//! 1. `finish_expiries` collects the results of earlier expiries.
//! 2. `follow` learns which leases clients have granted or revoked.
//! 3. `remaining` or `renew` answers a query.
//! 4. `expire` starts a task for each lease that is due. The task deletes the lease and its keys.
//!
//! A lease in `leases` is either *waiting*, and then in `by_deadline`, or *expiring*, and then in `expiring`.
//! A *leftover* is a lease whose entry is gone while keys may still be attached to it. For example, version
//! 0.1.0 of Pentad gives each entry a deadline in the store, so the entry can expire before its keys. The
//! lessor expires a leftover to delete those keys, but tells clients that the lease does not exist.
//!
//! Invariant: no lease expires before its time to live has passed since its last acknowledged renewal.
//! - A node becomes the lessor by a commit, and then gives every lease its whole time to live.
//! - It acknowledges a renewal only after a linearizable read has shown that it is still the lessor.
//! - It expires a lease only on the condition that it is still the lessor.
//! - It renews no lease whose expiry has begun. Each expiry is a task of its own, and delays no other lease.
//! - If the outcome of an expiry is unknown, the node stops being the lessor, and must take over again.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures_util::StreamExt as _;
use pentad_keyspace::{
    At, Batch, Error, ErrorKind, Event, Expect, Expiry, Keyspace, Lookup, Result, View, Watch, WatchFilter,
    WatchRequest,
};
use tokio::task::{JoinError, JoinSet};
use tokio::time::Instant;

use super::layout::{Grant, LEASES, LESSOR, LISTINGS, id, lease_ids, lease_key, version_of};
use super::removal::revoke;

/// The time that clients get to reconnect after an election or an outage, beyond the time to live. A failed
/// expiry is also tried again after this time.
const GRACE: Duration = Duration::from_secs(2);
/// The most leases that expire at the same time.
const EXPIRIES_MAX: usize = 256;

#[derive(Clone, Copy)]
struct Lease {
    time_to_live: Duration,
    deadline: Instant,
    /// The version of the lease's entry; `None` for a leftover.
    sequence: Option<u64>,
}

/// The result of the task of one expiry.
struct FinishedExpiry {
    id: i64,
    /// The lease as it was when the expiry began.
    lease: Lease,
    outcome: Result<()>,
}

pub(super) struct Deadlines {
    /// The namespace with the entries.
    namespace: Arc<dyn Keyspace>,
    /// The version of the entry that names this node as the lessor. Any other version means that another
    /// takeover has happened.
    epoch: Option<u64>,
    /// A watch of the entries of the leases.
    watch: Box<dyn Watch>,
    /// The ids that the watch has reported, each with the commit of its last change. An id stays here until
    /// `follow` has read its entry from a view that includes that commit.
    changed: HashMap<i64, u64>,
    leases: HashMap<i64, Lease>,
    /// The deadline and the id of each lease whose expiry has not begun, earliest first.
    by_deadline: BTreeSet<(Instant, i64)>,
    /// The id and the entry's version of each lease whose expiry has begun. The version tells such a lease
    /// from a later grant of the same id.
    expiring: HashSet<(i64, Option<u64>)>,
    expiries: JoinSet<FinishedExpiry>,
}

fn no_longer_lessor() -> Error {
    Error::new(ErrorKind::Conflict, "this node is no longer the lessor")
}

/// The id in the key of a lease's entry, which is one letter followed by the id.
fn id_in_key(key: &[u8]) -> Option<i64> {
    id(&key[1..])
}

impl Deadlines {
    /// Makes `node` the lessor, and loads all leases. `seen_version` is the version of the lessor's entry
    /// that the caller has read. If the entry has changed since, another node was faster, and this fails.
    pub(super) async fn take_over(
        namespace: Arc<dyn Keyspace>,
        node: u32,
        seen_version: Option<u64>,
    ) -> Result<Self> {
        // The watch opens before the view is taken, so that no grant falls between the two.
        let watch = namespace
            .watch(WatchRequest { filter: WatchFilter::prefix(LEASES), ..WatchRequest::default() })
            .await?;
        let mut batch = Batch::new();
        batch
            .ensure(LESSOR, seen_version.map_or(Expect::Absent, Expect::Unmodified))
            .put(LESSOR, i64::from(node).to_be_bytes());
        let epoch = namespace.commit(batch).await?.sequence;
        let view = namespace.view(At::NOW).await?;
        let mut deadlines = Self {
            namespace,
            epoch,
            watch,
            changed: HashMap::new(),
            leases: HashMap::new(),
            by_deadline: BTreeSet::new(),
            expiring: HashSet::new(),
            expiries: JoinSet::new(),
        };
        deadlines.load(&*view, lease_ids(&*view, LEASES).await?).await?;
        // Version 0.1.0 lets the entry of a lease expire before its keys. The listings, which name the keys
        // of each lease, show such leftovers.
        for id in lease_ids(&*view, LISTINGS).await? {
            deadlines.expire_if_unknown(id);
        }
        deadlines.extend_all();
        Ok(deadlines)
    }

    /// Learns the grants and revocations up to a view. Fails if this node is no longer the lessor.
    pub(super) async fn follow(&mut self, view: &dyn View) -> Result<()> {
        if version_of(view, LESSOR).await? != self.epoch {
            return Err(no_longer_lessor());
        }
        while let Some(event) = self.next_change(view.sequence()).await? {
            match event {
                Event::Commit(commit) => {
                    for change in &commit.changes {
                        if let Some(id) = id_in_key(&change.key) {
                            self.changed.insert(id, commit.sequence);
                        }
                    }
                }
                // Only an entry of version 0.1.0 has a deadline in the store. The keys of its lease remain,
                // so the lease becomes due at once.
                Event::Expired { key, .. } => {
                    if let Some(id) = id_in_key(&key) {
                        self.set(id, None);
                        self.expire_if_unknown(id);
                    }
                }
                Event::Progress(_) | Event::Lost(_) => {}
            }
        }
        let ids = self.changed.keys().copied().collect();
        // The watch may be ahead of the view. The next call reads the entries of those changes again.
        self.changed.retain(|_, sequence| *sequence > view.sequence());
        self.load(view, ids).await
    }

    /// The next event of the watch. Waits while the watch has not reported all commits up to the sequence
    /// `last`. After that, returns `None` if no event is ready.
    async fn next_change(&mut self, last: u64) -> Result<Option<Event>> {
        poll_fn(|context| match self.watch.poll_next_unpin(context) {
            Poll::Pending if self.watch.resume_at() > last => Poll::Ready(Ok(None)),
            Poll::Pending => Poll::Pending,
            Poll::Ready(None) => Poll::Ready(Err(no_longer_lessor())),
            Poll::Ready(Some(event)) => Poll::Ready(event.map(Some)),
        })
        .await
    }

    /// Reads the entries of these leases. Each lease that has an entry gets its whole time to live. Any other
    /// lease is forgotten, unless it is a leftover. This commits if an entry has a deadline to clear.
    async fn load(&mut self, view: &dyn View, ids: Vec<i64>) -> Result<()> {
        let mut clear_deadlines = Batch::new();
        for id in ids {
            let Some((value, info)) = view.entry(Lookup::Key(&lease_key(id))).await? else {
                // A known lease without an entry was revoked. A leftover has no entry either, but must stay,
                // because its keys still await their deletion.
                if self.leases.get(&id).is_some_and(|lease| lease.sequence.is_some()) {
                    self.set(id, None);
                }
                continue;
            };
            // Version 0.1.0 grants and renews a lease by a time to live on its entry. The store must not
            // expire that entry, because renewals here do not write it.
            if info.deadline.is_some() {
                clear_deadlines.set_expiry(lease_key(id), Expiry::Never);
            }
            let time_to_live = Duration::from_secs(Grant::decode(&value).seconds);
            let deadline = Instant::now() + time_to_live;
            self.set(id, Some(Lease { time_to_live, deadline, sequence: Some(info.sequence) }));
        }
        if !clear_deadlines.is_empty() {
            self.namespace.commit(clear_deadlines).await?;
        }
        Ok(())
    }

    /// Adds the lease `id` as a leftover that is due at once. A lease that is in `leases` stays as it is.
    fn expire_if_unknown(&mut self, id: i64) {
        if !self.leases.contains_key(&id) {
            let due_now = Lease { time_to_live: Duration::ZERO, deadline: Instant::now(), sequence: None };
            self.set(id, Some(due_now));
        }
    }

    /// Replaces a lease, or forgets it with `None`, and keeps `by_deadline` in step.
    fn set(&mut self, id: i64, lease: Option<Lease>) {
        if let Some(old) = self.leases.remove(&id) {
            self.by_deadline.remove(&(old.deadline, id));
        }
        let Some(lease) = lease else { return };
        if !self.expiring.contains(&(id, lease.sequence)) {
            self.by_deadline.insert((lease.deadline, id));
        }
        self.leases.insert(id, lease);
    }

    /// Gives every lease its whole time to live and the grace period, after a takeover or an outage.
    pub(super) fn extend_all(&mut self) {
        self.extend(|lease| lease.time_to_live);
    }

    /// Extends every lease after the lessor has paused, normally as after an outage.
    ///
    /// If an expiry is running, its large commit may have caused the pause. The clients have kept their
    /// connections then, and only their waiting renewals need time. So the leases get only the grace period.
    pub(super) fn extend_after_stall(&mut self) {
        if self.expiring.is_empty() { self.extend_all() } else { self.extend(|_| Duration::ZERO) }
    }

    /// Moves each deadline to at least `GRACE` plus `extra_time` from now.
    fn extend(&mut self, extra_time: fn(&Lease) -> Duration) {
        let grace_end = Instant::now() + GRACE;
        for (id, lease) in self.leases.clone() {
            let deadline = lease.deadline.max(grace_end + extra_time(&lease));
            self.set(id, Some(Lease { deadline, ..lease }));
        }
    }

    /// The remaining seconds of a lease, rounded down; 0 if its expiry has begun. Returns `None` for a
    /// leftover, and if there is no such lease.
    pub(super) fn remaining(&self, id: i64) -> Option<u64> {
        self.remaining_at(id, Instant::now())
    }

    /// Renews a lease, and returns its `remaining` seconds. A passed deadline does not prevent a renewal.
    /// Only the beginning of the expiry does.
    pub(super) fn renew(&mut self, id: i64) -> Option<u64> {
        let lease = self.existing(id)?;
        let now = Instant::now();
        if !self.expiring.contains(&(id, lease.sequence)) {
            self.set(id, Some(Lease { deadline: now + lease.time_to_live, ..lease }));
        }
        self.remaining_at(id, now)
    }

    fn remaining_at(&self, id: i64, now: Instant) -> Option<u64> {
        let lease = self.existing(id)?;
        let is_expiring = self.expiring.contains(&(id, lease.sequence));
        Some(if is_expiring { 0 } else { (lease.deadline - now).as_secs() })
    }

    /// The lease `id`, unless it is a leftover.
    fn existing(&self, id: i64) -> Option<Lease> {
        self.leases.get(&id).copied().filter(|lease| lease.sequence.is_some())
    }

    /// Whether a deadline has passed at `now`, and there is room for another expiry.
    pub(super) fn is_any_due(&self, now: Instant) -> bool {
        self.expiring.len() < EXPIRIES_MAX
            && self.by_deadline.first().is_some_and(|(deadline, _)| *deadline <= now)
    }

    /// Begins to revoke the leases that were due at `now`.
    pub(super) fn expire(&mut self, now: Instant) {
        while self.is_any_due(now)
            && let Some((_, id)) = self.by_deadline.pop_first()
        {
            let lease = self.leases[&id];
            let namespace = Arc::clone(&self.namespace);
            // The task deletes nothing if the lessor or the entry of the lease has changed.
            let expected = [(LESSOR.into(), self.epoch), (lease_key(id), lease.sequence)];
            self.expiring.insert((id, lease.sequence));
            self.expiries.spawn(async move {
                let outcome = revoke(&namespace, id, &expected).await;
                FinishedExpiry { id, lease, outcome }
            });
        }
    }

    /// Waits until at least one expiry has finished, and applies the results of all finished expiries. Waits
    /// for ever if none is running. Dropping the future loses no result.
    pub(super) async fn finish_expiries(&mut self) -> Result<()> {
        let Some(first) = self.expiries.join_next().await else { return std::future::pending().await };
        self.finish_expiry(first)?;
        while let Some(joined) = self.expiries.try_join_next() {
            self.finish_expiry(joined)?;
        }
        Ok(())
    }

    /// Forgets the lease of a finished expiry, or schedules another attempt. An error means that this node
    /// must stop being the lessor.
    fn finish_expiry(&mut self, joined: Result<FinishedExpiry, JoinError>) -> Result<()> {
        let FinishedExpiry { id, lease, outcome } =
            joined.map_err(|error| Error::new(ErrorKind::Closed, error.to_string()))?;
        self.expiring.remove(&(id, lease.sequence));
        let lease_to_retry = match outcome {
            // The task also succeeds if it gave up because the entry had changed. `follow` then loads the
            // lease again.
            Ok(()) => None,
            Err(error) if error.is_outcome_unknown() || error.kind() == ErrorKind::Unavailable => {
                return Err(error);
            }
            Err(error) => {
                tracing::warn!(id, %error, "cannot delete the keys of an expired lease; retrying");
                Some(Lease { deadline: Instant::now() + GRACE, ..lease })
            }
        };
        // A client may have granted the same id again. That new lease must stay as it is.
        let is_same_lease = self.leases.get(&id).is_some_and(|current| current.sequence == lease.sequence);
        if is_same_lease {
            self.set(id, lease_to_retry);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::layout::NAMESPACE;
    use super::*;

    /// While expiries are unfinished, the lessor still renews and expires other leases. The runtime of this
    /// test has one thread, so the task of an expiry advances only at an `await`.
    #[tokio::test]
    async fn f33_an_unfinished_expiry_delays_no_other_lease() {
        let node = pentad_testkit_nodes::Member::start(&|builder| builder).await;
        let namespace = node.keyspace().open_namespace(NAMESPACE).await.unwrap();
        // Three leases, of 1,000, 3,000 and 9,000 seconds.
        let mut batch = Batch::new();
        batch.put(lease_key(1), "1000").put(lease_key(2), "3000").put(lease_key(3), "9000");
        namespace.commit(batch).await.unwrap();
        let mut deadlines = Deadlines::take_over(Arc::clone(&namespace), 1, None).await.unwrap();

        // Lease 1 is due after 2,000 seconds, and lease 2 after 4,000. Once the expiry of a lease has begun,
        // neither an extension nor a renewal gives it time again.
        for (later, expected) in [(2_000, [0, 3_000, 9_000]), (4_000, [0, 0, 9_000])] {
            deadlines.expire(Instant::now() + Duration::from_secs(later));
            deadlines.extend_all();
            assert_eq!([1, 2, 3].map(|id| deadlines.renew(id).unwrap()), expected);
        }
        assert_eq!(deadlines.expiries.len(), 2);

        // Both expiries finish, and only lease 3 is left.
        while !deadlines.expiring.is_empty() {
            deadlines.finish_expiries().await.unwrap();
        }
        assert_eq!(lease_ids(&*namespace.view(At::NOW).await.unwrap(), LEASES).await.unwrap(), [3]);
        assert_eq!(deadlines.renew(1), None);
        node.shutdown().await;
    }
}
