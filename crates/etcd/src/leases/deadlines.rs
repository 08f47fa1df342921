//! The deadlines of all leases, in the memory of the lessor.
//!
//! Invariant: no lease expires before its time to live has passed since its last acknowledged renewal.
//! - A node becomes the lessor by a commit, and then gives every lease its whole time to live.
//! - It acknowledges a renewal only after a linearizable read has shown that it is still the lessor.
//! - It expires a lease only on the condition that it is still the lessor.
//! - It renews no lease whose expiry has begun. Each expiry is a task of its own, and delays no other lease.
//! - After an unknown outcome, the node becomes the lessor anew.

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
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::records::{Granted, LEASES, LESSOR, LISTINGS, id, ids, record, written};
use super::removal::revoke;

/// The time that clients get to reconnect after an election or an outage, beyond the time to live.
const GRACE: Duration = Duration::from_secs(2);
/// The most leases that expire at the same time.
const EXPIRIES_MAX: usize = 256;

#[derive(Clone, Copy)]
struct Lease {
    time_to_live: Duration,
    deadline: Instant,
    /// The version of its record; `None` if only its keys are left.
    sequence: Option<u64>,
}

pub(super) struct Deadlines {
    records: Arc<dyn Keyspace>,
    /// The commit that made this node the lessor.
    epoch: Option<u64>,
    changes: Box<dyn Watch>,
    /// The leases that have changed, each with the commit that a view must include to show the change.
    changed: HashMap<i64, u64>,
    leases: HashMap<i64, Lease>,
    by_deadline: BTreeSet<(Instant, i64)>,
    /// The leases whose expiry has begun, with the versions of their records. They are not in `by_deadline`.
    ending: HashSet<(i64, Option<u64>)>,
    expiries: JoinSet<(i64, Lease, Result<()>)>,
}

fn no_longer_lessor() -> Error {
    Error::new(ErrorKind::Conflict, "this node is no longer the lessor")
}

impl Deadlines {
    /// Makes this node the lessor, unless another node has replaced the record with the version `seen`.
    pub(super) async fn take_over(records: Arc<dyn Keyspace>, node: u32, seen: Option<u64>) -> Result<Self> {
        let changes = records
            .watch(WatchRequest { filter: WatchFilter::prefix(LEASES), ..WatchRequest::default() })
            .await?;
        let mut batch = Batch::new();
        batch
            .ensure(LESSOR, seen.map_or(Expect::Absent, Expect::Unmodified))
            .put(LESSOR, i64::from(node).to_be_bytes());
        let epoch = records.commit(batch).await?.sequence;
        let view = records.view(At::NOW).await?;
        let mut deadlines = Self {
            records,
            epoch,
            changes,
            changed: HashMap::new(),
            leases: HashMap::new(),
            by_deadline: BTreeSet::new(),
            ending: HashSet::new(),
            expiries: JoinSet::new(),
        };
        deadlines.load(&*view, ids(&*view, LEASES).await?).await?;
        // Version 0.1.0 lets the record of a lease expire before its keys.
        for id in ids(&*view, LISTINGS).await? {
            deadlines.expire_if_unknown(id);
        }
        deadlines.extend_all();
        Ok(deadlines)
    }

    /// Learns the grants and revocations up to a view. Fails if this node is no longer the lessor.
    pub(super) async fn follow(&mut self, view: &dyn View) -> Result<()> {
        if written(view, LESSOR).await? != self.epoch {
            return Err(no_longer_lessor());
        }
        while let Some(event) = self.next_change(view.sequence()).await? {
            match event {
                Event::Commit(commit) => {
                    let ids = commit.changes.iter().filter_map(|change| id(&change.key[1..]));
                    self.changed.extend(ids.map(|id| (id, commit.sequence)));
                }
                Event::Expired { key, .. } => {
                    if let Some(id) = id(&key[1..]) {
                        self.set(id, None);
                        self.expire_if_unknown(id);
                    }
                }
                Event::Progress(_) | Event::Lost(_) => {}
            }
        }
        let ids = self.changed.keys().copied().collect();
        self.changed.retain(|_, sequence| *sequence > view.sequence());
        self.load(view, ids).await
    }

    /// The next event of the watch. `None` if the watch has passed the commit `last`, and has no event at hand.
    async fn next_change(&mut self, last: u64) -> Result<Option<Event>> {
        poll_fn(|context| match self.changes.poll_next_unpin(context) {
            Poll::Pending if self.changes.resume_at() > last => Poll::Ready(Ok(None)),
            Poll::Pending => Poll::Pending,
            Poll::Ready(None) => Poll::Ready(Err(no_longer_lessor())),
            Poll::Ready(Some(event)) => Poll::Ready(event.map(Some)),
        })
        .await
    }

    /// Reads the records of these leases. Each lease that exists gets its whole time to live.
    async fn load(&mut self, view: &dyn View, ids: Vec<i64>) -> Result<()> {
        let mut persist = Batch::new();
        for id in ids {
            let Some((value, info)) = view.entry(Lookup::Key(&record(id))).await? else {
                if self.leases.get(&id).is_some_and(|lease| lease.sequence.is_some()) {
                    self.set(id, None);
                }
                continue;
            };
            // Version 0.1.0 grants and renews a lease by a time to live on its record.
            if info.deadline.is_some() {
                persist.set_expiry(record(id), Expiry::Never);
            }
            let time_to_live = Duration::from_secs(Granted::decode(&value).seconds);
            let deadline = Instant::now() + time_to_live;
            self.set(id, Some(Lease { time_to_live, deadline, sequence: Some(info.sequence) }));
        }
        if !persist.is_empty() {
            self.records.commit(persist).await?;
        }
        Ok(())
    }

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
        if !self.ending.contains(&(id, lease.sequence)) {
            self.by_deadline.insert((lease.deadline, id));
        }
        self.leases.insert(id, lease);
    }

    /// Gives every lease its whole time to live after an outage.
    pub(super) fn extend_all(&mut self) {
        self.extend(|lease| lease.time_to_live);
    }

    /// Extends every lease after a pause of the lessor, normally by its whole time to live.
    ///
    /// If the commit of a large expiry may have caused the pause, the clients have
    /// kept their connections, and only their waiting renewals need time.
    pub(super) fn extend_after_stall(&mut self) {
        if self.ending.is_empty() { self.extend_all() } else { self.extend(|_| Duration::ZERO) }
    }

    fn extend(&mut self, time: fn(&Lease) -> Duration) {
        let start = Instant::now() + GRACE;
        for (id, lease) in self.leases.clone() {
            self.set(id, Some(Lease { deadline: lease.deadline.max(start + time(&lease)), ..lease }));
        }
    }

    /// The remaining seconds of a lease, after a renewal if `renews`; `None` if there is no such lease.
    pub(super) fn remaining(&mut self, id: i64, renews: bool) -> Option<u64> {
        let mut lease = *self.leases.get(&id).filter(|lease| lease.sequence.is_some())?;
        let now = Instant::now();
        if self.ending.contains(&(id, lease.sequence)) {
            return Some(0);
        }
        if renews {
            lease.deadline = now + lease.time_to_live;
            self.set(id, Some(lease));
        }
        Some((lease.deadline - now).as_secs())
    }

    pub(super) fn is_any_due(&self, now: Instant) -> bool {
        self.ending.len() < EXPIRIES_MAX
            && self.by_deadline.first().is_some_and(|(deadline, _)| *deadline <= now)
    }

    /// Begins to revoke the leases that were due at `now`.
    pub(super) fn expire(&mut self, now: Instant) {
        while self.is_any_due(now)
            && let Some((_, id)) = self.by_deadline.pop_first()
        {
            let lease = self.leases[&id];
            let records = Arc::clone(&self.records);
            let expected = [(LESSOR.into(), self.epoch), (record(id), lease.sequence)];
            self.ending.insert((id, lease.sequence));
            self.expiries.spawn(async move { (id, lease, revoke(&records, id, &expected).await) });
        }
    }

    /// Waits until at least one expiry has finished. Dropping the future loses none.
    pub(super) async fn finish_expiries(&mut self) -> Result<()> {
        let Some(first) = self.expiries.join_next().await else { return std::future::pending().await };
        let mut first = Some(first);
        while let Some(joined) = first.take().or_else(|| self.expiries.try_join_next()) {
            let (id, lease, outcome) =
                joined.map_err(|error| Error::new(ErrorKind::Closed, error.to_string()))?;
            self.ending.remove(&(id, lease.sequence));
            let left = match outcome {
                // If its record has changed instead, the next view brings the lease back.
                Ok(()) => None,
                Err(error) if error.is_outcome_unknown() || error.kind() == ErrorKind::Unavailable => {
                    return Err(error);
                }
                Err(error) => {
                    tracing::warn!(id, %error, "cannot delete the keys of an expired lease; retrying");
                    Some(Lease { deadline: Instant::now() + GRACE, ..lease })
                }
            };
            // A client may have granted the same id again.
            if self.leases.get(&id).is_some_and(|known| known.sequence == lease.sequence) {
                self.set(id, left);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::records::NAMESPACE;
    use super::*;

    /// The lessor used to wait for each expiry, and neither renewed nor expired another lease meanwhile. The runtime
    /// of this test has one thread, so no expiry advances between two `await`s.
    #[tokio::test]
    async fn f33_an_unfinished_expiry_delays_no_other_lease() {
        let node = pentad_testkit_nodes::Member::start(&|builder| builder).await;
        let records = node.keyspace().namespace(NAMESPACE, true).await.unwrap().unwrap();
        let mut batch = Batch::new();
        batch.put(record(1), "1000").put(record(2), "3000").put(record(3), "9000");
        records.commit(batch).await.unwrap();
        let mut deadlines = Deadlines::take_over(Arc::clone(&records), 1, None).await.unwrap();
        for (later, expected) in [(2_000, [0, 3_000, 9_000]), (4_000, [0, 0, 9_000])] {
            deadlines.expire(Instant::now() + Duration::from_secs(later));
            deadlines.extend_all();
            assert_eq!([1, 2, 3].map(|id| deadlines.remaining(id, true).unwrap()), expected);
        }
        assert_eq!(deadlines.expiries.len(), 2);
        while !deadlines.ending.is_empty() {
            deadlines.finish_expiries().await.unwrap();
        }
        assert_eq!(ids(&*records.view(At::NOW).await.unwrap(), LEASES).await.unwrap(), [3]);
        assert_eq!(deadlines.remaining(1, true), None);
        node.shutdown().await;
    }
}
