//! Executes the writes, prunes and turns of the wire protocol for a guest.
//!
//! A future is as large as its largest path, and holds the arguments of each `async fn` on it. So writes have a path
//! apart from the reads, and pass it in a box.

use std::pin::pin;
use std::time::Duration;

use futures_util::FutureExt as _;
use pentad_protocol::CompleteCaller;
use pentad_protocol::wire::complete::{WriteRequest, call, reply};

use super::handle::Guest;
use super::quotas::uses_quota;
use crate::accounts::off_workers;
use crate::backend::{CALL_MAX, offset_of_commits, within};
use crate::error::{Failure, stopped};
use crate::telemetry::{CallKind, Timer};
use crate::writes::is_long;

/// Whether [`Backend::write`](crate::backend::Backend::write) takes the call.
pub(super) fn is_for_writer(kind: &call::Kind) -> bool {
    kind.is_write() || matches!(kind, call::Kind::Turn(_))
}

impl Guest {
    /// Executes a write for a caller that may have no runtime.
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

    /// Executes a write on the threads of the server.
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
        let mut answer = self.service.backend.write(*kind, limit).await;
        self.service.host.telemetry.calls.finished(timer, answer.as_ref().err());
        if let Ok(reply::Kind::Write(result)) = &answer {
            self.note_write(result);
        }
        if let Ok(reply::Kind::Write(result)) = &mut answer
            && result.tail > 0
            && !self.access.covers_all_keys()
        {
            result.tail = offset_of_commits(result.last_sequence);
        }
        answer.map_err(|failure| self.access.restrict_failure(failure))
    }
}

/// A guest that sends only writes.
pub(super) struct WriteCaller<'g>(pub(super) &'g Guest);

impl CompleteCaller for WriteCaller<'_> {
    fn call_complete(&self, kind: call::Kind) -> impl Future<Output = Result<reply::Kind, Failure>> + Send {
        self.0.write_within(Box::new(kind), CALL_MAX)
    }
}
