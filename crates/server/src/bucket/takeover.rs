//! Chooses the writer among the servers of a bucket. Each server runs [`run`] as a task until it shuts down.
//!
//! The other servers send the writer heartbeats. If it stops answering, a standby opens the store in its place.
//! The store itself keeps the claims and the lease; this file only decides when to open it.
//!
//! A *vacancy* is a claim that names no writer. A writer leaves one when it closes the store, and a standby then
//! takes over at once. A program that is no server gets no heartbeats: the open fails while it runs. A read-only
//! server sends heartbeats and reads the claims too, but never takes over.
//!
//! Invariants: opening the store fences all earlier writers: they can commit no more. So no write depends on
//! a clock. A server answers as the writer only while it has the store open and its lease lasts.
//!
//! # When the writer stops
//!
//! 1. A standby misses four heartbeats. That takes a second, or five if the writer is silent.
//! 2. Its open adds a claim (`docs/reference/bucket-format.md`) to the bucket. Only one standby succeeds.
//! 3. The open waits 3.75 seconds. A lease lasts 3 seconds, so the old writer has stopped answering linearizable
//!    reads by then.
//! 4. The open fences the old writer whatever the clocks say.
//!
//! A writer that cannot write closes the store, and leaves the next claim to its standbys for five seconds.
//!
//! After SIGTERM the writer leaves a vacancy, so a standby skips these waits. Each write stores its outcome
//! for an hour, even if it changes nothing, so the new writer applies a repeated write once.
//!
//! # Reads at the writer
//!
//! The writer commits with a put of an object to the bucket. Another server can find that object before the
//! writer gets the answer to its put. So a linearizable read at the writer waits for the running put. The
//! `get` of a `Client` skips the wait if the commit names only other keys. Each server expires keys by its
//! own clock.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use pentad_keyspace::{
    Consistency, Error, ErrorKind, Holder, Result, ServedStore, SharedBucket, WriterClaim,
};
use pentad_protocol::wire::{self, Role};
use pentad_protocol::{Failure, FailureKind};
use prost::Message;
use tokio::time::{Instant, sleep, timeout};

use super::store::BucketServer;
use crate::host::blocking;
use crate::peers;
use crate::relay::Relay;
use crate::writes::Writer;

/// The name under which heartbeats travel through the method `Peer.Relay`.
const PROTOCOL: &str = "bucket";
/// The pause between two heartbeats. The reloads of the tokens and the writer's probes have this pace too.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(250);
/// How long the writer may take to answer a heartbeat.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(1);
/// The additional pause after a round that has failed, or in which a read-only server has found no writer.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The pause after an open that a running program has refused. Each attempt costs both sides a put.
const PROGRAM_DELAY: Duration = Duration::from_secs(5);
/// How long a stopping server waits for its running calls. A standby waits as long.
const LAST_CALLS_MAX: Duration = Duration::from_secs(5);
/// A standby takes over after this many heartbeats in a row without an answer.
const MISSED_MAX: u32 = 4;
/// A writer that has failed waits this many rounds instead, so that a standby can take over first.
const FAILED_WRITER_MISSED_MAX: u32 = 5 * MISSED_MAX;
/// A silent server leaves the list of members after this time.
const SILENT_MAX: Duration = Duration::from_secs(10);

/// Keeps the list of members. In the writer it receives the heartbeats, and answers each with that list.
struct Roster {
    server: Arc<BucketServer>,
    /// This server as a follower or a learner, which is how its own heartbeats describe it.
    me: wire::Member,
    /// Whether this server is opening the store as its writer.
    is_opening: AtomicBool,
    /// Each member by its id, with the time at which this server last heard from it.
    last_heartbeats: Mutex<BTreeMap<u32, (wire::Member, Instant)>>,
}

impl Roster {
    /// Notes the heartbeat of `sender`, if any. Then stores and returns the new list of members: this server
    /// as the leader, and the servers that it has heard from lately.
    fn publish(&self, sender: Option<wire::Member>) -> Vec<wire::Member> {
        let mut last_heartbeats = self.last_heartbeats.lock().unwrap_or_else(PoisonError::into_inner);
        let leader = wire::Member { role: Role::Leader.into(), ..self.me.clone() };
        for member in sender.into_iter().chain([leader]) {
            last_heartbeats.insert(member.id, (member, Instant::now()));
        }
        last_heartbeats.retain(|_, (_, heard_at)| heard_at.elapsed() < SILENT_MAX);
        let members = Vec::from_iter(last_heartbeats.values().map(|(member, _)| member.clone()));
        self.server.members.store(Arc::new(members.clone()));
        members
    }

    /// Removes the leader from the list of members, and lists this server in its ordinary role.
    fn forget_leader(&self) {
        let mut members = self.server.members.load().to_vec();
        members.retain(|member| member.role() != Role::Leader && member.id != self.me.id);
        members.push(self.me.clone());
        self.server.members.store(Arc::new(members));
    }
}

impl Relay for Roster {
    /// Answers a heartbeat. A server that is still opening the store answers too, so that the other standbys
    /// do not take over from it.
    fn answer(self: Arc<Self>, message: Bytes) -> BoxFuture<'static, Result<Bytes, Failure>> {
        Box::pin(async move {
            if !self.is_opening.load(Ordering::SeqCst) && self.server.writer().is_none() {
                return Err(Failure::new(FailureKind::NotLeader, "this server is not the writer"));
            }
            let sender = Message::decode(message).map_err(|error| Failure::invalid(error.to_string()))?;
            let members = self.publish(Some(sender));
            Ok(wire::MembersResponse { members, ..Default::default() }.encode_to_vec().into())
        })
    }
}

/// The part of this server in the choice of the writer.
struct Candidate {
    server: Arc<BucketServer>,
    roster: Arc<Roster>,
    /// The newest claim that this server has seen.
    claim: WriterClaim,
    /// The number of rounds in a row in which the writer of `claim` has not answered. A round is one call of
    /// `run_round`, and has at most one heartbeat.
    missed: u32,
    /// Whether this server has failed as the writer, and no other server has answered since.
    has_failed: bool,
}

/// Takes part in the choice of the writer until the server shuts down. Then waits for the running calls, and
/// hands the bucket over. `claim` is the newest claim at the start.
pub(crate) async fn run(server: Arc<BucketServer>, claim: WriterClaim) {
    let me = own_member(&server);
    let roster = server.host.relays.find_or_add(PROTOCOL, || Roster {
        server: Arc::clone(&server),
        me,
        is_opening: false.into(),
        last_heartbeats: Mutex::default(),
    });
    roster.forget_leader();
    let mut candidate =
        Candidate { server: Arc::clone(&server), roster, claim, missed: 0, has_failed: false };
    tokio::select! {
        () = candidate.run() => {}
        () = keep_reloading(&server) => {}
        () = server.host.closing() => {}
    }
    if let Some(writer) = server.writer() {
        writer.end_waits();
    }
    if tokio::time::timeout(LAST_CALLS_MAX, server.host.finish_calls()).await.is_err() {
        tracing::warn!("some calls have not finished before the shutdown");
    }
    if let Err(error) = server.close().await {
        tracing::warn!(%error, "cannot hand the bucket over; a standby takes it after the lease");
    }
    server.has_ended.send_replace(true);
}

/// The entry of `server` in the list of members while it is not the writer.
fn own_member(server: &BucketServer) -> wire::Member {
    let (role, status) = if server.is_read_only {
        (Role::Learner, wire::MemberStatus::ReadOnly)
    } else {
        (Role::Follower, wire::MemberStatus::Active)
    };
    wire::Member {
        id: server.me.node_id,
        address: server.me.address.clone(),
        role: role.into(),
        status: status.into(),
        ..Default::default()
    }
}

/// Keeps the cached tokens and the status of the store current. Never returns.
async fn keep_reloading(server: &BucketServer) {
    loop {
        if let Err(error) = server.reload(Consistency::Eventual).await {
            tracing::debug!(%error, "cannot read the tokens");
        }
        sleep(HEARTBEAT_INTERVAL).await;
    }
}

impl Candidate {
    /// Runs one round after another. Never returns.
    async fn run(&mut self) {
        loop {
            if let Err(error) = self.run_round().await {
                self.server.host.telemetry.events.warn(error.to_string());
                self.server.fault.store(Some(Arc::new(error.to_string())));
                sleep(RETRY_DELAY).await;
            }
            sleep(HEARTBEAT_INTERVAL).await;
        }
    }

    /// Runs a request to the bucket on a thread that may block.
    fn on_bucket<T: Send + 'static, F: FnOnce(&dyn SharedBucket) -> Result<T> + Send + 'static>(
        &self,
        work: F,
    ) -> impl Future<Output = Result<T>> + use<T, F> {
        let bucket = Arc::clone(&self.server.bucket);
        blocking(move || work(&*bucket))
    }

    /// One round: follows the writer while it answers, and otherwise tries to take its place.
    async fn run_round(&mut self) -> Result<()> {
        if !self.server.is_open() {
            let reader = self.on_bucket(|bucket| bucket.open_reader()).await?;
            self.server.serve_as_reader(reader);
        }

        // A claim with this server's own address gets no heartbeat, and the round counts as missed. Such a
        // claim is left over: this server has stopped writing, or has restarted since.
        if let Holder::Server { id, address } = self.claim.holder.clone()
            && address != self.server.me.address
            && self.follow_writer(id, &address).await
        {
            return Ok(());
        }

        self.missed = self.missed.saturating_add(1);
        let has_newer_claim = self.adopt_newer_claim().await?;
        if has_newer_claim {
            // The next round follows the new claim.
            return Ok(());
        }
        if self.missed < self.missed_max() {
            return Ok(());
        }

        self.roster.forget_leader();
        if self.server.is_read_only {
            sleep(RETRY_DELAY).await;
            return Ok(());
        }
        self.take_over().await
    }

    /// The number of rounds without an answer after which this server tries to take over.
    fn missed_max(&self) -> u32 {
        if !self.has_failed {
            return if self.claim.holder == Holder::Nobody { 0 } else { MISSED_MAX };
        }
        // This server would probably fail again, so its standbys go first.
        let my_id = self.server.me.node_id;
        let is_standby = |member: &wire::Member| member.role() == Role::Follower && member.id != my_id;
        let makes_way = self.server.members.load().iter().any(is_standby);
        if makes_way { FAILED_WRITER_MISSED_MAX } else { MISSED_MAX }
    }

    /// Tries to open the store as its writer. If this server wins, it is the writer until it loses the store, and
    /// then closes the store.
    async fn take_over(&mut self) -> Result<()> {
        let (after, me) = (self.claim.number, self.server.me.clone());
        self.roster.is_opening.store(true, Ordering::SeqCst);
        let opened = self.on_bucket(move |bucket| bucket.open_writer(after, me.node_id, &me.address)).await;
        let store = match opened {
            Ok(store) => store,
            Err(error) => return self.give_way(error).await,
        };
        let Err(error) = self.lead(store).await;
        self.roster.forget_leader();
        self.note_failure();
        self.server.host.telemetry.events.warn(format!("this server stops writing: {error}"));
        self.server.fault.store(Some(Arc::new(error.to_string())));
        self.server.close().await
    }

    /// Lets the other standbys try first.
    fn note_failure(&mut self) {
        self.has_failed = true;
        self.missed = 0;
    }

    /// Follows a failed open. A faster standby is no fault, but a program that keeps the store is one.
    async fn give_way(&mut self, error: Error) -> Result<()> {
        self.roster.is_opening.store(false, Ordering::SeqCst);
        self.roster.forget_leader();
        if error.kind() != ErrorKind::Locked {
            self.note_failure();
            return Err(error);
        }
        self.adopt_newer_claim().await?;
        if self.claim.holder == Holder::Program {
            let fault = format!(
                "a program writes {}, so this server only reads until that program ends",
                self.server.url
            );
            self.server.host.telemetry.events.warn(fault.clone());
            self.server.fault.store(Some(Arc::new(fault)));
            sleep(PROGRAM_DELAY).await;
        }
        Ok(())
    }

    /// Sends a heartbeat to the writer, and adopts its list of members. Returns whether the writer has
    /// answered.
    async fn follow_writer(&mut self, id: u32, address: &str) -> bool {
        match self.heartbeat(id, address).await {
            Ok(members) => {
                self.server.members.store(Arc::new(members));
                self.server.fault.store(None);
                self.missed = 0;
                self.has_failed = false;
                true
            }
            Err(why) => {
                // Warn only once, at the miss that reaches the limit. The caller has not counted it yet.
                if self.missed + 1 == MISSED_MAX {
                    let events = &self.server.host.telemetry.events;
                    events.warn(format!("the writer at {address} does not answer: {why}"));
                }
                false
            }
        }
    }

    /// Sends one heartbeat to the writer at `address`, and returns the members that the writer lists.
    async fn heartbeat(&self, id: u32, address: &str) -> Result<Vec<wire::Member>, Failure> {
        let request = wire::RelayRequest {
            header: peers::header(self.server.me.clone(), id),
            protocol: PROTOCOL.to_owned(),
            payload: self.roster.me.encode_to_vec().into(),
        };
        let mut client = self.server.host.peers.client(address)?;
        let Ok(answer) = timeout(HEARTBEAT_TIMEOUT, client.relay(request)).await else {
            return Err(Failure::new(FailureKind::TimedOut, "the heartbeat timed out"));
        };
        let payload = answer?.into_inner().payload;
        let response = payload.and_then(|payload| wire::MembersResponse::decode(payload).ok());
        let response = response.ok_or_else(|| Failure::malformed("it lists no members"))?;
        Ok(response.members)
    }

    /// Reads the newest claim of the bucket, and adopts it if it is new. Returns whether it was new.
    async fn adopt_newer_claim(&mut self) -> Result<bool> {
        let claim = self.on_bucket(|bucket| bucket.newest_claim()).await?;
        if claim.number == self.claim.number {
            return Ok(false);
        }
        self.claim = claim;
        self.missed = 0;
        Ok(true)
    }

    /// Serves `store` as the writer. Ends only with an error: when another server or program takes the store, or
    /// when the bucket fails.
    async fn lead(&self, store: ServedStore) -> Result<std::convert::Infallible> {
        let writer = Arc::new(Writer::new(store.keyspace));
        self.server.serve_as_writer(Arc::clone(&writer), store.lease);
        self.roster.is_opening.store(false, Ordering::SeqCst);
        self.server.host.telemetry.events.info("this server is the writer now");
        self.server.fault.store(None);
        loop {
            self.roster.publish(None);
            sleep(HEARTBEAT_INTERVAL).await;
            // This probe fails if the store can no longer write, or has lost its claim.
            writer.keyspace.sync().await?;
            writer.expire_uploads().await;
        }
    }
}
