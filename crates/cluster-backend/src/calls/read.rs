//! Executes reads on the local replica, in the task of the caller if the read need not wait.
//!
//! Invariant: a linearizable read or a lease read starts only after the replica has applied the read index. The
//! leader of a cluster of one needs no read index.

use std::sync::Arc;

use pentad_client::Failure;
use pentad_client::wire::complete::{call, reply};
use pentad_client::wire::{Consistency, complete as wire};
use pentad_engine::Store;
use tokio::time::Instant;

use super::dispatch::{AGAIN, CALL_MAX, out_of_time, reply_to};
use crate::error::{Error, ErrorKind, Result};
use crate::planted::{Bug, planted};
use crate::raft::{Certainty, Group};
use crate::reads::NewestFirst;
use crate::state::Shared;
use crate::telemetry::Timer;
use crate::{env, reads};

impl Shared {
    /// Waits until this node knows every acknowledged commit, tokens included.
    pub(crate) async fn refresh(&self, deadline: Instant) -> Result<()> {
        let Some(server) = self.bucket() else {
            return self.store_for(Consistency::Linearizable, deadline).await.map(drop);
        };
        let reloaded =
            Box::pin(env::timeout_at(deadline, server.reload(pentad_keyspace::Consistency::Linearizable)))
                .await;
        reloaded.map_err(|_| out_of_time(false))?.map_err(|error| crate::error::failure_in(&error).into())
    }

    /// The deadline of a read that begins now.
    pub(crate) fn read_deadline() -> Instant {
        env::now() + CALL_MAX
    }

    /// The store, if it satisfies `consistency` as soon as the leader has named the read index.
    pub(crate) async fn store_at_once(&self, consistency: Consistency) -> Option<Arc<Store>> {
        if self.is_closing() {
            return None;
        }
        self.check_not_removed().ok()?;
        let group = self.group().ok()?;
        if let Some(certainty) = certainty_of(consistency) {
            group.note_read();
            if group.is_current_alone() {
                return Some(group.view().store());
            }
            let index = self.read_indexes.get()?.ask(certainty).await.ok()?;
            if !group.view().progress().has(index) {
                return None;
            }
        }
        Some(group.view().store())
    }

    /// Executes a read in the caller's task, if the read does not have to wait; otherwise returns the call
    /// with its remaining time. Uses no runtime, because the caller may have another one, or none.
    pub(crate) async fn answer_here(&self, mut call: wire::Call) -> Result<wire::Reply, wire::Call> {
        let begun = env::now();
        let (timer, answer) = match &call.kind {
            Some(kind) if is_read(kind) && call.timeout_ms == 0 && !self.is_closing() => {
                (Timer::start(kind), self.read_here(kind).await)
            }
            _ => return Err(call),
        };
        if let Some(answer) = answer {
            self.telemetry.calls.answered(timer, &answer);
            return Ok(reply_to(call.number, answer));
        }
        let left = CALL_MAX.saturating_sub(env::now() - begun).as_millis().max(1);
        call.timeout_ms = u32::try_from(left).unwrap_or(u32::MAX);
        Err(call)
    }

    async fn read_here(&self, kind: &call::Kind) -> Option<reply::Kind> {
        // Without this, a loop of reads that never wait would starve the other tasks of the thread.
        tokio::task::coop::consume_budget().await;
        let answer = reads::answer(&*self.store_at_once(kind.consistency()).await?, kind);
        (!matches!(answer, reply::Kind::Failure(_))).then_some(answer)
    }

    pub(crate) async fn read(self: &Arc<Self>, kind: call::Kind, deadline: Instant) -> Result<reply::Kind> {
        let store = self.store_for(kind.consistency(), deadline).await?;
        match reads::answer(&store, &kind) {
            reply::Kind::Failure(failure) => Err(failure.into()),
            answer => Ok(answer),
        }
    }

    /// The store of this replica, once it satisfies `consistency`.
    pub(crate) async fn store_for(
        &self,
        consistency: wire::Consistency,
        deadline: Instant,
    ) -> Result<Arc<Store>> {
        let group = self.group()?;
        group.note_read();
        if let Some(certainty) = certainty_of(consistency) {
            self.catch_up(&group, certainty, deadline).await?;
        }
        Ok(group.view().store())
    }

    /// Starts a stream of entries by age.
    pub(crate) async fn newest_first(
        &self,
        request: wire::NewestFirstRequest,
    ) -> Result<NewestFirst, Failure> {
        self.check_not_removed()?;
        let deadline = env::now() + CALL_MAX;
        let store = self.store_for(request.consistency(), deadline).await?;
        // This reads the whole log first, so it runs on a blocking thread.
        let began = env::spawn_blocking(move || NewestFirst::new(&store, &request)).await;
        began.unwrap_or_else(|_| Err(Error::new(ErrorKind::Stopped, "the node is shutting down").into()))
    }

    /// Waits until this replica has applied everything that a read must see.
    pub(crate) async fn catch_up(
        &self,
        group: &Group,
        certainty: Certainty,
        deadline: Instant,
    ) -> Result<()> {
        let indexes = self
            .read_indexes
            .get()
            .ok_or_else(|| Error::new(ErrorKind::Unavailable, "the node is starting"))?;
        loop {
            let attempt = async {
                let index = indexes.ask(certainty).await?;
                group.view().applied(if planted(Bug::ReadBeforeApply) { 0 } else { index }).await
            };
            let error = match env::timeout_at(deadline, attempt).await {
                Ok(Ok(())) => return Ok(()),
                Ok(Err(error)) => error,
                Err(_) => return Err(out_of_time(false)),
            };
            self.check_not_removed()?;
            let is_retryable = matches!(error.kind(), ErrorKind::NotLeader | ErrorKind::Unavailable);
            if !is_retryable || self.is_closing() || env::now() + AGAIN >= deadline {
                return Err(error);
            }
            env::sleep(AGAIN).await;
        }
    }
}

/// Whether the store alone answers a call.
fn is_read(kind: &call::Kind) -> bool {
    !kind.is_write() && !matches!(kind, call::Kind::View(_) | call::Kind::Turn(_))
}

/// The certainty that a read needs of the read index; `None` for an eventual read.
pub(super) fn certainty_of(consistency: wire::Consistency) -> Option<Certainty> {
    match consistency {
        wire::Consistency::Eventual => None,
        wire::Consistency::Lease => Some(Certainty::Lease),
        wire::Consistency::Linearizable | wire::Consistency::Unspecified => Some(Certainty::Confirmed),
    }
}
