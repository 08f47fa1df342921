//! The writes and turns of a guest whose store is in this process. They go to the store without a message.
//!
//! Invariants: they pass the checks of the same calls over the wire, and have the same time limit and errors. A commit
//! is durable. Their turns are those of the store.

use std::sync::Arc;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use pentad_keyspace::effects::{Action, Effect};
use pentad_keyspace::turns::{Claim, KeySet, turn_of_thread};
use pentad_keyspace::{Batch, Error, ErrorKind, KeyRange, Outcome, Result, Step, Turn, Upload};

use super::handle::Guest;
use crate::backend::{CALL_MAX, LocalWriter, offset_of_commits};
use crate::error::{Failure, failure_of, stopped, timed_out};
use crate::telemetry::CallKind;

impl Guest {
    /// Commits a batch whose first steps belong to the namespace `name`.
    pub(super) async fn commit_locally(
        &self,
        writer: &Arc<dyn LocalWriter>,
        name: &str,
        mut batch: Batch,
    ) -> Result<Outcome> {
        if !name.is_empty() {
            batch.steps.insert(0, Step::InNamespace(name.to_owned()));
        }
        self.access.narrow_and_check(&mut batch)?;
        self.admit_write()?;
        // The server's threads do not know the transaction of this one.
        batch.turn = batch.turn.or_else(turn_of_thread);
        batch.is_impatient = self.waits_for_locks;
        let is_ensured = std::mem::take(&mut batch.is_ensured);
        let writer = Arc::clone(writer);
        let (mut outcome, last_sequence) =
            self.run_write(CallKind::Write, async move { writer.commit_batch(batch).await }.boxed()).await?;
        if outcome.tail > 0 && !self.access.covers_all_keys() {
            outcome.tail = offset_of_commits(last_sequence);
        }
        outcome.ensured(is_ensured)
    }

    /// Counts a call that the token permits, and refuses it during a shutdown.
    pub(super) fn admit_write(&self) -> Result<(), Failure> {
        self.access.count()?;
        if self.service.host.is_closing() { Err(stopped()) } else { Ok(()) }
    }

    /// Waits for a commit on the threads of the server, and counts it in the metrics. The commit is boxed, because
    /// each future around it would copy it.
    pub(super) async fn run_write<T: Send + 'static>(
        &self,
        kind: CallKind,
        commit: BoxFuture<'static, Result<T>>,
    ) -> Result<T> {
        let limited = async { tokio::time::timeout(CALL_MAX, commit).await };
        // The outer error counts as a failure in the metrics. A conflict does not, so it travels as the inner error.
        let result = async {
            let failure = match self.service.host.run(limited).await {
                Some(Ok(Ok(outcome))) => return Ok(Ok(outcome)),
                // The wire protocol has no such failure, and the transaction must know it to run again.
                Some(Ok(Err(error))) if error.kind() == ErrorKind::Conflict => return Ok(Err(error)),
                Some(Ok(Err(error))) => self.access.restrict_failure(failure_of(error)),
                Some(Err(_)) => timed_out(true),
                None => Failure { outcome_unknown: true, ..stopped() },
            };
            Err(Error::from(failure))
        };
        self.measured(kind, result).await?
    }

    /// Takes a turn in the store, for no longer than a remote client can.
    pub(super) async fn claim_locally(
        &self,
        writer: &Arc<dyn LocalWriter>,
        claim: &Claim,
    ) -> Result<Option<(Turn, bool)>> {
        let mut keys = KeySet::default();
        for (name, spans) in claim.namespaces() {
            self.may_write(name, spans.iter().cloned().map(KeyRange::of))?;
            for span in spans {
                keys.add(name, span.clone());
            }
        }
        self.admit_write()?;
        let served = Claim::new(keys, claim.length().min(Claim::SERVED_LENGTH_MAX), claim.is_lock())
            .with_lease(claim.lease().cloned());
        let granted = async { Ok(Arc::clone(writer).claim(&served).await) };
        let granted = self.measured(CallKind::Turn, granted);
        self.service.own_turns.claim_with(&self.service.host.runtime, claim, CALL_MAX, granted).await
    }

    pub(super) fn upload_locally(&self, writer: &dyn LocalWriter) -> Result<Box<dyn Upload>> {
        self.access.check(&Effect::on_store(Action::Write))?;
        self.admit_write()?;
        writer.keyspace().upload()
    }
}
