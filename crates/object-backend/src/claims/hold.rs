//! `Hold`: the claim of a writer, from its open to its close.
//!
//! A task checks the claims, answers questions, and adds the vacancy at the end. Reads only look at the [`Standing`]
//! that the task publishes.
//!
//! Invariant: a hold that has ended never begins again.

use std::sync::Arc;
use std::time::Duration;

use pentad_keyspace::ServerLease;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::list::{Claim, Claims};
use super::{CHECK_INTERVAL, LEASE, Moment, SERVER_LEASE, SILENCE};
use crate::error::{self, Error, Result};
use crate::warning::warning;

/// How long a close waits for its vacancy.
const RELEASE_MAX: Duration = Duration::from_secs(10);

/// The claim of this program. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct Hold {
    store_name: Arc<str>,
    standing: watch::Sender<Standing>,
}

/// The knowledge of a writer about its claim.
#[derive(Debug)]
struct Standing {
    phase: Phase,
    /// The start of the last check that has found no successor.
    checked: Moment,
    /// The error of the last check.
    failure: Option<Error>,
    /// Whether the task has ended, with or without a vacancy.
    is_released: bool,
}

/// A hold only moves on to later phases.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    Held,
    /// The writer takes no more writes, so it leaves the store to the first program that asks.
    Yielding,
    Closed,
    /// Another writer has the store, or gets it next.
    Lost,
}

impl Standing {
    fn has_ended(&self) -> bool {
        self.phase >= Phase::Closed
    }
}

impl Hold {
    /// Starts the task on the current runtime. The newest of `claims` names the holder of `mine`.
    pub(super) fn start(claims: Claims, mine: Claim) -> Self {
        let checked = claims.checked.expect("the claim was read or written");
        let standing = Standing { phase: Phase::Held, checked, failure: None, is_released: false };
        let hold = Self { store_name: claims.store_name().into(), standing: watch::Sender::new(standing) };
        tokio::spawn(Keeper { hold: hold.clone(), claims, mine }.run());
        hold
    }

    /// Fails if another writer is known to have the store.
    pub(crate) fn check(&self) -> Result<()> {
        if self.standing.borrow().phase == Phase::Lost { Err(self.lost_error()) } else { Ok(()) }
    }

    /// Fails if another writer may have the store. Waits for the next check only if the lease has ended, for example
    /// after a suspension.
    pub(crate) async fn confirm(&self) -> Result<()> {
        let is_leased = |now: &Standing| !now.has_ended() && now.checked.age() < LEASE;
        if is_leased(&self.standing.borrow()) {
            return Ok(());
        }
        // On a very slow link no check ends within its lease, but one that begins after this call is enough.
        let begun = Instant::now();
        let is_confirmed = |now: &Standing| is_leased(now) || now.checked.monotonic > begun;
        self.until(|now| is_confirmed(now) || now.has_ended() || now.failure.is_some()).await;
        self.check()?;
        let now = self.standing.borrow();
        match &now.failure {
            Some(error) if !is_confirmed(&now) => {
                Err(error::reworded(error, format!("another writer may have taken over: {error}")))
            }
            _ => Ok(()),
        }
    }

    /// Returns when another writer has the store.
    pub(crate) async fn lost(&self) -> Error {
        self.until(|now| now.phase == Phase::Lost).await;
        self.lost_error()
    }

    /// Notes that another writer has the store. One of a version before 0.2.0 adds no claim, so only SlateDB notices it.
    pub(crate) fn lose(&self) {
        self.enter(Phase::Lost);
    }

    /// Notes the `error` after which the writer takes no more writes. A new open then succeeds without a close.
    pub(crate) fn note_fatal(&self, error: &Error) {
        self.enter(if error::is_fenced(error) { Phase::Lost } else { Phase::Yielding });
    }

    /// Adds a vacancy, unless another writer has a claim. A failure loses no data, so it is only a warning.
    pub(crate) async fn release(&self) {
        self.enter(Phase::Closed);
        if timeout(RELEASE_MAX, self.until(|now| now.is_released)).await.is_err() {
            self.warn_of_kept_claim("the object store is too slow");
        }
    }

    fn enter(&self, phase: Phase) {
        self.standing.send_modify(|now| now.phase = now.phase.max(phase));
    }

    async fn until(&self, condition: impl FnMut(&Standing) -> bool) {
        // `self` is a sender, so the channel cannot close.
        _ = self.standing.subscribe().wait_for(condition).await;
    }

    fn lost_error(&self) -> Error {
        error::fenced(format_args!("cannot use {}", self.store_name))
    }

    fn warn_of_kept_claim(&self, cause: impl std::fmt::Display) {
        warning!("the next writer of {} may have to wait {SILENCE:?}: {cause}", self.store_name);
    }
}

impl ServerLease for Hold {
    fn is_valid(&self) -> bool {
        let now = self.standing.borrow();
        !now.has_ended() && now.checked.age() < SERVER_LEASE
    }
}

/// The task of a hold.
struct Keeper {
    hold: Hold,
    claims: Claims,
    mine: Claim,
}

impl Keeper {
    async fn run(mut self) {
        let hold = self.hold.clone();
        tokio::select! {
            biased;
            () = hold.until(Standing::has_ended) => {}
            () = self.keep() => hold.lose(),
        }
        if let Err(error) = self.vacate().await {
            hold.warn_of_kept_claim(error);
        }
        hold.standing.send_modify(|now| now.is_released = true);
    }

    /// Checks the claims until the store goes to another writer.
    async fn keep(&mut self) {
        loop {
            sleep(CHECK_INTERVAL).await;
            let result = self.check().await;
            if !self.is_mine() || (self.claims.newest.is_question && self.is_yielding()) {
                return;
            }
            // A pending question starts no lease, because the asker is counting already.
            let is_unchallenged = result.is_ok() && !self.claims.newest.is_question;
            let checked = self.claims.checked.filter(|_| is_unchallenged);
            self.hold.standing.send_modify(|now| {
                now.checked = checked.unwrap_or(now.checked);
                now.failure = result.err();
            });
        }
    }

    /// Reads the newest claim, and answers it if it is a question.
    async fn check(&mut self) -> Result<()> {
        self.claims.refresh().await?;
        if self.is_mine() && self.claims.newest.is_question && !self.is_yielding() {
            self.claims.add(self.mine.clone()).await?;
        }
        Ok(())
    }

    async fn vacate(&mut self) -> Result<()> {
        // A question can take the next number first.
        while self.is_mine() {
            self.claims.add(Claim::default()).await?;
        }
        Ok(())
    }

    fn is_mine(&self) -> bool {
        self.claims.newest.holder == self.mine.holder
    }

    fn is_yielding(&self) -> bool {
        self.hold.standing.borrow().phase == Phase::Yielding
    }
}
