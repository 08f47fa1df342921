//! Limits what a limited token adds to a bounded store beside its entries: namespaces, and unfinished uploads.
//!
//! Invariant: the server that knows the token decides before it passes the write on, so no replica decides anything.
//! It does not see the running calls of other nodes, which can each take the same room once.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use pentad_keyspace::Consistency;
use pentad_keyspace::files::SIZE_REFUSAL;
use pentad_keyspace::tables::CATALOG;
use pentad_protocol::decode_part;
use pentad_protocol::wire::complete::{Write, operation::Kind, stage::Step};

use super::handle::Guest;
use crate::backend::Read;
use crate::error::{Failure, FailureKind, Result, failure_of};

/// Each of these parts of the bound permits one namespace.
const BYTES_PER_NAMESPACE: u64 = 4 << 10;
/// The quotas of a small store.
const NAMESPACES_MIN: u64 = 1_000;
const UPLOAD_BYTES_MIN: u64 = 16 << 20;

/// The part of a quota that a running call takes, until this is dropped.
pub(super) struct Reservation<'a> {
    total: &'a AtomicU64,
    amount: u64,
    /// The sum of this amount and those of the earlier calls that were still running.
    with_earlier: u64,
}

impl<'a> Reservation<'a> {
    /// Reserve before reading the store, so that a call that ends meanwhile is counted at least once.
    fn new(total: &'a AtomicU64, amount: u64) -> Self {
        Self { total, amount, with_earlier: total.fetch_add(amount, Ordering::AcqRel) + amount }
    }
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        self.total.fetch_sub(self.amount, Ordering::AcqRel);
    }
}

/// Whether a write needs [`Guest::reserve_quota`].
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
        // The backend refuses a step of an upload beside other operations.
        let Some(Kind::Stage(stage)) = write.kinds().next() else {
            return self.reserve_namespaces(namespaces_of(write), Some(limit)).await;
        };
        let bytes = match &stage.step {
            Some(Step::Piece(bytes) | Step::Part(bytes)) if !bytes.is_empty() => bytes,
            _ => return Ok(None),
        };
        let backend = &self.service.backend;
        let reservation = Reservation::new(&self.service.pending_upload_bytes, bytes.len() as u64);
        backend.refresh(limit).await?;
        // A swap uploads the expected value too.
        let quota = bound.saturating_mul(2).max(UPLOAD_BYTES_MIN);
        if backend.upload_bytes().await? + reservation.with_earlier > quota {
            return Err(refusal("unfinished uploads", "Send less, or wait until other uploads have ended"));
        }
        if matches!(stage.step, Some(Step::Part(_))) {
            // A reservation would end long before the commit of the part.
            let part = decode_part(bytes)?;
            if self.count_new_namespaces(&namespaces_of(&part)).await? > 0 {
                return Err(Failure::invalid(
                    "under a size bound, this token cannot create a namespace in so long a write; create it first",
                ));
            }
        }
        Ok(Some(reservation))
    }

    /// Refuses a call that would create more of these namespaces than the quota permits. Keep the result until the
    /// call has ended. `limit` is the time limit, as in a [`Read`].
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
        let existing =
            keyspace.namespaces(Consistency::Eventual).await.map_err(failure_of)?.names.len() as u64;
        let quota = (bound / BYTES_PER_NAMESPACE).max(NAMESPACES_MIN);
        // The first count may have come from a replica that lagged.
        if existing + reservation.with_earlier > quota && self.count_new_namespaces(&names).await? > 0 {
            return Err(refusal("namespaces", "An administrator can create the namespace, or drop others"));
        }
        Ok(Some(reservation))
    }

    /// The size bound, if the quotas apply to this guest.
    fn bound_for_quotas(&self) -> Option<u64> {
        let size = self.service.backend.size()?;
        if self.access.covers_all_keys() { None } else { Some(size.bytes_max) }
    }

    /// Counts only names that a client can choose, so that no tenant locks another one out of its own namespace.
    async fn count_new_namespaces(&self, names: &BTreeSet<&str>) -> Result<u64> {
        if self.access.has_one_namespace()? {
            return Ok(0);
        }
        let keyspace = self.service.backend.current()?.keyspace;
        let mut count = 0;
        for name in names.iter().filter(|name| **name != CATALOG) {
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

fn refusal(what: &str, advice: &str) -> Failure {
    Failure::new(
        FailureKind::DiskFull,
        format!("the store {SIZE_REFUSAL} for {what}; nothing was written. {advice}"),
    )
}
