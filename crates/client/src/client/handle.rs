//! `Client`: the handle of a cluster.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::sync::Semaphore;

use super::builder::ClientBuilder;
use super::cluster::Cluster;
use super::directory::Directory;
use super::newest_first::NewestFirst;
use super::session::Session;
use super::watch::{Watch, WatchFilter, WatchFrom};
use crate::caller::{Caller, InterfaceLimits};
use crate::complete::CompleteCaller;
use crate::keys::Keys;
use crate::tokens::Tokens;
use crate::wire::{Failure, MembersResponse, NewestFirstRequest, call, complete, reply};

/// A client of a cluster. It can use any node.
///
/// Clones share one client, and any task can use them; concurrent calls are sent in common messages. The
/// client finds the leader, follows it when it changes, and repeats calls that can be repeated. It repeats a
/// write under the same number, so the write is applied once. If the outcome of a write is unknown, the error
/// says so: `Network` with `ConnectionTimeout`, or [`Failure::outcome_unknown`].
///
/// Reads through the traits are linearizable by default. Eventual reads are spread over the nodes.
///
/// Calls and connections run on the Tokio runtime that the client was created on.
#[derive(Clone, Debug)]
pub struct Client {
    pub(super) inner: Arc<Inner>,
    pub(super) deadline: Duration,
}

#[derive(Debug)]
pub(super) struct Inner {
    pub(super) directory: Directory,
    pub(super) session: Session,
    pub(super) in_flight: Arc<Semaphore>,
    pub(super) settings: ClientBuilder,
    pub(super) is_looking: AtomicBool,
    /// Set if the given nodes turn out to belong to two clusters.
    pub(super) is_split: OnceLock<Failure>,
}

impl Client {
    /// Connects to the cluster of the nodes at `addresses` (`host:port`), with default options.
    ///
    /// # Errors
    ///
    /// As [`ClientBuilder::connect`].
    pub async fn connect(addresses: impl IntoIterator<Item = impl Into<String>>) -> Result<Self, Failure> {
        Self::builder().connect(addresses).await
    }

    /// A builder with options, for example deadlines and limits.
    pub fn builder() -> ClientBuilder {
        ClientBuilder::default()
    }

    pub(super) fn new(settings: ClientBuilder, directory: Directory) -> Result<Self, Failure> {
        let session = Session::new()?;
        let permits = usize::try_from(settings.in_flight_bytes_max).unwrap_or(usize::MAX);
        let in_flight = Arc::new(Semaphore::new(permits.min(Semaphore::MAX_PERMITS)));
        let deadline = settings.deadline;
        let is_looking = AtomicBool::new(false);
        let is_split = OnceLock::new();
        let inner = Inner { directory, session, in_flight, settings, is_looking, is_split };
        Ok(Self { inner: Arc::new(inner), deadline })
    }

    /// The same client with another deadline for its calls.
    #[must_use]
    pub fn with_deadline(&self, deadline: Duration) -> Self {
        Self { inner: Arc::clone(&self.inner), deadline }
    }

    /// The old name of [`Client::with_deadline`].
    #[must_use]
    #[deprecated(note = "it is called `Client::with_deadline` now")]
    pub fn within(&self, deadline: Duration) -> Self {
        self.with_deadline(deadline)
    }

    /// Operations beyond the traits: transactions, pages, namespaces, metadata, reads of older commits.
    pub fn keys(&self) -> Keys<&Self> {
        Keys::new(self)
    }

    /// The tokens of clients; for administrators.
    pub fn tokens(&self) -> Tokens<&Self> {
        Tokens::new(self)
    }

    /// Members, leadership and the state of the nodes.
    pub fn cluster(&self) -> Cluster<'_> {
        Cluster::new(self)
    }

    /// Streams the changes of the keys that match `filter`: whole commits, each once and in order.
    ///
    /// If a connection or node fails, the watch continues at another node from the same position.
    pub fn watch(&self, filter: WatchFilter, from: WatchFrom) -> Watch {
        Watch::new(self.clone(), String::new(), filter, from)
    }

    /// As [`Client::watch`], for the keys of a namespace, which must exist.
    pub fn watch_in_namespace(&self, name: &str, filter: WatchFilter, from: WatchFrom) -> Watch {
        Watch::new(self.clone(), name.to_owned(), filter, from)
    }

    /// All entries of a namespace, newest first; an empty name means the default keyspace. See
    /// [`NewestFirst`].
    ///
    /// # Errors
    ///
    /// If a node refuses the request, or none responds within the client's deadline.
    pub async fn newest_first(&self, request: NewestFirstRequest) -> Result<NewestFirst, Failure> {
        NewestFirst::open(self, request).await
    }

    /// The addresses of all nodes that the client knows.
    pub fn addresses(&self) -> Vec<String> {
        self.inner.directory.links().iter().map(|link| link.address().to_owned()).collect()
    }
}

impl CompleteCaller for Client {
    fn call_complete(
        &self,
        kind: complete::call::Kind,
    ) -> impl Future<Output = Result<complete::reply::Kind, Failure>> + Send {
        self.see_through(kind)
    }
}

impl Caller for Client {
    fn call(&self, kind: call::Kind) -> impl Future<Output = Result<reply::Kind, Failure>> + Send {
        self.call_released(kind)
    }

    async fn members(&self) -> Result<MembersResponse, Failure> {
        self.ask_for_members().await.map(Into::into)
    }

    fn limits(&self) -> InterfaceLimits {
        self.inner.settings.limits
    }
}

crate::client_api_over_caller!(Client);
crate::kv_backend_over_caller!(Client);
