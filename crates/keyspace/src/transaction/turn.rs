//! How a transaction gets its turn.
//!
//! There are two ways:
//!
//! - An optimistic transaction begins without a turn. After a conflict, `Transaction::again` claims the keys
//!   of the lost attempt, waits for the turn, and begins the next attempt.
//! - An exclusive transaction claims whole namespaces first, and takes its view only when it has the turn. It keeps
//!   this lock while it is active: each call renews its lease, which also reports a lost lock.
//!
//! A lock allows a fence in the commit. The fence replaces the conditions on keys that may expire, so an expiry is
//! no conflict.

use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use pentad_core::draft::Dependency;
use pentad_core::turns::{Claim, Lease, Watchdog};

use super::Transaction;
use crate::error::{Error, ErrorKind, Result};
use crate::keyspace::{At, Keyspace, Turn};
use crate::view::View;

/// An exclusive transaction asks for its lock at most this many times. A cluster refuses locks during an
/// election, and its client pauses between the requests.
const REQUESTS_MAX: u32 = 1_000;
/// An exclusive transaction stops asking for its lock this long after the first refusal.
const REFUSED_TIME_MAX: Duration = Duration::from_secs(10);

/// The turn of one attempt.
#[derive(Debug)]
pub(super) struct GrantedTurn {
    pub(super) turn: Turn,
    /// Whether the turn is a lock, so that its commit may have a fence.
    pub(super) is_lock: bool,
}

/// The lease of an exclusive transaction. The drop ends the lease with the transaction, even if ranges that
/// share the lease live longer.
#[derive(Debug)]
pub(super) struct Holder(Arc<Lease>);

impl Holder {
    pub(super) fn lease(&self) -> &Arc<Lease> {
        &self.0
    }
}

impl Drop for Holder {
    fn drop(&mut self) {
        self.0.end();
    }
}

/// The lock of an exclusive transaction, and a view that was taken under it.
#[derive(Debug)]
pub struct LockedView {
    turn: Turn,
    claim: Claim,
    view: Arc<dyn View>,
}

impl LockedView {
    /// For `pentad-any`: whether the lock still holds. After a long pause, this asks the store.
    #[doc(hidden)]
    pub async fn is_held(&self) -> bool {
        match self.claim.lease() {
            Some(lease) => lease.is_held().await,
            None => true,
        }
    }
}

/// Awaits `work`. An exclusive transaction, which has a `lease`, counts as active meanwhile, unless its future
/// is left without a poll.
pub(super) async fn as_call<T>(lease: Option<&Arc<Lease>>, work: impl Future<Output = T>) -> T {
    let work = pin!(work);
    match lease {
        Some(lease) => lease.run_call(work).await,
        None => work.await,
    }
}

/// The error of a call after an exclusive transaction has lost its lock.
pub(super) fn lock_lost() -> Error {
    let text = "the exclusive transaction has lost its lock, because it was idle for too long, or \
                lost its connection or its leader; nothing was written";
    Error::new(ErrorKind::Conflict, text)
}

impl Transaction {
    /// For `pentad-any`: locks the keys of `keyspace` and of the namespaces `others`, and then begins.
    #[doc(hidden)]
    pub async fn begin_exclusive(keyspace: Arc<dyn Keyspace>, others: &[&str]) -> Result<Self> {
        let locked = Self::lock(&*keyspace, others).await?;
        Ok(Self::under_lock(keyspace, locked))
    }

    /// For `pentad-any`: the part of [`Self::begin_exclusive`] that waits. Its result is far smaller than a
    /// transaction, so it passes through futures cheaply.
    #[doc(hidden)]
    pub async fn lock(keyspace: &dyn Keyspace, others: &[&str]) -> Result<LockedView> {
        let (turn, claim) = acquire_lock(keyspace, others).await?;
        // The transaction counts as active while it waits for the view.
        let _call = claim.lease().map(Lease::begin_call);
        let view = keyspace.view(At::NOW).await?;
        Ok(LockedView { turn, claim, view })
    }

    /// For `pentad-any`: the part of [`Self::begin_exclusive`] that follows [`Self::lock`], and does not
    /// wait.
    #[doc(hidden)]
    #[inline]
    pub fn under_lock(keyspace: Arc<dyn Keyspace>, LockedView { turn, claim, view }: LockedView) -> Self {
        let mut transaction = Self::on_view(keyspace, view);
        transaction.dependency = Dependency::PartRead;
        transaction.holder = claim.lease().cloned().map(Holder);
        transaction.retries.set_claim(claim);
        transaction.turn = Some(GrantedTurn { turn, is_lock: true });
        transaction
    }

    /// For `pentad-any`: the lease of an exclusive transaction.
    #[doc(hidden)]
    #[inline]
    pub fn lease(&self) -> Option<&Arc<Lease>> {
        self.holder.as_ref().map(Holder::lease)
    }

    /// Renews the lock of an exclusive transaction without checking it. Calls that cannot fail use this.
    #[inline]
    pub(super) fn touch(&self) {
        if let Some(lease) = self.lease() {
            lease.touch();
        }
    }

    /// Begins a call that can fail. Fails if the transaction has ended or has lost its lock.
    #[inline]
    pub(super) async fn begin_call(&self) -> Result<()> {
        self.check_running()?;
        if self.has_plain_deletes {
            Box::pin(self.list_deleted_tables()).await?;
        }
        let Some(lease) = self.lease() else { return Ok(()) };
        lease.touch();
        if lease.is_held().await {
            Ok(())
        } else {
            // `checked` records the error, so that the commit fails too.
            self.checked(Err(lock_lost()))
        }
    }

    /// Awaits a read of the view, and records its error for the commit.
    pub(super) async fn read<T>(&self, read: impl Future<Output = Result<T>>) -> Result<T> {
        self.checked(as_call(self.lease(), read).await)
    }

    pub(super) fn exclusive_claim(&self) -> Option<&Claim> {
        self.retries.claim().filter(|claim| claim.is_exclusive())
    }

    /// Begins the next attempt after a conflict. It first waits for [its turn](Keyspace::claim) on the keys
    /// that this attempt has read or written. After the first attempt in a directory, these are only the keys
    /// that it has read. From the third attempt on, an expiry of these keys is no conflict.
    ///
    /// # Errors
    ///
    /// As [`Keyspace::view`]. [`ErrorKind::Conflict`] after a hundred attempts.
    /// [`ErrorKind::Unavailable`] if a server grants no turn within the deadline of its client.
    pub async fn again(self) -> Result<Self> {
        self.again_under(None).await
    }

    /// For `pentad-any`: [`Transaction::again`] with a turn that `watchdog` may end. A watchdog takes the
    /// turn away if the transaction's future is woken but not polled, so that other writers need not wait for
    /// it.
    #[doc(hidden)]
    pub async fn again_under(self, watchdog: Option<&Watchdog>) -> Result<Self> {
        let Self { keyspace, parts, targets, dependency, mut retries, turn, .. } = self;
        drop(turn);
        // Record the conflict. `retries` builds the next claim from the keys of the lost attempt: those of
        // each namespace (`parts`), and further keys of its commit (`targets`). This fails after too many
        // attempts.
        let recorded = retries.lose(|keys, extent| {
            for part in parts {
                part.add_keys(keys, extent);
            }
            keys.extend(targets);
        });
        recorded.map_err(|message| Error::new(ErrorKind::Conflict, message))?;
        let turn = match (retries.claim(), watchdog) {
            (Some(claim), Some(watchdog)) => {
                guarded_turn(Arc::clone(&keyspace), claim.clone(), watchdog).await?
            }
            (Some(claim), None) => turn_for(&*keyspace, claim).await?,
            // A transaction that has outlasted several turns gets no further claim.
            (None, _) => None,
        };
        retries.begin_run();
        Ok(Self { dependency, retries, turn, ..Self::begin(keyspace).await? })
    }

    /// The id of this attempt's turn, for [`holding`](pentad_core::turns::holding).
    pub fn turn_id(&self) -> Option<u64> {
        self.turn.as_ref().map(|granted| granted.turn.id)
    }
}

/// Asks for a lock on `keyspace` and the namespaces `others`, and repeats the request after a refusal.
async fn acquire_lock(keyspace: &dyn Keyspace, others: &[&str]) -> Result<(Turn, Claim)> {
    let mut first_refusal = None;
    for _ in 0..REQUESTS_MAX {
        // Each request needs a new claim, because a refusal ends the lease of its claim.
        let claim = Claim::exclusive(others.iter().copied().chain([keyspace.name()]));
        // The flag says whether the turn is a lock. Any other turn counts as a refusal.
        if let Some((turn, true)) = keyspace.claim(&claim).await.map_err(explain_denial)? {
            return Ok((turn, claim));
        }
        let refused_since = *first_refusal.get_or_insert_with(Instant::now);
        if refused_since.elapsed() > REFUSED_TIME_MAX {
            break;
        }
    }
    // If the store is closed or has no leader, taking a view fails with that more precise error.
    keyspace.view(At::NOW).await?;
    let text = format!("{} grants no exclusive transaction: it is too busy", keyspace.place());
    Err(Error::new(ErrorKind::Unavailable, text))
}

/// Adds to a `PermissionDenied` error which rights a lock needs.
fn explain_denial(error: Error) -> Error {
    if error.kind() != ErrorKind::PermissionDenied {
        return error;
    }
    error.context(
        "`begin_write` locks whole namespaces, and needs the right to write all their \
         keys; `transact` does not",
    )
}

/// Waits for the turn that `claim` asks for. Returns `None` if the keyspace grants no turn.
async fn turn_for(keyspace: &dyn Keyspace, claim: &Claim) -> Result<Option<GrantedTurn>> {
    let granted = keyspace.claim(claim).await?;
    Ok(granted.map(|(turn, is_lock)| GrantedTurn { turn, is_lock }))
}

/// Waits for a turn, and lets `watchdog` drop first the request and later the granted turn.
async fn guarded_turn(
    keyspace: Arc<dyn Keyspace>,
    claim: Claim,
    watchdog: &Watchdog,
) -> Result<Option<GrantedTurn>> {
    let request = async move { turn_for(&*keyspace, &claim).await };
    // If the watchdog drops the request, the attempt runs without a turn.
    let granted = watchdog.wait_for(request).await.unwrap_or(Ok(None))?;
    let Some(GrantedTurn { turn: Turn { id, guard }, is_lock }) = granted else { return Ok(None) };
    let turn = Turn { id, guard: Box::new(watchdog.guard(guard)) };
    Ok(Some(GrantedTurn { turn, is_lock }))
}
