//! The three stores, as several processes use them. Every put is durable, and every get sees the newest commit.

use std::hash::{BuildHasher, RandomState};
use std::path::Path;
use std::time::Duration;

use heed::{Env, EnvFlags, WithoutTls};
use pentad_bench::{key_of, lmdb};
use pentad_engine::{Batch, Options};
use rusqlite::{Connection, Transaction, TransactionBehavior};

use crate::Result;

const VALUE: [u8; 100] = [1; 100];
const RANDOM_BYTES: usize = 8;

pub(crate) enum Store {
    Pentad(pentad_engine::Store),
    Lmdb(&'static Env<WithoutTls>, lmdb::Rows<'static>),
    Sqlite(Connection),
}

impl Store {
    pub(crate) fn open(kind: &str, dir: &Path) -> Result<Self> {
        Ok(match kind {
            "alone" | "shared" => Self::Pentad(Options::new().shared(kind == "shared").open(dir)?),
            "reader" => Self::Pentad(Options::new().open_read_only(dir)?),
            "lmdb" => {
                let environment = &*Box::leak(Box::new(lmdb::open(dir, 64 << 30, EnvFlags::empty())?));
                Self::Lmdb(environment, lmdb::create_rows(environment)?)
            }
            "sqlite" => {
                let connection = Connection::open(dir.join("sqlite"))?;
                connection.busy_timeout(Duration::from_secs(60))?;
                connection.execute_batch(
                    "PRAGMA journal_mode = WAL; PRAGMA synchronous = FULL; PRAGMA mmap_size = 2000000000;
                     CREATE TABLE IF NOT EXISTS rows (key BLOB PRIMARY KEY, value BLOB) WITHOUT ROWID",
                )?;
                Self::Sqlite(connection)
            }
            _ => return Err(format!("there is no store {kind:?}").into()),
        })
    }

    /// Puts these rows in one commit.
    pub(crate) fn put(&self, rows: std::ops::Range<u64>) -> Result<()> {
        let mut keys = rows.map(key_of);
        // SQLite neither writes nor syncs if a row stays the same.
        let mut value = VALUE;
        value[..RANDOM_BYTES].copy_from_slice(&RandomState::new().hash_one(0).to_le_bytes());
        match self {
            Self::Pentad(store) => {
                let mut batch = Batch::new();
                keys.for_each(|key| _ = batch.put(key, &value));
                store.commit(batch)?;
            }
            Self::Lmdb(environment, rows) => {
                let mut write = environment.write_txn()?;
                keys.try_for_each(|key| rows.put(&mut write, &key, &value))?;
                write.commit()?;
            }
            Self::Sqlite(connection) => {
                let write = Transaction::new_unchecked(connection, TransactionBehavior::Immediate)?;
                let mut insert = connection.prepare_cached("INSERT OR REPLACE INTO rows VALUES (?, ?)")?;
                keys.try_for_each(|key| insert.execute((key, value)).map(drop))?;
                write.commit()?;
            }
        }
        Ok(())
    }

    /// Fails unless the row has the right value.
    pub(crate) fn get(&self, row: u64) -> Result<()> {
        let key = key_of(row);
        let matches = |value: &[u8]| value.get(RANDOM_BYTES..) == VALUE.get(RANDOM_BYTES..);
        let is_right = match self {
            Self::Pentad(store) => store.get(key)?.as_deref().is_some_and(matches),
            Self::Lmdb(environment, rows) => rows.get(&*environment.read_txn()?, &key)?.is_some_and(matches),
            Self::Sqlite(connection) => connection
                .prepare_cached("SELECT value FROM rows WHERE key = ?")?
                .query_row([key], |found| Ok(matches(found.get_ref(0)?.as_blob()?)))?,
        };
        if is_right { Ok(()) } else { Err(format!("row {row} has a wrong value").into()) }
    }
}
