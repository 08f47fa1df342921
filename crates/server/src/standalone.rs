//! `Standalone`: the backend of a server without other members. `ServerBuilder::start` creates it for the
//! keyspace that it serves, which is usually a directory.
//!
//! Reads go straight to the keyspace, and writes go through a `Writer`. To clients the server looks like a
//! cluster with one member, which is always the leader. `Keyspace::files` is present if this process has the
//! files of the store; a bucket has none, and so has no figures about a disk.
//!
//! Invariant: other handles and processes may write beside the server, so it keeps no data of its own.

use std::sync::Arc;
use std::time::Duration;

use pentad_keyspace::files::{DiskSpace, Files};
use pentad_keyspace::{Error, ErrorKind, Keyspace, async_trait, key_hash};
use pentad_protocol::wire::{self, Role, call, reply};

use crate::backend::{
    Backend, LocalWriter, Members, Place, Read, Source, plain_members, plain_status, within,
};
use crate::error::{Failure, FailureKind, Result, stopped};
use crate::host::Host;
use crate::telemetry::Exposition;
use crate::writes::Writer;

/// The term that the server reports. It never changes, because there are no elections.
const TERM: u64 = 1;
/// The id of the only member.
const NODE_ID: u32 = 1;

pub(crate) struct Standalone {
    host: Arc<Host>,
    me: wire::NodeIdentity,
    writer: Arc<Writer>,
    /// A second handle of `writer`, if this process has the files of the store. Callers in this process
    /// commit through it without building a message.
    local_writer: Option<Arc<dyn LocalWriter>>,
}

impl Standalone {
    pub(crate) fn new(host: Arc<Host>, address: String, keyspace: Arc<dyn Keyspace>) -> Self {
        // Clients and backups know a store by this id, so it has to outlast a restart. The *incarnation* of a
        // store does, and changes with a restore.
        let cluster_id = match keyspace.files() {
            Some(files) => files.incarnation().to_vec(),
            // An id has 16 bytes, so the hash of the store's location stands in it twice.
            None => key_hash(keyspace.place().as_bytes()).to_be_bytes().repeat(2),
        };
        let me = wire::NodeIdentity {
            cluster_id: cluster_id.into(),
            node_id: NODE_ID,
            address,
            ..Default::default()
        };
        let writer = Arc::new(Writer::new(keyspace));
        let local_writer = writer.keyspace.files().map(|_| Arc::clone(&writer) as _);
        Self { host, me, writer, local_writer }
    }

    /// The background task of the backend. Once a second it ends the server if the store has failed, discards
    /// abandoned uploads, and warns of a full disk and of overridden options.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut last_warning = None;
        let mut was_full = false;
        loop {
            tokio::time::sleep(Duration::from_secs(1)).await;
            if let Err(failure) = self.check_live() {
                return self.host.fail(failure);
            }
            self.writer.expire_uploads().await;
            self.report_full_disk(&mut was_full);
            self.warn_of_overridden_options(&mut last_warning);
        }
    }

    /// Adds an event if the disk has become full, or has free space again, since the last check.
    fn report_full_disk(&self, was_full: &mut bool) {
        let reason = self.disk_space().and_then(why_full);
        let events = &self.host.telemetry.events;
        match &reason {
            Some(why) if !*was_full => events.warn(why),
            None if *was_full => events.info("the disk has free space again, and puts are accepted"),
            _ => {}
        }
        *was_full = reason.is_some();
    }

    /// Warns if another process leads the store and overrides an option of this server. The check is
    /// repeated, because the leader of a shared store can change at any time. An unchanged warning is logged
    /// only once.
    fn warn_of_overridden_options(&self, last_warning: &mut Option<String>) {
        let files = self.writer.keyspace.files();
        let warning = files.and_then(|files| files.check_options().err()).map(String::from);
        if let Some(why) = &warning
            && warning != *last_warning
        {
            tracing::warn!("a setting may not hold: {why}");
        }
        *last_warning = warning;
    }

    /// The error with which the store refuses all writes, because it is read-only, closed or poisoned.
    fn write_refusal(&self) -> Option<Error> {
        self.writer.keyspace.files()?.check_writable().err()
    }

    fn disk_space(&self) -> Option<DiskSpace> {
        self.writer.keyspace.files().map(Files::disk_space)
    }

    /// The reason why puts fail at present: the store refuses all writes, the disk is full, or the store is
    /// at its size bound.
    fn why_puts_are_refused(&self, space: Option<DiskSpace>) -> Option<String> {
        if let Some(error) = self.write_refusal() {
            return Some(String::from(error));
        }
        if let Some(why) = space.and_then(why_full) {
            return Some(why);
        }
        self.size()?.why_full.map(String::from)
    }
}

/// The cause and the remedy, if the disk is full.
fn why_full(space: DiskSpace) -> Option<String> {
    if !space.is_full {
        return None;
    }
    // Less than the whole reserve may be left.
    let kept_kib = space.kept_bytes.min(space.free_bytes.unwrap_or(u64::MAX)) / 1024;
    Some(format!(
        "the disk is full, except for {kept_kib} KiB that are kept for deletes and compaction. Puts are \
         refused; reads and deletes continue. Delete unneeded keys and run `pentad compact --prune`, or free \
         space on the disk"
    ))
}

#[async_trait]
impl Backend for Standalone {
    fn identity(&self) -> wire::NodeIdentity {
        self.me.clone()
    }

    fn current(&self) -> Result<Source> {
        if self.host.is_closing() { Err(stopped()) } else { Ok(Arc::clone(&self.writer.keyspace).into()) }
    }

    async fn source(&self, read: Read<'_>) -> Result<Source> {
        // The empty name is the main keyspace. In a store of this process it satisfies every consistency.
        if read.namespace.is_empty() && self.is_current() {
            return self.current();
        }
        let main = self.current()?;
        Box::pin(within(read.limit, main.namespace(read.namespace, read.consistency))).await
    }

    async fn write(&self, kind: call::Kind, limit: Duration) -> Result<reply::Kind> {
        self.host.admit_write(&kind)?;
        self.writer.answer(kind, limit).await
    }

    async fn upload_bytes(&self) -> Result<u64> {
        self.writer.upload_bytes().await
    }

    fn local_writer(&self) -> Option<&Arc<dyn LocalWriter>> {
        self.local_writer.as_ref()
    }

    fn sequence(&self) -> u64 {
        self.writer.keyspace.sequence_seen()
    }

    fn status(&self) -> wire::StatusResponse {
        let leader = wire::LeaderHint { id: NODE_ID, address: self.me.address.clone() };
        let space = self.disk_space();
        wire::StatusResponse {
            term: TERM,
            live_keys: self.writer.keyspace.files().map_or(0, Files::keys),
            replica: self.me.cluster_id.clone(),
            puts_refused: self.why_puts_are_refused(space).unwrap_or_default(),
            disk_free_bytes: space.and_then(|space| space.free_bytes),
            ..plain_status(self, Role::Leader, Some(leader))
        }
    }

    fn node_and_term(&self) -> (wire::NodeIdentity, u64) {
        (self.identity(), TERM)
    }

    async fn members(&self) -> Result<Members> {
        let role = Role::Leader.into();
        let status = wire::MemberStatus::Active.into();
        let me = wire::Member {
            id: NODE_ID,
            address: self.me.address.clone(),
            role,
            status,
            ..Default::default()
        };
        Ok(plain_members(self.me.cluster_id.clone(), vec![me], vec![Some(self.status())]))
    }

    fn has_history(&self) -> bool {
        self.writer.keyspace.capabilities().history
    }

    /// Reads of a store whose files this process has always see the newest commit.
    fn is_current(&self) -> bool {
        self.local_writer.is_some()
    }

    fn check_live(&self) -> Result<()> {
        match self.write_refusal() {
            // A read-only store has not failed, and still serves reads.
            Some(error) if error.kind() != ErrorKind::ReadOnly => {
                Err(Failure::new(FailureKind::Stopped, error))
            }
            _ => Ok(()),
        }
    }

    /// This server is its own leader.
    async fn check_leader(&self) -> Result<()> {
        self.check_live()
    }

    fn metrics(&self, out: &mut Exposition) {
        let space = self.disk_space();
        let accepts_writes = u8::from(self.why_puts_are_refused(space).is_none());
        out.gauge("pentad_accepts_writes", "Whether the store accepts writes.", accepts_writes);
        out.optional_gauge(
            "pentad_disk_free_bytes",
            "Free bytes on the disk of the store, including its reserve.",
            space.and_then(|space| space.free_bytes),
        );
        out.optional_gauge(
            "pentad_disk_kept_bytes",
            "Reserved disk space. The store refuses puts while less space is free.",
            space.map(|space| space.kept_bytes),
        );
    }

    fn place(&self) -> Place {
        let keyspace = &self.writer.keyspace;
        match keyspace.files() {
            Some(_) => Place::Directory(keyspace.place()),
            None => Place::Bucket(keyspace.place()),
        }
    }

    /// Whether the disk is full. Unlike `why_puts_are_refused`, this ignores the size bound and a store that
    /// refuses all writes.
    fn is_full(&self) -> bool {
        self.disk_space().is_some_and(|space| space.is_full)
    }

    fn reserved_bytes(&self) -> Option<u64> {
        Some(self.disk_space()?.kept_bytes)
    }

    async fn stop(&self, limit: Duration) {
        self.host.begin_closing();
        self.writer.end_waits();
        if tokio::time::timeout(limit, self.host.finish_calls()).await.is_err() {
            tracing::warn!("some calls have not finished before the shutdown");
        }
    }
}

/// A client with all rights on a server for `store`. The server has no port, and uses the runtime of the
/// test.
#[cfg(test)]
pub(crate) fn owner_of(store: &pentad_engine::Store) -> crate::Guest {
    let host = Host::new(tokio::runtime::Handle::current(), Default::default(), Default::default());
    let keyspace = Arc::new(pentad_local_backend::Directory::new(store.clone()));
    crate::Guest::owner(Arc::clone(&host), Arc::new(Standalone::new(host, String::new(), keyspace)))
}
