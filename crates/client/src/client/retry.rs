//! Executes one call: tries node after node until one replies or the deadline ends.
//!
//! Invariant: a read may be repeated freely. A write is repeated only under its number, which makes nodes
//! apply it once. `attempts.rs` derives the outcome from the attempts.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use pentad_protocol::CALL_BYTES_MAX;
use pentad_protocol::keyspace::lock_waiters::is_turned_away;
use pentad_protocol::wire::complete::{
    Consistency, Failure, FailureKind, MembersResponse, RequestId, WithinRequest, WriteRequest, call, reply,
    within_request,
};
use prost::Message as _;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::attempts::{Attempts, is_retryable};
use super::backoff::Backoff;
use super::call_stream::{Outbound, may_wait_for_turn};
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
/// With more time than this, a write can be repeated after an older node has held it for 10 seconds.
const REPEAT_MIN: Duration = Duration::from_secs(15);
/// A longer read of a view counts against the bytes in flight.
const SHORT_READ_BYTES_MAX: usize = 4 << 10;

impl Client {
    /// Executes a call until it has a reply or a final failure.
    pub(super) fn call_with_retries(
        &self,
        kind: call::Kind,
    ) -> impl Future<Output = Result<reply::Kind, Failure>> {
        self.execute(kind, &[])
    }

    /// Executes a call that names the ids of `holds`. It goes to the node that holds the first of them.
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
        self.wait_for_watches(until).await?;
        let is_write = matches!(kind, call::Kind::Write(_) | call::Kind::PruneBatches(_));
        let open_number = self.number_write(&mut kind);
        let bytes = checked_length(&kind)?;
        let written = self.last_write();
        let mut attempts = Attempts::new(is_write);
        let mut lock_waiter = None;
        loop {
            let consistency = kind.consistency();
            let link = self.choose_node(consistency, holds, &attempts);
            let answered = self.attempt(&link, &kind, holds, bytes, until, &attempts).await;
            let answered = match answered.and_then(|reply| matching_reply(&kind, reply)) {
                // There is no other node to try.
                Err(Unanswered::NotOurs(failure)) if self.inner.known_nodes.is_single() => {
                    Err(Unanswered::NotSent(failure))
                }
                answered => answered,
            };
            if let Some(answer) = attempts.judge(answered) {
                let is_eventual = consistency == Consistency::Eventual;
                if is_eventual && may_be_stale(&answer, written) {
                    make_get_linearizable(&mut kind);
                    if kind.consistency() == Consistency::Linearizable {
                        continue;
                    }
                }
                if let Ok(reply::Kind::Write(result)) = &answer {
                    let sequence = result.sequence.unwrap_or(result.last_sequence);
                    self.inner.written.fetch_max(sequence, Ordering::AcqRel);
                }
                drop(open_number);
                return match answer {
                    Err(failure)
                        if failure.kind() == FailureKind::Pruned && (is_eventual || continues(&kind)) =>
                    {
                        self.read_elsewhere(&link, &kind, holds, bytes, until).await.ok_or(failure)
                    }
                    Err(failure) if failure.is_of_older_node() => {
                        Err(Box::pin(self.name_outdated_node(&link, failure)).await)
                    }
                    answer => answer,
                };
            }
            if attempts.last.as_ref().is_some_and(|last| is_turned_away(&last.message)) {
                // The write holds no permit and no slot here. With the default deadline it outwaits an idle holder.
                let waiter = lock_waiter.get_or_insert_with(|| self.inner.lock_waiters.join(&kind));
                if Box::pin(waiter.wait(until - self.deadline / 8, Instant::now, sleep)).await {
                    continue;
                }
                return Err(attempts.give_up(self.deadline));
            }
            let pause = self.learn(&mut attempts, &link);
            // An overloaded node could admit a late write and not finish it, which would leave its outcome unknown.
            let last_start = if is_write && attempts.was_overloaded() {
                until - self.deadline / 4
            } else {
                self.due(until)
            };
            if Instant::now() + pause >= last_start {
                return Err(attempts.give_up(self.deadline));
            }
            sleep(pause).await;
        }
    }

    /// Chooses the node for the next attempt of a call.
    fn choose_node(&self, consistency: Consistency, holds: &[&Hold], attempts: &Attempts) -> Arc<Link> {
        // Only the holder is sure to have the view, so it is worth a wait while it is overloaded.
        let may_ask_holder = attempts.last.is_none() || attempts.was_overloaded();
        match holds.iter().find_map(|hold| hold.holder()) {
            Some(holder) if may_ask_holder => holder,
            _ if consistency == Consistency::Eventual => self.inner.known_nodes.next(),
            _ => self.inner.known_nodes.leader_or_next(),
        }
    }

    /// Adds to `failure` the name of the node that is too old for the call, so that the operator can upgrade it.
    async fn name_outdated_node(&self, link: &Link, failure: Failure) -> Failure {
        // Without an answer the address alone names the node.
        let members = crate::client::discovery::members(link).await.unwrap_or_default().members;
        let node = match members.iter().find(|member| member.address == link.address()) {
            Some(member) => format!("node {} at {}", member.id, member.address),
            None => format!("the node at {}", link.address()),
        };
        if failure.outcome_unknown {
            return Failure { message: format!("{}; upgrade {node}", failure.message), ..failure };
        }
        Failure::needs_upgrade(&node)
    }

    /// Asks each other node once for a commit that the node `lacking` cannot read. That node may lag behind, or
    /// may have restarted since another node named the commit.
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

    /// Gives a write its request number. Returns `None` for other calls, and if the caller has numbered the write.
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

    /// Sends the call to one node, once, and waits for the reply. `bytes` is the encoded length of the call.
    async fn attempt(
        &self,
        link: &Arc<Link>,
        kind: &call::Kind,
        holds: &[&Hold],
        bytes: usize,
        until: Instant,
        earlier: &Attempts,
    ) -> Result<reply::Kind, Unanswered> {
        // Writes that wait for a turn may have all permits, so its holder must not need any.
        let permits = match kind {
            call::Kind::Turn(_) | call::Kind::Write(_) if !may_wait_for_turn(kind) => 0,
            call::Kind::View(_) if bytes <= SHORT_READ_BYTES_MAX => 0,
            _ => u32::try_from(bytes).unwrap_or(u32::MAX).clamp(1, self.inner.settings.in_flight_bytes_max),
        };
        let acquired = timeout_at(until, Arc::clone(&self.inner.in_flight).acquire_many_owned(permits)).await;
        let Ok(Ok(permit)) = acquired else {
            let text = "the client is at its limit of bytes in flight; the nodes do not keep up";
            return Err(Unanswered::NotSent(Failure::new(FailureKind::Overloaded, text)));
        };
        let mut call = Outbound { kind: kind.clone(), due: self.due(until), bytes, permit };
        if let call::Kind::Write(write) = &mut call.kind {
            write.can_wait = until - Instant::now() > REPEAT_MIN;
            write.waits_for_locks = true;
        }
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

    /// When a node has to answer, so that its refusal arrives before the deadline `until`.
    fn due(&self, until: Instant) -> Instant {
        until - (self.deadline / 16).min(REPLY_MARGIN_MAX)
    }

    /// Ends when an attempt is no longer worth the wait.
    async fn patience(&self, link: &Arc<Link>, kind: &call::Kind, until: Instant, earlier: &Attempts) {
        let attempt = earlier.timeout(self.inner.settings.attempt);
        if is_slow(kind) || attempt >= until - Instant::now() {
            return sleep_until(until).await;
        }
        // Most calls end during this sleep, and need no second timer.
        sleep(attempt / 2).await;
        drop(Box::pin(timeout_at(until, until_failover(&self.inner.known_nodes, link, attempt))).await);
    }

    /// Learns from a failed attempt, and returns the pause before the next one.
    fn learn(&self, attempts: &mut Attempts, link: &Link) -> Duration {
        let Some(last) = &attempts.last else { return Duration::ZERO };
        if let Some(leader) = &last.leader {
            let is_new_leader = self.inner.known_nodes.learn_leader(Some(leader));
            if is_new_leader {
                // Try the new leader at once.
                return Duration::ZERO;
            }
        }
        if matches!(last.kind(), FailureKind::Stopped | FailureKind::Overloaded) {
            link.back_off();
        }
        self.inner.search_leader();
        let asked_for = last.retry_after_ms.map_or(Duration::ZERO, Duration::from_millis);
        // With several nodes the client tries the next one instead of waiting as long as this node asks.
        let is_alone = self.inner.known_nodes.is_single();
        let pause = attempts.backoff.next();
        if is_alone { pause.max(asked_for.min(RETRY_AFTER_MAX)) } else { pause }
    }

    /// The members and the leader, from the first node that responds.
    pub(super) async fn ask_for_members(&self) -> Result<MembersResponse, Failure> {
        let until = Instant::now() + self.deadline;
        let mut backoff = Backoff::default();
        loop {
            let link = self.inner.known_nodes.leader_or_next();
            let failure = match crate::client::discovery::members(&link).await {
                Ok(members) if self.inner.known_nodes.learn_members(&members) => return Ok(members),
                Ok(_) => crate::client::discovery::foreign(&link),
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
    let fits = matches!(
        (call, &reply),
        (_, reply::Kind::Failure(_))
            | (call::Kind::Write(_), reply::Kind::Write(_))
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
    ) || matches!(
        (call, &reply),
        (call::Kind::Within(WithinRequest { kind: Some(kind), .. }), reply) if is_read_by(kind, reply)
    );
    if fits { Ok(reply) } else { Err(Unanswered::NotUnderstood(Failure::wrong_reply(false))) }
}

/// Whether the kind of a reply matches this read of a namespace.
fn is_read_by(kind: &within_request::Kind, reply: &reply::Kind) -> bool {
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
fn continues(kind: &call::Kind) -> bool {
    match kind {
        call::Kind::Range(range)
        | call::Kind::Within(WithinRequest { kind: Some(within_request::Kind::Range(range)), .. }) => {
            !range.token.is_empty()
        }
        kind => {
            view_request(kind).is_some_and(|request| request.view.is_some_and(|view| view.time_ns.is_some()))
        }
    }
}

/// The encoded length of a call, which must fit into one message.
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
        assert!(matches!(other, Err(Unanswered::NotUnderstood(_))));
    }

    #[test]
    fn f14_a_call_that_no_message_holds_is_refused_with_limit_and_size() {
        let keys = vec![bytes::Bytes::from(vec![0; 60_000]); 1_200];
        let get = crate::wire::GetMultiRequest { keys, ..Default::default() };
        let failure = checked_length(&call::Kind::GetMulti(get)).unwrap_err();
        assert!(failure.message.contains("66846720") && failure.message.contains("72004800"), "{failure}");
    }
}
