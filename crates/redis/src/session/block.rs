//! Transactions of a connection: MULTI, EXEC and WATCH.
//!
//! `WATCH` records the version of a key, and the commit depends on that version. An absent key has no
//! version, so `EXEC` also searches the batch log for it.
//!
//! Invariants: no command of a block runs before EXEC, and none runs if one was refused. EXEC commits the
//! commands on keys first, and then runs the others in their order.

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
    /// The database of the next command.
    pub(super) namespace: Arc<str>,
    /// The commands that run in the transaction.
    on_keys: Vec<Invocation>,
    /// All commands in their order: a connection command itself, or `None` for the next command of `on_keys`.
    order: Vec<Option<Invocation>>,
    pub(super) bytes: usize,
    /// Whether a command of the block was refused, so that EXEC must fail.
    is_broken: bool,
}

impl Session {
    pub(super) fn begin(&mut self) -> Outcome {
        if self.block.is_some() {
            return wrong("MULTI calls can not be nested");
        }
        self.block = Some(Block { namespace: Arc::clone(&self.namespace), ..Block::default() });
        Ok(Reply::OK)
    }

    /// Ends the open block, if it can run together with the requests around it.
    pub(super) fn take_plain_block(&mut self) -> Option<Step> {
        let is_plain = |block: &mut Block| {
            !block.is_broken
                && self.watched.is_empty()
                && block.order.len() == block.on_keys.len()
                && block.on_keys.iter().all(|invocation| invocation.command.access != Access::Namespace)
        };
        self.block.take_if(is_plain).map(|block| Step::Block(block.on_keys, Vec::new()))
    }

    /// Whether the command joins an open block, instead of running now.
    pub(super) fn is_queued(&self, invocation: &Invocation) -> bool {
        self.block.is_some()
            && !matches!(invocation.command.name, "exec" | "discard" | "multi" | "watch" | "quit" | "reset")
    }

    pub(super) async fn queue(&mut self, invocation: Invocation) -> Outcome {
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
            block.on_keys.push(invocation);
        }
        Ok(Reply::Simple("QUEUED".into()))
    }

    /// The reply to a command that was refused on arrival. An open block fails with it.
    pub(super) fn refuse(&mut self, refusal: Refusal) -> Reply {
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

    pub(super) fn take_watched(&mut self) -> Vec<WatchedKey> {
        let watched = Vec::from_iter(std::mem::take(&mut self.watched).into_values());
        self.entries_bytes -= watched.iter().map(|watched| entry_bytes(&watched.key)).sum::<usize>();
        watched
    }

    /// Runs EXEC.
    pub(super) async fn execute(&mut self, link: &mut Link) -> Outcome {
        let Some(block) = self.block.take() else { return wrong("EXEC without MULTI") };
        let watched = self.take_watched();
        if block.is_broken {
            return Ok(Reply::Error(
                "EXECABORT Transaction discarded because of previous errors.".to_owned(),
            ));
        }
        for keys in watched.chunk_by(|one, other| one.namespace == other.namespace) {
            match self.were_created(keys).await {
                Ok(false) => {}
                Ok(true) => return Ok(Reply::NullArray),
                Err(error) if error.kind() == ErrorKind::NotRetained => return Ok(Reply::NullArray),
                // The namespace still does not exist.
                Err(error) if error.kind() == ErrorKind::KeyNotFound => {}
                Err(error) => return Err(error.into()),
            }
        }
        let mut job = Job::new(vec![Step::Block(block.on_keys, watched)]);
        self.run_job(&mut job, link).await;
        let reply = job.replies.remove(0);
        drop(job);
        let mut on_keys = match reply {
            Reply::Array(replies) => replies.into_iter(),
            failure => return Ok(failure),
        };
        let mut replies = Vec::with_capacity(block.order.len());
        for command in block.order {
            match command {
                Some(invocation) => replies.extend(self.connection_command(&invocation).await),
                None => replies.extend(on_keys.next()),
            }
        }
        Ok(Reply::Array(replies))
    }

    pub(super) async fn watch(&mut self, keys: &[Bytes]) -> Outcome {
        if self.block.is_some() {
            return wrong("WATCH inside MULTI is not allowed");
        }
        let main = self.caller().view(Consistency::Linearizable).await?;
        let view = main.namespace(&self.namespace).await?;
        let infos = match &view {
            Some(view) => view.info_many(&Vec::from_iter(keys.iter().map(|key| Lookup::Key(key)))).await?,
            None => vec![None; keys.len()],
        };
        for (key, info) in keys.iter().zip(infos) {
            let version = info.map(|info| info.sequence);
            let namespace = Arc::clone(&self.namespace);
            let key = Bytes::copy_from_slice(key);
            if let Entry::Vacant(entry) = self.watched.entry((Arc::clone(&namespace), key.clone())) {
                self.entries_bytes += entry_bytes(&key);
                entry.insert(WatchedKey { namespace, key, version, after: main.sequence() });
            }
        }
        Ok(Reply::OK)
    }

    /// Whether a key of one namespace was absent at its WATCH, and was written since. It may be absent again, so
    /// only the log shows that. The versions of the other keys are conditions of the commit.
    async fn were_created(&self, keys: &[WatchedKey]) -> Result<bool> {
        let absent: HashMap<_, _> = keys
            .iter()
            .filter(|watched| watched.version.is_none())
            .map(|watched| (&watched.key, watched.after))
            .collect();
        let Some(first) = absent.values().min() else { return Ok(false) };
        // The token need not cover the other keys in the log, and the answer reveals nothing about them.
        let keyspace = self.gateway.trusted().keyspace_of(&keys[0].namespace);
        let last = self.caller().view(Consistency::Linearizable).await?.sequence();
        let mut commits = keyspace.commits(first + 1).await?;
        for sequence in first + 1..=last {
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
