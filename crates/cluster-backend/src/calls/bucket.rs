//! Executes the calls of a node that serves a bucket.
//!
//! Invariants: only the writer commits. A standby forwards a write, and repeats it only under its request id. A
//! read-only server refuses writes, and names the writer.

use pentad_client::security::TOKENS;
use pentad_client::wire::complete::{self as wire, call, operation::Kind, reply};
use pentad_keyspace::{Batch, Consistency};
use tokio::time::{Instant, sleep, timeout_at};

use super::dispatch::{AGAIN, out_of_time};
use crate::bucket::{BucketServer, reads};
use crate::command::check_write;
use crate::error::{Error, ErrorKind, Result, failure_in};
use crate::reads::check_answer;
use crate::state::{Shared, Turns};

impl Shared {
    pub(super) async fn answer_from_bucket(
        &self,
        server: &BucketServer,
        mut kind: call::Kind,
        deadline: Instant,
    ) -> Result<reply::Kind> {
        let is_write = kind.is_write();
        if !is_write && !matches!(kind, call::Kind::Turn(_)) {
            let answer =
                timeout_at(deadline, reads::answer(server, kind)).await.map_err(|_| out_of_time(false))?;
            return answer.map_err(|error| failure_in(&error).into());
        }
        if server.is_read_only {
            let leader = server.leader();
            let writer = leader
                .as_ref()
                .map_or("no writer answers".to_owned(), |it| format!("the writer is {}", it.address));
            return Err(Error::new(ErrorKind::NotLeader, format!("this server is read-only; {writer}"))
                .with_leader(leader));
        }
        let open = self.request_ids.begin();
        if let call::Kind::Write(write) = &mut kind {
            write.request.get_or_insert_with(|| open.id.clone());
        }
        let mut is_unknown = false;
        loop {
            let attempt = async {
                match server.leader().filter(|leader| leader.id != self.me.now().node_id) {
                    Some(leader) => self.forward(leader, kind.clone(), deadline).await,
                    None => as_writer(server, &self.turns, kind.clone(), deadline).await,
                }
            };
            let error = match timeout_at(deadline, attempt).await.map_err(|_| out_of_time(is_write))? {
                Ok(reply) => return Ok(reply),
                Err(error) => error,
            };
            is_unknown |= error.is_outcome_unknown();
            let is_retryable =
                matches!(error.kind(), ErrorKind::NotLeader | ErrorKind::Unavailable | ErrorKind::Stopped);
            if !is_retryable || self.is_closing() || Instant::now() + AGAIN >= deadline {
                return Err(if is_unknown { error.with_unknown_outcome() } else { error });
            }
            sleep(AGAIN).await;
        }
    }
}

pub(super) async fn as_writer(
    server: &BucketServer,
    turns: &Turns,
    kind: call::Kind,
    deadline: Instant,
) -> Result<reply::Kind> {
    let keyspace = server
        .writer()
        .ok_or_else(|| Error::new(ErrorKind::NotLeader, "the bucket has no writer at the moment"))?;
    let failed = |error| Error::from(failure_in(&error));
    Ok(match kind {
        call::Kind::Write(mut request) => {
            let write = request.write.get_or_insert_default();
            check_write(write)?;
            let (ticket, _) = turns.enter(write, request.turn, || server.writes.epoch());
            Turns::wait(&ticket, request.can_wait, deadline).await?;
            let changes_tokens =
                request.write.iter().flat_map(wire::Write::kinds).any(
                    |kind| matches!(kind, Kind::Within(it) | Kind::DropNamespace(it) if it.name == TOKENS),
                );
            let reply = reply::Kind::Write(server.writes.commit(&keyspace, request).await.map_err(failed)?);
            if changes_tokens {
                server
                    .reload(Consistency::Eventual)
                    .await
                    .map_err(|error| failed(error).with_unknown_outcome())?;
            }
            check_answer("the write was committed, but its answer", reply.encoded_len())
                .map_err(|failure| Error::from(failure).with_unknown_outcome())?;
            reply
        }
        call::Kind::PruneBatches(request) => {
            let dropped = keyspace.prune(request.prune.unwrap_or_default().before).await.map_err(failed)?;
            reply::Kind::PruneBatches(wire::PruneBatchesResult { dropped })
        }
        call::Kind::Turn(request) => {
            let barrier = async { keyspace.commit(Batch::new()).await.map(drop).map_err(failed) };
            reply::Kind::Turn(turns.answer(request, server.writes.epoch(), deadline, barrier).await?)
        }
        _ => return Err(Error::new(ErrorKind::Unsupported, "only writes are forwarded to the writer")),
    })
}
