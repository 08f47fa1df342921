//! `Guest`: one client of a server, together with its rights.
//!
//! Every port turns an authenticated client into a guest, and reaches the store only through it. This file
//! has the type and three groups of methods:
//!
//! - the ways to the keys, such as [`Guest::keyspace`] and [`Guest::view`];
//! - facts about the server, such as [`Guest::status`], reduced to what the token may see;
//! - the `may_` methods, with which a protocol checks a whole command before it runs any part of it.
//!
//! A token has *scopes* (read, write, admin), and may be limited to one namespace or to a prefix of the keys.
//!
//! Invariant: the `may_` methods read no key of the request, so a refusal reveals nothing about it.

use std::sync::Arc;

use bytes::Bytes;
use pentad_keyspace::effects::{Action, Effect, Visitor};
use pentad_keyspace::files::{Report, SizeReport};
use pentad_keyspace::{Consistency, KeyRange, Keyspace, View};
use pentad_protocol::Failure;
use pentad_protocol::wire::{self, call};

use super::keyspace::GuestKeyspace;
use crate::access::{Access, Service};
use crate::accounts::Account;
use crate::backend::Backend;
use crate::host::Host;

/// An admitted client. Its calls are answered as far as its token permits.
#[derive(Clone)]
pub struct Guest {
    /// The state that all clients of the server share, including the backend.
    pub(crate) service: Arc<Service>,
    /// The rights of the client: full access, or those of a token.
    pub(crate) access: Access,
    /// The connection of the client; `None` for a caller inside the process, which uses the server's own
    /// account.
    pub(crate) account: Option<Arc<Account>>,
    /// Whether the caller itself waits for a *long lock*, and then repeats its write. That is the lock of an
    /// exclusive transaction that is older than 250 ms. The server then fails such a write at once instead of
    /// holding it back.
    pub(crate) waits_for_locks: bool,
    /// Whether this is the program that runs the server. Its eventual reads see its own writes; see the
    /// module `own_writes`. Other guests can have full access too.
    pub(crate) is_owner: bool,
}

impl std::fmt::Debug for Guest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Guest").finish_non_exhaustive()
    }
}

impl Guest {
    /// The guest of the program that runs the server. It may do everything.
    #[doc(hidden)]
    pub fn owner(host: Arc<Host>, backend: Arc<dyn Backend>) -> Self {
        Self {
            service: Service::new(host, backend),
            access: Access::Full,
            account: None,
            waits_for_locks: false,
            is_owner: true,
        }
    }

    /// The guest for a client that has authenticated. This also marks its connection as authenticated.
    pub(crate) fn admitted(service: &Arc<Service>, access: Access, account: &Arc<Account>) -> Self {
        account.authenticate(access.id());
        Self {
            service: Arc::clone(service),
            access,
            account: Some(Arc::clone(account)),
            waits_for_locks: false,
            is_owner: false,
        }
    }

    /// The account that pays for the memory of this client.
    #[doc(hidden)]
    pub fn account(&self) -> &Arc<Account> {
        self.account.as_ref().unwrap_or(&self.service.host.own_account)
    }

    /// The connections of all ports, for a token with the scope `admin`.
    #[doc(hidden)]
    pub fn connections(&self) -> pentad_keyspace::Result<Vec<Arc<Account>>> {
        self.access.check(&Effect::on_store(Action::Administer))?;
        Ok(self.service.host.accounts.list())
    }

    /// A copy of this guest with other rights.
    pub(super) fn with_access(&self, access: Access) -> Self {
        Self { service: Arc::clone(&self.service), access, account: self.account.clone(), ..*self }
    }

    /// Adapts the client to a protocol that has a [waiting room](crate::writes::WaitingRoom) of its own. A
    /// long lock then fails its writes at once.
    #[doc(hidden)]
    #[must_use]
    pub fn waiting_for_locks(self) -> Self {
        Self { waits_for_locks: true, ..self }
    }

    /// The id of the client's token or certificate; empty for full access. Equal ids have equal rights.
    pub fn id(&self) -> &str {
        self.access.id()
    }

    /// The keys of the cluster, as far as the token permits. Each read and each commit is checked and counted
    /// like the same call over the wire.
    pub fn keyspace(&self) -> Arc<dyn Keyspace> {
        self.keyspace_of("")
    }

    /// The keys of a namespace, as far as the token permits. The namespace need not exist yet.
    pub fn keyspace_of(&self, namespace: &str) -> Arc<dyn Keyspace> {
        Arc::new(GuestKeyspace::of(Arc::new(self.clone()), namespace))
    }

    /// The current view of the main keyspace, also for a token that covers only a
    /// [namespace](View::namespace). Each read of the view is checked.
    ///
    /// # Errors
    ///
    /// The token is no longer valid, or the node cannot satisfy the consistency.
    pub async fn view(&self, consistency: Consistency) -> pentad_keyspace::Result<Arc<dyn View>> {
        self.access.check_valid()?;
        GuestKeyspace::of(Arc::new(self.clone()), "").open_view(pentad_keyspace::At::Now(consistency)).await
    }

    /// The cheapest consistency for a view that has all writes acknowledged before this call: eventual if
    /// this server is sure to have them, and linearizable otherwise. Use it for the reads that prepare a
    /// write, so that a cluster of one node can still take its fast path for a lone write.
    pub fn consistency_for_update(&self) -> Consistency {
        if self.service.backend.is_current() { Consistency::Eventual } else { Consistency::Linearizable }
    }

    /// The time of the cluster in nanoseconds since 1970-01-01 UTC. The [time of a view](View::time) stands
    /// still while nothing is written and no key expires.
    ///
    /// # Errors
    ///
    /// The node belongs to no cluster, or has failed.
    pub fn time(&self) -> pentad_keyspace::Result<u64> {
        Ok(self.service.backend.time()?)
    }

    /// The time of the store's last restore from a backup.
    #[doc(hidden)]
    pub fn restored_at(&self) -> Option<u64> {
        self.service.backend.current().ok()?.keyspace.files()?.restored_at()
    }

    /// The prefix, possibly empty, of the keys of a namespace that the token may read; `None` if it may read
    /// none. The node does not count a `None` as a refusal.
    ///
    /// # Errors
    ///
    /// The token is no longer valid.
    pub fn readable_prefix(&self, namespace: &str) -> pentad_keyspace::Result<Option<Bytes>> {
        Ok(self.access.readable_prefix(namespace)?)
    }

    /// The replica of this node for reading, once it satisfies the consistency of `call`. The caller must
    /// read only the keys of the call.
    ///
    /// # Errors
    ///
    /// The token does not permit the call, or the node cannot be sure to have everything.
    #[cfg(feature = "replica")]
    pub async fn replica_for(&self, call: &call::Kind) -> Result<pentad_local_backend::Store, Failure> {
        self.access.check(&call.clone())?;
        self.access.count()?;
        let source = self.source("", crate::reads::consistency_of(call.consistency())).await?;
        // Only a keyspace in a local directory has a store of the engine behind it.
        let directory = source.keyspace.implementation().and_then(|keyspace| keyspace.downcast_ref());
        let directory = directory.ok_or_else(crate::error::no_cluster)?;
        Ok(pentad_local_backend::Directory::store(directory).read_only_handle())
    }

    /// Checks whether the token permits a call of the wire protocol. It neither runs the call nor counts it
    /// against the rate limit.
    ///
    /// # Errors
    ///
    /// If the token does not permit the call.
    pub fn permits(&self, call: &call::Kind) -> Result<(), Failure> {
        self.access.check(&call.clone())
    }

    /// A copy of this client for a protocol that reads metadata of keys before it writes them, for example to
    /// count the keys that a delete finds. The scope write then suffices for describing a key, and for
    /// conditions on its existence and its version. Reading a value still needs the scope read.
    ///
    /// The protocol first checks each request with [`Guest::permits`] of the ordinary client.
    #[must_use]
    pub fn preparing_writes(&self) -> Self {
        self.with_access(self.access.preparing_writes())
    }

    /// Whether the client may see figures of the whole store, such as its size. False for a token that is
    /// limited to a namespace or to a prefix.
    pub fn covers_all_keys(&self) -> bool {
        self.access.covers_all_keys()
    }

    /// The node as it sees itself and its cluster now. It has the number of keys and the free space only for
    /// a client that [covers all keys](Self::covers_all_keys).
    pub fn status(&self) -> wire::StatusResponse {
        self.access.restrict_status(self.service.backend.status())
    }

    /// The two fields of the status that every answer of etcd's protocol has.
    #[doc(hidden)]
    pub fn node_and_term(&self) -> (wire::NodeIdentity, u64) {
        self.service.backend.node_and_term()
    }

    /// The members of the cluster, and its leader.
    ///
    /// # Errors
    ///
    /// The server has stopped, or belongs to no cluster yet.
    pub async fn members(&self) -> Result<wire::MembersResponse, Failure> {
        let backend = Arc::clone(&self.service.backend);
        let answer = self.service.host.run(async move { backend.members().await }).await;
        let (members, _statuses) = answer.ok_or_else(crate::error::stopped)??;
        Ok(members)
    }

    /// Whether this server refuses puts for lack of space.
    #[doc(hidden)]
    pub fn is_full(&self) -> bool {
        self.service.backend.is_full()
    }

    /// The size of a store with a size bound; `None` without a bound. A client that does not cover all keys
    /// learns only whether the store evicts, and gets zero for each figure.
    #[doc(hidden)]
    pub fn size(&self) -> Option<SizeReport> {
        let size = self.service.backend.size()?;
        if self.covers_all_keys() {
            return Some(size);
        }
        Some(SizeReport { evicts: size.evicts, ..SizeReport::default() })
    }

    /// The figures of the whole store. Unlike `status` and `size`, this ignores the token, so the caller must
    /// hide them from a client that does not cover all keys.
    #[doc(hidden)]
    pub fn report(&self) -> Result<Report, Failure> {
        Ok(self.service.backend.current()?.files()?.report())
    }
}

#[expect(clippy::missing_errors_doc, reason = "each method describes its refusal")]
impl Guest {
    /// Fails unless the token may read these keys of a namespace.
    pub fn may_read(
        &self,
        namespace: &str,
        ranges: impl IntoIterator<Item = KeyRange>,
    ) -> pentad_keyspace::Result<()> {
        self.may(Action::Read, namespace, ranges)
    }

    /// Fails unless the token may write these keys of a namespace.
    pub fn may_write(
        &self,
        namespace: &str,
        ranges: impl IntoIterator<Item = KeyRange>,
    ) -> pentad_keyspace::Result<()> {
        self.may(Action::Write, namespace, ranges)
    }

    /// Fails unless the token may both write and read these keys of a namespace.
    pub fn may_update(
        &self,
        namespace: &str,
        ranges: impl IntoIterator<Item = KeyRange>,
    ) -> pentad_keyspace::Result<()> {
        self.may(Action::Update, namespace, ranges)
    }

    /// Fails unless the token permits `action` on all `ranges` of a namespace.
    fn may(
        &self,
        action: Action,
        namespace: &str,
        ranges: impl IntoIterator<Item = KeyRange>,
    ) -> pentad_keyspace::Result<()> {
        if matches!(self.access, Access::Full) {
            return Ok(());
        }
        let ranges = Vec::from_iter(ranges);
        // The closure lists the effects that the token must permit. The first effect requires the scope for
        // `action`, even if there are no ranges.
        Ok(self.access.check(&|visitor: Visitor<'_>| {
            visitor(Effect::on_store(action));
            for range in &ranges {
                visitor(Effect::new(action, namespace, range.into()));
            }
        })?)
    }

    /// Fails unless the token may use a namespace at all.
    #[doc(hidden)]
    pub fn may_use(&self, namespace: &str) -> pentad_keyspace::Result<()> {
        Ok(self.admit_namespace(namespace)?)
    }

    /// Fails unless the token may prune the batch log.
    pub fn may_prune(&self) -> pentad_keyspace::Result<()> {
        Ok(self.access.check(&Effect::on_store(Action::Administer))?)
    }

    /// Counts a call that does not go through [`Guest::keyspace`], and fails if the token makes too many.
    pub fn may_call(&self) -> pentad_keyspace::Result<()> {
        Ok(self.access.count()?)
    }
}
