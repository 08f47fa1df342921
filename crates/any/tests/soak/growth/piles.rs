//! The table of all that can pile up in a store, and the calls that may grow with it.

use std::io::Write as _;
use std::ops::Range;
use std::time::Duration;

use pentad_any::{Backups, Batch, BatchTables as _, Expiry, KeyRange, TableDefinition, WatchFilter};
use pentad_testkit::until;
use pentad_testkit_nodes::spend_stream_budget;

use super::Call;
use super::site::Place::{self, Bucket, Directory, Node};
use super::site::{Site, Tuning};
use crate::work::{Unit, WRITTEN_BYTES};

/// Works on the items with these numbers.
type Action = fn(&mut Site, Range<u64>);

pub(super) struct Pile {
    pub(super) name: &'static str,
    pub(super) make: Action,
    pub(super) read: Option<Action>,
    pub(super) drop: Action,
    /// Its size, as a share of N.
    pub(super) percent: u64,
    pub(super) places: &'static [Place],
    pub(super) options: Tuning,
    /// Whether each item may have a file.
    pub(super) has_files: bool,
    /// Whether the first seek after an open counts too.
    pub(super) has_first_seek: bool,
}

const EVERYWHERE: &[Place] = &[Directory, Node, Bucket];
/// A bucket reads no older commits, and has no port for etcd.
const ON_DISKS: &[Place] = &[Directory, Node];
/// Every range delete writes a range tombstone, as otherwise only a large one does.
const TOMBSTONES: Tuning = |options| options.range_tombstone_keys(1);
/// Only 64 streams of 16 KB fit into memory. Those cost nothing, so even the smaller pile must have many more.
const FEW_STREAMS: Tuning = |options| options.segment_bytes(64 << 10);
/// The close after a single put writes a checkpoint, or a delta of one.
const DELTAS: Tuning = |options| options.checkpoint_bytes(16 << 10);

const fn pile(name: &'static str, make: Action, drop: Action) -> Pile {
    Pile {
        name,
        make,
        read: None,
        drop,
        percent: 100,
        places: EVERYWHERE,
        options: |options| options,
        has_files: false,
        has_first_seek: false,
    }
}

pub(super) const PILES: &[Pile] = &[
    Pile { percent: 500, ..pile("keys", put_keys, delete_keys) },
    pile("versions", overwrite, forget),
    Pile { percent: 50, ..pile("streams", put_streams, delete_keys) },
    Pile {
        percent: 200,
        options: FEW_STREAMS,
        ..pile("open streams", open_streams, |site, _| site.stream_writers.clear())
    },
    Pile {
        percent: 200,
        options: FEW_STREAMS,
        has_files: true,
        ..pile("waiting streams", finish_streams, |site, _| site.staged.clear())
    },
    Pile {
        percent: 1000,
        places: &[Node, Bucket],
        ..pile("spooled streams", spool_streams, |site, _| site.staged.clear())
    },
    Pile { percent: 3000, places: &[Node], ..pile("streams in a pack", put_pack, delete_keys) },
    Pile { percent: 150, ..pile("namespaces", make_namespaces, drop_namespaces) },
    Pile { percent: 15, read: Some(read_tables), ..pile("tables", make_tables, drop_tables) },
    Pile { percent: 15, ..pile("migrations", record_migrations, drop_records) },
    Pile { percent: 1000, ..pile("migrated rows", migrate_rows, drop_migrated_rows) },
    Pile { percent: 30, places: ON_DISKS, ..pile("leases", grant_leases, revoke_leases) },
    pile("range deletes", delete_ranges, forget),
    pile("separate ranges in a batch", delete_separate_ranges, forget),
    pile("nested ranges in a batch", delete_nested_ranges, forget),
    Pile { places: &[Directory], options: TOMBSTONES, ..pile("range tombstones", delete_ranges, forget) },
    Pile {
        places: &[Directory],
        options: TOMBSTONES,
        ..pile("tombstones in a batch", delete_nested_ranges, forget)
    },
    Pile {
        percent: 500,
        places: &[Directory],
        options: TOMBSTONES,
        has_first_seek: true,
        ..pile("keys in a deleted range", put_keys, delete_all_items)
    },
    Pile { percent: 50, places: ON_DISKS, ..pile("undos", undo_deletes, forget) },
    Pile { percent: 500, ..pile("deadlines", put_deadlines, expire) },
    pile("watches", watch, |site, _| site.watches.clear()),
    Pile { percent: 15, places: ON_DISKS, ..pile("feeds", open_feeds, drop_feeds) },
    pile("snapshots", take_snapshots, |site, _| site.snapshots.clear()),
    Pile { percent: 3, ..pile("backups", back_up, remove_backups) },
    Pile { percent: 5, ..pile("short runs", run_briefly, delete_keys) },
    Pile { percent: 5, places: &[Directory], options: DELTAS, ..pile("deltas", run_briefly, delete_keys) },
];

/// A call that may cost in proportion to a pile.
pub(super) struct Linear {
    calls: &'static [Call],
    places: &'static [Place],
    /// `None` stands for all piles.
    piles: Option<&'static [&'static str]>,
    /// Whether its written bytes may grow too.
    writes: bool,
}

impl Linear {
    pub(super) fn covers(&self, place: Place, pile: &Pile, call: Call, unit: &Unit) -> bool {
        self.calls.contains(&call)
            && (self.writes || unit.name != WRITTEN_BYTES)
            && self.places.contains(&place)
            && self.piles.is_none_or(|names| names.contains(&pile.name))
    }
}

pub(super) const LINEAR: &[Linear] = &[
    // A backup reads all its data back, to verify it.
    Linear { calls: &[Call::Backup], places: &[Directory], piles: None, writes: false },
    // It also copies the active segment of a node, and the newest objects of a bucket.
    Linear { calls: &[Call::Backup], places: &[Node, Bucket], piles: None, writes: true },
    // It reads the record of each backup that the target keeps.
    Linear {
        calls: &[Call::Build, Call::OneMore],
        places: EVERYWHERE,
        piles: Some(&["backups"]),
        writes: true,
    },
    // An open reads one record for each namespace, also for a dropped one, for each feed, and for each range tombstone.
    Linear {
        calls: &[Call::Open],
        places: ON_DISKS,
        piles: Some(&["namespaces", "feeds", "range tombstones", "tombstones in a batch"]),
        writes: false,
    },
    // Each range delete replaces the record of the undo. An open passes the old versions until the index merges them.
    Linear {
        calls: &[Call::Open],
        places: ON_DISKS,
        piles: Some(&["range deletes", "tables", "migrations", "undos"]),
        writes: false,
    },
    // A plain range reads the definitions of all tables within its bounds. The record of a migration is a table.
    Linear {
        calls: &[Call::Seek],
        places: EVERYWHERE,
        piles: Some(&["tables", "migrations"]),
        writes: false,
    },
    // Until the next merge, each run leaves a version of a node's record, or a table in a bucket's manifest.
    Linear { calls: &[Call::Build], places: &[Node, Bucket], piles: Some(&["short runs"]), writes: true },
    // An open removes the rows of each stream that the last writer has left without a commit.
    Linear { calls: &[Call::Open], places: &[Bucket], piles: Some(&["spooled streams"]), writes: true },
    // The statistics list all objects, to add up their sizes.
    Linear { calls: &[Call::Stats], places: &[Bucket], piles: None, writes: false },
    // A scan of SlateDB passes all versions that snapshots keep of its rows.
    Linear {
        calls: &[Call::List, Call::Seek],
        places: &[Bucket],
        piles: Some(&["snapshots"]),
        writes: false,
    },
];

fn name(number: u64) -> String {
    format!("item:{number:08}")
}

fn commit(site: &Site, numbers: Range<u64>, add: fn(&mut Batch, String) -> &mut Batch) {
    let mut batch = Batch::new();
    for number in numbers {
        add(&mut batch, name(number));
    }
    site.store().commit(batch).unwrap();
}

fn put_keys(site: &mut Site, numbers: Range<u64>) {
    commit(site, numbers, |batch, key| batch.put(key, "value"));
}

fn delete_keys(site: &mut Site, numbers: Range<u64>) {
    commit(site, numbers, |batch, key| batch.delete(key));
}

/// The undo of this delete keeps the keys in the index.
fn delete_all_items(site: &mut Site, numbers: Range<u64>) {
    assert_eq!(site.store().delete_prefix("item:").unwrap(), numbers.end - numbers.start);
}

/// The ordinary calls read this row.
fn overwrite(site: &mut Site, numbers: Range<u64>) {
    for number in numbers {
        site.store().put("row:1", name(number)).unwrap();
    }
}

fn forget(site: &mut Site, _: Range<u64>) {
    site.forget();
}

fn put_streams(site: &mut Site, numbers: Range<u64>) {
    for number in numbers {
        let mut writer = site.store().stream().unwrap();
        writer.write_all(b"value").unwrap();
        let mut batch = Batch::new();
        batch.put_content(name(number), writer.finish().unwrap(), Expiry::Never);
        site.store().commit(batch).unwrap();
    }
}

fn open_streams(site: &mut Site, numbers: Range<u64>) {
    for _ in numbers {
        let mut writer = site.store().stream().unwrap();
        writer.write_all(&[7; 16_000]).unwrap();
        site.stream_writers.push(writer);
    }
}

/// The streams are written side by side, and no commit puts them.
fn finish_streams(site: &mut Site, numbers: Range<u64>) {
    open_streams(site, numbers);
    for writer in std::mem::take(&mut site.stream_writers) {
        site.staged.push(writer.finish().unwrap());
    }
}

/// No option makes the budget of a node or a bucket smaller, so other streams spend it first.
fn spool_streams(site: &mut Site, numbers: Range<u64>) {
    let in_memory = spend_stream_budget(&**site.store().keyspace());
    site.staged.extend(in_memory);
    finish_streams(site, numbers);
    // A bucket writes the streams with its next commit, or else after a timer that only the larger pile may reach.
    site.store().put("visitor", "ada").unwrap();
}

fn put_pack(site: &mut Site, numbers: Range<u64>) {
    spool_streams(site, numbers.clone());
    let mut batch = Batch::new();
    for number in numbers {
        batch.put_content(name(number), site.staged.pop().unwrap(), Expiry::Never);
    }
    site.store().commit(batch).unwrap();
}

fn make_namespaces(site: &mut Site, numbers: Range<u64>) {
    for number in numbers {
        site.store().open_namespace(&name(number)).unwrap().put("key", "value").unwrap();
    }
}

fn drop_namespaces(site: &mut Site, numbers: Range<u64>) {
    for number in numbers {
        assert!(site.store().drop_namespace(&name(number)).unwrap());
    }
}

fn make_tables(site: &mut Site, numbers: Range<u64>) {
    for number in numbers {
        site.store().table_named::<u64, u64>(&name(number)).unwrap().put(1, number).unwrap();
    }
}

/// Several rounds, so that the gets outweigh the handles.
fn read_tables(site: &mut Site, numbers: Range<u64>) {
    let table = |number| site.store().table_named::<u64, u64>(&name(number)).unwrap();
    let tables = Vec::from_iter(numbers.map(table));
    for _ in 0..40 {
        for table in &tables {
            assert!(table.get(1).unwrap().is_some());
        }
    }
}

fn drop_tables(site: &mut Site, numbers: Range<u64>) {
    for number in numbers {
        assert_eq!(site.store().drop_table(&name(number)).unwrap(), 1);
    }
}

const PRICES: TableDefinition<u64, u64> = TableDefinition::new("item prices");

fn migrate(site: &Site, table: TableDefinition<u64, u64>, name: &str) {
    site.store().migrate_table(name, table, table, |key, value, new| new.row(!key, value)).unwrap();
}

/// The table is empty, so these migrations do not wait.
fn record_migrations(site: &mut Site, numbers: Range<u64>) {
    for number in numbers {
        migrate(site, TableDefinition::new("item:"), &name(number));
    }
}

fn drop_records(site: &mut Site, numbers: Range<u64>) {
    for number in numbers {
        assert_eq!(site.store().drop_table(&format!("item: (migrated: {})", name(number))).unwrap(), 1);
    }
}

/// Only the first call finds the migration undone.
fn migrate_rows(site: &mut Site, numbers: Range<u64>) {
    let mut batch = Batch::new();
    for number in numbers {
        batch.table(PRICES).put(number, number).unwrap();
    }
    site.store().commit(batch).unwrap();
    migrate(site, PRICES, "reverse");
}

fn drop_migrated_rows(site: &mut Site, numbers: Range<u64>) {
    let mut batch = Batch::new();
    for number in numbers.clone() {
        batch.table(PRICES).delete(!number);
    }
    assert_eq!(site.store().commit(batch).unwrap().deleted, numbers.end - numbers.start);
}

fn open_feeds(site: &mut Site, numbers: Range<u64>) {
    for number in numbers {
        site.store().feed(&name(number), "item:").unwrap();
    }
}

fn drop_feeds(site: &mut Site, numbers: Range<u64>) {
    for number in numbers {
        assert!(site.store().drop_feed(&name(number)).unwrap());
    }
}

fn grant_leases(site: &mut Site, numbers: Range<u64>) {
    for number in numbers {
        let id = site.leases().grant(86_400);
        site.leases().put(&name(number), id).unwrap();
        site.lease_ids.push(id);
    }
}

fn revoke_leases(site: &mut Site, _: Range<u64>) {
    for id in std::mem::take(&mut site.lease_ids) {
        site.leases().revoke(id);
    }
}

fn delete_ranges(site: &mut Site, numbers: Range<u64>) {
    for number in numbers {
        site.store().put(name(number), "value").unwrap();
        assert_eq!(site.store().delete_prefix(name(number)).unwrap(), 1);
    }
}

fn delete_separate_ranges(site: &mut Site, numbers: Range<u64>) {
    put_keys(site, numbers.clone());
    commit(site, numbers, |batch, key| batch.delete_prefix(key));
}

/// As in a log that is trimmed after each append, each range includes the earlier ones.
fn delete_nested_ranges(site: &mut Site, numbers: Range<u64>) {
    put_keys(site, numbers.clone());
    let mut batch = Batch::new();
    for number in numbers.clone() {
        batch.put(name(number) + ":new", "value");
        batch.delete_range(KeyRange::new(name(numbers.start)..name(number + 1)));
    }
    assert_eq!(site.store().commit(batch).unwrap().deleted, 2 * (numbers.end - numbers.start));
}

/// Like the command, it copies the deleted rows from the commit before the delete.
fn undo_deletes(site: &mut Site, numbers: Range<u64>) {
    let store = site.store();
    for number in numbers {
        let before = store.put(name(number), "value").unwrap().sequence.unwrap();
        store.delete_prefix(name(number)).unwrap();
        let (key, value) = store.at(before).unwrap().prefix(name(number)).next().unwrap().unwrap();
        store.put(key, value).unwrap();
    }
}

fn put_deadlines(site: &mut Site, numbers: Range<u64>) {
    commit(site, numbers, |batch, key| batch.put_expiring(key, "value", Duration::from_hours(24)));
}

fn expire(site: &mut Site, numbers: Range<u64>) {
    let last = name(numbers.end - 1);
    commit(site, numbers, |batch, key| batch.set_expiry(key, Duration::from_nanos(1)));
    until("the keys expire", || !site.store().contains_key(&last).unwrap());
}

/// Each watch waits for a key that nobody writes.
fn watch(site: &mut Site, numbers: Range<u64>) {
    for number in numbers {
        let mut watch = site.store().watch(WatchFilter::key(name(number)), None).unwrap();
        assert!(watch.next_timeout(Duration::ZERO).unwrap().is_none());
        site.watches.push(watch);
    }
}

/// Each snapshot sees another version of a row.
fn take_snapshots(site: &mut Site, numbers: Range<u64>) {
    for number in numbers {
        overwrite(site, number..number + 1);
        site.snapshots.push(site.store().snapshot().unwrap());
    }
}

fn back_up(site: &mut Site, numbers: Range<u64>) {
    for _ in numbers {
        site.back_up();
    }
}

/// The newest backup stays.
fn remove_backups(site: &mut Site, _: Range<u64>) {
    let backups = Backups::at(site.backups());
    let mut numbers = Vec::from_iter(backups.list().unwrap().iter().map(|backup| backup.number));
    numbers.pop();
    backups.remove(&numbers).unwrap();
}

fn run_briefly(site: &mut Site, numbers: Range<u64>) {
    for number in numbers {
        site.store().put(name(number), "value").unwrap();
        site.close();
        site.open();
    }
}
