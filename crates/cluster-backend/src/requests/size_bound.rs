//! Keeps a cluster within its size bound. The leader refuses writes or evicts the oldest entries in
//! `SizeAdmission::admit`, before it proposes a write:
//!
//! 1. Some namespaces, such as that of the tokens, are *protected* from eviction. If the store evicts, the
//!    leader first checks that they stay within their share of the bound (`reserve_protected`).
//! 2. It estimates the bytes that the write adds, and takes them from the *budget*: a part of the free space
//!    that the last measurement has found (`reserve`). Most writes end here.
//! 3. If the budget is too small, it measures the store, and evicts until the write fits, or refuses the
//!    write (`measure_and_reserve`).
//!
//! An admitted write is not in the store yet. Its bytes count as *unapplied* until the caller drops the
//! `AdmittedWrite`, so that concurrent writes cannot all use the same free space.
//!
//! A write has two sizes. Its *estimate* (`bytes_of`) adds up its new entries, and needs no read. Its
//! *growth* (`growth_of`) counts each key once, and subtracts the stored entries that the write replaces or
//! deletes. The growth needs a lookup for each key, so the leader computes it only if the estimate does not
//! fit. A *step* is a 64th of the bound, and at most 1 MiB. It is the largest budget, and the margin of an
//! eviction.
//!
//! Invariants:
//! - No replica decides anything: it applies the write, or the ordinary deletes of an eviction.
//! - A write evicts only if it fits beside the protected entries.
//! - An eviction deletes no key that was written again since the leader chose it.
//!   Only an entry that is stored under its hash alone has no such protection.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use pentad_engine::replica::{OldEntry, entry_size, is_exempt_entry, is_protected_namespace};
use pentad_engine::{SizeBound, Store};
use pentad_protocol::wire::{self, command, condition, operation::Kind, reply};
use pentad_server::backend::CALL_MAX;
use tokio::sync::oneshot;

use super::propose::propose;
use crate::env;
use crate::error::{Error, ErrorKind, Result};
use crate::planted::{Bug, planted};
use crate::raft::{Group, staged_write};

/// The length of a key hash.
const HASH_BYTES: usize = 8;
/// A read of the store that takes longer than this may be waiting for a disk that hangs.
const PROBE_DELAY: Duration = Duration::from_millis(500);

/// The leader's account of the space below the bound.
#[derive(Debug, Default)]
pub(crate) struct SizeAdmission {
    budget: Mutex<Budget>,
    /// The bytes of the admitted writes without a result.
    unapplied_bytes: AtomicU64,
    /// The part of `unapplied_bytes` that is in the protected namespaces, if the store evicts.
    unapplied_protected_bytes: AtomicU64,
    /// Held by the write that measures the store or evicts.
    measuring: tokio::sync::Mutex<()>,
}

/// The bytes that writes may add in this term before the next measurement.
#[derive(Debug, Default)]
struct Budget {
    /// The Raft term of the measurement. In any other term the budget is void, because another leader may
    /// have written meanwhile.
    term: u64,
    free_bytes: u64,
}

/// An admitted write. Its bytes count as unapplied until it is dropped.
#[derive(Debug, Default)]
pub(crate) struct AdmittedWrite<'a> {
    _all: Option<Reservation<'a>>,
    _protected: Option<Reservation<'a>>,
}

/// Bytes that are part of a total until they are dropped.
#[derive(Debug)]
struct Reservation<'a> {
    total: &'a AtomicU64,
    bytes: u64,
}

impl<'a> Reservation<'a> {
    fn new(total: &'a AtomicU64, bytes: u64) -> Self {
        total.fetch_add(bytes, Ordering::AcqRel);
        Self { total, bytes }
    }
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Ordering::AcqRel);
    }
}

impl SizeAdmission {
    /// Waits until the write fits. The caller's deadline ends that wait.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::DiskFull`] if it does not fit. The write has not been proposed after any error.
    pub(crate) async fn admit(
        &self,
        group: &Group,
        bound: SizeBound,
        write: &wire::Write,
    ) -> Result<AdmittedWrite<'_>> {
        // A node that does not lead will refuse the write anyway, so it reserves nothing.
        if !group.is_leader() {
            return Ok(AdmittedWrite::default());
        }
        // The operations of a staged write have arrived earlier, in parts, and are read from the store.
        let joined = match write.kinds().next() {
            Some(Kind::StagedWrite(staged)) => {
                let staged = staged.clone();
                read_blocking(group, move |store| staged_write(store, &staged)).await?
            }
            _ => None,
        };
        let write = joined.as_ref().unwrap_or(write);
        let protected =
            if bound.evicts() { self.reserve_protected(group, bound, write).await? } else { None };
        let all = self.reserve(group, bound, write).await?;
        Ok(AdmittedWrite { _all: Some(all), _protected: protected })
    }

    /// Reserves the bytes that `write` adds to the protected namespaces; `None` if it adds none. Fails if
    /// these namespaces would exceed their share of the bound.
    async fn reserve_protected(
        &self,
        group: &Group,
        bound: SizeBound,
        write: &wire::Write,
    ) -> Result<Option<Reservation<'_>>> {
        let protected_changes = || changes(write).filter(Change::is_protected);
        let estimate = bytes_of(protected_changes());
        if estimate == 0 {
            return Ok(None);
        }
        let total = &self.unapplied_protected_bytes;
        let limit = bound.protected_bytes_max();

        // First try the estimate, which ignores the entries that the write replaces. The reservation comes
        // before the check, so that concurrent writes see each other. The check then has no bytes to add.
        if estimate <= limit {
            let reservation = Reservation::new(total, estimate);
            if self.fits_beside_protected(group, 0, limit) {
                return Ok(Some(reservation));
            }
        }

        // The estimate does not fit. Look up the replaced entries, and try again with the exact growth.
        let refusal = || Error::new(ErrorKind::DiskFull, bound.protected_refusal());
        let _measuring = self.measuring.lock().await;
        let reservation = match growth_of(protected_changes(), &group.replica().store())? {
            0 => return Ok(None),
            growth if growth > limit => return Err(refusal()),
            growth => Reservation::new(total, growth),
        };
        if self.fits_beside_protected(group, 0, limit) { Ok(Some(reservation)) } else { Err(refusal()) }
    }

    /// Whether `bytes` and the protected entries, also the unapplied ones, are within `limit`. The limit is
    /// either the protected share, to admit a protected write, or the whole bound, to learn whether a write
    /// would fit after everything else was evicted.
    fn fits_beside_protected(&self, group: &Group, bytes: u64, limit: u64) -> bool {
        let added = bytes.saturating_add(self.unapplied_protected_bytes.load(Ordering::Acquire));
        added.saturating_add(group.replica().store().protected_bytes()) <= limit
    }

    /// Reserves the bytes that `write` adds: from the budget if that is large enough, and otherwise after a
    /// measurement.
    async fn reserve(&self, group: &Group, bound: SizeBound, write: &wire::Write) -> Result<Reservation<'_>> {
        let estimate = bytes_of(changes(write));
        if estimate == 0 {
            return Ok(self.reserve_unapplied(0));
        }
        let term = group.term();
        if let Some(admitted) = self.take_from_budget(term, estimate) {
            return Ok(admitted);
        }
        let _measuring = self.measuring.lock().await;
        // Another write may have measured the store, and set a new budget, while this write waited.
        if let Some(admitted) = self.take_from_budget(term, estimate) {
            return Ok(admitted);
        }
        // No other write may take space from the old budget during the measurement.
        self.budget().free_bytes = 0;
        self.measure_and_reserve(group, bound, write, term, estimate).await
    }

    /// Measures the store, and evicts, until `write` fits or has to be refused. Sets a new budget for `term`
    /// if the write fits into the free space. The caller holds `measuring`.
    ///
    /// `estimate` is the size of the write's new entries.
    async fn measure_and_reserve(
        &self,
        group: &Group,
        bound: SizeBound,
        write: &wire::Write,
        term: u64,
        estimate: u64,
    ) -> Result<Reservation<'_>> {
        loop {
            // Read the unapplied bytes first, so that a write that is applied meanwhile counts at least once.
            let unapplied = self.unapplied_bytes.load(Ordering::Acquire);
            let size = read_blocking(group, Store::size_bytes).await?;
            let free = bound.bytes().saturating_sub(size + unapplied);
            // The estimate ignores the entries that the write replaces. They are looked up only if space is
            // tight.
            let added = if estimate <= free {
                estimate
            } else {
                growth_of(changes(write), &group.replica().store())?
            };
            if added <= free {
                let admitted = self.reserve_unapplied(added);
                *self.budget() = Budget { term, free_bytes: (free - added).min(bound.step_bytes()) };
                return Ok(admitted);
            }

            // The write does not fit. Refuse it, unless an eviction can help.
            let refusal = || Error::new(ErrorKind::DiskFull, bound.refusal(size + unapplied, added));
            if !bound.evicts() {
                group.replica().store().note_size_refusal(added);
                return Err(refusal());
            }
            // The excess leaves out the unapplied writes, because a later eviction can remove their entries.
            let excess = (size + added).saturating_sub(bound.bytes());
            if !self.can_eviction_help(group, bound, write, excess).await? {
                return Err(refusal());
            }

            // Evict one step more than is needed, so that the next writes fit too.
            let bytes_to_evict =
                (size + unapplied + added).saturating_sub(bound.bytes()) + bound.step_bytes();
            let entries = read_blocking(group, move |store| store.oldest_entries(bytes_to_evict)).await?;
            if entries.is_empty() {
                // Nothing can be evicted yet. If only the unapplied writes are in the way, the write is
                // admitted, because a later eviction can remove their entries.
                return if size + added <= bound.bytes() {
                    Ok(self.reserve_unapplied(added))
                } else {
                    Err(refusal())
                };
            }
            evict(group, &entries).await?;
        }
    }

    /// Whether evictions can make space for `write`, which takes the store `excess` bytes beyond its bound.
    /// The protected entries have to stay, and so do the keys with a lease of etcd, which removes its keys
    /// when it expires. `leases_leave` says whether the other keys have at least `excess` bytes.
    async fn can_eviction_help(
        &self,
        group: &Group,
        bound: SizeBound,
        write: &wire::Write,
        excess: u64,
    ) -> Result<bool> {
        // The protected changes of the write are reserved already, so only its other changes are added.
        let unprotected_bytes =
            bytes_of(last_changes(changes(write).filter(|change| !change.is_protected())));
        if !self.fits_beside_protected(group, unprotected_bytes, bound.bytes()) {
            return Ok(false);
        }
        read_blocking(group, move |store| store.leases_leave(excess)).await
    }

    fn budget(&self) -> MutexGuard<'_, Budget> {
        self.budget.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Reserves `bytes` without a measurement; `None` if the budget is too small, or is that of another term.
    fn take_from_budget(&self, term: u64, bytes: u64) -> Option<Reservation<'_>> {
        let mut budget = self.budget();
        if budget.term != term {
            return None;
        }
        budget.free_bytes = budget.free_bytes.checked_sub(bytes)?;
        Some(self.reserve_unapplied(bytes))
    }

    /// Counts `bytes` as admitted and not yet applied, until the result is dropped.
    fn reserve_unapplied(&self, bytes: u64) -> Reservation<'_> {
        Reservation::new(&self.unapplied_bytes, bytes)
    }
}

/// Proposes the deletes of `entries`. Success does not mean that they are gone, so the caller measures again.
async fn evict(group: &Group, entries: &[OldEntry]) -> Result<()> {
    match propose(group, command::Kind::Write(eviction_of(entries)).into()).await {
        // The new error has a known outcome. The eviction may have been applied, but the client's write has
        // not even been proposed.
        Err(error) if error.kind() != ErrorKind::KeyNotFound => {
            return Err(Error::new(error.kind(), format!("cannot evict: {error}")));
        }
        Ok(reply::Kind::Write(result)) => group.replica().store().note_eviction(result.deleted),
        // `KeyNotFound` means that a namespace was dropped meanwhile. The caller chooses other entries, as it
        // does after a failed condition.
        _ => {}
    }
    Ok(())
}

/// Runs a read of the store on a thread that may block, because the read is long or waits for a running
/// commit.
async fn read_blocking<T: Send + 'static, E: Into<Error> + Send + 'static>(
    group: &Group,
    read: impl FnOnce(&Store) -> Result<T, E> + Send + 'static,
) -> Result<T> {
    let store: Arc<Store> = group.replica().store();
    // The end of the read drops `running`, which tells the probe that it is not needed.
    let (running, ended) = oneshot::channel();
    env::spawn(probe_if_slow(group.clone(), ended));
    let reading = env::spawn_blocking(move || {
        let _running = running;
        read(&store)
    });
    reading
        .await
        .map_err(|_| Error::new(ErrorKind::Stopped, "the node is shutting down"))?
        .map_err(Into::into)
}

/// Proposes a clock entry, which only advances the time, if the read has not `ended` within `PROBE_DELAY`.
///
/// A leader notices a hung disk only by entries that wait for it, and the writes that wait for the read have
/// no entries yet. The clock entry gives the leader something to notice, even if the caller of the read has
/// given up.
async fn probe_if_slow(group: Group, ended: oneshot::Receiver<()>) {
    if env::timeout(PROBE_DELAY, ended).await.is_ok() || planted(Bug::MeasurementHidesStall) {
        return;
    }
    let probe = Box::pin(propose(&group, command::Kind::Clock(wire::Nothing {}).into()));
    if let Ok(Err(error)) = env::timeout(CALL_MAX, probe).await {
        tracing::debug!(%error, "cannot probe the disk");
    }
}

/// The effect of one operation on the size of the store.
struct Change<'w> {
    namespace: &'w str,
    /// The key whose entry it replaces or deletes, if that is certain.
    key: Option<&'w [u8]>,
    /// The size of its new entry.
    bytes: u64,
}

impl Change<'_> {
    fn is_protected(&self) -> bool {
        is_protected_namespace(self.namespace)
    }
}

/// The changes of a write, in order. Omits the operations that store no entry and name no key, and the
/// entries that are exempt from the bound, such as tokens.
fn changes(write: &wire::Write) -> impl Iterator<Item = Change<'_>> {
    let staged_length = |staged: &Option<wire::Staged>| staged.as_ref().map_or(0, |staged| staged.length);
    let mut namespace = "";
    write.kinds().filter_map(move |kind| {
        let (key, bytes) = match kind {
            Kind::Within(next) => {
                namespace = &next.name;
                return None;
            }
            Kind::Put(put) => (Some(&put.key), entry_size(put.key.len(), put.value.len() as u64)),
            Kind::PutStaged(put) => (Some(&put.key), entry_size(put.key.len(), staged_length(&put.value))),
            Kind::PutHashed(put) => {
                let length = staged_length(&put.staged).max(put.value.len() as u64);
                (None, entry_size(HASH_BYTES, length))
            }
            // A counter counts as a value of one byte, because a counter that exists hardly grows.
            Kind::Increment(wire::Increment { key, .. })
            | Kind::CheckedIncrement(wire::CheckedIncrement { key, .. }) => (Some(key), entry_size(key.len(), 1)),
            Kind::Rename(rename) => (None, rename.to.len().saturating_sub(rename.from.len()) as u64),
            Kind::Delete(delete) | Kind::DeleteWithHashed(delete) => (Some(&delete.key), 0),
            Kind::DeleteHashed(_)
            | Kind::DeleteRange(_)
            | Kind::SetExpiry(_)
            | Kind::MakeNamespace(_)
            | Kind::DropNamespace(_)
            | Kind::Stage(_)
            // `admit` could not read the parts of this write, usually because an earlier attempt has used
            // them up.
            | Kind::StagedWrite(_)
            | Kind::Tail(_) => return None,
        };
        let key = key.map(|key| &key[..]);
        let is_exempt = is_exempt_entry(namespace, key.unwrap_or_default(), bytes);
        (!is_exempt).then_some(Change { namespace, key, bytes })
    })
}

/// The size of the new entries of `changes`.
fn bytes_of<'w>(changes: impl Iterator<Item = Change<'w>>) -> u64 {
    changes.map(|change| change.bytes).fold(0, u64::saturating_add)
}

/// Keeps only the last change of each key, and all changes without a certain key.
fn last_changes<'w>(changes: impl Iterator<Item = Change<'w>>) -> impl Iterator<Item = Change<'w>> {
    let mut keyless = Vec::new();
    let mut by_key = BTreeMap::new();
    for change in changes {
        match change.key {
            Some(key) => {
                by_key.insert((change.namespace, key), change);
            }
            None => keyless.push(change),
        }
    }
    by_key.into_values().chain(keyless)
}

/// The bytes that changes add, minus the bytes that they replace and delete.
fn growth_of<'w>(changes: impl Iterator<Item = Change<'w>>, store: &Store) -> Result<u64> {
    let mut added: u64 = 0;
    let mut freed = 0;
    for Change { namespace, key, bytes } in last_changes(changes) {
        added = added.saturating_add(bytes);
        let Some(key) = key else { continue };
        let keyspace = if namespace.is_empty() {
            Some(store.own_keyspace())
        } else {
            store.find_namespace(namespace)?
        };
        if let Some(keyspace) = keyspace {
            freed += keyspace.entry_info(key)?.map_or(0, |info| entry_size(key.len(), info.length));
        }
    }
    Ok(added.saturating_sub(freed))
}

/// The write that deletes `entries`. Its conditions fail if one of their keys was written again since the
/// leader chose it. An entry that is stored under its hash alone gets no condition.
fn eviction_of(entries: &[OldEntry]) -> wire::Write {
    let mut write = wire::Write::default();
    let condition = |key, expect| wire::Condition { key, expect: Some(expect) };
    for same_namespace in entries.chunk_by(|one, next| one.namespace == next.namespace) {
        let namespace = wire::Namespace { name: same_namespace[0].namespace.clone() };
        write.conditions.push(condition(Default::default(), condition::Expect::Within(namespace.clone())));
        write.operations.push(Kind::Within(namespace).into());
        for entry in same_namespace {
            let Some(key) = entry.key.clone() else {
                write.operations.push(Kind::DeleteHashed(entry.key_hash).into());
                continue;
            };
            let unmodified = condition::Expect::UnmodifiedSince(entry.sequence.0);
            write.conditions.push(condition(key.clone(), unmodified));
            write.operations.push(Kind::Delete(wire::Delete { key }).into());
        }
    }
    write
}
