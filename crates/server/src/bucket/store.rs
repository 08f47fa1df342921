//! `BucketServer`: the store that a server has open, and its knowledge of the other servers.
//!
//! Invariant: the writer answers a linearizable read only while it has its lease. Its successor opens the store
//! after that lease has ended. A reader refreshes from the bucket instead, so it needs no writer.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use arc_swap::{ArcSwap, ArcSwapOption};
use bytes::Bytes;
use futures_util::TryStreamExt as _;
use pentad_keyspace::{
    At, Consistency, Error, ErrorKind, KeyRange, Keyspace, Lookup, Result, Row, Scan, SharedBucket,
};
use pentad_protocol::security::TOKENS;
use pentad_protocol::wire::complete as wire;
use tokio::sync::{Mutex, watch};

use crate::error::no_namespace;
use crate::host::{Host, blocking, random_id};
use crate::writes::{RequestIds, Writer};

/// How long a writer relies on a check of the claims.
pub(crate) const LEASE: Duration = Duration::from_secs(3);

/// The start of a check that found no newer claim. The wall clock also counts the time of a suspend.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Lease {
    monotonic_start: Instant,
    wall_start: SystemTime,
}

impl Lease {
    pub(crate) fn from_now() -> Self {
        Self { monotonic_start: Instant::now(), wall_start: SystemTime::now() }
    }

    fn is_valid(&self) -> bool {
        let age = self.monotonic_start.elapsed().max(self.wall_start.elapsed().unwrap_or_default());
        age < LEASE
    }
}

#[derive(Clone)]
struct OpenStore {
    store: Arc<Writer>,
    /// `None` in a reader.
    lease: Option<Lease>,
}

pub(crate) struct BucketServer {
    pub(crate) host: Arc<Host>,
    pub(crate) me: wire::NodeIdentity,
    pub(crate) bucket: Arc<dyn SharedBucket>,
    pub(crate) url: String,
    pub(crate) is_read_only: bool,
    /// The last failure of the bucket, until it has a writer again.
    pub(crate) fault: ArcSwapOption<String>,
    open: watch::Sender<Option<OpenStore>>,
    /// The running servers, as the writer has last listed them.
    pub(crate) members: ArcSwap<Vec<wire::Member>>,
    /// The sequence and the key count at the last [`Self::reload`].
    pub(crate) status: ArcSwap<pentad_keyspace::Status>,
    /// The check of a token cannot wait for the bucket, so all records are in memory.
    tokens: ArcSwap<HashMap<Bytes, Bytes>>,
    reloading: Mutex<()>,
    pub(crate) request_ids: RequestIds,
    /// True once the server has closed its store for good.
    pub(crate) has_ended: watch::Sender<bool>,
}

impl BucketServer {
    pub(crate) fn new(
        host: Arc<Host>,
        me: wire::NodeIdentity,
        bucket: Arc<dyn SharedBucket>,
        url: String,
        is_read_only: bool,
    ) -> Result<Self> {
        let request_ids = RequestIds::new(random_id()?);
        Ok(Self {
            host,
            me,
            bucket,
            url,
            is_read_only,
            fault: ArcSwapOption::empty(),
            open: watch::Sender::default(),
            members: ArcSwap::default(),
            status: ArcSwap::default(),
            tokens: ArcSwap::default(),
            reloading: Mutex::default(),
            request_ids,
            has_ended: watch::Sender::default(),
        })
    }

    /// Serves a reader, or a writer with a lease. Views of the replaced keyspace keep it open.
    pub(crate) fn serve(&self, store: Arc<Writer>, lease: Option<Lease>) {
        self.open.send_replace(Some(OpenStore { store, lease }));
    }

    /// Stops serving, and closes the store.
    pub(crate) async fn close(&self) -> Result<()> {
        let Some(OpenStore { store, .. }) = self.open.send_replace(None) else { return Ok(()) };
        blocking(move || store.keyspace.close()).await
    }

    pub(crate) fn is_open(&self) -> bool {
        self.open.borrow().is_some()
    }

    /// The store, if this server is the writer and has its lease.
    pub(crate) fn writer(&self) -> Option<Arc<Writer>> {
        let open = self.open.borrow();
        let OpenStore { store, lease } = open.as_ref()?;
        lease.is_some_and(|lease| lease.is_valid()).then(|| Arc::clone(store))
    }

    pub(crate) fn leader(&self) -> Option<wire::LeaderHint> {
        let members = self.members.load();
        let leader = members.iter().find(|member| member.role() == wire::Role::Leader)?;
        Some(wire::LeaderHint { id: leader.id, address: leader.address.clone() })
    }

    pub(crate) fn newest_sequence(&self) -> u64 {
        let open = self.open.borrow();
        let seen = open.as_ref().map_or(0, |open| open.store.keyspace.sequence_seen());
        seen.max(self.status.load().sequence)
    }

    /// The main keyspace, unless a writer needs its lease for `consistency` and has lost it.
    pub(crate) fn main(&self, consistency: Consistency) -> Result<Arc<dyn Keyspace>> {
        let is_current = |open: &OpenStore| {
            consistency == Consistency::Eventual || open.lease.is_none_or(|lease| lease.is_valid())
        };
        let open = self.open.borrow().clone().filter(is_current);
        let text = "this server has lost its contact with the bucket, and opens the store again";
        let open = open.ok_or_else(|| Error::new(ErrorKind::Unavailable, text))?;
        Ok(Arc::clone(&open.store.keyspace))
    }

    /// A keyspace whose eventual reads now satisfy `consistency`.
    pub(crate) async fn keyspace(&self, name: &str, consistency: Consistency) -> Result<Arc<dyn Keyspace>> {
        let main = self.main(consistency)?;
        // This also waits for the running commit of a writer, which other servers may have seen already.
        let mut found = main.find_namespace(name, consistency).await?;
        if found.is_none() && consistency == Consistency::Eventual {
            // The client may have just created the namespace through the writer.
            found = main.find_namespace(name, Consistency::Linearizable).await?;
        }
        Ok(found.ok_or_else(|| no_namespace(name))?)
    }

    /// A keyspace whose eventual reads of `key` now satisfy `consistency`. Unlike [`Self::keyspace`], this does not
    /// make the writer wait for a running commit of other keys.
    pub(crate) async fn keyspace_for_key(
        &self,
        name: &str,
        key: &[u8],
        consistency: Consistency,
    ) -> Result<Arc<dyn Keyspace>> {
        let writer = if consistency == Consistency::Eventual { None } else { self.writer() };
        let Some(main) = writer else { return self.keyspace(name, consistency).await };
        let keyspace = main.keyspace.namespace(name, false).await?.ok_or_else(|| no_namespace(name))?;
        // This read waits for a running commit of the key.
        keyspace.info(Lookup::Key(key), consistency).await?;
        Ok(keyspace)
    }

    pub(crate) fn cached_token(&self, id: &str) -> Option<Bytes> {
        self.tokens.load().get(id.as_bytes()).cloned()
    }

    /// Reads the tokens and the status again, if there is a new commit.
    pub(crate) async fn reload(&self, consistency: Consistency) -> Result<()> {
        let main = self.keyspace("", consistency).await?;
        let _in_order = self.reloading.lock().await;
        let status = main.status(Consistency::Eventual).await?;
        if status.sequence > self.status.load().sequence {
            let tokens = match main.view(At::Now(Consistency::Eventual)).await?.namespace(TOKENS).await? {
                Some(tokens) => {
                    tokens.scan(Scan::new(KeyRange::ALL)).map_ok(Row::into_pair).try_collect().await?
                }
                None => HashMap::new(),
            };
            self.tokens.store(Arc::new(tokens));
            self.status.store(Arc::new(status));
        }
        Ok(())
    }
}
