//! Measures the open of a store, and the memory of a reader. The first argument is the number of keys in the
//! largest store. The second is a directory that keeps the closed stores for the next run. `--publish` takes neither.
//!
//! Invariant: each open runs in a new process, and the two sides of a ratio alternate.
#![forbid(unsafe_code)]

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};
use pentad_bench::{MemoryLimit, Publication, scratch_directory};
use pentad_bench_results::{Spread, table};
use pentad_engine::{Batch, Durability, Options, Store};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

const KEYS: u64 = 50_000_000;
const PASSES: usize = 51;
const IDLE: Duration = Duration::from_secs(15);
const LIMIT_BYTES: u64 = 128_000_000;
const LIMITED_GETS: u64 = 100_000;

/// The costs of a process that opens a store and gets keys.
struct Costs {
    /// From before the open until after the last get.
    call_ms: f64,
    process_ms: f64,
    private_mb: f64,
}

fn main() -> Result<()> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    match &arguments[..] {
        [] => measure(KEYS, scratch_directory()?.path()).map(drop),
        [option] if option == "--publish" => {
            let publication = Publication::begin(PASSES)?;
            // Without the right to make a control group, the run would fail only at its last figure.
            drop(MemoryLimit::make(LIMIT_BYTES)?);
            let figures = measure(KEYS, scratch_directory()?.path())?;
            Ok(publication.write("docs/benchmarks/store.md", "open", &figures)?)
        }
        _ if arguments.iter().any(|argument| argument == "--publish") => {
            Err("--publish takes no other argument".into())
        }
        [keys] => measure(keys.parse()?, scratch_directory()?.path()).map(drop),
        [keys, root] => measure(keys.parse()?, root.as_ref()).map(drop),
        [role, dir, gets, group @ ..] => {
            group.iter().try_for_each(|group| MemoryLimit::join(group.as_ref()))?;
            open_and_get(role, dir, gets.parse()?)
        }
    }
}

/// Runs all passes. Prints their figures, and returns them.
fn measure(keys: u64, root: &Path) -> Result<String> {
    if keys < 100 {
        return Err("the largest store needs at least 100 keys".into());
    }
    let (small, medium, large) = (closed(root, keys / 100)?, closed(root, keys / 10)?, closed(root, keys)?);
    let sizes = format!("{keys} keys ÷ {}", keys / 100);
    let mut lines =
        vec![compare("reader", &sizes, [&large, &small])?, compare("writer", &sizes, [&large, &small])?];

    let beside = tempfile::tempdir_in(root)?;
    let writer = Store::open(beside.path())?;
    fill(&writer, keys / 100)?;
    writer.checkpoint()?;
    fill(&writer, keys / 100)?;
    std::thread::sleep(IDLE);
    lines.push(compare("reader", "beside an idle writer ÷ closed", [beside.path(), &small])?);
    writer.close()?;
    let mut figures =
        table("", "open and one get | milliseconds | ratio | ratio of the whole processes", lines);

    for role in ["reader", "copying reader"] {
        let private_mb = run(role, &medium, keys / 10, None)?.private_mb;
        figures += &format!(
            "A {role} of {} keys has {private_mb:.1} MB of private memory after as many gets.\n",
            keys / 10
        );
    }
    print!("{figures}");

    let limit = MemoryLimit::make(LIMIT_BYTES)?;
    // The limit counts only the pages that the reader loads itself.
    for file in std::fs::read_dir(&large)? {
        posix_fadvise(std::fs::File::open(file?.path())?, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED)?;
    }
    let Costs { call_ms, private_mb, .. } = run("reader", &large, LIMITED_GETS, Some(&limit))?;
    let limited = format!(
        "Within {} MB, a reader of {keys} keys does {LIMITED_GETS} cold gets in {:.1} s, with {private_mb:.0} MB of \
         private memory.",
        LIMIT_BYTES / 1_000_000,
        call_ms / 1e3,
    );
    println!("{limited}");
    Ok(figures + &limited)
}

fn key(number: u64) -> String {
    format!("{number:016x}")
}

fn fill(store: &Store, keys: u64) -> Result<()> {
    for first in (0..keys).step_by(1000) {
        let mut batch = Batch::new();
        for number in first..keys.min(first + 1000) {
            batch.put(key(number), &number.to_le_bytes()[..]);
        }
        batch.durability(Durability::Os);
        store.commit(batch)?;
    }
    Ok(())
}

/// The directory of a closed store with this many keys.
fn closed(root: &Path, keys: u64) -> Result<PathBuf> {
    let dir = root.join(keys.to_string());
    // A single checkpoint saves time and disk space.
    let store = Options::new().checkpoint_bytes(u64::MAX).open(&dir)?;
    if store.len() != keys || store.stats().checkpoint_bytes == 0 {
        fill(&store, keys)?;
        store.checkpoint()?;
    }
    store.close()?;
    Ok(dir)
}

/// A line of the table.
fn compare(role: &str, name: &str, [first, second]: [&Path; 2]) -> Result<String> {
    let pass = |_| Ok([run(role, first, 1, None)?, run(role, second, 1, None)?]);
    let passes = (0..PASSES).map(pass).collect::<Result<Vec<_>>>()?;
    let spread =
        |figure: fn(&[Costs; 2]) -> f64| Spread::of(passes.iter().map(figure)).expect("there are passes");
    Ok(format!(
        "{role}, {name} | {:.2} and {:.2} | {} | {}",
        spread(|[first, _]| first.call_ms).median,
        spread(|[_, second]| second.call_ms).median,
        spread(|[first, second]| first.call_ms / second.call_ms).show(2),
        spread(|[first, second]| first.process_ms / second.process_ms).show(2),
    ))
}

/// Runs [`open_and_get`] in a new process.
fn run(role: &str, dir: &Path, gets: u64, limit: Option<&MemoryLimit>) -> Result<Costs> {
    let mut command = Command::new(std::env::current_exe()?);
    command.arg(role).arg(dir).arg(gets.to_string()).args(limit.map(MemoryLimit::directory));
    let begun = Instant::now();
    let output = command.stderr(Stdio::inherit()).output()?;
    let process_ms = begun.elapsed().as_secs_f64() * 1e3;
    if !output.status.success() {
        return Err(format!("the {role} of {} ended with {}", dir.display(), output.status).into());
    }
    let (call_ms, private_mb) = serde_json::from_slice(&output.stdout)?;
    Ok(Costs { call_ms, process_ms, private_mb })
}

/// Gets scattered keys, checks their values, and prints the time and the private memory.
fn open_and_get(role: &str, dir: &str, gets: u64) -> Result<()> {
    let begun = Instant::now();
    let store = match role {
        "writer" => Store::open(dir),
        "copying reader" => Options::new().index_memory_bytes(u64::MAX).open_read_only(dir),
        _ => Store::open_read_only(dir),
    }?;
    let keys = store.len();
    for number in (1..=gets).map(|get| get.wrapping_mul(0x9e37_79b9_7f4a_7c15) % keys) {
        if store.get(key(number))?.as_deref() != Some(&number.to_le_bytes()[..]) {
            return Err(format!("key {number} has a wrong value").into());
        }
    }
    let call_ms = begun.elapsed().as_secs_f64() * 1e3;
    let status = std::fs::read_to_string("/proc/self/status")?;
    let private = status.lines().find_map(|line| line.strip_circumfix("RssAnon:", "kB"));
    let private_kib: f64 = private.ok_or("the system reports no private memory")?.trim().parse()?;
    println!("[{call_ms}, {}]", private_kib * 1024.0 / 1e6);
    Ok(store.close()?)
}
