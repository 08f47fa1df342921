//! The deadlines of all leases, in the memory of the lessor.
//!
//! Invariant: no lease expires before its time to live has passed since its last acknowledged renewal.
//! - A node becomes the lessor by a commit, and then gives every lease its whole time to live.
//! - It acknowledges a renewal only after a linearizable read has shown that it is still the lessor.
//! - It expires a lease only on the condition that it is still the lessor.
//! - Renewals and expiries take turns in one task. After an unknown outcome, the node becomes the lessor anew.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{FutureExt as _, StreamExt as _};
use pentad_keyspace::{
    At, Batch, Error, ErrorKind, Event, Expect, Expiry, Keyspace, Lookup, Result, View, Watch, WatchFilter,
    WatchRequest,
};
use tokio::time::Instant;

use super::records::{Granted, LEASES, LESSOR, id, ids, record, revoke, written};

/// The time that clients get to reconnect after an election or an outage, beyond the time to live.
const GRACE: Duration = Duration::from_secs(2);
/// The most leases that expire between two batches of renewals.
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
        let (changed, leases, by_deadline) = Default::default();
        let mut deadlines = Self { records, epoch, changes, changed, leases, by_deadline };
        deadlines.load(&*view, ids(&*view, LEASES).await?).await?;
        // Version 0.1.0 lets the record of a lease expire before its keys.
        for id in ids(&*view, "a").await? {
            deadlines.expire_if_unknown(id);
        }
        deadlines.extend_all();
        Ok(deadlines)
    }

    /// Learns the grants and revocations up to a view. Fails if this node is no longer the lessor.
    pub(super) async fn follow(&mut self, view: &dyn View) -> Result<()> {
        let replaced = || Error::new(ErrorKind::Conflict, "this node is no longer the lessor");
        if written(view, LESSOR).await? != self.epoch {
            return Err(replaced());
        }
        while let Some(event) = self.changes.next().now_or_never() {
            match event.ok_or_else(replaced)?? {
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
            self.set(
                id,
                Some(Lease {
                    time_to_live,
                    deadline: Instant::now() + time_to_live,
                    sequence: Some(info.sequence),
                }),
            );
        }
        if !persist.is_empty() {
            self.records.commit(persist).await?;
        }
        Ok(())
    }

    fn expire_if_unknown(&mut self, id: i64) {
        if !self.leases.contains_key(&id) {
            self.set(
                id,
                Some(Lease { time_to_live: Duration::ZERO, deadline: Instant::now(), sequence: None }),
            );
        }
    }

    fn set(&mut self, id: i64, lease: Option<Lease>) {
        if let Some(old) = self.leases.remove(&id) {
            self.by_deadline.remove(&(old.deadline, id));
        }
        self.by_deadline.extend(lease.map(|lease| (lease.deadline, id)));
        self.leases.extend(lease.map(|lease| (id, lease)));
    }

    pub(super) fn extend_all(&mut self) {
        let start = Instant::now() + GRACE;
        self.leases.values_mut().for_each(|lease| lease.deadline = start + lease.time_to_live);
        self.by_deadline = self.leases.iter().map(|(id, lease)| (lease.deadline, *id)).collect();
    }

    /// The remaining seconds of a lease, after a renewal if `renews`; `None` if there is no such lease.
    pub(super) fn remaining(&mut self, id: i64, renews: bool) -> Option<u64> {
        let (mut lease, now) =
            (*self.leases.get(&id).filter(|lease| lease.sequence.is_some())?, Instant::now());
        if renews {
            lease.deadline = now + lease.time_to_live;
            self.set(id, Some(lease));
        }
        Some((lease.deadline - now).as_secs())
    }

    pub(super) fn is_any_due(&self, now: Instant) -> bool {
        self.by_deadline.first().is_some_and(|(deadline, _)| *deadline <= now)
    }

    /// Revokes some of the leases that were due at `now`.
    pub(super) async fn expire(&mut self, now: Instant) -> Result<()> {
        let due = self.by_deadline.range(..=(now, i64::MAX)).take(EXPIRIES_MAX);
        let (due, records, epoch) =
            (Vec::from_iter(due.map(|(_, id)| (*id, self.leases[id]))), &self.records, self.epoch);
        let revocations = due.into_iter().map(|(id, lease)| async move {
            (id, lease, revoke(records, id, &[(LESSOR.into(), epoch), (record(id), lease.sequence)]).await)
        });
        for (id, lease, outcome) in join_all(revocations).await {
            match outcome {
                // If its record has changed instead, the next view brings the lease back.
                Ok(()) => self.set(id, None),
                Err(error) if error.is_outcome_unknown() || error.kind() == ErrorKind::Unavailable => {
                    return Err(error);
                }
                Err(error) => {
                    tracing::warn!(id, %error, "cannot delete the keys of an expired lease; retrying");
                    self.set(id, Some(Lease { deadline: Instant::now() + GRACE, ..lease }));
                }
            }
        }
        Ok(())
    }
}
