//! The scratch table of a benchmark: a new store, or a new namespace of a cluster.
//!
//! Invariant: a benchmark writes and removes only a directory or namespace that it has created. Unlike a
//! `place`, a table is shared by threads.

use std::fs;
use std::hint::black_box;
use std::io::ErrorKind;
use std::time::UNIX_EPOCH;

use futures_util::{StreamExt as _, TryStreamExt as _};
use pentad_client::wire::Bounds;
use pentad_client::{Client, Consistency, Keys, PageRequest, Within};
use pentad_engine::{Batch, Durability, Store};
use tokio::runtime::Runtime;

use crate::args::{BenchArgs, Global};
use crate::error::{Failure, Result};
use crate::output::warn;
use crate::session::only_with_a_directory;

pub(super) trait Table: Sync {
    /// Writes `value` under all keys in one commit.
    fn put(&self, keys: &[Vec<u8>], value: &[u8]) -> Result<()>;

    /// Reads a value, and returns whether it exists.
    fn get(&self, key: &[u8]) -> Result<bool>;

    /// Reads at most `rows` rows, and returns whether there was one.
    fn scan(&self, from: &[u8], rows: u8) -> Result<bool>;
}

/// Creates a table, runs `work` on it, and removes it.
pub(super) fn with<T>(
    global: &Global,
    arguments: &BenchArgs,
    work: impl FnOnce(&dyn Table) -> Result<T>,
) -> Result<T> {
    if global.namespace().is_some() {
        return Err(Failure::Usage("bench makes a table of its own, so it takes no --namespace".to_owned()));
    }
    let Some(endpoints) = global.endpoints() else { return in_directory(global, arguments, work) };
    if arguments.no_sync {
        return Err(only_with_a_directory("--no-sync"));
    }
    let refused = |error| Failure::Io { doing: "cannot wait for the network".to_owned(), error };
    let runtime = Runtime::new().map_err(refused)?;
    let client = runtime.block_on(global.client().connect(endpoints.iter().cloned()))?;
    let name =
        format!("bench-{}-{}", std::process::id(), UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos());
    runtime.block_on(client.keys().make_namespace(&name))?;
    let consistency = arguments.consistency.map_or(Consistency::Linearizable, Consistency::from);
    let result =
        work(&Namespace { keys: client.keys().reading(consistency).in_namespace(&name), runtime: &runtime });
    if let Err(error) = runtime.block_on(client.keys().drop_namespace(&name)) {
        warn(&format!("the rows may remain; `namespaces --drop {name}` removes them: {error}"));
    }
    result
}

fn in_directory<T>(
    global: &Global,
    arguments: &BenchArgs,
    work: impl FnOnce(&dyn Table) -> Result<T>,
) -> Result<T> {
    if arguments.consistency.is_some() {
        return Err(Failure::Usage("--consistency is for a cluster, --endpoints HOST:PORT".to_owned()));
    }
    let path = global.store()?;
    fs::create_dir(path).map_err(|error| match error.kind() {
        ErrorKind::AlreadyExists => Failure::Usage(format!(
            "{} exists; bench needs a new directory, which it removes at the end",
            path.display()
        )),
        _ => Failure::io("cannot create", path, error),
    })?;
    let durability = if arguments.no_sync { Durability::Os } else { Durability::Disk };
    let store = global.options().durability(durability).open(path);
    let result = store.map_err(Failure::from).and_then(|store| work(&store));
    if let Err(error) = fs::remove_dir_all(path) {
        warn(&format!("cannot remove {}: {error}", path.display()));
    }
    result
}

impl Table for Store {
    fn put(&self, keys: &[Vec<u8>], value: &[u8]) -> Result<()> {
        let mut batch = Batch::new();
        for key in keys {
            batch.put(key, value);
        }
        Ok(self.commit(batch).map(drop)?)
    }

    fn get(&self, key: &[u8]) -> Result<bool> {
        // The copy touches every byte, as a program would.
        Ok(Self::get(self, key)?.map(|value| black_box(value.to_vec())).is_some())
    }

    fn scan(&self, from: &[u8], rows: u8) -> Result<bool> {
        self.range(from..).take(rows.into()).try_fold(false, |_, row| {
            black_box(row?.1.to_vec());
            Ok(true)
        })
    }
}

struct Namespace<'a> {
    keys: Keys<Within<'a, &'a Client>>,
    runtime: &'a Runtime,
}

impl Table for Namespace<'_> {
    fn put(&self, keys: &[Vec<u8>], value: &[u8]) -> Result<()> {
        let mut batch = pentad_client::Batch::new();
        for key in keys {
            batch.put(key, value);
        }
        Ok(self.runtime.block_on(self.keys.commit(batch)).map(drop)?)
    }

    fn get(&self, key: &[u8]) -> Result<bool> {
        Ok(self.runtime.block_on(self.keys.get(key))?.is_some())
    }

    fn scan(&self, from: &[u8], rows: u8) -> Result<bool> {
        let request =
            PageRequest { limit: rows.into(), ..PageRequest::new(Bounds::inclusive(from, None::<&[u8]>)) };
        let found: Vec<_> = self.runtime.block_on(self.keys.rows(request).take(rows.into()).try_collect())?;
        Ok(!found.is_empty())
    }
}
