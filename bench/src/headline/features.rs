//! Loads, gets, scans and puts of `pentad-any` with one feature, beside the same calls on plain keys.
//!
//! Invariant: each comparison has two new stores with the same rows, so a feature cannot slow the plain side down.

use std::path::Path;
use std::thread;
use std::time::Duration;

use pentad_any::{Bytes, Durability, Event, Options, Store, TableDefinition, WatchFilter};
use pentad_bench_results::{Goal, Heading};

use super::calls::{Call, Calls};
use super::pairs::{Fallible, Pairs, pair};
use crate::data::Sum;
use crate::measure::wait_for_rest;

const TABLE: TableDefinition<[u8; 16], Bytes> = TableDefinition::new("rows").raw();
/// No row expires during a run.
const TIME_TO_LIVE: Duration = Duration::from_secs(24 * 3_600);
const FIRST_KEY: [u8; 16] = [0; 16];
const WATCHED_PREFIX: &str = "watched/";
const SCAN_ROWS: usize = 1_000;

#[derive(Clone, Copy, PartialEq)]
enum Feature {
    None,
    Namespace,
    Deadlines,
    Table,
    Watch,
}

pub(super) fn run(pairs: &mut Pairs) -> Fallible {
    pairs.rival = "plain keys";
    pairs.heading = Heading("call", Goal::AtLeast(0.85));
    let load = pairs.rows.load(500);
    for (feature, label) in [
        (Feature::Namespace, "in a namespace"),
        (Feature::Deadlines, "with deadlines"),
        (Feature::Table, "in a table"),
        (Feature::Watch, "beside a watch of other keys"),
    ] {
        let names = ["get", "scan of 1,000", "put", "load of 1,000"].map(|call| format!("{call}, {label}"));
        if !names.iter().any(|name| pairs.wants(name)) {
            continue;
        }
        let directory = tempfile::tempdir_in(&pairs.directory)?;
        let ours = Side::load(&directory.path().join("feature"), feature, &load)?;
        let plain = Side::load(&directory.path().join("plain"), Feature::None, &load)?;
        if feature == Feature::Watch {
            beside_watch(&ours.store, || compare(pairs, &names, &ours, &plain))?;
        } else {
            compare(pairs, &names, &ours, &plain)?;
        }
    }
    Ok(())
}

#[rustfmt::skip]
fn compare(pairs: &mut Pairs, [get, scan, put, load]: &[String; 4], ours: &Side, plain: &Side) -> Fallible {
    // This also warms both stores up.
    check_same_rows(ours, plain)?;
    wait_for_rest(Duration::from_millis(400))?;
    // The program `plain` times the gets of the other features.
    if ours.feature == Feature::Watch {
        pair!(pairs, get, pairs.rows.random(200_000, 1), |call| ours.get(call.key()), plain.get(call.key()));
    }
    pair!(pairs, scan, pairs.rows.random(1_000, 1),
        |call| ours.scan(call.key(), SCAN_ROWS), plain.scan(call.key(), SCAN_ROWS));
    pair!(pairs, put, pairs.rows.stored(50_000, 1),
        |call| ours.put(call.key(), &call.value()[1..]), plain.put(call.key(), &call.value()[1..]));
    pair!(pairs, load, pairs.rows.fresh(500, 1_000), |call| ours.put_all(call), plain.put_all(call));
    check_same_rows(ours, plain)
}

fn check_same_rows(ours: &Side, plain: &Side) -> Fallible {
    if ours.scan(&FIRST_KEY, usize::MAX)? != plain.scan(&FIRST_KEY, usize::MAX)? {
        return Err("the two stores have different rows".into());
    }
    Ok(())
}

/// Runs `work` while a thread waits for other keys. A last put proves that it has waited all the time.
fn beside_watch(store: &Store, work: impl FnOnce() -> Fallible) -> Fallible {
    let mut watch = store.watch(WatchFilter::prefix(WATCHED_PREFIX), None)?;
    let watcher = thread::spawn(move || watch.next());
    work()?;
    store.put(WATCHED_PREFIX, "")?;
    match watcher.join().expect("the watcher does not panic").transpose()? {
        Some(Event::Commit(commit)) if commit.changes.iter().any(|change| change.key == WATCHED_PREFIX) => {
            Ok(())
        }
        event => Err(format!("the watch reported {event:?} instead of its key").into()),
    }
}

/// A store, and the feature that its calls use.
struct Side {
    store: Store,
    feature: Feature,
}

impl Side {
    fn load(directory: &Path, feature: Feature, load: &Calls) -> Fallible<Self> {
        let mut store = Store::open_with(directory, &Options::new().durability(Durability::Deferred))?;
        if feature == Feature::Namespace {
            store = store.open_namespace("tenant")?;
        }
        let side = Self { store, feature };
        for call in load.all() {
            side.put_all(call)?;
        }
        side.store.sync()?;
        Ok(side)
    }

    /// Puts the rows of a call in one transaction.
    fn put_all(&self, call: Call<'_>) -> Fallible {
        let mut transaction = self.store.begin_write()?;
        for &(key, value) in call.pairs() {
            if self.feature == Feature::Table {
                transaction.table(TABLE).put_ref(key.try_into()?, value)?;
            } else if self.feature == Feature::Deadlines {
                transaction.put_expiring(key, value, TIME_TO_LIVE);
            } else {
                transaction.put(key, value);
            }
        }
        transaction.commit()?;
        Ok(())
    }

    fn get(&self, key: &[u8]) -> Fallible<Bytes> {
        Ok(self.store.get(key)?.ok_or("a row is missing")?)
    }

    /// Uses the owning iterator, because a table has no cursor.
    fn scan(&self, from: &[u8], rows_max: usize) -> Fallible<u64> {
        match self.feature {
            Feature::Table => {
                let from: [u8; 16] = from.try_into()?;
                sum_rows(self.store.table(TABLE).range(from..).take(rows_max))
            }
            _ => sum_rows(self.store.range(from..).take(rows_max)),
        }
    }

    fn put(&self, key: &[u8], value: &[u8]) -> Fallible {
        match self.feature {
            Feature::Table => self.store.table(TABLE).put_ref(key.try_into()?, value)?,
            Feature::Deadlines => self.store.put_expiring(key, value, TIME_TO_LIVE)?,
            _ => self.store.put(key, value)?,
        };
        Ok(())
    }
}

fn sum_rows<K: AsRef<[u8]>>(rows: impl Iterator<Item = pentad_any::Result<(K, Bytes)>>) -> Fallible<u64> {
    let mut sum = Sum::default();
    for row in rows {
        let (key, value) = row?;
        sum.add_row(key.as_ref(), &value);
    }
    Ok(sum.number())
}
