//! The state that the clones of a client share.
//!
//! An [`Inner`] has the connections of one Tokio runtime. A client may have a second one, its twin (see
//! `background.rs`). To their user the two are one client, so they share their [`Knowledge`].

use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, OnceLock};

use pentad_protocol::keyspace::lock_waiters::LockWaiters;
use pentad_protocol::wire::Failure;
use pentad_protocol::{Opaque, Spool};
use tokio::sync::Semaphore;

use super::background::Background;
use super::builder::ClientBuilder;
use super::known_nodes::KnownNodes;
use super::session::Session;
use super::watch_start::WatchStarts;

/// The state that a client shares with its twin.
#[derive(Debug, Default)]
pub(super) struct Knowledge {
    /// The failure of all further calls, if the nodes that the user named turn out to belong to two clusters.
    pub(super) cluster_conflict: OnceLock<Failure>,
    /// Whether the server keeps its store in a bucket. Set when the client connects.
    pub(super) serves_bucket: OnceLock<bool>,
    /// The highest commit sequence that the keyspaces of this client have seen in a reply.
    pub(super) seen: AtomicU64,
    /// The sequence of the commit that a replica needs to show all writes of this client.
    pub(super) written: AtomicU64,
    /// The watches that are being opened. Later calls wait for them.
    pub(super) watch_starts: WatchStarts,
    /// The unsent bytes of the streams.
    pub(super) spool: Arc<Spool>,
}

/// The connections of a client, and the calls on them.
///
/// `AssertUnwindSafe` lets a `Client` cross `catch_unwind`. `Opaque` only hides a large type from the
/// compiler, which shortens the builds.
#[derive(Debug)]
pub(super) struct Inner {
    pub(super) settings: ClientBuilder,
    pub(super) knowledge: Arc<Knowledge>,
    pub(super) known_nodes: AssertUnwindSafe<Opaque<KnownNodes>>,
    /// Numbers the writes, so that a node applies a repeated write once.
    pub(super) session: Session,
    /// Limits the bytes of the calls in flight. A permit stands for one byte.
    pub(super) in_flight: Arc<Semaphore>,
    /// Paces the repetitions of writes that an exclusive transaction has turned away.
    pub(super) lock_waiters: LockWaiters,
    /// Whether a task is looking for the leader.
    pub(super) is_searching: AtomicBool,
    /// The private runtime, if this state belongs to a twin or to a client from `connect_blocking`.
    pub(super) background: Option<AssertUnwindSafe<Opaque<Background>>>,
    /// The twin, which the first detached call makes. It stays unset if `background` is set.
    pub(super) twin: AssertUnwindSafe<Opaque<OnceLock<Arc<Inner>>>>,
}

impl Inner {
    pub(super) fn new(
        settings: ClientBuilder,
        knowledge: Arc<Knowledge>,
        known_nodes: KnownNodes,
        background: Option<Background>,
    ) -> Result<Self, Failure> {
        let permits = usize::try_from(settings.in_flight_bytes_max).unwrap_or(usize::MAX);
        Ok(Self {
            settings,
            knowledge,
            known_nodes: AssertUnwindSafe(Opaque::new(known_nodes)),
            session: Session::new()?,
            in_flight: Arc::new(Semaphore::new(permits.min(Semaphore::MAX_PERMITS))),
            lock_waiters: LockWaiters::default(),
            is_searching: AtomicBool::new(false),
            background: background.map(Opaque::new).map(AssertUnwindSafe),
            twin: AssertUnwindSafe::default(),
        })
    }
}
