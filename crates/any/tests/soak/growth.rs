//! The test of growth: a call costs at most twice as much beside ten times as many of anything.
//!
//! Each of the [`PILES`] gets four new stores: with N and with 10 N items, alive and dropped. The test counts the
//! [work](crate::work) of ordinary calls in them. Work on the whole pile may cost twice as much for each item, and so
//! may the calls that have a reason in [`LINEAR`].
//!
//! The test does not see a loop that allocates nothing, makes no system call and counts no step. It measures the
//! ordinary calls of a bucket only after a merge.

mod piles;
mod site;

use std::env;

use pentad_any::Batch;

use self::piles::{LINEAR, PILES, Pile};
use self::site::{Place, Site};
use crate::work::{Meter, UNITS, Work};

/// N, unless `cargo xtask stress soak --pile` gives another one. Slow places and piles take a share of it.
const SMALL_COUNT: u64 = 100;
const FACTOR: u64 = 10;
/// Background work only adds to a count, so the cheapest of several calls counts.
const CALLS: u64 = 3;
/// A store is built and opened only once, and timers add work while the machine is busy. So the cheapest of this many
/// stores counts for the larger pile. A cost that grows with the pile shows in all of them.
const LARGE_STORES: u32 = 3;
/// Only the larger pile may reach a merge or a checkpoint. So this many items share one negligible cost.
const ITEMS_PER_NEGLIGIBLE: u64 = 8;
/// Only the larger store may have a checkpoint, and its open counts steps where a replay of the log counts none. So if
/// an open may grow with the pile, this many items share one negligible cost.
const ITEMS_PER_NEGLIGIBLE_OPEN: u64 = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    Alive,
    Dropped,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Call {
    /// Makes the whole pile, and drops it if that is its fate.
    Build,
    ReadAll,
    Get,
    Put,
    List,
    /// The first row at or after the keys of the pile.
    Seek,
    RangeDelete,
    Stats,
    OneMore,
    /// A backup to a target that has one already.
    Backup,
    Open,
    /// The first seek after that open, which knows no empty spans yet.
    FirstSeek,
}

struct Costs {
    calls: Vec<(Call, Work)>,
    files: u64,
}

fn cheapest(mut call: impl FnMut(u64)) -> Work {
    let meter = Meter::new();
    (0..CALLS).map(|number| meter.count_until_return(|| call(number))).reduce(Work::least).unwrap()
}

fn measure(place: Place, pile: &Pile, fate: Fate, count: u64) -> Costs {
    let mut site = Site::start(place, pile.options);
    let mut batch = Batch::new();
    for row in 0..5 {
        batch.put(format!("row:{row}"), "value");
    }
    site.store().commit(batch).unwrap();

    let work = Meter::new().count(|| {
        (pile.make)(&mut site, 0..count);
        if fate == Fate::Dropped {
            (pile.drop)(&mut site, 0..count);
        }
    });
    let mut calls = vec![(Call::Build, work)];
    if place == Place::Bucket {
        // Between two merges, a read passes more and more tables and dead rows.
        site.store().compact().unwrap();
    }
    if fate == Fate::Alive
        && let Some(read) = pile.read
    {
        calls.push((Call::ReadAll, cheapest(|_| read(&mut site, 0..count))));
    }
    let files = site.files();
    calls.extend(ordinary_calls(&site));
    let one_more = |number| (pile.make)(&mut site, count + number..count + number + 1);
    calls.push((Call::OneMore, cheapest(one_more)));
    calls.push((Call::Backup, cheapest(|_| site.back_up())));
    site.close();
    calls.push((Call::Open, Meter::new().count_until_return(|| site.open())));
    if pile.has_first_seek {
        calls.push((Call::FirstSeek, Meter::new().count_until_return(|| seek(&site))));
    }
    site.close();
    Costs { calls, files }
}

fn seek(site: &Site) {
    site.store().range("item:"..).next().unwrap().unwrap();
}

fn ordinary_calls(site: &Site) -> [(Call, Work); 6] {
    let store = site.store();
    let delete_range = |_| {
        store.put("scratch:1", "").unwrap();
        assert_eq!(store.delete_prefix("scratch:").unwrap(), 1);
    };
    [
        (Call::Get, cheapest(|_| assert!(store.get("row:1").unwrap().is_some()))),
        (Call::Put, cheapest(|_| assert!(store.put("visitor", "ada").unwrap().applied))),
        (Call::List, cheapest(|_| assert_eq!(store.prefix("row:").map(Result::unwrap).count(), 5))),
        (Call::Seek, cheapest(|_| seek(site))),
        (Call::RangeDelete, cheapest(delete_range)),
        (Call::Stats, cheapest(|_| assert!(store.stats().unwrap().keys > 0))),
    ]
}

impl Costs {
    fn keep_least(&mut self, other: Self) {
        self.files = self.files.min(other.files);
        for ((_, work), (_, other)) in self.calls.iter_mut().zip(other.calls) {
            *work = work.least(other);
        }
    }
}

/// Describes the costs that have grown too much.
fn compare(place: Place, pile: &Pile, fate: Fate, count: u64) -> Vec<String> {
    let few = measure(place, pile, fate, count);
    let mut many = measure(place, pile, fate, FACTOR * count);
    for _ in 1..LARGE_STORES {
        // Further stores can only lower the counts.
        if excesses(place, pile, fate, count, &few, &many).is_empty() {
            break;
        }
        many.keep_least(measure(place, pile, fate, FACTOR * count));
    }
    excesses(place, pile, fate, count, &few, &many)
}

fn excesses(place: Place, pile: &Pile, fate: Fate, count: u64, few: &Costs, many: &Costs) -> Vec<String> {
    let case = format!("{count} and {} {}, {fate:?}", FACTOR * count, pile.name);
    let mut grown = Vec::new();
    // A bucket deletes its old objects only after some minutes.
    let item_files = if pile.has_files { FACTOR * count } else { 0 };
    if place != Place::Bucket && many.files > 2 * few.files + item_files {
        grown.push(format!("{case}: {} and {} files", few.files, many.files));
    }
    for ((call, few), (_, many)) in few.calls.iter().copied().zip(many.calls.iter().copied()) {
        for ((unit, few), many) in UNITS.iter().zip(few.0).zip(many.0) {
            let is_linear = LINEAR.iter().any(|linear| linear.covers(place, pile, call, unit));
            let growth = if is_linear { 2 * FACTOR } else { 2 };
            let of_all_items = FACTOR * count * unit.negligible;
            let limit = match call {
                Call::Build | Call::ReadAll if unit.counts_polls && place != Place::Directory => continue,
                Call::Build | Call::ReadAll => FACTOR * growth * few + of_all_items / ITEMS_PER_NEGLIGIBLE,
                Call::Open if is_linear => growth * few + of_all_items / ITEMS_PER_NEGLIGIBLE_OPEN,
                _ => growth * few,
            };
            if many > limit + place.slowness() * unit.negligible {
                grown.push(format!("{case}: {call:?} takes {few} and {many} {}", unit.name));
            }
        }
    }
    grown
}

fn check(place: Place) {
    let count = env::var("PENTAD_PILE").map_or(SMALL_COUNT, |count| count.parse().unwrap());
    let only = env::var("PENTAD_PILE_NAME").unwrap_or_default();
    let mut grown = Vec::new();
    for pile in PILES.iter().filter(|pile| pile.places.contains(&place) && pile.name.contains(&only)) {
        let count = (count * pile.percent / 100).div_ceil(place.slowness()).max(2);
        for fate in [Fate::Alive, Fate::Dropped] {
            grown.extend(compare(place, pile, fate, count));
        }
        println!("{place:?}: measured {count} and {} {}", FACTOR * count, pile.name);
    }
    assert!(grown.is_empty(), "{place:?}: these costs grow:\n{}", grown.join("\n"));
}

#[test]
fn f44_a_directory_keeps_its_costs() {
    check(Place::Directory);
}

#[test]
fn f44_a_cluster_keeps_its_costs() {
    check(Place::Node);
}

#[test]
fn f44_a_bucket_keeps_its_costs() {
    check(Place::Bucket);
}
