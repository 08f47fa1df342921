//! Measures both handles of `pentad-any` on a directory, beside the engine.
//!
//! Invariant: a ratio divides two times of the same pass, in which all three returned the same bytes.
#![forbid(unsafe_code)]

use std::time::Instant;

use pentad_any::Store;
use pentad_any::prelude::*;
use pentad_bench::{Publication, key_of, scratch_directory};
use pentad_bench_results::{Spread, table};
use pentad_engine as engine;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;
type Key = [u8; 16];

const ROWS: u64 = 500_000;
const BATCH_ROWS: usize = 100_000;
const PASSES: usize = 99;
const VALUE: [u8; 100] = [7; 100];

#[derive(Clone, Copy)]
enum Work {
    Get,
    Range(usize),
    Reverse(usize),
}

/// The name, the call, and the number of keys in one pass.
const WORKLOADS: [(&str, Work, usize); 4] = [
    ("get", Work::Get, 200_000),
    ("range of 10", Work::Range(10), 20_000),
    ("range of 100", Work::Range(100), 5_000),
    ("range of 100, descending", Work::Reverse(100), 5_000),
];

/// The same lines for each handle. Returns a sum of the bytes that it has read.
macro_rules! run {
    ($store:ident, $work:expr, $keys:expr $(, $await:tt)?) => {{
        let mut sum = 0;
        match $work {
            Work::Get => {
                for key in $keys {
                    sum += u64::from($store.get(key)$(.$await)??.ok_or("a key is missing")?[0]);
                }
            }
            Work::Range(length) => {
                for key in $keys {
                    let mut rows = $store.range(&key[..]..).take(length);
                    while let Some(row) = rows.next()$(.$await)? {
                        let (key, value) = row?;
                        sum += u64::from(key[15] ^ value[0]);
                    }
                }
            }
            Work::Reverse(length) => {
                for key in $keys {
                    let mut rows = $store.range(..&key[..]).rev().take(length);
                    while let Some(row) = rows.next()$(.$await)? {
                        let (key, value) = row?;
                        sum += u64::from(key[15] ^ value[0]);
                    }
                }
            }
        }
        Ok(sum)
    }};
}

fn load(store: &engine::Store, keys: &[Key]) -> Result<()> {
    for keys in keys.chunks(BATCH_ROWS) {
        let mut batch = engine::Batch::new();
        for key in keys {
            batch.put(key, &VALUE[..]);
        }
        store.commit(batch)?;
    }
    Ok(())
}

fn main() -> Result<()> {
    match &Vec::from_iter(std::env::args().skip(1))[..] {
        [] => measure().map(drop),
        [option] if option == "--publish" => {
            let publication = Publication::begin(PASSES)?;
            let figures = measure()?;
            Ok(publication.write("bench/figures.md", "any", &figures)?)
        }
        _ => Err("the only option is --publish".into()),
    }
}

/// Runs all passes. Prints their table, and returns it.
fn measure() -> Result<String> {
    let directory = scratch_directory()?;
    let backend = pentad_any::LocalOptions::new().open(directory.path())?;
    let (engine, blocking) = (backend.store(), Store::new(backend.keyspace()));
    let (asynchronous, runtime) =
        (blocking.to_async(), tokio::runtime::Builder::new_current_thread().build()?);
    let run = |handle, work, keys: &[Key]| -> Result<u64> {
        match handle {
            0 => run!(engine, work, keys),
            1 => run!(blocking, work, keys),
            _ => runtime.block_on(async { run!(asynchronous, work, keys, await) }),
        }
    };
    let mut keys = Vec::from_iter((0..ROWS).map(key_of));
    load(engine, &keys)?;
    keys.sort_by_key(|key| engine::key_hash(key));
    let mut lines = Vec::new();
    for (name, work, count) in WORKLOADS {
        let (expected, mut passes) = (run(0, work, &keys[..count])?, [[0.0; 3]; PASSES]);
        for (pass, times) in passes.iter_mut().enumerate() {
            // Each handle is the first equally often.
            for handle in [0, 1, 2].map(|turn| (pass + turn) % 3) {
                let start = Instant::now();
                if run(handle, work, &keys[..count])? != expected {
                    return Err(format!("the handles have different results: {name}").into());
                }
                times[handle] = start.elapsed().as_secs_f64();
            }
        }
        let ratio = |handle: usize| Spread::of(passes.map(|it| it[0] / it[handle])).ok_or("there is no pass");
        lines.push(format!("{name} | {} | {}", ratio(1)?.show(2), ratio(2)?.show(2)));
    }
    let figures = table("", "speed ÷ the engine's calls for owned rows | `Store` | `AsyncStore`", lines);
    print!("{figures}");
    Ok(figures)
}
