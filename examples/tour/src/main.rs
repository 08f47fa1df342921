//! A tour of Pentad: loads a folder into a store, and uses all five traits on it.
//!
//!     cargo run --profile quick -p pentad-tour [FOLDER]
//!
//! The traits share one keyspace, so each step reads the writes of the others. Every call here names its trait.
//! A program that imports one trait simply writes `store.read(key)`.

#![forbid(unsafe_code)]

mod folder;

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use folder::{SourceFile, report_skipped};
use pentad_local_backend::{
    AsyncDataStoreReader, AsyncDataStoreWriter, ClientApi, KvBackend, LocalBackend, StoreEngine,
};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

/// The directory of the store.
const STORE: &str = "tour.pentad";
/// The key of a file is this prefix and its path in the folder.
const FILES: &[u8] = b"file:";
/// The first key after that prefix.
const FILES_END: &[u8] = b"file;";
const STREAM_BYTES_MIN: u64 = 64 << 10;
const FILES_PER_BATCH: usize = 256;

const NEXT_STEPS: &str = "
Next steps:
  read this program     examples/tour/src/main.rs
  load another folder   cargo run --profile quick -p pentad-tour FOLDER
  write your own        docs/guide/library.md
  run a cluster         README.md, \"From one store to three nodes\"";

fn main() -> ExitCode {
    let arguments: Vec<PathBuf> = std::env::args_os().skip(1).map(PathBuf::from).collect();
    let folder = match &arguments[..] {
        [] => Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../..")),
        [folder] if !folder.to_string_lossy().starts_with('-') => folder,
        _ => {
            eprintln!("usage: tour [FOLDER]\nLoads FOLDER, or else this repository, into ./{STORE}.");
            return ExitCode::FAILURE;
        }
    };
    // Pentad works with any runtime, tokio included. This one builds quickly.
    if let Err(error) = futures_executor::block_on(tour(folder)) {
        eprintln!("tour: {error}");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

async fn tour(folder: &Path) -> Result<()> {
    let unreadable = |error| format!("cannot load the folder {}: {error}", folder.display());
    let folder = folder.canonicalize().map_err(unreadable)?;
    let files = folder::list(&folder).map_err(unreadable)?;
    println!("Loading {} into {STORE}\n", folder.display());

    let store = LocalBackend::open(STORE)?;
    delete_earlier_files(&store)?;
    let first_commit = StoreEngine::current_sequence(&store) + 1;
    let (long_files, short_files) = files.iter().partition(|file| file.length >= STREAM_BYTES_MIN);
    let mut loaded = stream(&store, long_files).await?;
    loaded.extend(write_in_batches(&store, short_files)?);
    scan(&store)?;
    read_batch_log(&store, first_commit)?;
    record_run(&store, &folder).await?;
    store.close()?;

    let store = LocalBackend::open(STORE)?;
    check(&store, &loaded).await?;
    store.close()?;
    println!("{NEXT_STEPS}");
    Ok(())
}

fn key_of(file: &SourceFile) -> Vec<u8> {
    [FILES, &file.name].concat()
}

/// An earlier run may have loaded files that no longer exist.
fn delete_earlier_files(store: &LocalBackend) -> Result<()> {
    loop {
        let rows = StoreEngine::range_scan(store, FILES, FILES_END, FILES_PER_BATCH, true)?;
        if rows.is_empty() {
            return Ok(());
        }
        let keys: Vec<&[u8]> = rows.iter().map(|(key, _)| &key[..]).collect();
        StoreEngine::delete_batch(store, &keys)?;
    }
}

/// A stream takes little memory, however long it is. Returns the files that were readable.
async fn stream<'f>(store: &LocalBackend, files: Vec<&'f SourceFile>) -> Result<Vec<&'f SourceFile>> {
    let mut loaded = Vec::new();
    for file in files {
        match File::open(&file.path) {
            Ok(mut reader) => {
                AsyncDataStoreWriter::write_stream(store, &key_of(file), &mut reader).await?;
                loaded.push(file);
            }
            Err(error) => report_skipped(&file.path, error),
        }
    }
    println!("AsyncDataStoreWriter  long files, streamed: {}", loaded.len());
    Ok(loaded)
}

/// A batch is one atomic commit, and is on the disk when the call returns. Returns the files that were readable.
fn write_in_batches<'f>(store: &LocalBackend, files: Vec<&'f SourceFile>) -> Result<Vec<&'f SourceFile>> {
    let mut loaded = Vec::new();
    for chunk in files.chunks(FILES_PER_BATCH) {
        let mut batch = Vec::new();
        for &file in chunk {
            match fs::read(&file.path) {
                Ok(contents) => {
                    batch.push((key_of(file).into(), contents.into()));
                    loaded.push(file);
                }
                Err(error) => report_skipped(&file.path, error),
            }
        }
        StoreEngine::put_batch(store, &batch)?;
    }
    println!("StoreEngine           short files, written in batches: {}", loaded.len());
    Ok(loaded)
}

/// A scan returns keys in byte order, whichever trait wrote them.
fn scan(store: &LocalBackend) -> Result<()> {
    println!("StoreEngine           the first keys of an ordered scan:");
    for (key, value) in StoreEngine::range_scan(store, FILES, FILES_END, 3, true)? {
        println!("                        {:?}, {} bytes", String::from_utf8_lossy(&key), value.len());
    }
    Ok(())
}

/// Every commit has a sequence number. The batch log keeps the recent commits, so a program can follow changes.
fn read_batch_log(store: &LocalBackend, first_commit: u64) -> Result<()> {
    let mut commits = 0;
    let mut files = 0;
    for sequence in first_commit..=StoreEngine::current_sequence(store) {
        if let Some(pairs) = StoreEngine::get_batch(store, sequence)? {
            commits += 1;
            files += pairs.len();
        }
    }
    println!("StoreEngine           new commits in the batch log: {commits}, files in them: {files}");
    Ok(())
}

/// A counter and a compare-and-swap are atomic, so concurrent writers need no lock.
async fn record_run(store: &LocalBackend, folder: &Path) -> Result<()> {
    let run = KvBackend::increment(store, "tour:runs", 1).await?;
    println!("KvBackend             counter \"tour:runs\": {run}");

    let old = ClientApi::get(store, "tour:last").await?;
    let new = format!("run {run} of {}", folder.display());
    let first = ClientApi::compare_and_swap(store, "tour:last", old.as_ref(), new).await?;
    let second = ClientApi::compare_and_swap(store, "tour:last", old.as_ref(), "too late").await?;
    println!("ClientApi             compare-and-swap: {first}, and again with the outdated value: {second}");
    Ok(())
}

/// A read copies nothing: its handle points into the store's memory map.
async fn check(store: &LocalBackend, files: &[&SourceFile]) -> Result<()> {
    let mut equal_files = 0;
    let mut bytes = 0;
    for file in files {
        let entry = AsyncDataStoreReader::read(store, &key_of(file)).await?;
        let entry = entry.ok_or_else(|| format!("the store has lost {}", file.path.display()))?;
        match file.has_contents(entry.as_slice()) {
            Ok(true) => {
                equal_files += 1;
                bytes += entry.len();
            }
            Ok(false) if file.has_changed() => report_skipped(&file.path, "it changed during the tour"),
            Ok(false) => return Err(format!("the store has other bytes than {}", file.path.display()).into()),
            Err(error) => report_skipped(&file.path, error),
        }
    }
    println!(
        "AsyncDataStoreReader  reopened, read in place, equal to their files: {equal_files} ({bytes} bytes)"
    );
    Ok(())
}
