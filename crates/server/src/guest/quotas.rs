//! Limits what a limited token adds to a bounded store beside its entries: namespaces, and unfinished
//! uploads.
//!
//! A *limited* token covers only one namespace or one prefix. Both quotas grow with the size bound, and count
//! for the whole store. A write is checked in three steps:
//!
//! 1. Add its amount to a counter of the running calls on this server, as a `Reservation`.
//! 2. Read how much of the quota the store has used.
//! 3. Refuse the write if both together exceed the quota.
//!
//! Invariant: the server that knows the token decides before it passes the write on, so no replica decides
//! anything. That server does not see the running calls of other nodes. So each node may grant the same free
//! part of a quota once.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use pentad_keyspace::Consistency;
use pentad_keyspace::files::SIZE_REFUSAL;
use pentad_keyspace::is_registry;
use pentad_protocol::decode_part;
use pentad_protocol::wire::{Stage, Write, operation::Kind, stage::Step};

use super::handle::Guest;
use crate::backend::Read;
use crate::error::{Failure, FailureKind, Result, failure_of};

/// The quota permits one namespace for each this many bytes of the bound.
const BYTES_PER_NAMESPACE: u64 = 4 << 10;
/// The lowest quotas, which apply to a store with a small bound.
const NAMESPACES_MIN: u64 = 1_000;
const UPLOAD_BYTES_MIN: u64 = 16 << 20;

/// The part of a quota that a running call takes, until this is dropped.
pub(super) struct Reservation<'a> {
    /// The sum of the amounts of all running calls on this server.
    total: &'a AtomicU64,
    amount: u64,
    /// The value of `total` just after this amount was added.
    total_at_start: u64,
}

impl<'a> Reservation<'a> {
    /// Adds `amount` to `total`. Call this before reading the usage of the store. Another call that ends in
    /// between is then counted at least once: in `total`, or in the store.
    fn new(total: &'a AtomicU64, amount: u64) -> Self {
        let earlier = total.fetch_add(amount, Ordering::AcqRel);
        Self { total, amount, total_at_start: earlier + amount }
    }
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        self.total.fetch_sub(self.amount, Ordering::AcqRel);
    }
}

/// Whether a write creates a namespace or is a step of an upload, and so needs [`Guest::reserve_quota`].
pub(super) fn uses_quota(write: &Write) -> bool {
    write.kinds().any(|kind| matches!(kind, Kind::MakeNamespace(_) | Kind::Stage(_)))
}

impl Guest {
    /// Refuses a write beyond a quota. Keep the result until the write has ended.
    pub(super) async fn reserve_quota(
        &self,
        write: &Write,
        limit: Duration,
    ) -> Result<Option<Reservation<'_>>> {
        let Some(bound) = self.bound_for_quotas() else { return Ok(None) };
        // The first operation decides, because the backend refuses a step of an upload beside other
        // operations.
        let Some(Kind::Stage(stage)) = write.kinds().next() else {
            return self.reserve_namespaces(namespaces_of(write), Some(limit)).await;
        };
        self.reserve_upload(stage, bound, limit).await
    }

    /// Refuses a step of an upload if the unfinished uploads would exceed their quota. `bound` is the size
    /// bound.
    async fn reserve_upload(
        &self,
        stage: &Stage,
        bound: u64,
        limit: Duration,
    ) -> Result<Option<Reservation<'_>>> {
        let bytes = match &stage.step {
            Some(Step::Piece(bytes) | Step::Part(bytes) | Step::Pack(bytes)) if !bytes.is_empty() => bytes,
            _ => return Ok(None),
        };
        let backend = &self.service.backend;
        let reservation = Reservation::new(&self.service.pending_upload_bytes, bytes.len() as u64);
        backend.refresh(limit).await?;
        // The quota is twice the bound, because a compare-and-swap uploads both the expected and the new
        // value.
        let quota = bound.saturating_mul(2).max(UPLOAD_BYTES_MIN);
        if backend.upload_bytes().await? + reservation.total_at_start > quota {
            return Err(refusal("unfinished uploads", "Send less, or wait until other uploads have ended"));
        }
        if matches!(stage.step, Some(Step::Part(_))) {
            // A part must not create a namespace. It is committed only with the whole write, long after a
            // reservation for that namespace would have ended.
            let part = decode_part(bytes)?;
            if self.count_new_namespaces(&namespaces_of(&part)).await? > 0 {
                return Err(Failure::invalid(
                    "under a size bound, this token cannot create a namespace in so long a write; create it first",
                ));
            }
        }
        Ok(Some(reservation))
    }

    /// Refuses a call that would create more of these namespaces than the quota permits. Keep the result
    /// until the call has ended. `limit` is the time limit, as in a [`Read`].
    pub(super) async fn reserve_namespaces(
        &self,
        names: BTreeSet<&str>,
        limit: Option<Duration>,
    ) -> Result<Option<Reservation<'_>>> {
        let Some(bound) = self.bound_for_quotas() else { return Ok(None) };
        let count = self.count_new_namespaces(&names).await?;
        if count == 0 {
            return Ok(None);
        }
        let reservation = Reservation::new(&self.service.pending_namespaces, count);
        let keyspace = self.service.backend.source(Read { limit, ..Read::default() }).await?.keyspace;
        let namespaces = keyspace.namespaces(Consistency::Eventual).await.map_err(failure_of)?;
        let existing = namespaces.names.len() as u64;
        let quota = (bound / BYTES_PER_NAMESPACE).max(NAMESPACES_MIN);
        let exceeds_quota = existing + reservation.total_at_start > quota;
        // Count again before a refusal. The replica may have lagged at the first count, and has caught up
        // since.
        if exceeds_quota && self.count_new_namespaces(&names).await? > 0 {
            return Err(refusal("namespaces", "An administrator can create the namespace, or drop others"));
        }
        Ok(Some(reservation))
    }

    /// The size bound, if the quotas apply to this guest.
    fn bound_for_quotas(&self) -> Option<u64> {
        let size = self.service.backend.size()?;
        if self.access.covers_all_keys() { None } else { Some(size.bytes_max) }
    }

    /// The number of `names` that this server's copy of the store does not have yet.
    ///
    /// Only names that a client can choose count. The catalog of tables does not, and neither does the
    /// namespace of a token for one namespace. So no tenant can use up the quota and lock another tenant out
    /// of its own namespace.
    async fn count_new_namespaces(&self, names: &BTreeSet<&str>) -> Result<u64> {
        if self.access.has_one_namespace()? {
            return Ok(0);
        }
        let keyspace = self.service.backend.current()?.keyspace;
        let mut count = 0;
        for name in names.iter().filter(|name| !is_registry(name)) {
            let found = keyspace.find_namespace(name, Consistency::Eventual).await.map_err(failure_of)?;
            count += u64::from(found.is_none());
        }
        Ok(count)
    }
}

/// The namespaces that a write creates unless they exist.
fn namespaces_of(write: &Write) -> BTreeSet<&str> {
    let names = write.kinds().filter_map(|kind| match kind {
        Kind::MakeNamespace(namespace) => Some(namespace.name.as_str()),
        _ => None,
    });
    names.collect()
}

/// The failure of a write that exceeds the quota for `what`.
fn refusal(what: &str, advice: &str) -> Failure {
    Failure::new(
        FailureKind::DiskFull,
        format!("the store {SIZE_REFUSAL} for {what}; nothing was written. {advice}"),
    )
}
