//! A typed table of accounts, in `pentad-any` and in redb. Every write uses `begin_write`, and no store syncs.

mod pentad;
mod redb;

use std::path::Path;

use pentad_bench_results::{Goal, Heading};

use super::run::Run;
use crate::data::{Random, Sum};
use crate::engines::{EngineKind, StoreResult};

const BATCH_ROWS: usize = 1_000;
const TEXT_BYTES: usize = 100;

const LOAD: Heading = Heading("load, in transactions of 1,000", Goal::None);
const GET: Heading = Heading("get", Goal::None);
const SNAPSHOT_GETS: Heading = Heading("gets in one snapshot", Goal::None);
const RANGE: Heading = Heading("range of 10", Goal::None);
const TRANSFER: Heading = Heading("transaction: transfer between two rows", Goal::None);

/// A balance and a text.
type Account = (i64, String);

/// A table from ids to accounts. A missing account is an error.
pub(super) trait Accounts {
    /// Writes all rows in one transaction.
    fn insert(&self, rows: &[(u64, Account)]) -> StoreResult;

    fn get(&self, id: u64, sum: &mut Sum) -> StoreResult;

    fn get_in_snapshot(&self, ids: &[u64], sum: &mut Sum) -> StoreResult;

    fn range(&self, from: u64, rows_max: usize, sum: &mut Sum) -> StoreResult;

    /// Adds an amount to the balance of each id, in one transaction.
    fn add_amounts(&self, amounts: &[(u64, i64)]) -> StoreResult;
}

pub(super) fn open(kind: EngineKind, directory: &Path) -> StoreResult<Box<dyn Accounts>> {
    match kind {
        EngineKind::Pentad => Ok(Box::new(pentad::open(directory)?)),
        EngineKind::Redb => Ok(Box::new(redb::open(directory)?)),
        _ => Err("this store has no typed tables".into()),
    }
}

pub(super) fn run(run: &mut Run<'_, dyn Accounts>, rows: u64, calls: u64) -> StoreResult {
    let table = run.store;
    let mut random = Random::new(1);
    let new_row = |id| (id, (1_000, format!("{id:0TEXT_BYTES$}")));
    let accounts = Vec::from_iter(random.permutation(rows).into_iter().map(new_row));
    run.measure(LOAD, rows, |_| accounts.chunks(BATCH_ROWS).try_for_each(|batch| table.insert(batch)))?;

    let ids = random.draws(4 * calls, rows);
    run.row(GET, 4 * calls, |sum| ids.iter().try_for_each(|id| table.get(*id, sum)))?;
    let ids = random.draws(4 * calls, rows);
    run.row(SNAPSHOT_GETS, 4 * calls, |sum| table.get_in_snapshot(&ids, sum))?;
    let ids = random.draws(2 * calls, rows);
    run.row(RANGE, 2 * calls, |sum| ids.iter().try_for_each(|id| table.range(*id, 10, sum)))?;
    let ids = random.draws(2 * calls, rows);
    run.row(TRANSFER, calls, |_| {
        ids.chunks(2).try_for_each(|pair| table.add_amounts(&[(pair[0], -1), (pair[1], 1)]))
    })
}

fn add_account(id: u64, (balance, text): (i64, impl AsRef<str>), sum: &mut Sum) {
    sum.add(&id.to_le_bytes());
    sum.add(&balance.to_le_bytes());
    sum.add(text.as_ref().as_bytes());
}
