//! The scratch table of `pentad bench`: a new directory, or a new namespace of a cluster or a bucket.
//!
//! [`with`] creates the table, lends it to the benchmark, and removes it afterwards, also after a failure.
//! The clients of the benchmark call the methods of [`Table`].
//!
//! Invariant: a benchmark writes and removes only a directory or namespace that it has created.

use std::fs;
use std::hint::black_box;
use std::io::ErrorKind;
use std::path::Path;
use std::time::UNIX_EPOCH;

use pentad_engine::Durability;
use pentad_keyspace::{Address, Batch, Blocking, Consistency, KeyRange, Lookup, Scan, wait};

use crate::args::{BenchArgs, Global};
use crate::error::{Failure, Result};
use crate::place::Place;
use crate::place::session::{Access, Session};
use crate::terminal::output::warn;

pub(super) struct Table<'p> {
    place: &'p Place,
    /// The consistency of all reads.
    consistency: Consistency,
}

/// Creates a table, runs `work` on it, and removes it.
pub(super) fn with<T>(
    global: &Global,
    arguments: &BenchArgs,
    work: impl FnOnce(&Table<'_>) -> Result<T>,
) -> Result<T> {
    if global.namespace().is_some() {
        return Err(Failure::Usage("bench creates its own table, so it takes no --namespace".to_owned()));
    }
    let mut session = Session::of(global)?;
    let consistency = session.consistency(arguments.consistency)?;
    if arguments.no_sync {
        session.check_directory("--no-sync")?;
        session.options = global.options().durability(Durability::Os);
    }
    let work_in = |place: &Place| work(&Table { place, consistency });
    match &session.address {
        Address::Directory(path) => in_new_directory(&session, path, work_in),
        Address::Cluster(_) | Address::Bucket(_) => in_new_namespace(&session, work_in),
    }
}

fn in_new_namespace<T>(session: &Session<'_>, work: impl FnOnce(&Place) -> Result<T>) -> Result<T> {
    // The process id and the time keep the name apart from the namespaces of users and of other benchmarks.
    let nanoseconds = UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos();
    let name = format!("bench-{}-{nanoseconds}", std::process::id());
    session.open(Access::Create, |place| {
        let result = work(&place.create_part(&name)?);
        let mut batch = Batch::new();
        batch.drop_namespace(&name);
        if let Err(error) = place.commit_blocking(batch) {
            warn(&format!("the rows may remain; `namespaces --drop {name}` removes them: {error}"));
        }
        result
    })
}

fn in_new_directory<T>(
    session: &Session<'_>,
    path: &Path,
    work: impl FnOnce(&Place) -> Result<T>,
) -> Result<T> {
    // `create_dir` fails if the path exists. So the removal below cannot hit the user's files.
    fs::create_dir(path).map_err(|error| match error.kind() {
        ErrorKind::AlreadyExists => Failure::Usage(format!(
            "{} exists; bench needs a new directory, which it removes at the end",
            path.display()
        )),
        _ => Failure::io("create", path, error),
    })?;
    let result = session.open(Access::Create, work);
    if let Err(error) = fs::remove_dir_all(path) {
        warn(&format!("cannot remove {}: {error}", path.display()));
    }
    result
}

impl Table<'_> {
    /// Writes `value` under all keys in one commit.
    pub(super) fn put(&self, keys: &[Vec<u8>], value: &[u8]) -> Result<()> {
        let mut batch = Batch::new();
        for key in keys {
            batch.put(key, value);
        }
        self.place.commit_blocking(batch)?;
        Ok(())
    }

    /// Reads a value, and returns whether it exists.
    pub(super) fn get(&self, key: &[u8]) -> Result<bool> {
        let value = wait(self.place.get(Lookup::Key(key), self.consistency))?;
        let Some(value) = value else { return Ok(false) };
        // The copy touches every byte, as a program would. `black_box` keeps the compiler from removing it.
        black_box(value.to_vec());
        Ok(true)
    }

    /// Reads at most `limit` rows from the key `from` on, and returns whether there was one.
    pub(super) fn scan(&self, from: &[u8], limit: u8) -> Result<bool> {
        let scan = Scan { limit: limit.into(), ..Scan::new(KeyRange::new(from..)) };
        let (_, rows) = wait(self.place.scan(scan, self.consistency))?;
        let mut has_rows = false;
        for row in Blocking(rows) {
            let (_, value) = row?.into_pair();
            black_box(value.to_vec());
            has_rows = true;
        }
        Ok(has_rows)
    }
}
