//! Measures large transactions, beside LMDB. The arguments are the numbers of rows and of passes.
//!
//! Invariant: a ratio divides two times of the same pass, in which both stores returned the same rows.
#![deny(unsafe_code)]

#[path = "../../src/engines/lmdb/environment.rs"]
mod lmdb_environment;
mod stores;

use std::num::NonZero;
use std::time::Instant;

use pentad_bench_results::{Goal, Heading, Results, Spread, Unit, show, table};
use pentad_engine::key_hash;

use crate::stores::{Key, Lmdb, Store};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// Returns a number that depends on the rows that it has read.
type Workload<'a> = &'a dyn Fn(&dyn Store) -> Result<u64>;

fn main() -> Result<()> {
    let numbers = std::env::args().skip(1).map(|text| Ok(text.parse::<NonZero<usize>>()?.get()));
    let (rows, passes) = match numbers.collect::<Result<Vec<_>>>()?[..] {
        [] => (5_000_000, 3),
        [rows] => (rows, 3),
        [rows, passes] => (rows, passes),
        _ => return Err("the only arguments are the numbers of rows and of passes".into()),
    };
    let random: Vec<_> = (0..rows).map(key_of).collect();
    // These keys follow all others, which is the best case of a B-tree.
    let mut sorted: Vec<_> = (rows..rows + rows / 5).map(key_of).collect();
    sorted.iter_mut().for_each(|key| key[..4].fill(0xff));
    sorted.sort_unstable();
    let workloads: [(String, Workload); 6] = [
        (format!("load {rows} rows in random order"), &|store| store.load(&random)),
        (format!("load {} rows in key order", sorted.len()), &|store| store.load(&sorted)),
        ("number of keys in a snapshot".to_owned(), &|store| store.count()),
        (format!("{} pops from both ends", rows / 10), &|store| store.pop(rows / 10)),
        ("scan, and delete every second row".to_owned(), &|store| store.delete_every_second()),
        ("the same pops right after those deletes".to_owned(), &|store| store.pop(rows / 10)),
    ];
    let run = |store: &dyn Store| -> Result<Vec<(f64, [u64; 2])>> {
        let measured = workloads.iter().map(|(_, workload)| {
            let start = Instant::now();
            let digest = workload(store)?;
            Ok((start.elapsed().as_secs_f64() * 1e3, [digest, store.count()?]))
        });
        measured.collect()
    };
    // Beside the program, because the temporary directory may be in memory.
    let directory = || tempfile::tempdir_in(std::env::current_exe()?.with_file_name(""));
    let (mut results, heading) = (Results::default(), Heading("transactions", Goal::None));
    for _ in 0..passes {
        let pentad = run(&pentad_engine::Store::open(directory()?.path())?)?;
        let lmdb = run(&Lmdb::open(directory()?.path())?)?;
        for ((pentad, lmdb), (name, _)) in pentad.into_iter().zip(lmdb).zip(&workloads) {
            if pentad.1 != lmdb.1 {
                return Err(format!("the stores have different results: {name}").into());
            }
            results.add(heading.0, heading.sample(name, Unit::Milliseconds, pentad.0, "LMDB", Some(lmdb.0)));
        }
    }
    let time = |times: Option<Spread>| times.map_or("-".into(), |it| show(it.median, Unit::Milliseconds));
    let lines = results.rows.iter().map(|row| {
        let ratio = row.ratios().map_or("-".into(), |it| it.show(2));
        format!("{} | {} | {} | {ratio}", row.first().name, time(Some(row.values())), time(row.theirs()))
    });
    let above = format!("{}, the median of {passes} passes", heed::lmdb_version().string);
    print!("{}", table(&above, " | Pentad | LMDB | speed ÷ LMDB", lines));
    Ok(())
}

fn key_of(row: usize) -> Key {
    let words = [0, 1, 2].map(|word| key_hash(&(3 * row + word).to_le_bytes()).to_le_bytes());
    std::array::from_fn(|at| words.as_flattened()[at])
}
