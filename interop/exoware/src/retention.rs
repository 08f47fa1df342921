//! Stores and applies the retention rule of the batch log.
//!
//! Invariant: a rule is durable before it drops a batch. It is a system entry, so it takes no sequence and
//! appears in no query.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use exoware_sdk::retention::{RetentionPolicy, validate_retention_policy};
use pentad_engine::{Batch, Durability, Retention, Sequence, Store};

use crate::engine::text;

/// The system entry with the rule: `newest COUNT` or `from SEQUENCE`.
const KEY: &str = "exoware/retention";

#[derive(Debug)]
pub(crate) struct Retainer {
    store: Store,
    /// The first sequence to retain. It may lie in the future.
    floor: AtomicU64,
    /// Held while a rule is stored or applied, so that a replaced rule drops nothing.
    applying: Mutex<()>,
}

impl Retainer {
    /// Applies the rule that `store` holds, if any.
    pub(crate) fn restore(store: Store) -> Result<Self, String> {
        let rule = store.get_system(KEY).map_err(text)?;
        let retainer = Self { store, floor: AtomicU64::new(0), applying: Mutex::new(()) };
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
        let mut batch = Batch::new();
        batch.put_system(KEY, &rule).durability(Durability::Disk);
        let _applying = self.applying.lock().map_err(text)?;
        self.store.commit(batch).map_err(text)?;
        self.apply(&rule)
    }

    fn apply(&self, rule: &str) -> Result<(), String> {
        let (window, floor) = match rule.split_once(' ').map(|(kind, number)| (kind, number.parse())) {
            Some(("newest", Ok(count))) => (Retention::Commits(count), 0),
            Some(("from", Ok(floor))) => (Retention::All, floor),
            _ => {
                return Err(format!(
                    "{} has the unknown retention rule {rule:?}",
                    self.store.path().display()
                ));
            }
        };
        self.floor.store(floor, Relaxed);
        self.store.set_retention(window).map_err(text)?;
        self.prune()
    }

    /// Whether the log has batches below the floor. The store moves a window by itself, but knows no floor in
    /// the future.
    pub(crate) fn is_behind(&self) -> bool {
        self.store.oldest_batch().is_some_and(|oldest| oldest.0 < self.floor.load(Relaxed))
    }

    /// Drops the batches below the floor.
    pub(crate) fn catch_up(&self) -> Result<(), String> {
        let _applying = self.applying.lock().map_err(text)?;
        self.prune()
    }

    fn prune(&self) -> Result<(), String> {
        self.store.prune(Sequence(self.floor.load(Relaxed))).map(drop).map_err(text)
    }
}
