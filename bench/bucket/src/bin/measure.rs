//! Measures a new store at a URL: durable puts, a load, random gets, a scan, and the memory that they took.
//!
//!     cargo run --release --manifest-path bench/bucket/Cargo.toml --bin measure -- URL MIB MEMORY_MIB
//!
//! `MIB` is the size of the load. The program fails if its resident memory ever exceeds `MEMORY_MIB`.
//! A bucket's figures in `bench/figures.md` come from this program. It reads every value
//! again and compares it, and leaves the store where it is.

use std::env;
use std::error::Error;
use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use pentad_object_backend::{ObjectBackend, StoreEngine};

/// Single puts, one after the other.
const PUTS: u64 = 200;
/// Threads that put at the same time, and the puts of each.
const THREADS: u64 = 64;
const PUTS_EACH: u64 = 20;
/// The length of a value of the load, and the number of values in a commit.
const VALUE_BYTES: usize = 256 << 10;
const VALUES_EACH: u64 = 4;
const CACHE_BYTES: usize = 16 << 20;
/// Random gets after the load.
const GETS: u64 = 300;

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let [url, mib, memory_mib] = &arguments[..] else {
        return Err("usage: measure URL MIB MEMORY_MIB".into());
    };
    let commits = mib.parse::<u64>()?;
    let memory_mib = memory_mib.parse::<u64>()?;
    let options = ObjectBackend::options().cache_bytes(CACHE_BYTES);
    let store = options.open(url)?;
    if store.current_sequence() > 0 {
        return Err(format!("there is a store at {url} already; name a new place").into());
    }

    let mut times = Vec::new();
    for number in 0..PUTS {
        let begun = Instant::now();
        store.put_batch(&[(key("single", number), Bytes::from_static(&[7; 100]))])?;
        times.push(begun.elapsed());
    }
    report("durable puts of 100 bytes, one after the other", &mut times);

    let begun = Instant::now();
    thread::scope(|scope| {
        let put = |thread: u64| {
            let store = &store;
            move || {
                (0..PUTS_EACH).try_for_each(|number| {
                    let key = key("shared", thread * PUTS_EACH + number);
                    store.put_batch(&[(key, Bytes::from_static(&[7; 100]))]).map(drop)
                })
            }
        };
        let threads: Vec<_> = (0..THREADS).map(|thread| scope.spawn(put(thread))).collect();
        threads.into_iter().try_for_each(|thread| thread.join().expect("a thread that puts does not panic"))
    })?;
    rate(&format!("durable puts of {THREADS} threads"), THREADS * PUTS_EACH, "puts", begun.elapsed());

    let begun = Instant::now();
    for commit in 0..commits {
        let numbers = commit * VALUES_EACH..(commit + 1) * VALUES_EACH;
        let pairs: Vec<_> = numbers.map(|number| (key("load", number), value(number))).collect();
        store.put_batch(&pairs)?;
    }
    rate("load in commits of 1 MiB", commits, "MiB", begun.elapsed());
    // After this, every value comes from the object store.
    store.close()?;
    drop(store);
    let store = options.open(url)?;

    let mut times = Vec::new();
    for draw in 0..GETS {
        let number = mixed(draw) % (commits * VALUES_EACH).max(1);
        let begun = Instant::now();
        let found = StoreEngine::get(&store, &key("load", number))?;
        times.push(begun.elapsed());
        if found.as_deref() != Some(&value(number)[..]) {
            return Err(format!("the value of load-{number} is not the one that was put").into());
        }
    }
    report("random gets of 256 KiB", &mut times);

    let begun = Instant::now();
    let mut next = 0;
    while next < commits * VALUES_EACH {
        let rows = store.range_scan(&key("load", next), b"load~", 16, true)?;
        for (found, bytes) in &rows {
            if *found != key("load", next) || *bytes != value(next) {
                return Err(format!("the scan returned {} for load-{next}", found.escape_ascii()).into());
            }
            next += 1;
        }
        if rows.is_empty() {
            return Err(format!("the scan ended before load-{next}").into());
        }
    }
    rate("scan of the load", commits, "MiB", begun.elapsed());
    store.close()?;

    let peak_mib = peak_kib().ok_or("only Linux reports peak memory")?.div_ceil(1 << 10);
    println!("most memory of this process: {peak_mib} MiB");
    if peak_mib > memory_mib {
        return Err(format!("that is more than {memory_mib} MiB").into());
    }
    Ok(())
}

fn peak_kib() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    status.split_once("VmHWM:")?.1.split_whitespace().next()?.parse().ok()
}

fn key(kind: &str, number: u64) -> Bytes {
    format!("{kind}-{number:012}").into()
}

/// Bytes that depend only on `number`, and do not compress.
fn value(number: u64) -> Bytes {
    let words = (0..VALUE_BYTES as u64 / 8).map(|at| mixed(number << 20 | at).to_le_bytes());
    words.collect::<Vec<_>>().into_flattened().into()
}

/// The generator `SplitMix64` (G. Steele and others, 2014).
fn mixed(number: u64) -> u64 {
    let mut mixed = number.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

fn report(what: &str, times: &mut [Duration]) {
    times.sort();
    let (half, most) = (times[times.len() / 2], times[times.len() * 99 / 100]);
    println!("{what}: {half:.1?} in the middle, {most:.1?} for 99 of 100");
}

fn rate(what: &str, count: u64, unit: &str, took: Duration) {
    let each_second = u128::from(count) * 1_000_000 / took.as_micros().max(1);
    println!("{what}: {each_second} {unit} a second");
}
