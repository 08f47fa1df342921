//! One attempt of a transaction, which may span several Redis databases.
//!
//! The batcher runs the commands of its jobs here.
//!
//! 1. `Attempt::begin` takes a view.
//! 2. Each command calls `Attempt::database`. The first call for a namespace opens a keyspace transaction
//!    on the view, which buffers the writes.
//! 3. `Attempt::commit` joins these transactions into one commit, and then publishes the messages of
//!    scripts.
//! 4. After a conflict, `commit` resets the attempt to a newer view, and the batcher runs the commands again.
//!
//! Invariants: all databases share one view, one time and one commit. Nothing is published or created before
//! the commands have run, so a dropped attempt has no effect.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use pentad_keyspace::{Batch, Consistency, Error, ErrorKind, KeyRange, Keyspace, Result, Transaction, View};
use pentad_server::Guest;

use super::Mode;
use super::database::Database;
use super::empty::Empty;
use super::name::is_numbered;
use crate::peers::Request;
use crate::pubsub::{Events, Message};
use crate::scripts::Interpreter;
use crate::server::Shared;

/// The parts that the transactions of one token and one selected database share.
pub(crate) struct Context {
    pub(crate) shared: Arc<Shared>,
    /// The client, with access to the metadata of the keys that it may write.
    pub(crate) caller: Guest,
    /// The keyspace of the selected database.
    pub(crate) selected: Arc<dyn Keyspace>,
    /// Whether an attempt has seen that the namespace of `selected` exists. Until then, plain SET commands
    /// need a transaction, which creates the namespace. Relaxed, because the flag only saves a commit that
    /// would fail.
    pub(crate) has_namespace: AtomicBool,
    /// Whether the last transaction that wrote had a conflict. If so, increments skip their fast path,
    /// because only a transaction queues for a turn on its keys after a conflict. Relaxed, because both paths
    /// are correct.
    pub(crate) has_conflicts: AtomicBool,
    /// Compiles new scripts, and runs the scripts that have only `ScriptTime::Left`.
    pub(crate) interpreter: Interpreter,
    /// Runs the scripts with [`ScriptTime::Full`], so that quick ones do not wait for them.
    pub(crate) slow_interpreter: Interpreter,
}

/// The time for the scripts of the current job.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum ScriptTime {
    /// Each script may run up to its own limit.
    Full,
    /// Other jobs may be waiting, so all scripts share this time.
    Left(Duration),
    /// The scripts have used up their shared time, and the attempt has to be dropped.
    Exceeded,
}

/// One attempt of a transaction: a view, and the databases that its commands have opened on that view.
pub(crate) struct Attempt {
    pub(crate) context: Arc<Context>,
    view: Arc<dyn View>,
    /// The namespace of `view`. It is `None`, the main keyspace, until a conflict replaces the view.
    view_namespace: Option<Arc<str>>,
    /// The time of the cluster when the attempt began. Times to live use it, because the time of a view
    /// stands still while nothing is written or expires.
    pub(crate) now_ns: u64,
    mode: Mode,
    /// Whether the attempt holds only one command, which is a read and no script, and has no watched keys.
    pub(crate) is_single: bool,
    /// The databases that the commands have used, in the order of their first use.
    databases: Vec<Database>,
    /// The messages that scripts publish after the commit.
    pub(crate) messages: Vec<Message>,
    /// The bytes of the replies, and of the commands of scripts.
    pub(crate) held_bytes: usize,
    pub(crate) script_time: ScriptTime,
}

impl Attempt {
    /// Begins the first attempt, on a new view.
    pub(crate) async fn begin(context: &Arc<Context>, consistency: Consistency, mode: Mode) -> Result<Self> {
        let view = context.caller.view(consistency).await?;
        let now_ns = context.caller.time()?;
        Ok(Self {
            context: Arc::clone(context),
            view,
            view_namespace: None,
            now_ns,
            mode,
            is_single: false,
            databases: Vec::new(),
            messages: Vec::new(),
            held_bytes: 0,
            script_time: ScriptTime::Full,
        })
    }

    /// Moves the contents into a new value, which goes to the thread of a script and later replaces `self`.
    #[cfg(feature = "scripts")]
    pub(crate) fn take(&mut self) -> Self {
        Self {
            context: Arc::clone(&self.context),
            view: Arc::clone(&self.view),
            view_namespace: self.view_namespace.clone(),
            databases: std::mem::take(&mut self.databases),
            messages: std::mem::take(&mut self.messages),
            ..*self
        }
    }

    /// The memory that the attempt holds.
    pub(crate) fn bytes(&self) -> usize {
        let written: u64 = self.databases.iter().map(Database::written_bytes).sum();
        self.held_bytes.saturating_add(usize::try_from(written).unwrap_or(usize::MAX))
    }

    /// The database of a namespace. The first call for a namespace opens its transaction.
    pub(crate) async fn database(&mut self, namespace: &Arc<str>) -> Result<&mut Database> {
        if let Some(index) = self.databases.iter().position(|database| database.namespace == *namespace) {
            return Ok(&mut self.databases[index]);
        }
        let view_namespace = self.view_namespace.as_deref().unwrap_or_default();
        // The view is `None` if the namespace does not exist.
        let view = if **namespace == *view_namespace {
            Some(Arc::clone(&self.view))
        } else {
            self.view.namespace(namespace).await?
        };
        let Context { caller, selected, has_namespace, .. } = &*self.context;
        let keyspace = if selected.name() == &**namespace {
            has_namespace.fetch_or(view.is_some(), Ordering::Relaxed);
            Arc::clone(selected)
        } else {
            caller.keyspace_of(namespace)
        };
        let exists = view.is_some();
        // A missing namespace reads as empty. Only the commit creates it.
        let view = view.unwrap_or_else(|| Arc::new(Empty(Arc::clone(&self.view))));
        let transaction = Transaction::on_view(keyspace, view).with_partial_ranges();
        let mut database = Database::new(Arc::clone(namespace), transaction, self.mode, self.now_ns);
        database.exists = exists;
        Ok(self.databases.push_mut(database))
    }

    /// The namespaces of the numbered databases that the token may empty.
    pub(crate) async fn numbered_databases(&self) -> Result<BTreeSet<Arc<str>>> {
        let caller = &self.context.caller;
        // `Eventual` suffices, because the replica has caught up for the view of the attempt.
        let listed = caller.keyspace().namespaces(Consistency::Eventual).await?;
        if let Some(fault) = listed.fault {
            return Err(Error::new(ErrorKind::Damaged, fault));
        }
        // A database that this attempt has written may not have its namespace yet.
        let used = self.databases.iter().map(|database| Arc::clone(&database.namespace));
        let numbered = listed.names.into_iter().map(Arc::from).chain(used).filter(|name| is_numbered(name));
        let with_main = numbered.chain([Arc::from("")]);
        Ok(with_main.filter(|name| caller.may_write(name, [KeyRange::ALL]).is_ok()).collect())
    }

    /// Commits the writes, publishes the messages, and returns true. After a conflict it returns false:
    /// `self` is then ready for the next attempt, and the caller has to run the commands again.
    pub(crate) async fn commit(&mut self) -> Result<bool> {
        // The counters of INFO are summed first, because `commit_writes` consumes the databases.
        let hits = self.databases.iter().map(|database| database.hits).sum();
        let misses = self.databases.iter().map(|database| database.misses).sum();
        if self.databases.iter().any(|database| database.transaction.has_writes()) {
            // Boxed, so that reads do not move the large futures of a write.
            let is_committed = Box::pin(self.commit_writes()).await?;
            if !is_committed {
                return Ok(false);
            }
        }
        let shared = &self.context.shared;
        shared.counters.hits.fetch_add(hits, Ordering::Relaxed);
        shared.counters.misses.fetch_add(misses, Ordering::Relaxed);
        for message in std::mem::take(&mut self.messages) {
            let published = Box::pin(shared.ask_all(Request::Publish(message))).await;
            // The writes are committed, so nobody may run the commands again.
            published.map_err(|error| error.with_unknown_outcome(true))?;
        }
        Ok(true)
    }

    /// Commits the writes of all databases together. After a conflict it prepares the next attempt, and
    /// returns false.
    async fn commit_writes(&mut self) -> Result<bool> {
        let Context { shared, caller, selected, .. } = &*self.context;
        // A put and a delete for each key that the commands have created and deleted again. WATCH and
        // notifications read the log, so such a key has to appear there.
        let mut transient_writes = Batch::new();
        let mut events_by_namespace = Vec::new();
        for database in &mut self.databases {
            // Create a missing namespace, even if the commands only read it: each read becomes a condition in
            // that namespace. All nodes learn of it before the write, so that they miss no notification.
            if !database.exists {
                selected.open_namespace(&database.namespace).await?;
                Box::pin(shared.ask_all(Request::NewNamespace(()))).await?;
            }
            database.add_transient(&mut transient_writes).await?;
            events_by_namespace.push((Arc::clone(&database.namespace), std::mem::take(&mut database.events)));
        }

        // The other transactions join the first, which counts the attempts and holds any turn on the keys.
        let Database { namespace, mut transaction, .. } = self.databases.remove(0);
        for database in std::mem::take(&mut self.databases) {
            transaction.join(database.transaction)?;
        }

        // Until this guard is dropped, lookups in the journal wait for the event names of this commit.
        let running_commit = shared.journal.begin();
        // Without further steps, a store in a local directory takes the buffered writes as they are.
        let committed = if transient_writes.is_empty() {
            transaction.commit().await
        } else {
            transaction.commit_with(transient_writes).await
        };
        match committed {
            Ok(outcome) => {
                if let Some(sequence) = outcome.sequence {
                    for (namespace, events) in &events_by_namespace {
                        let events = Events::of(events.iter().map(|(name, key)| (*name, key)));
                        running_commit.record(sequence, namespace, events);
                    }
                }
                Ok(true)
            }
            Err(error) if error.kind() == ErrorKind::Conflict => {
                drop(running_commit);
                // This waits for a turn on the keys, and takes a newer view.
                let transaction = transaction.again().await?;
                self.view = Arc::clone(transaction.view());
                self.view_namespace = Some(Arc::clone(&namespace));
                self.now_ns = caller.time()?;
                self.held_bytes = 0;
                self.messages.clear();
                self.databases.push(Database::new(namespace, transaction, Mode::ReadWrite, self.now_ns));
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }
}
