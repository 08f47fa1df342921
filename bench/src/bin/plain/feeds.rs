//! Times a writer beside a feed, and a feed that reads a backlog.
//!
//! Invariant: each row has a new store, and its feed must deliver every change of its keys.

use std::path::Path;
use std::thread;

use pentad_any::{Batch, Durability, Feed, Options, Store};

use crate::rows::{Key, keys, shuffled};
use crate::{Result, timed};

const VALUE: [u8; 20] = [7; 20];
/// Only the last commit of a load writes this key, after the prefix of the feed.
const LAST_KEY: &str = "last";

/// A series of commits. Each key is written four times.
#[derive(Clone, Copy)]
struct Load {
    name: &'static str,
    durability: Durability,
    rows: usize,
    commit_rows: usize,
}

const WRITERS: [Load; 4] = [
    Load { name: "durable puts", durability: Durability::Durable, rows: 4_000, commit_rows: 1 },
    Load { name: "durable batches", durability: Durability::Durable, rows: 200_000, commit_rows: 100 },
    Load { name: "puts", durability: Durability::Deferred, rows: 300_000, commit_rows: 1 },
    Load { name: "batches", durability: Durability::Deferred, rows: 1_000_000, commit_rows: 100 },
];
const BACKLOGS: [Load; 2] = [Load { rows: 1_000_000, ..WRITERS[2] }, WRITERS[3]];
/// The prefix of a feed, and the keys that it follows.
const PREFIXES: [(&str, &str); 3] = [("", "all keys"), ("7", "a 16th"), ("quiet/", "other keys")];

/// Whether a stage has the feeds, or is their rival.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Side {
    Feed,
    Writer,
}

/// Times the writer, beside a consumer or alone.
pub(crate) fn writers(directory: &Path, side: Side) -> Result {
    for load in WRITERS {
        let keys = load.keys();
        for (prefix, followed) in PREFIXES {
            let directory = tempfile::tempdir_in(directory)?;
            let store = load.open(directory.path())?;
            let write =
                || timed(&format!("{}, a feed of {followed}", load.name), || load.write(&store, &keys));
            if side == Side::Writer {
                write()?;
                continue;
            }
            let feed = new_feed(&store, prefix)?;
            thread::scope(|scope| {
                let consumer = scope.spawn(|| consume(&store, feed, prefix, &keys));
                let written = write();
                store.put(format!("{prefix}{LAST_KEY}"), "")?;
                consumer.join().map_err(|_| "the consumer has panicked")?.and(written)
            })?;
        }
    }
    Ok(())
}

/// Times the consumer of a million changes, or their writer.
pub(crate) fn backlogs(directory: &Path, side: Side) -> Result {
    for load in BACKLOGS {
        let keys = load.keys();
        for restarts in [false, true] {
            let name = format!(
                "a million changes in {}{}",
                load.name,
                if restarts { ", after a restart" } else { "" }
            );
            let directory = tempfile::tempdir_in(directory)?;
            let mut store = load.open(directory.path())?;
            drop(new_feed(&store, "")?);
            if side == Side::Writer {
                timed(&name, || load.write(&store, &keys))?;
                continue;
            }
            load.write(&store, &keys)?;
            store.put(LAST_KEY, "")?;
            if restarts {
                store.close()?;
                store = load.open(directory.path())?;
            }
            timed(&name, || consume(&store, store.feed("bench", "")?, "", &keys))?;
        }
    }
    Ok(())
}

impl Load {
    fn open(self, directory: &Path) -> Result<Store> {
        Ok(Store::open_with(directory, &Options::new().durability(self.durability))?)
    }

    fn keys(self) -> Vec<Key> {
        let distinct = keys(self.rows as u64 / 4);
        (0..4).flat_map(|seed| shuffled(&distinct, seed)).collect()
    }

    fn write(self, store: &Store, keys: &[Key]) -> Result {
        for commit in keys.chunks(self.commit_rows) {
            if let [key] = commit {
                store.put(key, VALUE)?;
                continue;
            }
            let mut batch = Batch::new();
            for key in commit {
                batch.put(key, &VALUE[..]);
            }
            store.commit(batch)?;
        }
        Ok(())
    }
}

/// A feed that has passed the present rows.
fn new_feed(store: &Store, prefix: &str) -> Result<Feed> {
    let mut feed = store.feed("bench", prefix)?;
    store.acknowledge(&feed.next_batch()?)?;
    Ok(feed)
}

/// Reads and acknowledges all changes up to the last key, and compares their counts with the `written` keys.
fn consume(store: &Store, mut feed: Feed, prefix: &str, written: &[Key]) -> Result {
    let (mut changes, mut overwrites) = (0, 0);
    loop {
        let batch = feed.next_batch()?;
        store.acknowledge(&batch)?;
        changes += batch.changes.len();
        overwrites += batch.changes.iter().filter(|change| change.previous.is_some()).count();
        if batch.changes.last().is_some_and(|change| change.key.ends_with(LAST_KEY.as_bytes())) {
            break;
        }
    }
    let due = written.iter().filter(|key| key.starts_with(prefix.as_bytes())).count();
    Ok(((changes, overwrites) == (due + 1, due / 4 * 3)).ok_or("the feed has delivered wrong changes")?)
}
