//! The workloads on both stores. Each write workload is one durable transaction.

use std::path::Path;

use heed::types::Bytes;
use heed::{CommitOrAbort, Database, Env, WithoutTls};

use crate::{Result, lmdb_environment};

pub(crate) type Key = [u8; 24];

const VALUE: [u8; 150] = [1; 150];
const EMPTY: &str = "the store has no row left";

pub(crate) trait Store {
    fn load(&self, keys: &[Key]) -> Result<u64>;
    fn count(&self) -> Result<u64>;
    fn delete_every_second(&self) -> Result<u64>;
    /// Takes the first and the last row in turns.
    fn pop(&self, rows: usize) -> Result<u64>;
}

fn digest_with(digest: u64, key: &[u8], value: &[u8]) -> u64 {
    digest.wrapping_mul(31) ^ u64::from(key[23] ^ value[0])
}

impl Store for pentad_engine::Store {
    fn load(&self, keys: &[Key]) -> Result<u64> {
        self.try_transact(|transaction| {
            for key in keys {
                transaction.put(key, &VALUE);
            }
            Ok(0)
        })
    }

    fn count(&self) -> Result<u64> {
        Ok(self.snapshot()?.len()?)
    }

    fn delete_every_second(&self) -> Result<u64> {
        self.try_transact(|transaction| {
            transaction.iter().enumerate().try_fold(0, |digest, (number, row)| {
                let (key, value) = row?;
                if number % 2 == 0 {
                    transaction.delete(&key);
                }
                Ok(digest_with(digest, &key, &value))
            })
        })
    }

    fn pop(&self, rows: usize) -> Result<u64> {
        self.try_transact(|transaction| {
            (0..rows).try_fold(0, |digest, number| {
                let row = if number % 2 == 0 { transaction.pop_first("") } else { transaction.pop_last("") };
                let (key, value) = row?.ok_or(EMPTY)?;
                Ok(digest_with(digest, &key, &value))
            })
        })
    }
}

pub(crate) struct Lmdb {
    environment: &'static Env<WithoutTls>,
    rows: Database<'static, Bytes, Bytes>,
}

impl Lmdb {
    pub(crate) fn open(dir: &Path) -> Result<Self> {
        let environment = &*Box::leak(Box::new(lmdb_environment::open(dir, 64 << 30, true, true)?));
        let rows = environment.create_databases_and_commit(environment.write_txn()?, |opener, write| {
            opener.create_database(write, None).map(CommitOrAbort::<_, ()>::Commit)
        })?;
        Ok(Self { environment, rows: rows.unwrap_commit() })
    }
}

impl Store for Lmdb {
    fn load(&self, keys: &[Key]) -> Result<u64> {
        let mut transaction = self.environment.write_txn()?;
        keys.iter().try_for_each(|key| self.rows.put(&mut transaction, key, &VALUE))?;
        transaction.commit()?;
        Ok(0)
    }

    fn count(&self) -> Result<u64> {
        let transaction = self.environment.read_txn()?;
        Ok(self.rows.len(&transaction)?)
    }

    fn delete_every_second(&self) -> Result<u64> {
        let mut transaction = self.environment.write_txn()?;
        let (mut rows, mut digest) = (self.rows.iter_mut(&mut transaction)?, 0);
        for number in 0_u64.. {
            let Some((key, value)) = rows.next().transpose()? else { break };
            digest = digest_with(digest, key, value);
            if number % 2 == 0 {
                // SAFETY: no reference into the database may be used after this call, and `key` and `value` are not.
                #[expect(unsafe_code, reason = "heed declares LMDB's fastest delete unsafe")]
                let _ = unsafe { rows.del_current() }?;
            }
        }
        drop(rows);
        transaction.commit()?;
        Ok(digest)
    }

    fn pop(&self, rows: usize) -> Result<u64> {
        let (mut transaction, mut digest) = (self.environment.write_txn()?, 0);
        for number in 0..rows {
            let row =
                if number % 2 == 0 { self.rows.first(&transaction) } else { self.rows.last(&transaction) };
            let (key, value) = row?.ok_or(EMPTY)?;
            digest = digest_with(digest, key, value);
            let key = Key::try_from(key)?;
            self.rows.delete(&mut transaction, &key)?;
        }
        transaction.commit()?;
        Ok(digest)
    }
}
