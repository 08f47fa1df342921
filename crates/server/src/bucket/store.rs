//! `BucketServer`: the state of one of the servers that share a bucket. It holds the open store, a copy of
//! the tokens, and the list of the other servers.
//!
//! The module `takeover` changes this state, and the `Backend` of the server answers calls from it. The store
//! is in one of three states:
//!
//! - Open as a *reader*. Every server begins in this state.
//! - Open as the writer. The store then renews the lease for as long as it has the claim.
//! - Closed, after the server has stopped writing or has shut down.
//!
//! Invariant: the writer answers a linearizable read only while it has its lease. Its successor opens the
//! store after that lease has ended. A reader refreshes from the bucket instead, so it needs no writer.

use std::collections::HashMap;
use std::sync::Arc;

use arc_swap::{ArcSwap, ArcSwapOption};
use bytes::Bytes;
use futures_util::TryStreamExt as _;
use pentad_keyspace::{
    At, Consistency, Error, ErrorKind, KeyRange, Keyspace, Lookup, Result, Row, Scan, ServerLease,
    SharedBucket,
};
use pentad_protocol::security::TOKENS;
use pentad_protocol::wire;
use tokio::sync::{Mutex, watch};

use crate::error::no_namespace;
use crate::host::{Host, blocking, random_id};
use crate::writes::{RequestIds, Writer};

#[derive(Clone)]
struct OpenStore {
    /// The keyspace of the store is `store.keyspace`. A reader has the wrapper `Writer` too, but does not
    /// commit through it.
    store: Arc<Writer>,
    /// The lease of the writer, which may have ended; `None` in a reader.
    lease: Option<Arc<dyn ServerLease>>,
}

pub(crate) struct BucketServer {
    pub(crate) host: Arc<Host>,
    pub(crate) me: wire::NodeIdentity,
    pub(crate) bucket: Arc<dyn SharedBucket>,
    pub(crate) url: String,
    pub(crate) is_read_only: bool,
    /// The last failure of the bucket, until it has a writer again.
    pub(crate) fault: ArcSwapOption<String>,
    /// `None` while the store is closed.
    open: watch::Sender<Option<OpenStore>>,
    /// The running servers, as the writer has last listed them.
    pub(crate) members: ArcSwap<Vec<wire::Member>>,
    /// The sequence and the key count, as [`Self::reload`] has last read them.
    pub(crate) status: ArcSwap<pentad_keyspace::Status>,
    /// The records of all tokens by their ids. They are in memory, because the check of a token cannot wait
    /// for the bucket.
    tokens: ArcSwap<HashMap<Bytes, Bytes>>,
    /// Lets one reload run at a time, so that older tokens never replace newer ones.
    reloading: Mutex<()>,
    /// The source of request ids for the writes that arrive without one.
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

    pub(crate) fn serve_as_reader(&self, keyspace: Arc<dyn Keyspace>) {
        let store = Arc::new(Writer::new(keyspace));
        self.open.send_replace(Some(OpenStore { store, lease: None }));
    }

    /// Serves `store` as the writer. If this replaces a reader, the reader's keyspace stays
    /// open for as long as it has views.
    pub(crate) fn serve_as_writer(&self, store: Arc<Writer>, lease: Arc<dyn ServerLease>) {
        self.open.send_replace(Some(OpenStore { store, lease: Some(lease) }));
    }

    /// Stops serving, and closes the store. A writer leaves a vacancy, so that a standby can take over at once.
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
        let has_lease = lease.as_ref().is_some_and(|lease| lease.is_valid());
        has_lease.then(|| Arc::clone(store))
    }

    /// The id and the address of the writer, according to the list of members.
    pub(crate) fn leader(&self) -> Option<wire::LeaderHint> {
        let members = self.members.load();
        let leader = members.iter().find(|member| member.role() == wire::Role::Leader)?;
        Some(wire::LeaderHint { id: leader.id, address: leader.address.clone() })
    }

    /// The last commit that this server has seen. While the store is closed, it comes from the last reload.
    pub(crate) fn newest_sequence(&self) -> u64 {
        let open = self.open.borrow();
        let seen = open.as_ref().map_or(0, |open| open.store.keyspace.sequence_seen());
        seen.max(self.status.load().sequence)
    }

    /// The main keyspace. Fails if the store is closed. A writer whose lease has ended serves only eventual
    /// reads.
    pub(crate) fn main(&self, consistency: Consistency) -> Result<Arc<dyn Keyspace>> {
        let can_serve = |open: &OpenStore| {
            consistency == Consistency::Eventual || open.lease.as_ref().is_none_or(|lease| lease.is_valid())
        };
        let open = self.open.borrow().clone().filter(can_serve);
        let text = "this server has lost its contact with the bucket, and opens the store again";
        let open = open.ok_or_else(|| Error::new(ErrorKind::Unavailable, text))?;
        Ok(Arc::clone(&open.store.keyspace))
    }

    /// The namespace `name`, once its eventual reads satisfy `consistency`.
    pub(crate) async fn keyspace(&self, name: &str, consistency: Consistency) -> Result<Arc<dyn Keyspace>> {
        let main = self.main(consistency)?;
        // In a reader, a linearizable lookup refreshes from the bucket. In the writer, it waits for the
        // running commit, which other servers may have seen already.
        let mut found = main.find_namespace(name, consistency).await?;
        if found.is_none() && consistency == Consistency::Eventual {
            // The client may have just created the namespace through the writer.
            found = main.find_namespace(name, Consistency::Linearizable).await?;
        }
        Ok(found.ok_or_else(|| no_namespace(name))?)
    }

    /// A keyspace whose eventual reads of `key` now satisfy `consistency`. Unlike [`Self::keyspace`], this
    /// does not make the writer wait for a running commit of other keys.
    pub(crate) async fn keyspace_for_key(
        &self,
        name: &str,
        key: &[u8],
        consistency: Consistency,
    ) -> Result<Arc<dyn Keyspace>> {
        let writer = if consistency == Consistency::Eventual { None } else { self.writer() };
        let Some(writer) = writer else { return self.keyspace(name, consistency).await };
        // The results do not matter. These reads only wait for a running commit of the key or of a namespace.
        writer.keyspace.info(Lookup::Key(key), consistency).await?;
        let found = writer.keyspace.find_namespace(name, Consistency::Eventual).await?;
        let keyspace = found.ok_or_else(|| no_namespace(name))?;
        if !name.is_empty() {
            keyspace.info(Lookup::Key(key), consistency).await?;
        }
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
            let view = main.view(At::Now(Consistency::Eventual)).await?;
            let tokens = match view.namespace(TOKENS).await? {
                Some(records) => {
                    records.scan(Scan::new(KeyRange::ALL)).map_ok(Row::into_pair).try_collect().await?
                }
                None => HashMap::new(),
            };
            drop(view);
            self.tokens.store(Arc::new(tokens));
            self.status.store(Arc::new(status));
        }
        Ok(())
    }
}
