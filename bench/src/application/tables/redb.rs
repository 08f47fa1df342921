//! The accounts in a table of redb. Its reads borrow the text, and its cache holds all rows.

use std::path::Path;

use redb::{Database, Durability, ReadableDatabase, ReadableTable, Table, TableDefinition};

use super::{Account, Accounts, add_account};
use crate::data::Sum;
use crate::engines::{CACHE_BYTES, NO_ROW, StoreResult};

type Value = (i64, &'static str);

const ACCOUNTS: TableDefinition<'static, u64, Value> = TableDefinition::new("accounts");

pub(super) fn open(directory: &Path) -> StoreResult<Database> {
    Ok(Database::builder().set_cache_size(CACHE_BYTES.try_into()?).create(directory.join("store.redb"))?)
}

fn write(database: &Database, work: impl FnOnce(&mut Table<'_, u64, Value>) -> StoreResult) -> StoreResult {
    let mut transaction = database.begin_write()?;
    transaction.set_durability(Durability::None)?;
    work(&mut transaction.open_table(ACCOUNTS)?)?;
    Ok(transaction.commit()?)
}

impl Accounts for Database {
    fn insert(&self, rows: &[(u64, Account)]) -> StoreResult {
        write(self, |table| {
            for (id, (balance, text)) in rows {
                table.insert(id, (*balance, text.as_str()))?;
            }
            Ok(())
        })
    }

    fn get(&self, id: u64, sum: &mut Sum) -> StoreResult {
        self.get_in_snapshot(&[id], sum)
    }

    fn get_in_snapshot(&self, ids: &[u64], sum: &mut Sum) -> StoreResult {
        let table = self.begin_read()?.open_table(ACCOUNTS)?;
        for &id in ids {
            add_account(id, table.get(id)?.ok_or(NO_ROW)?.value(), sum);
        }
        Ok(())
    }

    fn range(&self, from: u64, rows_max: usize, sum: &mut Sum) -> StoreResult {
        let table = self.begin_read()?.open_table(ACCOUNTS)?;
        for row in table.range(from..)?.take(rows_max) {
            let (id, account) = row?;
            add_account(id.value(), account.value(), sum);
        }
        Ok(())
    }

    fn add_amounts(&self, amounts: &[(u64, i64)]) -> StoreResult {
        write(self, |table| {
            for &(id, amount) in amounts {
                let (balance, text) = {
                    let account = table.get(id)?.ok_or(NO_ROW)?;
                    let (balance, text) = account.value();
                    (balance, text.to_owned())
                };
                table.insert(id, (balance + amount, text.as_str()))?;
            }
            Ok(())
        })
    }
}
