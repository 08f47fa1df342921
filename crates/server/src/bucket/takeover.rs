//! Chooses the writer among the servers of a bucket.
//!
//! The newest claim in the bucket names the writer. The other servers send it heartbeats. If it stops answering, a
//! standby adds the next claim, waits until the old lease has ended, and opens the store.
//!
//! Invariants: opening the store fences all earlier writers, so no write depends on a clock. A server answers as
//! the writer only after it has opened the store and then found no newer claim.
//!
//! # When the writer stops
//!
//! 1. A standby misses four heartbeats. That takes a second, or five if the writer is silent.
//! 2. It adds a claim (`docs/reference/bucket-format.md`) to the bucket. Only one standby succeeds.
//! 3. It waits 3.75 seconds. The old writer relies on a check of the claims for 3 seconds, so it has stopped
//!    reading.
//! 4. It opens the store, which fences the old writer whatever the clocks say.
//!
//! A writer that cannot write closes the store, and leaves the next claim to its standbys for five seconds.
//!
//! After SIGTERM, a standby takes over without these waits. Each write stores its outcome for an hour, even if it
//! changes nothing, so the new writer applies a repeated write once.
//!
//! # Reads at the writer
//!
//! Another server can find a commit in the bucket before the writer gets the answer to its put. So a
//! linearizable read at the writer waits for that one put. The `get` of a `Client` skips the wait if the commit
//! names only other keys. Each server expires keys by its own clock.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use pentad_keyspace::{Consistency, Error, ErrorKind, Result, SharedBucket};
use pentad_protocol::wire::complete::{self as wire, Role};
use pentad_protocol::{Failure, FailureKind};
use prost::Message;
use tokio::time::{Instant, sleep, timeout};

use super::store::{BucketServer, LEASE, Lease};
use crate::host::blocking;
use crate::peers;
use crate::relay::Relay;
use crate::writes::Writer;

const PROTOCOL: &str = "bucket";
const HEARTBEAT: Duration = Duration::from_millis(250);
const ANSWER_MAX: Duration = Duration::from_secs(1);
/// How long a stopping server waits for its running calls. A standby waits as long.
const LAST_CALLS_MAX: Duration = Duration::from_secs(5);
/// A standby takes over after this many heartbeats in a row without an answer.
const MISSED_MAX: u32 = 4;
/// A silent server leaves the list of members after this time.
const SILENT_MAX: Duration = Duration::from_secs(10);

/// A claim is the identity of the writer. One without an address says that there is no writer and no lease.
#[derive(Default)]
pub(crate) struct Claim {
    number: u64,
    pub(crate) writer: wire::NodeIdentity,
}

impl Claim {
    /// The newest claim. The first server of a bucket adds one, which gives all servers `cluster_id`.
    pub(crate) fn first(bucket: &dyn SharedBucket, cluster_id: Bytes) -> Result<Self> {
        if let Some(claim) = Self::newest(bucket, 0)? {
            return Ok(claim);
        }
        bucket.claim(1, wire::NodeIdentity { cluster_id, ..Default::default() }.encode_to_vec().into())?;
        Self::newest(bucket, 0)?
            .ok_or_else(|| Error::new(ErrorKind::Unavailable, "the bucket has lost a new claim"))
    }

    fn newest(bucket: &dyn SharedBucket, after: u64) -> Result<Option<Self>> {
        let Some((number, bytes)) = bucket.newest_claim(after)? else { return Ok(None) };
        let damaged = |_| {
            Error::new(
                ErrorKind::Damaged,
                format!("claim {number} is damaged; stop all servers, and delete claims/"),
            )
        };
        Ok(Some(Self { number, writer: Message::decode(bytes).map_err(damaged)? }))
    }
}

/// Receives the heartbeats of the other servers.
struct Roster {
    server: Arc<BucketServer>,
    me: wire::Member,
    /// Whether this server has the newest claim, and is opening the store.
    is_opening: AtomicBool,
    heard: Mutex<BTreeMap<u32, (wire::Member, Instant)>>,
}

impl Roster {
    /// Lists this server as the leader, and the servers that it has heard lately.
    fn publish(&self, sender: Option<wire::Member>) -> Vec<wire::Member> {
        let mut heard = self.heard.lock().unwrap_or_else(PoisonError::into_inner);
        let leader = wire::Member { role: Role::Leader.into(), ..self.me.clone() };
        for member in sender.into_iter().chain([leader]) {
            heard.insert(member.id, (member, Instant::now()));
        }
        heard.retain(|_, (_, at)| at.elapsed() < SILENT_MAX);
        let members = Vec::from_iter(heard.values().map(|(member, _)| member.clone()));
        self.server.members.store(Arc::new(members.clone()));
        members
    }

    fn forget_leader(&self) {
        let mut members = self.server.members.load().to_vec();
        members.retain(|member| member.role() != Role::Leader && member.id != self.me.id);
        members.push(self.me.clone());
        self.server.members.store(Arc::new(members));
    }
}

impl Relay for Roster {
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
    claim: Claim,
    /// The rounds in a row in which the writer of that claim has not answered.
    missed: u32,
}

/// Runs until the node shuts down.
pub(crate) async fn run(server: Arc<BucketServer>, claim: Claim) {
    let (role, status) = if server.is_read_only {
        (Role::Learner, wire::MemberStatus::ReadOnly)
    } else {
        (Role::Follower, wire::MemberStatus::Active)
    };
    let me = &server.me;
    let me = wire::Member {
        id: me.node_id,
        address: me.address.clone(),
        role: role.into(),
        status: status.into(),
        ..Default::default()
    };
    let roster = server.host.relays.find_or_add(PROTOCOL, || Roster {
        server: Arc::clone(&server),
        me,
        is_opening: false.into(),
        heard: Mutex::default(),
    });
    roster.forget_leader();
    let mut candidate = Candidate { server: Arc::clone(&server), roster, claim, missed: 0 };
    tokio::select! {
        () = candidate.run() => {}
        () = refresh(&server) => {}
        () = server.host.closing() => {}
    }
    if tokio::time::timeout(LAST_CALLS_MAX, server.host.finish_calls()).await.is_err() {
        tracing::warn!("some calls have not finished before the shutdown");
    }
    if let Err(error) = candidate.resign().await {
        tracing::warn!(%error, "cannot hand the bucket over; a standby takes it after the lease");
    }
    server.has_ended.send_replace(true);
}

/// Keeps the tokens and the figures current.
async fn refresh(server: &BucketServer) {
    loop {
        if let Err(error) = server.reload(Consistency::Eventual).await {
            tracing::debug!(%error, "cannot read the tokens");
        }
        sleep(HEARTBEAT).await;
    }
}

impl Candidate {
    async fn run(&mut self) {
        loop {
            if let Err(error) = self.step().await {
                self.server.host.telemetry.events.warn(error.to_string());
                self.server.fault.store(Some(Arc::new(error.to_string())));
                sleep(ANSWER_MAX).await;
            }
            sleep(HEARTBEAT).await;
        }
    }

    fn on_bucket<T: Send + 'static, F: FnOnce(&dyn SharedBucket) -> Result<T> + Send + 'static>(
        &self,
        work: F,
    ) -> impl Future<Output = Result<T>> + use<T, F> {
        let bucket = Arc::clone(&self.server.bucket);
        blocking(move || work(&*bucket))
    }

    /// One round: follows the writer while it answers, and otherwise tries to take its place.
    async fn step(&mut self) -> Result<()> {
        if !self.server.is_open() {
            let reader = self.on_bucket(|bucket| bucket.open_reader()).await?;
            self.server.serve(Writer::new(reader).into(), None);
        }
        let me = self.server.me.clone();
        let address = self.claim.writer.address.clone();
        let is_vacant = address.is_empty();
        if !is_vacant && address != me.address {
            let has_answered = self.follow_writer(&address).await;
            if has_answered {
                return Ok(());
            }
        }
        self.missed = self.missed.saturating_add(1);
        // A writer that has failed would probably fail again, so its standbys go first.
        let is_standby = |member: &wire::Member| member.role() == Role::Follower && member.id != me.node_id;
        let makes_way = self.claim.writer == me && self.server.members.load().iter().any(is_standby);
        let missed_max = if makes_way { 5 * MISSED_MAX } else { MISSED_MAX };
        let has_newer_claim = self.adopt_newer_claim().await?;
        if has_newer_claim || (self.missed < missed_max && !is_vacant) {
            return Ok(());
        }
        self.roster.forget_leader();
        if self.server.is_read_only {
            sleep(ANSWER_MAX).await;
            return Ok(());
        }
        self.add_claim(&me).await?;
        // The claim decides, because the answer to a repeated put does not say whose claim it is.
        let has_newer_claim = self.adopt_newer_claim().await?;
        if !has_newer_claim || self.claim.writer != me {
            return Ok(());
        }
        self.roster.is_opening.store(true, Ordering::SeqCst);
        let Err(error) = self.lead(is_vacant).await;
        self.roster.is_opening.store(false, Ordering::SeqCst);
        self.roster.forget_leader();
        self.server.host.telemetry.events.warn(format!("this server stops writing: {error}"));
        self.server.fault.store(Some(Arc::new(error.to_string())));
        self.server.close().await
    }

    /// Sends a heartbeat to the writer, and adopts its list of members. Returns whether the writer has answered.
    async fn follow_writer(&mut self, address: &str) -> bool {
        match self.heartbeat(address).await {
            Ok(members) => {
                self.server.members.store(Arc::new(members));
                self.server.fault.store(None);
                self.missed = 0;
                true
            }
            Err(why) => {
                if self.missed + 1 == MISSED_MAX {
                    let events = &self.server.host.telemetry.events;
                    events.warn(format!("the writer at {address} does not answer: {why}"));
                }
                false
            }
        }
    }

    async fn heartbeat(&self, address: &str) -> Result<Vec<wire::Member>, Failure> {
        let request = wire::RelayRequest {
            header: peers::header(self.server.me.clone(), self.claim.writer.node_id),
            protocol: PROTOCOL.to_owned(),
            payload: self.roster.me.encode_to_vec().into(),
        };
        let mut client = self.server.host.peers.client(address)?;
        let Ok(answer) = timeout(ANSWER_MAX, client.relay(request)).await else {
            return Err(Failure::new(FailureKind::TimedOut, "the heartbeat timed out"));
        };
        let answer =
            answer?.into_inner().payload.and_then(|payload| wire::MembersResponse::decode(payload).ok());
        Ok(answer.ok_or_else(|| Failure::malformed("it lists no members"))?.members)
    }

    /// Reads the newest claim of the bucket, and adopts it if it is new. Returns whether it was new.
    async fn adopt_newer_claim(&mut self) -> Result<bool> {
        let after = self.claim.number;
        let Some(claim) = self.on_bucket(move |bucket| Claim::newest(bucket, after)).await? else {
            return Ok(false);
        };
        self.claim = claim;
        self.missed = 0;
        Ok(true)
    }

    async fn add_claim(&self, writer: &wire::NodeIdentity) -> Result<()> {
        let number = self.claim.number + 1;
        let contents = writer.encode_to_vec().into();
        self.on_bucket(move |bucket| bucket.claim(number, contents)).await
    }

    /// Writes until another server or program takes the store, or the bucket fails.
    async fn lead(&mut self, was_vacant: bool) -> Result<std::convert::Infallible> {
        if !was_vacant {
            // The margin covers clocks that run at different rates.
            sleep(LEASE + LEASE / 4).await;
        }
        let keyspace = self.on_bucket(|bucket| bucket.open_writer()).await?;
        let writer = Arc::new(Writer::new(keyspace));
        self.renew(&writer).await?;
        self.roster.is_opening.store(false, Ordering::SeqCst);
        self.server.host.telemetry.events.info("this server is the writer now");
        self.server.fault.store(None);
        let renewals = async {
            loop {
                sleep(LEASE / 3).await;
                self.renew(&writer).await?;
            }
        };
        // A sync waits behind long commits, which must not cost the lease.
        let probes = async {
            loop {
                sleep(HEARTBEAT).await;
                writer.keyspace.sync().await?;
                writer.expire_uploads().await;
            }
        };
        tokio::select! {
            end = renewals => end,
            end = probes => end,
        }
    }

    /// Renews the lease of the writer. Fails if the bucket has a newer claim.
    async fn renew(&mut self, writer: &Arc<Writer>) -> Result<()> {
        let lease = Lease::from_now();
        if self.adopt_newer_claim().await? {
            return Err(Error::new(ErrorKind::Closed, "another server has taken over"));
        }
        self.server.serve(Arc::clone(writer), Some(lease));
        self.roster.publish(None);
        Ok(())
    }

    /// Closes the store. A writer then lets a standby take over at once.
    async fn resign(&self) -> Result<()> {
        let was_writer = self.server.writer().is_some();
        self.server.close().await?;
        let vacancy =
            wire::NodeIdentity { cluster_id: self.claim.writer.cluster_id.clone(), ..Default::default() };
        if was_writer { self.add_claim(&vacancy).await } else { Ok(()) }
    }
}
