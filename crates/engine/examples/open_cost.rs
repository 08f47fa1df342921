//! Measures the cost of opening a store: `open_cost DIR load N`, and then `open_cost DIR open` or `read`
//! (read-only) in another process.
//!
//! Entries have random 16-byte keys and 100-byte values. `tail N` writes N more and ends without closing.
//! `overwrite N` overwrites random entries, prints a line after every N of them, and runs until it is killed.
#![expect(clippy::disallowed_methods, reason = "what is measured is real time")]

use std::time::Instant;

use pentad_engine::{Batch, Durability, Options, Store};

fn key(number: u64) -> [u8; 16] {
    let mut word = number.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ (number << 29);
    let mut key = [0; 16];
    for half in key.chunks_exact_mut(8) {
        word = (word ^ (word >> 31)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        half.copy_from_slice(&word.to_be_bytes());
    }
    key
}

/// Puts the entries that `pick` chooses for these numbers.
fn put(store: &Store, numbers: std::ops::Range<u64>, pick: impl Fn(u64) -> u64) {
    let value = vec![7_u8; 100];
    for first in numbers.clone().step_by(1000) {
        let mut batch = Batch::new();
        for number in first..(first + 1000).min(numbers.end) {
            batch.put(key(pick(number)), value.clone());
        }
        batch.durability(Durability::Os);
        store.commit(batch).expect("a commit");
    }
}

fn overwrite(store: &Store, step: u64) -> ! {
    let (begun, keys, seed) = (Instant::now(), store.len(), store.tail().0);
    let random = |number| u64::try_from(u128::from_be_bytes(key(seed + number)) % u128::from(keys));
    let mut done = 0;
    loop {
        put(store, done..done + step, |number| random(number).expect("below the number of keys"));
        done += step;
        let stats = store.stats();
        println!(
            "{done} overwrites in {:.2?}; {} compactions; {} bytes on disk; the next open reads {} + {}",
            begun.elapsed(),
            stats.compactions,
            stats.disk_bytes,
            stats.checkpoint_bytes,
            stats.checkpoint_age_bytes
        );
    }
}

fn resident_kib() -> String {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    status.lines().filter(|line| line.starts_with("Rss")).collect::<Vec<_>>().join(" ")
}

fn main() {
    let mut arguments = std::env::args().skip(1);
    let (dir, what) = (arguments.next().expect("a directory"), arguments.next().expect("a verb"));
    let mut number = || arguments.next().and_then(|text| text.parse::<u64>().ok()).expect("a number");
    let begun = Instant::now();
    let options = Options::new();
    let opened = if what == "read" { options.open_read_only(dir) } else { options.open(dir) };
    let store = opened.expect("the store opens");
    let opened = begun.elapsed();
    let found = store.len();
    println!("opened in {opened:?}: {found} keys; {}", resident_kib());
    match what.as_str() {
        "load" => put(&store, 0..number(), |number| number),
        "overwrite" => overwrite(&store, number()),
        "tail" => {
            put(&store, found..found + number(), |number| number);
            std::process::abort();
        }
        _ => {
            let begun = Instant::now();
            let sample = 100_000.min(found);
            for at in 0..sample {
                let wanted = key(at * (found / sample.max(1)));
                assert!(store.get(wanted).expect("a read").is_some(), "{at}");
            }
            println!("{sample} gets in {:?}", begun.elapsed());
            let begun = Instant::now();
            let rows = store.range::<&[u8]>(..).take(100_000).try_fold(0, |rows, row| row.map(|_| rows + 1));
            let rows = rows.expect("a read");
            println!("{rows} rows in {:?}; {}", begun.elapsed(), resident_kib());
            return;
        }
    }
    let begun = Instant::now();
    let stats = store.stats();
    println!(
        "checkpoint {} bytes, age {}; {:?}",
        stats.checkpoint_bytes, stats.checkpoint_age_bytes, stats.checkpoint_failure
    );
    store.close().expect("it closes");
    println!("closed in {:?}", begun.elapsed());
}
