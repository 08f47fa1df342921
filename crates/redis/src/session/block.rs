//! Transactions of a connection: MULTI, EXEC, DISCARD and WATCH.
//!
//! MULTI opens a *block*, which collects the following commands. EXEC then takes these steps:
//!
//! 1. It fails if a command of the block was refused.
//! 2. It checks the watched keys that were absent at WATCH. Such a key may have been created and deleted
//!    since, which only the log of commits shows.
//! 3. It runs the commands on keys as one job of the batcher, and so in one transaction. The job fails if a
//!    watched key has been written since.
//! 4. It runs the connection commands, such as PUBLISH, and puts all replies in the order of the commands.
//!
//! As in Redis, EXEC answers with a null array if a watched key has changed.
//!
//! Invariants: no command of a block runs before EXEC, and none runs if one was refused.

use std::collections::HashMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::TryStreamExt as _;
use pentad_keyspace::{Consistency, ErrorKind, Lookup, Result};

use super::{Session, entry_bytes};
use crate::batcher::{Job, Step, WatchedKey, block_bytes_max};
use crate::commands::Access;
use crate::invocation::Invocation;
use crate::link::Link;
use crate::refusal::{Outcome, Refusal, wrong};
use crate::reply::Reply;

/// Commands between MULTI and EXEC.
#[derive(Debug, Default)]
pub(super) struct Block {
    /// The database of the next command. A SELECT inside the block changes it.
    pub(super) namespace: Arc<str>,
    /// The commands that run in the transaction.
    key_commands: Vec<Invocation>,
    /// All commands in their order: a connection command itself, or `None` for the next command of
    /// `key_commands`.
    order: Vec<Option<Invocation>>,
    /// The memory of all commands of the block.
    pub(super) bytes: usize,
    /// Whether a command of the block was refused, so that EXEC must fail.
    is_broken: bool,
}

impl Session {
    /// Runs MULTI.
    pub(super) fn begin_block(&mut self) -> Outcome {
        if self.block.is_some() {
            return wrong("MULTI calls can not be nested");
        }
        self.block = Some(Block { namespace: Arc::clone(&self.namespace), ..Block::default() });
        Ok(Reply::OK)
    }

    /// Ends the open block and returns it as a step, if it can share a job with the requests around it. That
    /// needs a block without watched keys, connection commands or commands on a whole database.
    pub(super) fn take_plain_block(&mut self) -> Option<Step> {
        let is_plain = |block: &mut Block| {
            let has_only_key_commands = block.order.len() == block.key_commands.len();
            !block.is_broken
                && self.watched.is_empty()
                && has_only_key_commands
                && block.key_commands.iter().all(|invocation| invocation.command.access != Access::Namespace)
        };
        self.block.take_if(is_plain).map(|block| Step::Block(block.key_commands, Vec::new()))
    }

    /// Whether the command joins an open block, instead of running now.
    pub(super) fn belongs_in_block(&self, invocation: &Invocation) -> bool {
        self.block.is_some()
            && !matches!(invocation.command.name, "exec" | "discard" | "multi" | "watch" | "quit" | "reset")
    }

    /// Adds a command to the open block, and answers `QUEUED`.
    pub(super) async fn queue_in_block(&mut self, invocation: Invocation) -> Outcome {
        let namespace = match invocation.command.name {
            "select" => self.selectable(&invocation.arguments[0]).await?,
            _ => Arc::clone(&invocation.namespace),
        };
        let block = self.block.as_mut().expect("only a block queues commands");
        block.namespace = namespace;
        let bytes_max = block_bytes_max(self.gateway.account());
        if block.bytes + invocation.bytes() > bytes_max {
            return wrong(format!("a MULTI block has more than {bytes_max} bytes"));
        }
        block.bytes += invocation.bytes();
        if invocation.command.access == Access::Connection {
            block.order.push(Some(invocation));
        } else {
            block.order.push(None);
            block.key_commands.push(invocation);
        }
        Ok(Reply::Simple("QUEUED".into()))
    }

    /// The reply to a command that was refused on arrival. If a block is open, its EXEC will fail.
    pub(super) fn refuse_and_break_block(&mut self, refusal: Refusal) -> Reply {
        if let Some(block) = &mut self.block {
            block.is_broken = true;
        }
        refusal.into()
    }

    pub(super) fn discard(&mut self) -> Outcome {
        if self.block.take().is_none() {
            return wrong("DISCARD without MULTI");
        }
        self.take_watched();
        Ok(Reply::OK)
    }

    /// Ends all watches, and returns the watched keys, sorted by namespace.
    pub(super) fn take_watched(&mut self) -> Vec<WatchedKey> {
        let watched = Vec::from_iter(std::mem::take(&mut self.watched).into_values());
        self.entries_bytes -= watched.iter().map(|watched| entry_bytes(&watched.key)).sum::<usize>();
        watched
    }

    /// Runs EXEC.
    pub(super) async fn execute_block(&mut self, link: &mut Link) -> Outcome {
        let Some(block) = self.block.take() else { return wrong("EXEC without MULTI") };
        let watched = self.take_watched();
        if block.is_broken {
            return Ok(Reply::Error(
                "EXECABORT Transaction discarded because of previous errors.".to_owned(),
            ));
        }
        for keys in watched.chunk_by(|left, right| left.namespace == right.namespace) {
            let has_changed = match self.was_absent_key_written(keys).await {
                Ok(was_written) => was_written,
                // The log no longer has the commits since WATCH, and they may have written any key.
                Err(error) if error.kind() == ErrorKind::NotRetained => true,
                // The namespace still does not exist.
                Err(error) if error.kind() == ErrorKind::KeyNotFound => false,
                Err(error) => return Err(error.into()),
            };
            if has_changed {
                return Ok(Reply::NullArray);
            }
        }

        let mut job = Job::new(vec![Step::Block(block.key_commands, watched)]);
        self.run_job(&mut job, link).await;
        let reply = job.replies.remove(0);
        drop(job);
        let mut key_replies = match reply {
            Reply::Array(replies) => replies.into_iter(),
            // An error, or the null array for a changed key. The connection commands do not run then.
            failure => return Ok(failure),
        };

        let mut replies = Vec::with_capacity(block.order.len());
        for command in block.order {
            match command {
                Some(invocation) => replies.extend(self.connection_command(&invocation).await),
                None => replies.extend(key_replies.next()),
            }
        }
        Ok(Reply::Array(replies))
    }

    /// Runs WATCH: records the current version of each key. A key that is watched already keeps its first
    /// version.
    pub(super) async fn watch(&mut self, keys: &[Bytes]) -> Outcome {
        if self.block.is_some() {
            return wrong("WATCH inside MULTI is not allowed");
        }
        let main_view = self.caller().view(Consistency::Linearizable).await?;
        let view = main_view.namespace(&self.namespace).await?;
        let infos = match &view {
            Some(view) => view.info_many(&Vec::from_iter(keys.iter().map(|key| Lookup::Key(key)))).await?,
            // The namespace does not exist, so all keys are absent.
            None => vec![None; keys.len()],
        };
        for (key, info) in keys.iter().zip(infos) {
            let version = info.map(|info| info.sequence);
            let namespace = Arc::clone(&self.namespace);
            let key = Bytes::copy_from_slice(key);
            if let Entry::Vacant(entry) = self.watched.entry((Arc::clone(&namespace), key.clone())) {
                self.entries_bytes += entry_bytes(&key);
                entry.insert(WatchedKey { namespace, key, version, after: main_view.sequence() });
            }
        }
        Ok(Reply::OK)
    }

    /// Whether one of `keys` was absent at its WATCH, and was written since. All `keys` belong to one
    /// namespace. The key may be absent again, so this reads all commits since WATCH.
    async fn was_absent_key_written(&self, keys: &[WatchedKey]) -> Result<bool> {
        // Each absent key, with the last commit before its WATCH.
        let absent: HashMap<_, _> = keys
            .iter()
            .filter(|watched| watched.version.is_none())
            .map(|watched| (&watched.key, watched.after))
            .collect();
        let Some(oldest_watch) = absent.values().min() else { return Ok(false) };
        // The log is read with full rights, because the token need not cover the other keys in it. The answer
        // reveals nothing about those keys.
        let keyspace = self.gateway.trusted().keyspace_of(&keys[0].namespace);
        let last_sequence = self.caller().view(Consistency::Linearizable).await?.sequence();
        let mut commits = keyspace.commits(oldest_watch + 1).await?;
        for sequence in oldest_watch + 1..=last_sequence {
            let Some(commit) = commits.try_next().await?.filter(|commit| commit.sequence == sequence) else {
                // The commit was pruned, and may have written any key.
                return Ok(true);
            };
            let was_watched_as_absent = |key| absent.get(key).is_some_and(|after| *after < sequence);
            if commit.changes.iter().any(|change| was_watched_as_absent(&change.key)) {
                return Ok(true);
            }
            tokio::task::coop::consume_budget().await;
        }
        Ok(false)
    }
}
