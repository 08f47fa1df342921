//! Executes one call: tries node after node until one replies or the deadline ends.
//!
//! The reads and writes of a client go through `Client::execute`. It gives a write its request number, and
//! then repeats these steps:
//!
//! 1. It chooses a node, and makes one *attempt*: it sends the call to that node and waits for the reply.
//! 2. `Attempts::judge` decides whether the result is final. If so, the call ends, with two exceptions. An
//!    eventual get that may have missed a write of this client is repeated as a linearizable get. And some
//!    reads of a commit that the node lacks ask the other nodes for it.
//! 3. Otherwise the call pauses, unless the failure names a new leader. A write that an exclusive transaction
//!    has turned away waits in `lock_waiters` instead, where one write tries on behalf of all that wait for
//!    the same namespaces. The call gives up if too little time is left.
//!
//! In this file `self.deadline` is the time that a call may take, and `until` is the instant at which it ends.
//!
//! A failed attempt is repeated only before the instant `last_start`, which depends on the failure:
//!
//! | the call | `last_start` is before `until` by |
//! | --- | --- |
//! | a write that was turned away | an eighth of the deadline |
//! | a write that met an overload | a quarter of the deadline |
//! | any other call | a sixteenth of the deadline, at most `REPLY_MARGIN_MAX` |
//!
//! Invariant: a read may be repeated freely. A write is repeated only under its number, which makes nodes
//! apply it once. `attempts.rs` derives the outcome from the attempts.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use pentad_protocol::CALL_BYTES_MAX;
use pentad_protocol::keyspace::lock_waiters::is_turned_away;
use pentad_protocol::wire::{
    Consistency, Failure, FailureKind, MembersResponse, RequestId, WithinRequest, WriteRequest, call, reply,
    within_request,
};
use prost::Message as _;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::attempts::{Attempts, is_retryable};
use super::backoff::Backoff;
use super::call_stream::{Outbound, may_wait_for_turn};
use super::discovery::{members, node_of_other_cluster};
use super::failover::until_failover;
use super::handle::Client;
use super::hold::{Hold, is_slow, view_request};
use super::link::{Link, Unanswered};
use super::own_writes::{make_get_linearizable, may_be_stale};
use super::session::OpenNumber;

/// Longest pause that a node can request.
const RETRY_AFTER_MAX: Duration = Duration::from_secs(1);
/// The longest part of a deadline that is reserved for the reply to travel back.
const REPLY_MARGIN_MAX: Duration = Duration::from_millis(250);
/// A write with more time left than this tells the leader that it can wait for a turn. The client then still
/// has time to repeat the write after a turn has held it back for 10 seconds.
const CAN_WAIT_TIME_MIN: Duration = Duration::from_secs(15);
/// A call on a view counts against the limit of bytes in flight only if its request is longer than this.
const SHORT_READ_BYTES_MAX: usize = 4 << 10;

impl Client {
    /// Executes a call until it has a reply or a final failure.
    pub(super) fn call_with_retries(
        &self,
        kind: call::Kind,
    ) -> impl Future<Output = Result<reply::Kind, Failure>> {
        self.execute(kind, &[])
    }

    /// Executes a call that names the ids of `holds`. It goes first to a node that keeps one of these holds.
    pub(crate) async fn call_holding(
        &self,
        kind: call::Kind,
        holds: &[&Hold],
    ) -> Result<reply::Kind, Failure> {
        self.drive(self.execute(kind, holds)).await
    }

    async fn execute(&self, mut kind: call::Kind, holds: &[&Hold]) -> Result<reply::Kind, Failure> {
        self.inner.check_one_cluster()?;
        let until = Instant::now() + self.deadline;
        // A watch that the user has started earlier must be active first, or it could miss this write.
        self.wait_for_watches(until).await?;
        let open_number = self.number_write(&mut kind);
        let bytes = checked_length(&kind)?;
        let last_own_write = self.last_write();
        let mut attempts = Attempts::new(&kind);
        let mut lock_waiter = None;
        loop {
            if let Err(failure) = self.inner.known_nodes.runtime.check() {
                return Err(attempts.final_failure(failure));
            }
            let consistency = kind.consistency();
            let link = self.choose_node(consistency, holds, &attempts);
            let outcome = self.attempt(&link, &kind, holds, bytes, until, &attempts).await;

            if let Some(answer) = attempts.judge(self.classify(&kind, outcome)) {
                let is_eventual = consistency == Consistency::Eventual;
                if is_eventual && may_be_stale(&answer, last_own_write) {
                    // This changes only a get of current values. Any other read keeps its answer.
                    make_get_linearizable(&mut kind);
                    if kind.consistency() == Consistency::Linearizable {
                        continue;
                    }
                }
                self.record_own_write(&answer);
                // The write will not be sent again, so nodes may forget its result.
                drop(open_number);

                let failure = match answer {
                    Ok(reply) => return Ok(reply),
                    Err(failure) => failure,
                };
                // `Pruned` says only that this node lacks the commit. Another node may have it, if the read
                // went to an arbitrary replica, or if an earlier reply has shown the commit to the client.
                let lacks_commit = failure.kind() == FailureKind::Pruned;
                if lacks_commit && (is_eventual || continues_earlier_read(&kind)) {
                    return self.read_elsewhere(&link, &kind, holds, bytes, until).await.ok_or(failure);
                }
                if failure.is_of_older_node() {
                    return Err(Box::pin(self.name_outdated_node(&link, failure)).await);
                }
                return Err(failure);
            }

            let is_locked_out = attempts.last.as_ref().is_some_and(|last| is_turned_away(&last.message));
            if is_locked_out {
                // An exclusive transaction has locked the namespace. The write waits in the client, where it
                // takes no permit and no slot of a stream. With the default deadline, it waits longer than an
                // idle transaction keeps its lock.
                let waiter = lock_waiter.get_or_insert_with(|| self.inner.lock_waiters.join(&kind));
                let last_start = until - self.deadline / 8;
                let may_retry = Box::pin(waiter.wait(last_start, Instant::now, sleep)).await;
                if may_retry {
                    continue;
                }
                return Err(attempts.give_up(self.deadline));
            }

            let pause = self.prepare_retry(&mut attempts, &link);
            // An overloaded node could admit a late write and not finish it, which would leave its outcome
            // unknown. So such a write makes no attempt in the last quarter of its time.
            let last_start = if kind.is_write() && attempts.was_overloaded() {
                until - self.deadline / 4
            } else {
                self.reply_due(until)
            };
            if Instant::now() + pause >= last_start {
                return Err(attempts.give_up(self.deadline));
            }
            sleep(pause).await;
        }
    }

    /// Chooses the node for the next attempt of a call.
    fn choose_node(&self, consistency: Consistency, holds: &[&Hold], attempts: &Attempts) -> Arc<Link> {
        // Only the node that keeps a hold is sure to have its snapshot. So that node gets the first attempt,
        // and further attempts while it is merely overloaded.
        let may_ask_holder = attempts.last.is_none() || attempts.was_overloaded();
        match holds.iter().find_map(|hold| hold.holder()) {
            Some(holder) if may_ask_holder => holder,
            _ if consistency == Consistency::Eventual => self.inner.known_nodes.next(),
            _ => self.inner.known_nodes.leader_or_next(),
        }
    }

    /// Prepares the outcome of an attempt for `Attempts::judge`. A reply of the wrong kind becomes an error.
    fn classify(
        &self,
        kind: &call::Kind,
        outcome: Result<reply::Kind, Unanswered>,
    ) -> Result<reply::Kind, Unanswered> {
        match outcome.and_then(|reply| matching_reply(kind, reply)) {
            // `NotOurs` always leads to another attempt, in the hope of another node. If there is no other
            // node, the kind of the failure has to decide, as it does for `NotSent`.
            Err(Unanswered::NotOurs(failure)) if self.inner.known_nodes.is_single() => {
                Err(Unanswered::NotSent(failure))
            }
            outcome => outcome,
        }
    }

    /// If `answer` is the result of a write, records its commit, so that later eventual gets do not miss it.
    fn record_own_write(&self, answer: &Result<reply::Kind, Failure>) {
        if let Ok(reply::Kind::Write(result)) = answer {
            let sequence = result.sequence.unwrap_or(result.last_sequence);
            self.inner.knowledge.written.fetch_max(sequence, Ordering::AcqRel);
        }
    }

    /// Adds to `failure` the name of the node that is too old for the call, so that the operator can upgrade
    /// it.
    async fn name_outdated_node(&self, link: &Link, failure: Failure) -> Failure {
        // Without an answer the address alone names the node.
        let response = members(link).await.unwrap_or_default();
        let node = match response.members.iter().find(|member| member.address == link.address()) {
            Some(member) => format!("node {} at {}", member.id, member.address),
            None => format!("the node at {}", link.address()),
        };
        // `needs_upgrade` says that nothing was done, which would be untrue of an unknown outcome.
        if failure.outcome_unknown {
            return Failure { message: format!("{}; upgrade {node}", failure.message), ..failure };
        }
        Failure::needs_upgrade(&node)
    }

    /// Sends a read once to each node except `lacking`, which does not have the commit that the read names.
    /// That node may lag behind, or may have restarted since the client learned of the commit. Returns the
    /// first successful reply.
    async fn read_elsewhere(
        &self,
        lacking: &Link,
        kind: &call::Kind,
        holds: &[&Hold],
        bytes: usize,
        until: Instant,
    ) -> Option<reply::Kind> {
        let mut others = self.inner.known_nodes.links();
        others.retain(|link| link.address() != lacking.address());
        others.sort_by_cached_key(|link| link.readiness());
        for link in others {
            let answered = self.attempt(&link, kind, holds, bytes, until, &Attempts::default()).await;
            match answered.and_then(|reply| matching_reply(kind, reply)) {
                Ok(reply::Kind::Failure(_)) | Err(_) => {}
                Ok(reply) => return Some(reply),
            }
        }
        None
    }

    /// Gives a write its request number. Nodes remember the result under that number until the returned guard
    /// is dropped. Returns `None` for other calls, and if the caller has numbered the write.
    fn number_write(&self, kind: &mut call::Kind) -> Option<OpenNumber<'_>> {
        let request: &mut Option<RequestId> = match kind {
            call::Kind::Write(write) => &mut write.request,
            call::Kind::PruneBatches(prune) => &mut prune.request,
            _ => return None,
        };
        if request.is_some() {
            return None;
        }
        let open = self.inner.session.begin();
        *request = Some(open.id.clone());
        Some(open)
    }

    /// Sends the call to one node, once, and waits for the reply. `bytes` is the encoded length of the call,
    /// and `earlier` has its earlier attempts.
    async fn attempt(
        &self,
        link: &Arc<Link>,
        kind: &call::Kind,
        holds: &[&Hold],
        bytes: usize,
        until: Instant,
        earlier: &Attempts,
    ) -> Result<reply::Kind, Unanswered> {
        let permits = self.permits_for(kind, bytes);
        let acquired = timeout_at(until, Arc::clone(&self.inner.in_flight).acquire_many_owned(permits)).await;
        let Ok(Ok(permit)) = acquired else {
            let text = "the client is at its limit of bytes in flight; the nodes do not keep up";
            return Err(Unanswered::NotSent(Failure::new(FailureKind::Overloaded, text)));
        };

        let mut call = Outbound { kind: kind.clone(), due: self.reply_due(until), bytes, permit };
        if let call::Kind::Write(write) = &mut call.kind {
            // Both flags promise that the client repeats the write: after a turn has held it back, and after
            // an exclusive transaction has turned it away.
            write.can_wait = until - Instant::now() > CAN_WAIT_TIME_MIN;
            write.waits_for_locks = true;
        }
        // The node may keep the holds even if its reply is lost, so it will need their releases.
        for hold in holds {
            hold.record_request(link);
        }

        let patience = pin!(self.patience(link, kind, until, earlier));
        let reply = link.call(call, self.inner.known_nodes.cluster_id(), patience).await?;
        if matches!(reply, reply::Kind::View(_)) {
            for hold in holds {
                hold.record_answer(link);
            }
        }
        Ok(reply)
    }

    /// The number of bytes with which a call counts against the client's limit of bytes in flight.
    fn permits_for(&self, kind: &call::Kind, bytes: usize) -> u32 {
        match kind {
            // Writes that wait for a turn may have taken all permits. So the calls that the owner of the turn
            // needs are free: requests about turns, its own write, the steps of uploads, and short reads.
            call::Kind::Turn(_) | call::Kind::Write(_) if !may_wait_for_turn(kind) => 0,
            call::Kind::View(_) if bytes <= SHORT_READ_BYTES_MAX => 0,
            // A call that is longer than the limit takes all permits.
            _ => u32::try_from(bytes).unwrap_or(u32::MAX).clamp(1, self.inner.settings.in_flight_bytes_max),
        }
    }

    /// When a node has to answer, so that its refusal arrives before the deadline `until`.
    fn reply_due(&self, until: Instant) -> Instant {
        until - (self.deadline / 16).min(REPLY_MARGIN_MAX)
    }

    /// Ends when an attempt is no longer worth the wait: at `until`, or earlier if the attempt has timed out
    /// and another node is a better choice.
    async fn patience(&self, link: &Arc<Link>, kind: &call::Kind, until: Instant, earlier: &Attempts) {
        let attempt_timeout = earlier.timeout(self.inner.settings.attempt);
        // A call that is slow by nature stays with its node, and so does a call without time for another
        // attempt.
        if is_slow(kind) || attempt_timeout >= until - Instant::now() {
            return sleep_until(until).await;
        }
        // Most calls end during this sleep, and need no second timer.
        sleep(attempt_timeout / 2).await;
        let nodes = &self.inner.known_nodes;
        _ = Box::pin(timeout_at(until, until_failover(nodes, link, attempt_timeout))).await;
    }

    /// Updates the known leader and the health of `link` after a failed attempt. Returns the pause before the
    /// next attempt.
    fn prepare_retry(&self, attempts: &mut Attempts, link: &Link) -> Duration {
        let Some(failure) = &attempts.last else { return Duration::ZERO };
        if let Some(leader) = &failure.leader {
            let is_new_leader = self.inner.known_nodes.learn_leader(Some(leader));
            if is_new_leader {
                // Try the new leader at once.
                return Duration::ZERO;
            }
        }
        if matches!(failure.kind(), FailureKind::Stopped | FailureKind::Overloaded) {
            link.back_off();
        }
        self.inner.search_leader();
        let requested_pause = failure.retry_after_ms.map_or(Duration::ZERO, Duration::from_millis);
        // With several nodes the client tries the next one instead of waiting as long as this node asks.
        let is_only_node = self.inner.known_nodes.is_single();
        let pause = attempts.backoff.next();
        if is_only_node { pause.max(requested_pause.min(RETRY_AFTER_MAX)) } else { pause }
    }

    /// The members and the leader, from the first node that responds.
    pub(super) async fn ask_for_members(&self) -> Result<MembersResponse, Failure> {
        let until = Instant::now() + self.deadline;
        let mut backoff = Backoff::default();
        loop {
            self.inner.known_nodes.runtime.check()?;
            let link = self.inner.known_nodes.leader_or_next();
            let failure = match members(&link).await {
                Ok(response) => {
                    let is_our_cluster = self.inner.known_nodes.learn_members(&response);
                    if is_our_cluster {
                        return Ok(response);
                    }
                    node_of_other_cluster(&link)
                }
                Err(failure) => failure,
            };
            link.back_off();
            let pause = backoff.next();
            if !is_retryable(&failure) || Instant::now() + pause >= until {
                return Err(failure);
            }
            sleep(pause).await;
        }
    }
}

/// The reply, if its kind matches the call.
fn matching_reply(call: &call::Kind, reply: reply::Kind) -> Result<reply::Kind, Unanswered> {
    let is_match = match (call, &reply) {
        // A failure can answer any call.
        (_, reply::Kind::Failure(_)) => true,
        // `Within` wraps a read in a namespace, and gets the reply of that read.
        (call::Kind::Within(WithinRequest { kind: Some(read), .. }), _) => {
            answers_namespace_read(read, &reply)
        }
        pair => matches!(
            pair,
            (call::Kind::Write(_), reply::Kind::Write(_))
                | (call::Kind::Get(_), reply::Kind::Get(_))
                | (call::Kind::GetMulti(_), reply::Kind::GetMulti(_))
                | (call::Kind::Range(_), reply::Kind::Range(_))
                | (call::Kind::Describe(_), reply::Kind::Describe(_))
                | (call::Kind::Extent(_), reply::Kind::Extent(_))
                | (call::Kind::Batch(_), reply::Kind::Batch(_))
                | (call::Kind::PruneBatches(_), reply::Kind::PruneBatches(_))
                | (call::Kind::Namespaces(_), reply::Kind::Namespaces(_))
                | (call::Kind::View(_), reply::Kind::View(_))
                | (call::Kind::Turn(_), reply::Kind::Turn(_))
        ),
    };
    if is_match {
        return Ok(reply);
    }
    // For a write, `Attempts::judge` marks the outcome as unknown later.
    Err(Unanswered::NotUnderstood(Failure::wrong_reply()))
}

/// Whether the kind of a reply matches this read of a namespace.
fn answers_namespace_read(kind: &within_request::Kind, reply: &reply::Kind) -> bool {
    use within_request::Kind;
    matches!(
        (kind, reply),
        (Kind::Get(_), reply::Kind::Get(_))
            | (Kind::GetMulti(_), reply::Kind::GetMulti(_))
            | (Kind::Range(_), reply::Kind::Range(_))
            | (Kind::Describe(_), reply::Kind::Describe(_))
            | (Kind::Extent(_), reply::Kind::Extent(_))
            | (Kind::Batch(_), reply::Kind::Batch(_))
    )
}

/// Whether a call asks for a further page of a listing, or reads a view that was taken before.
fn continues_earlier_read(kind: &call::Kind) -> bool {
    match kind {
        call::Kind::Range(range)
        | call::Kind::Within(WithinRequest { kind: Some(within_request::Kind::Range(range)), .. }) => {
            !range.token.is_empty()
        }
        _ => {
            // The client knows the time of a view only from an earlier reply.
            let view = view_request(kind).and_then(|request| request.view);
            view.is_some_and(|view| view.time_ns.is_some())
        }
    }
}

/// The encoded length of a call. Fails if a write exceeds a limit, or if the call does not fit into one
/// message.
fn checked_length(kind: &call::Kind) -> Result<usize, Failure> {
    if let call::Kind::Write(WriteRequest { write: Some(write), .. }) = kind {
        write.check_limits()?;
    }
    let bytes = match kind {
        call::Kind::Write(request) => request.encoded_len(),
        call::Kind::Get(request) => request.encoded_len(),
        call::Kind::GetMulti(request) => request.encoded_len(),
        call::Kind::Range(request) => request.encoded_len(),
        call::Kind::Describe(request) => request.encoded_len(),
        call::Kind::Extent(request) => request.encoded_len(),
        call::Kind::Batch(request) => request.encoded_len(),
        call::Kind::PruneBatches(request) => request.encoded_len(),
        call::Kind::Within(request) => request.encoded_len(),
        call::Kind::Namespaces(request) => request.encoded_len(),
        call::Kind::View(request) => request.encoded_len(),
        call::Kind::Turn(request) => request.encoded_len(),
    };
    if bytes > CALL_BYTES_MAX {
        return Err(Failure::invalid(format!(
            "the call has {bytes} bytes, and {CALL_BYTES_MAX} is the limit"
        )));
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reply_of_another_kind_than_its_call_is_not_understood() {
        let write = call::Kind::Write(WriteRequest::default());
        assert!(matching_reply(&write, reply::Kind::Write(Default::default())).is_ok());
        let other = matching_reply(&write, reply::Kind::Get(Default::default()));
        std::assert_matches!(other, Err(Unanswered::NotUnderstood(_)));
    }

    #[test]
    fn f14_a_call_that_no_message_holds_is_refused_with_limit_and_size() {
        // Each key takes 4 more bytes when encoded, so the call has 1,200 * 60,004 = 72,004,800 bytes.
        // `CALL_BYTES_MAX` is 66,846,720.
        let keys = vec![bytes::Bytes::from(vec![0; 60_000]); 1_200];
        let get = crate::wire::GetMultiRequest { keys, ..Default::default() };
        let failure = checked_length(&call::Kind::GetMulti(get)).unwrap_err();
        assert!(failure.message.contains("66846720") && failure.message.contains("72004800"), "{failure}");
    }
}
