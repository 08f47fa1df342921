//! The list of the events that a store meets, and those that need no other process.

use std::io::Write as _;
use std::time::Duration;
use std::{fs, thread};

use pentad_any::{Batch, ErrorKind, KeyRange, Store, WatchFilter, WatchRequest};
use pentad_engine::env::{Disk as _, RealDisk};
use pentad_testkit::until;

use super::data::rows;
use super::promises::NAMESPACES;
use super::run::{Plan, Run};
use crate::large_commits::next_commit;
use crate::setup::BOUND_BYTES;

pub(super) struct Event {
    pub(super) name: &'static str,
    /// Whether it can happen in this place, with these options.
    pub(super) suits: fn(&Plan) -> bool,
    pub(super) happen: fn(&mut Run),
}

/// Every seed may draw the first one.
pub(super) static EVENTS: &[Event] = &[
    Event { name: "range delete", suits: |_| true, happen: Run::delete_range },
    Event { name: "undo", suits: Plan::has_engine, happen: Run::undo_all },
    Event { name: "overwrites", suits: |_| true, happen: Run::overwrite },
    Event { name: "stream", suits: |_| true, happen: Run::put_streams },
    Event { name: "commit at a threshold", suits: |_| true, happen: Run::commit_at_threshold },
    Event { name: "scan at a threshold", suits: |_| true, happen: Run::scan_at_threshold },
    Event { name: "expiry", suits: |_| true, happen: Run::expire },
    Event { name: "watch", suits: Plan::has_engine, happen: Run::watch },
    Event { name: "overflow", suits: |plan| plan.setup.has("size_bound"), happen: Run::overflow },
    Event { name: "idle time", suits: |_| true, happen: Run::idle },
    Event { name: "restart", suits: |_| true, happen: Run::restart },
    Event { name: "compact", suits: |_| true, happen: Run::compact },
    Event { name: "prune", suits: |_| true, happen: Run::prune },
    Event { name: "compact --prune", suits: |_| true, happen: Run::compact_all },
    Event {
        name: "erasure",
        suits: |plan| plan.has_directory() || plan.setup.has("log_entries_kept"),
        happen: Run::erase,
    },
    Event { name: "tight disk", suits: Plan::has_directory, happen: Run::compact_on_tight_disk },
    Event { name: "new leader", suits: Plan::has_three_nodes, happen: Run::change_leader },
    Event { name: "kill", suits: |_| true, happen: Run::kill },
    Event { name: "second process", suits: |_| true, happen: Run::second_process },
    Event { name: "short runs", suits: Plan::is_directory, happen: Run::short_runs },
    Event { name: "repair", suits: Plan::has_directory, happen: Run::repair },
    Event { name: "damage", suits: Plan::has_directory, happen: Run::damage },
    Event { name: "cluster init", suits: Plan::has_directory, happen: Run::grow },
    Event { name: "backup", suits: |_| true, happen: Run::backup },
    Event { name: "continuous backup", suits: Plan::has_engine, happen: Run::continuous_backup },
    Event {
        name: "backup across leaders",
        suits: Plan::has_three_nodes,
        happen: Run::back_up_across_leaders,
    },
    Event { name: "copy", suits: |_| true, happen: Run::copy },
    Event { name: "export", suits: |_| true, happen: Run::export },
    Event { name: "limited token", suits: |plan| plan.setup.has("security"), happen: Run::copy_with_token },
    Event {
        name: "key change",
        suits: |plan| plan.setup.has(crate::setup::ENCRYPTION) && !plan.has_engine(),
        happen: Run::change_key,
    },
    Event { name: "migration", suits: |_| true, happen: Run::migrate },
    Event {
        name: "feed",
        suits: |plan| plan.has_engine() && !plan.setup.has("history_bytes"),
        happen: Run::follow_feed,
    },
];

impl Run {
    /// The background work of an idle store begins after two seconds. No verdict depends on that.
    pub(super) fn idle(&mut self) {
        thread::sleep(Duration::from_secs(3));
    }

    pub(super) fn restart(&mut self) {
        self.while_stopped(|_| ());
    }

    fn change_leader(&mut self) {
        self.site.lead(self.random.index(3));
    }

    pub(super) fn compact(&mut self) {
        self.administrator().compact().unwrap();
        self.end_promises_of_undo();
    }

    pub(super) fn prune(&mut self) {
        self.store().prune(u64::MAX).unwrap();
        self.end_promises_of_undo();
    }

    pub(super) fn compact_all(&mut self) {
        self.prune();
        self.compact();
        if self.plan.is_directory() {
            self.check_compacted(&self.site.engine().unwrap());
        }
    }

    /// Another program leaves about as much space as the store has data.
    fn compact_on_tight_disk(&mut self) {
        let mut filler = tempfile::tempfile().unwrap();
        let left = self.random.pick(&[1 << 20, 3 << 20]);
        self.site.stop();
        // The store takes its reserve only once it sees that fewer than sixteen of its segments would fit.
        fill_disk(&mut filler, 8 << 20);
        self.site.resume();
        fill_disk(&mut filler, left);
        self.compact_all();
        self.check();
    }

    fn expire(&mut self) {
        let mut batch = Batch::new();
        for number in 0..20 {
            batch.put_expiring(
                format!("brief:{number}"),
                (self.plan.shape.value)(number),
                Duration::from_millis(30),
            );
        }
        self.store().commit(batch).unwrap();
        if self.random.percent(50) {
            self.store().delete_prefix("brief:1").unwrap();
        }
        until("the keys expire", || self.store().get("brief:0").unwrap().is_none());
        // Only a commit moves the time of a replica.
        self.put("expired", "yes");
        self.note_large_write();
    }

    pub(super) fn put(&self, key: &str, value: &str) {
        let mut batch = Batch::new();
        batch.put(key, value);
        self.commit(batch);
    }

    /// A new watch reports the next commit, with the previous value.
    fn watch(&mut self) {
        for _ in 0..20 {
            self.put("price", "old");
            self.prune();
            let request =
                WatchRequest { filter: WatchFilter::key("price"), previous: true, ..Default::default() };
            let mut watch = self.store().watch_with(request).unwrap();
            let commit = thread::scope(|scope| {
                let store = self.store();
                scope.spawn(move || store.put("price", "new").unwrap());
                next_commit(&mut watch)
            });
            assert_eq!(commit.changes[0].previous.as_deref(), Some(&b"old"[..]));
        }
        self.model().put("price", "new").unwrap();
    }

    /// Writes until the store refuses or evicts, which it may do only at its bound.
    fn overflow(&mut self) {
        const VALUE_BYTES: u64 = 100_000;
        let value = vec![7; usize::try_from(VALUE_BYTES).unwrap()];
        // The model cannot follow the eviction of entries without a key.
        for store in [self.store(), self.model()] {
            for name in crate::program::NAMESPACES {
                store.drop_namespace(name).unwrap();
            }
        }
        let used_bytes = self.site.engine().unwrap().size_bytes().unwrap() + self.counted_overhead_max();
        let fitting = BOUND_BYTES.saturating_sub(used_bytes) / (VALUE_BYTES + 100);
        for number in 0..fitting {
            let mut batch = Batch::new();
            batch.put(format!("ballast:{number}"), &value);
            self.commit(batch);
        }
        if self.counted_overhead_max() == 0 {
            self.fill_to_the_last_byte("ballast:rest");
        }
        self.check();
        let beyond = self.store().put("ballast:last", value.repeat(2));
        if self.plan.setup.size_bound().unwrap().evicts() {
            beyond.unwrap();
            // The real overhead may be below its maximum, so fill the difference too.
            let extra_rows = self.counted_overhead_max().div_ceil(VALUE_BYTES);
            for number in 0..extra_rows {
                self.store().put(format!("ballast:extra:{number}"), &value).unwrap();
            }
            let count = |store: &Store| {
                NAMESPACES.iter().map(|name| rows(store, name, KeyRange::ALL).len() as u64).sum::<u64>()
            };
            assert!(count(&self.store()) < count(&self.model()) + 1 + extra_rows, "nothing was evicted");
            self.follow_evictions();
        } else {
            assert_eq!(beyond.unwrap_err().kind(), ErrorKind::DiskFull);
        }
        assert!(self.site.engine().unwrap().size_bytes().unwrap() <= BOUND_BYTES);
        let mut batch = Batch::new();
        batch.delete_prefix("ballast:");
        self.commit(batch);
        self.fill();
        self.note_large_write();
    }

    /// The most bytes that the option `count_overhead` adds to the size of the present rows.
    fn counted_overhead_max(&self) -> u64 {
        /// The pointers of an entry, its deadline, and the lengths and the namespace of its key in the index.
        const ENTRY_BYTES_MAX: u64 = 22 + 32 + 14;
        let setup = &self.plan.setup;
        if !setup.names.contains("count_overhead") || !setup.size_bound().unwrap().evicts() {
            return 0;
        }
        let keys = NAMESPACES.iter().flat_map(|name| rows(&self.model(), name, KeyRange::ALL).into_keys());
        keys.map(|key| ENTRY_BYTES_MAX + key.len() as u64).sum()
    }

    fn follow_evictions(&self) {
        let mut batch = Batch::new();
        for name in NAMESPACES {
            let left = rows(&self.store(), name, KeyRange::ALL);
            for key in rows(&self.model(), name, KeyRange::ALL).keys().filter(|key| !left.contains_key(*key))
            {
                batch.in_namespace(name).delete(key);
            }
        }
        self.model().commit(batch).unwrap();
    }

    /// The manual's recipe for erasing a secret.
    fn erase(&mut self) {
        let secret = format!("{:016x}", self.random.bits());
        self.store().put(format!("token:{secret}"), &secret).unwrap();
        self.compact_all();
        self.store().delete(format!("token:{secret}")).unwrap();
        if self.random.percent(30) {
            self.idle();
        }
        // A server keeps the views of its clients for a while.
        if !self.plan.is_directory() {
            self.restart();
        }
        self.compact_all();
        self.while_stopped(|run| {
            for path in run.site.files() {
                let bytes = fs::read(&path).unwrap();
                assert!(
                    !String::from_utf8_lossy(&bytes).contains(&secret),
                    "{path:?} holds an erased secret"
                );
            }
        });
    }
}

/// Extends a file on the small disk until only `left` bytes are free.
fn fill_disk(filler: &mut fs::File, left: u64) {
    let free_bytes = || RealDisk.free_bytes(&std::env::temp_dir()).unwrap().unwrap();
    assert!(free_bytes() < 1 << 30, "the temporary files are not on a small disk");
    let block = vec![0; 1 << 18];
    while free_bytes() > left {
        filler.write_all(&block).unwrap();
    }
}
