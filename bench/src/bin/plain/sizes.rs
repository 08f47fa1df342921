//! Measures values of five sizes and one long stream, beside simd-r-drive and a bare `pwrite` of the same bytes.
//!
//! Invariant: each load gets a new process and a new store, and every value is read back and checked.

mod loads;
mod stores;

use std::path::Path;

use pentad_bench_results::{Goal, Heading, Results, Unit, show, table};

use self::loads::Load;
use self::stores::{BareFile, Pentad, SimdRDrive};
use crate::{PASSES, Result, run_stage};

const STORES: [&str; 3] = ["Pentad", "simd-r-drive", "pwrite"];

/// Runs one load on one store, in this process.
pub(crate) fn stage(store: &str, load: &str, directory: &Path) -> Result {
    let load = Load::all().find(|known| known.id() == load).ok_or("there is no such load")?;
    match store {
        "Pentad" => load.run(&Pentad::open(directory)?),
        "simd-r-drive" => load.run(&SimdRDrive::open(directory)?),
        "pwrite" => load.run(&BareFile::open(directory)?),
        _ => Err("there is no such store".into()),
    }
}

/// Runs all passes of the loads whose ids contain `filter`. Prints their table, and returns it.
pub(crate) fn measure(filter: &str, directory: &Path) -> Result<String> {
    let mut results = Results::default();
    for load in Load::all().filter(|load| load.id().contains(filter)) {
        for pass in 0..PASSES {
            let mut rows = [const { Vec::new() }; STORES.len()];
            for turn in 0..STORES.len() {
                let store = (pass + turn) % STORES.len();
                rows[store] = run_stage(&["sizes", STORES[store], &load.id()], directory)?;
            }
            let [ours, rivals @ ..] = &rows;
            for (name, [time, _]) in ours {
                for (rival, rows) in STORES[1..].iter().zip(rivals) {
                    let theirs = rows.iter().find(|(other, _)| other == name).map(|(_, [time, _])| *time);
                    let heading = Heading("", Goal::None);
                    results.add(rival, heading.sample(name, Unit::Milliseconds, *time, rival, theirs));
                }
            }
        }
    }
    let lines = results.rows.chunks(STORES.len() - 1).map(|rows| {
        let ratios = rows.iter().map(|row| row.ratios().map_or("-".into(), |ratios| ratios.show(2)));
        let ours = show(rows[0].values().median, Unit::Milliseconds);
        format!("{} | {ours} | {}", rows[0].first().name, Vec::from_iter(ratios).join(" | "))
    });
    let figures = table("", "value and call | Pentad | ÷ simd-r-drive | ÷ `pwrite`", lines);
    println!("{figures}");
    Ok(figures)
}
