//! Stores and applies the retention rule of the batch log.
//!
//! Invariant: a rule is durable before it drops a batch. It appears in no query. In a directory it is a system
//! entry, which takes no sequence; elsewhere it is a key of its own namespace.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use exoware_sdk::retention::{RetentionPolicy, validate_retention_policy};
use pentad_engine::{Durability, Retention, Store};
use pentad_keyspace::Consistency::Linearizable;
use pentad_keyspace::{Batch, Bytes, Keyspace, Lookup, wait};

use crate::engine::text;

const NAMESPACE: &str = "exoware";
/// The entry with the rule: `newest COUNT` or `from SEQUENCE`.
const KEY: &str = "exoware/retention";

#[derive(Debug)]
pub(crate) struct Retainer {
    keyspace: Arc<dyn Keyspace>,
    /// The same keys, if they are in a directory.
    store: Option<Store>,
    /// The first sequence to retain. It may lie in the future.
    floor: AtomicU64,
    /// How many batches to retain at most. A directory moves such a window by itself.
    newest: AtomicU64,
    /// The batches before this one are gone.
    pruned: AtomicU64,
    /// Held while a rule is stored or applied, so that a replaced rule drops nothing.
    applying: Mutex<()>,
}

impl Retainer {
    /// Applies the stored rule, if there is one.
    pub(crate) fn restore(keyspace: Arc<dyn Keyspace>, store: Option<Store>) -> Result<Self, String> {
        let rule = match (&store, wait(keyspace.find_namespace(NAMESPACE, Linearizable))?) {
            (Some(store), _) => store.get_system(KEY).map_err(text)?.map(Bytes::from),
            (None, Some(rules)) => wait(rules.get(Lookup::Key(KEY.as_bytes()), Linearizable))?,
            (None, None) => None,
        };
        // The handle learns the present sequence by this call.
        let pruned = wait(keyspace.status(Linearizable))?.oldest_commit.unwrap_or(1).into();
        let (floor, newest, applying) = (0.into(), u64::MAX.into(), Mutex::new(()));
        let retainer = Self { keyspace, store, floor, newest, pruned, applying };
        if let Some(rule) = rule {
            retainer.apply(&String::from_utf8_lossy(&rule))?;
        }
        Ok(retainer)
    }

    /// Replaces the rule.
    pub(crate) fn set(&self, policy: Option<RetentionPolicy>) -> Result<(), String> {
        policy.iter().try_for_each(validate_retention_policy).map_err(text)?;
        let rule = match policy {
            Some(RetentionPolicy::KeepLatest { count }) => format!("newest {count}"),
            Some(RetentionPolicy::DropAll) => "newest 0".to_owned(),
            Some(RetentionPolicy::GreaterThan { threshold }) => {
                format!("from {}", threshold.saturating_add(1))
            }
            Some(RetentionPolicy::GreaterThanOrEqual { threshold }) => format!("from {threshold}"),
            None => "from 0".to_owned(),
        };
        let _applying = self.applying.lock().map_err(text)?;
        if let Some(store) = &self.store {
            let mut batch = pentad_engine::Batch::new();
            batch.put_system(KEY, &rule).durability(Durability::Disk);
            store.commit(batch).map_err(text)?;
        } else {
            wait(self.keyspace.open_namespace(NAMESPACE))?;
            let mut batch = Batch::new();
            batch.in_namespace(NAMESPACE).put(KEY, &rule).durability = pentad_keyspace::Durability::Durable;
            self.keyspace.commit_blocking(batch)?;
        }
        self.apply(&rule)
    }

    fn apply(&self, rule: &str) -> Result<(), String> {
        let (newest, floor) = match rule.split_once(' ').map(|(kind, number)| (kind, number.parse())) {
            Some(("newest", Ok(count))) => (Some(count), 0),
            Some(("from", Ok(floor))) => (None, floor),
            _ => return Err(format!("{} has the unknown retention rule {rule:?}", self.keyspace.place())),
        };
        self.floor.store(floor, Relaxed);
        match &self.store {
            Some(store) => {
                _ = store.set_retention(newest.map_or(Retention::All, Retention::Commits)).map_err(text)?
            }
            None => self.newest.store(newest.unwrap_or(u64::MAX), Relaxed),
        }
        self.prune()
    }

    /// The first batch that the rule retains now.
    fn first_retained(&self) -> u64 {
        let next = self.keyspace.sequence_seen() + 1;
        self.floor.load(Relaxed).max(next.saturating_sub(self.newest.load(Relaxed))).min(next)
    }

    /// Whether the log has batches that the rule does not retain.
    pub(crate) fn is_behind(&self) -> bool {
        self.pruned.load(Relaxed) < self.first_retained()
    }

    /// Drops these batches.
    pub(crate) fn catch_up(&self) -> Result<(), String> {
        let _applying = self.applying.lock().map_err(text)?;
        self.prune()
    }

    fn prune(&self) -> Result<(), String> {
        let first = self.first_retained();
        wait(self.keyspace.prune(first))?;
        self.pruned.fetch_max(first, Relaxed);
        Ok(())
    }
}
