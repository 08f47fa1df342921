//! Large, durable transactions, with the sizes and the order of redb's benchmark.
//!
//! Source: <https://github.com/cberner/redb>, `crates/redb-bench`.

use std::thread;

use pentad_bench_results::{Goal, Heading};

use super::keys::random_bytes;
use super::run::Run;
use crate::data::{Random, Sum, Values};
use crate::engines::{Direction, StoreResult, Transactional};

type Key = [u8; 24];

pub(super) const ROWS: u64 = 5_000_000;
const VALUE_BYTES: usize = 150;
const THREADS: usize = 4;

const LOAD: Heading = Heading("load, in one transaction", Goal::AtLeast(4.0));
const COMMITS: Heading = Heading("commits of one row", Goal::AtLeast(1.2));
const BATCHES: Heading = Heading("batches of 1,000", Goal::None);
const LEN: Heading = Heading("number of keys", Goal::None);
const GETS: Heading = Heading("gets", Goal::None);
const RANGES: Heading = Heading("ranges of 10", Goal::None);
const THREADED_GETS: Heading = Heading("gets by four threads", Goal::None);
const REMOVALS: Heading = Heading("remove half of the rows", Goal::None);
const THIN_OUT: Heading = Heading("scan, and delete every second row", Goal::AtLeast(0.7));
const REFILL: Heading = Heading("refill", Goal::None);
const POPS: Heading = Heading("pops from both ends", Goal::AtLeast(0.6));
const POPS_AFTER_DELETES: Heading = Heading("pops right after deletes", Goal::None);
const SORTED_LOAD: Heading = Heading("sorted load", Goal::None);

pub(super) fn run(run: &mut Run<'_>, rows: u64) -> StoreResult {
    let store = run.store;
    let values = Values::new(VALUE_BYTES);
    let put_all = |keys: &[Key]| {
        store.write(&mut |transaction| {
            keys.iter().enumerate().try_for_each(|(at, key)| transaction.put(key, values.cached(at)))
        })
    };
    let mut numbers = 0..;
    let mut new_keys = |count: u64| Vec::from_iter(numbers.by_ref().take(count as usize).map(random_bytes));

    let loaded = new_keys(rows);
    run.measure(LOAD, rows, |_| put_all(&loaded))?;
    for (row, count, rows_per_commit) in [(COMMITS, rows.div_ceil(5_000), 1), (BATCHES, rows / 50, 1_000)] {
        let keys = new_keys(count);
        run.row(row, count, |_| keys.chunks(rows_per_commit).try_for_each(put_all))?;
    }
    read(run, rows)?;

    let half = &loaded[..loaded.len() / 2];
    run.row(REMOVALS, rows / 2, |_| {
        store.write(&mut |transaction| half.iter().try_for_each(|key| transaction.delete(key)))
    })?;
    let thin_out = |sum: &mut Sum| store.write(&mut |transaction| transaction.delete_every_second(sum));
    run.row(THIN_OUT, store.len()? / 2, thin_out)?;
    let keys = new_keys(rows / 4);
    run.row(REFILL, rows / 4, |_| put_all(&keys))?;
    run.row(POPS, rows / 10, |sum| pop(store, rows / 10, sum))?;
    if run.is_chosen(POPS_AFTER_DELETES) {
        thin_out(&mut Sum::default())?;
        let count = store.len()?.min(rows / 10);
        run.measure(POPS_AFTER_DELETES, count, |sum| pop(store, count, sum))?;
    }

    // These keys follow all others, which is the best case of a B-tree.
    let mut keys = new_keys(rows / 5);
    keys.iter_mut().for_each(|key| key[..4].fill(0xff));
    keys.sort_unstable();
    run.row(SORTED_LOAD, rows / 5, |_| put_all(&keys))
}

fn read(run: &mut Run<'_>, rows: u64) -> StoreResult {
    let store = run.store;
    let get_all = |keys: &[Key], sum: &mut Sum| {
        store.read(&mut |snapshot| keys.iter().try_for_each(|key| snapshot.get(key, sum)))
    };
    let mut random = Random::new(1);
    let mut loaded_keys =
        |count| Vec::<Key>::from_iter(random.draws(count, rows).into_iter().map(random_bytes));

    run.row(LEN, 1, |sum| store.len().map(|len| sum.add(&len.to_le_bytes())))?;
    let keys = loaded_keys(rows / 5);
    run.row(GETS, rows / 5, |sum| get_all(&keys, sum))?;
    let keys = loaded_keys(rows / 10);
    run.row(RANGES, rows / 10, |sum| {
        store.read(&mut |snapshot| keys.iter().try_for_each(|key| snapshot.range(key, 10, sum)))
    })?;
    let keys = loaded_keys(rows / 5);
    let get_part = |part| {
        let mut sum = Sum::default();
        get_all(part, &mut sum).map(|()| sum)
    };
    run.row(THREADED_GETS, rows / 5, |sum| {
        let sums: StoreResult<Vec<Sum>> = thread::scope(|scope| {
            let parts = keys.chunks(keys.len().div_ceil(THREADS));
            let threads = Vec::from_iter(parts.map(|part| scope.spawn(move || get_part(part))));
            threads.into_iter().map(|thread| thread.join().expect("no reader panics")).collect()
        });
        *sum = Sum::join(&sums?);
        Ok(())
    })
}

/// Takes the first and the last row in turns, in one transaction.
fn pop(store: &dyn Transactional, count: u64, sum: &mut Sum) -> StoreResult {
    store.write(&mut |transaction| {
        let mut front = None;
        let mut back = None;
        for _ in 0..count / 2 {
            transaction.pop(b"", Direction::Forward, &mut front, sum)?;
            transaction.pop(b"", Direction::Backward, &mut back, sum)?;
        }
        Ok(())
    })
}
