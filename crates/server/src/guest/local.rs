//! The writes and turns of a guest whose store is in this process. They go to the store's `LocalWriter` as
//! they are, without a message of the wire protocol.
//!
//! The keyspace of a guest calls these methods. A write takes three steps: check the token, count the call
//! (`admit_write`), and wait for the commit on the threads of the server (`run_write`).
//!
//! Invariants: these calls pass the same checks as over the wire, and have the same time limit and errors. A
//! commit is durable. A turn is a turn of the store itself.

use std::sync::Arc;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use pentad_keyspace::effects::{Action, Effect};
use pentad_keyspace::turns::{Claim, KeySet, turn_of_thread};
use pentad_keyspace::{Batch, Content, Error, ErrorKind, KeyRange, Outcome, Result, Step, Turn, Upload};

use super::handle::Guest;
use crate::backend::{CALL_MAX, LocalWriter, offset_of_commits};
use crate::error::{Failure, failure_of, stopped, write_timed_out};
use crate::telemetry::CallKind;

impl Guest {
    /// Commits a batch whose first steps belong to the namespace `name`.
    pub(super) async fn commit_locally(
        &self,
        writer: &Arc<dyn LocalWriter>,
        name: &str,
        mut batch: Batch,
    ) -> Result<Outcome> {
        // The writer commits to the main keyspace, so the batch has to select its namespace first.
        if !name.is_empty() {
            batch.steps.insert(0, Step::InNamespace(name.to_owned()));
        }
        if let Err(denial) = self.access.narrow_and_check(&mut batch) {
            // A client refuses a step beyond a limit before it sends the batch, so that error comes first.
            check_limits(&batch)?;
            return Err(denial.into());
        }
        self.admit_write()?;
        // The calling thread may be inside a transaction that has a turn. The commit can run on a thread of
        // the server, which does not know that turn, so the batch has to carry it.
        batch.turn = batch.turn.or_else(turn_of_thread);
        // A caller that waits for locks itself wants a long lock to fail the commit at once.
        batch.is_impatient = self.waits_for_locks;
        // With `is_ensured`, a failed condition is an error. This function makes that error itself at the
        // end, because `run_write` turns errors into a `Failure`, which has no such kind.
        let is_ensured = std::mem::take(&mut batch.is_ensured);
        let writer = Arc::clone(writer);
        let commit = async move { writer.commit_batch(batch).await }.boxed();
        let (mut outcome, last_sequence) = self.run_write(CallKind::Write, commit).await?;
        self.count_if_unapplied(&outcome);
        // The tail is the offset of the log's end, which reveals how much others have written. A limited
        // token gets an offset that depends only on the sequence.
        if outcome.tail > 0 && !self.access.covers_all_keys() {
            outcome.tail = offset_of_commits(last_sequence);
        }
        outcome.ensured(is_ensured)
    }

    /// Counts a commit whose conditions did not hold as a conflict.
    pub(super) fn count_if_unapplied(&self, outcome: &Outcome) {
        if !outcome.applied {
            self.service.host.telemetry.calls.count_conflict();
        }
    }

    /// Counts a write against the rate limit of the token, and refuses it during a shutdown. The caller has
    /// checked that the token permits the write.
    pub(super) fn admit_write(&self) -> Result<(), Failure> {
        self.access.count()?;
        if self.service.host.is_closing() { Err(stopped()) } else { Ok(()) }
    }

    /// Waits for a commit on the threads of the server for at most `CALL_MAX`, and counts it in the metrics.
    /// The commit is boxed, because each future around it would copy it.
    pub(super) async fn run_write<T: Send + 'static>(
        &self,
        kind: CallKind,
        commit: BoxFuture<'static, Result<T>>,
    ) -> Result<T> {
        let limited = async { tokio::time::timeout(CALL_MAX, commit).await };
        // This future returns a `Result<Result<T>>`. The metrics count the outer error as a failure. A
        // conflict is no failure, so it travels as the inner error.
        let result = async {
            let Some(in_time) = self.service.host.run(limited).await else {
                return Err(Error::from(Failure { outcome_unknown: true, ..stopped() }));
            };
            let Ok(committed) = in_time else {
                return Err(Error::from(write_timed_out()));
            };
            match committed {
                Ok(outcome) => Ok(Ok(outcome)),
                // A conflict must not become a `Failure`, which has no such kind. The transaction has to
                // recognise the conflict in order to run again.
                Err(error) if error.kind() == ErrorKind::Conflict => {
                    self.service.host.telemetry.calls.count_conflict();
                    Ok(Err(error))
                }
                Err(error) => Err(Error::from(self.access.restrict_failure(failure_of(error)))),
            }
        };
        self.measured(kind, result).await?
    }

    /// Takes a turn in the store, which lasts no longer than the turn of a remote client. The flag in the
    /// result says whether the turn is a lock.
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
        let length = claim.length().min(Claim::SERVED_LENGTH_MAX);
        let mut shortened = Claim::new(keys, length).with_lease(claim.lease().cloned());
        if claim.is_lock() {
            shortened = shortened.into_lock();
        }
        let request =
            async { Ok(self.service.host.unless_closing(Arc::clone(writer).claim(&shortened)).await?) };
        let measured_request = self.measured(CallKind::Turn, request);
        // The transactions of this process queue in `own_turns`. Only the first on its keys asks the store.
        self.service.own_turns.claim_with(&self.service.host.runtime, claim, CALL_MAX, measured_request).await
    }

    /// Begins the upload of a long value. Its key is not known yet, so this checks only the scope write.
    pub(super) fn upload_locally(&self, writer: &dyn LocalWriter) -> Result<Box<dyn Upload>> {
        self.access.check(&Effect::on_store(Action::Write))?;
        self.admit_write()?;
        writer.keyspace().upload()
    }
}

/// Fails if `batch` has refused a key or a value for its length.
fn check_limits(batch: &Batch) -> Result<()> {
    batch.steps.iter().try_for_each(|step| match step {
        Step::Put { value: Content::Staged(staged), .. } => staged.check(),
        _ => Ok(()),
    })
}
