//! One attempt of a transaction over any databases.
//!
//! The time of a view advances only with entries, so times to live use the time of the cluster instead.
//!
//! Invariants: all databases share one view, one time and one commit. Nothing is published or created before
//! the commands have run, so a dropped attempt has no effect.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use pentad_keyspace::{Batch, Consistency, ErrorKind, Keyspace, Result, Transaction, View};
use pentad_server::Guest;

use super::database::Database;
use super::empty::Empty;
use crate::peers::Request;
use crate::pubsub::{Events, Message};
use crate::scripts::Interpreter;
use crate::server::Shared;

/// The parts that the transactions of one token and one selected database share.
pub(crate) struct Context {
    pub(crate) shared: Arc<Shared>,
    /// The client, with access to the metadata of the keys that it may write.
    pub(crate) caller: Guest,
    pub(crate) selected: Arc<dyn Keyspace>,
    /// Whether the namespace of `selected` has existed. Relaxed, because it only saves a commit that would fail.
    pub(crate) has_namespace: AtomicBool,
    /// Whether the last transaction that wrote had a conflict. Only a transaction takes a turn after one, so counters
    /// then skip their own attempt. Relaxed, because both paths are correct.
    pub(crate) has_conflicts: AtomicBool,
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
    /// The namespace of `view`; `None` for the main keyspace.
    view_namespace: Option<Arc<str>>,
    pub(crate) now_ns: u64,
    is_read_only: bool,
    /// Whether the attempt holds one plain command, and nothing else.
    pub(crate) is_single: bool,
    open: Vec<Database>,
    /// The messages that scripts publish after the commit.
    pub(crate) messages: Vec<Message>,
    /// The bytes of the replies, and of the commands of scripts.
    pub(crate) held_bytes: usize,
    pub(crate) script_time: ScriptTime,
}

impl Attempt {
    pub(crate) async fn begin(
        context: &Arc<Context>,
        consistency: Consistency,
        is_read_only: bool,
    ) -> Result<Self> {
        let view = context.caller.view(consistency).await?;
        let now_ns = context.caller.time()?;
        Ok(Self {
            context: Arc::clone(context),
            view,
            view_namespace: None,
            now_ns,
            is_read_only,
            is_single: false,
            open: Vec::new(),
            messages: Vec::new(),
            held_bytes: 0,
            script_time: ScriptTime::Full,
        })
    }

    /// Moves the contents into a new value, for another thread.
    #[cfg(feature = "scripts")]
    pub(crate) fn take(&mut self) -> Self {
        Self {
            context: Arc::clone(&self.context),
            view: Arc::clone(&self.view),
            view_namespace: self.view_namespace.clone(),
            open: std::mem::take(&mut self.open),
            messages: std::mem::take(&mut self.messages),
            ..*self
        }
    }

    /// The memory that the attempt holds.
    pub(crate) fn bytes(&self) -> usize {
        let written: u64 = self.open.iter().map(Database::written_bytes).sum();
        self.held_bytes.saturating_add(usize::try_from(written).unwrap_or(usize::MAX))
    }

    /// The database of a namespace. The first call for a namespace opens its transaction.
    pub(crate) async fn database(&mut self, namespace: &Arc<str>) -> Result<&mut Database> {
        if let Some(at) = self.open.iter().position(|database| database.namespace == *namespace) {
            return Ok(&mut self.open[at]);
        }
        let view = if **namespace == *self.view_namespace.as_deref().unwrap_or_default() {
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
        let view = view.unwrap_or_else(|| Arc::new(Empty(Arc::clone(&self.view))));
        let transaction = Transaction::on_view(keyspace, view).with_partial_ranges();
        let mut database = Database::new(Arc::clone(namespace), transaction, self.is_read_only, self.now_ns);
        database.exists = exists;
        Ok(self.open.push_mut(database))
    }

    /// Commits the writes, and publishes the messages. After a conflict it returns false, and the next attempt
    /// begins in this value.
    pub(crate) async fn commit(&mut self) -> Result<bool> {
        let hits = self.open.iter().map(|database| database.hits).sum();
        let misses = self.open.iter().map(|database| database.misses).sum();
        if self.open.iter().any(|database| database.transaction.has_writes()) {
            // Boxed, so that reads do not move the large futures of a write.
            let is_committed = Box::pin(self.write()).await?;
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

    /// Commits the writes of all databases together. After a conflict it prepares the next attempt, and returns false.
    async fn write(&mut self) -> Result<bool> {
        let Context { shared, caller, selected, .. } = &*self.context;
        let mut extra_steps = Batch::new();
        let mut events = Vec::new();
        for database in &mut self.open {
            // A condition needs its namespace too.
            if !database.exists {
                selected.namespace(&database.namespace, true).await?;
                Box::pin(shared.ask_all(Request::NewNamespace(()))).await?;
            }
            database.add_transient(&mut extra_steps).await?;
            events.push((Arc::clone(&database.namespace), std::mem::take(&mut database.events)));
        }
        // The first database counts the attempts, and holds the turn.
        let Database { namespace, mut transaction, .. } = self.open.remove(0);
        for other in std::mem::take(&mut self.open) {
            transaction.join(other.transaction)?;
        }
        let running = shared.journal.begin();
        // Without further steps, a directory takes the drafts as they are.
        let committed = if extra_steps.is_empty() {
            transaction.commit().await
        } else {
            transaction.commit_with(extra_steps).await
        };
        match committed {
            Ok(outcome) => {
                if let Some(sequence) = outcome.sequence {
                    for (namespace, events) in &events {
                        let events = Events::of(events.iter().map(|(name, key)| (*name, key)));
                        running.record(sequence, namespace, events);
                    }
                }
                Ok(true)
            }
            Err(error) if error.kind() == ErrorKind::Conflict => {
                drop(running);
                let transaction = transaction.again().await?;
                self.view = Arc::clone(transaction.view());
                self.view_namespace = Some(Arc::clone(&namespace));
                self.now_ns = caller.time()?;
                self.held_bytes = 0;
                self.messages.clear();
                self.open.push(Database::new(namespace, transaction, false, self.now_ns));
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }
}
