//! Executes the writes, prunes and turns of the wire protocol for a guest.
//!
//! Each such call takes these steps, in `check_and_write`:
//!
//! 1. Check the token, and count the call against its rate limit.
//! 2. Reserve quota, if a limited token creates a namespace or uploads data.
//! 3. Pass the call to the backend, and record it in the metrics.
//! 4. Remove the figures of the whole store from the answer, unless the token covers all keys.
//!
//! Writes have a path apart from the reads, and the call travels along it in a box. The reason is the size of
//! futures: a future is as large as its largest path, and holds the arguments of each `async fn` on that
//! path.

use std::pin::pin;
use std::time::Duration;

use futures_util::FutureExt as _;
use pentad_protocol::Transport;
use pentad_protocol::wire::{WriteRequest, call, reply};

use super::handle::Guest;
use super::quotas::uses_quota;
use crate::accounts::off_workers;
use crate::backend::{CALL_MAX, offset_of_commits, within};
use crate::error::{Failure, stopped};
use crate::host::is_release;
use crate::telemetry::{CallKind, Timer};
use crate::writes::is_long;

/// Whether [`Backend::write`](crate::backend::Backend::write) takes the call.
pub(super) fn is_for_writer(kind: &call::Kind) -> bool {
    kind.is_write() || matches!(kind, call::Kind::Turn(_))
}

impl Guest {
    /// Executes a write on the threads of the server, for a caller that may have no runtime.
    pub(super) async fn write_within(
        &self,
        kind: Box<call::Kind>,
        limit: Duration,
    ) -> Result<reply::Kind, Failure> {
        let outcome_unknown = kind.is_write();
        let guest = self.clone();
        let write = async move { guest.execute_write(kind, limit).await }.boxed();
        let answer = self.service.host.run(write).await;
        answer.unwrap_or_else(|| Err(Failure { outcome_unknown, ..stopped() }))
    }

    /// Executes a write. The caller must be on the threads of the server. During a write with many
    /// operations, another thread takes over the other tasks of the worker.
    pub(super) async fn execute_write(
        &self,
        kind: Box<call::Kind>,
        limit: Duration,
    ) -> Result<reply::Kind, Failure> {
        let is_long = is_long(&kind);
        off_workers(|| is_long, pin!(self.check_and_write(kind, limit))).await
    }

    async fn check_and_write(
        &self,
        mut kind: Box<call::Kind>,
        limit: Duration,
    ) -> Result<reply::Kind, Failure> {
        self.access.narrow_and_check(&mut *kind)?;
        self.access.count()?;

        // The reservation holds its part of the quota until the write has ended.
        let _reservation = match &*kind {
            call::Kind::Write(WriteRequest { write: Some(write), .. })
                if uses_quota(write) && !self.access.covers_all_keys() =>
            {
                within(Some(limit), self.reserve_quota(write, limit)).boxed().await?
            }
            _ => None,
        };

        if let call::Kind::Write(request) = &mut *kind {
            request.waits_for_locks |= self.waits_for_locks;
        }
        let timer = Timer::start(CallKind::of(&kind));
        let mut answer = if matches!(*kind, call::Kind::Turn(_)) && !is_release(&kind) {
            let request = self.service.backend.write(*kind, limit);
            self.service.host.unless_closing(request).boxed().await.flatten()
        } else {
            self.service.backend.write(*kind, limit).await
        };
        self.service.host.telemetry.calls.finished(timer, answer.as_ref().err());

        if let Ok(reply::Kind::Write(result)) = &mut answer {
            if !result.applied {
                self.service.host.telemetry.calls.count_conflict();
            }
            // This lets the program that runs the server read its own writes on a follower.
            self.note_write(result);
            // The tail is the offset of the log's end, which reveals how much others have written. A limited
            // token gets an offset that depends only on the sequence.
            if result.tail > 0 && !self.access.covers_all_keys() {
                result.tail = offset_of_commits(result.last_sequence);
            }
        }
        answer.map_err(|failure| self.access.restrict_failure(failure))
    }
}

/// Lets the protocol's code for commits send its calls through a guest. It takes only writes, so its future
/// does not contain the path of the reads.
pub(super) struct WriteTransport<'g>(pub(super) &'g Guest);

impl Transport for WriteTransport<'_> {
    fn call(&self, kind: call::Kind) -> impl Future<Output = Result<reply::Kind, Failure>> + Send {
        self.0.write_within(Box::new(kind), CALL_MAX)
    }
}
