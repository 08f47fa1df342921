//! The accounts in a table of `pentad-any`. The codec is Postcard, because redb's values are binary too.

use std::path::Path;

use pentad_any::{Codec, Durability, Options, Store, TableDefinition};

use super::{Account, Accounts, add_account};
use crate::data::Sum;
use crate::engines::{NO_ROW, StoreResult};

const ACCOUNTS: TableDefinition<u64, Account> = TableDefinition::new("accounts").with_codec(Codec::Postcard);

pub(super) fn open(directory: &Path) -> StoreResult<Store> {
    Ok(Store::open_with(directory, &Options::new().durability(Durability::Deferred))?)
}

impl Accounts for Store {
    fn insert(&self, rows: &[(u64, Account)]) -> StoreResult {
        let mut transaction = self.begin_write()?;
        let mut table = transaction.table(ACCOUNTS);
        for (id, account) in rows {
            table.put(*id, account)?;
        }
        transaction.commit()?;
        Ok(())
    }

    fn get(&self, id: u64, sum: &mut Sum) -> StoreResult {
        add_account(id, self.table(ACCOUNTS).get(id)?.ok_or(NO_ROW)?, sum);
        Ok(())
    }

    fn get_in_snapshot(&self, ids: &[u64], sum: &mut Sum) -> StoreResult {
        let snapshot = self.snapshot()?;
        let table = snapshot.table(ACCOUNTS);
        for &id in ids {
            add_account(id, table.get(id)?.ok_or(NO_ROW)?, sum);
        }
        Ok(())
    }

    fn range(&self, from: u64, rows_max: usize, sum: &mut Sum) -> StoreResult {
        for row in self.table(ACCOUNTS).range(from..).take(rows_max) {
            let (id, account) = row?;
            add_account(id, account, sum);
        }
        Ok(())
    }

    fn add_amounts(&self, amounts: &[(u64, i64)]) -> StoreResult {
        let mut transaction = self.begin_write()?;
        let mut table = transaction.table(ACCOUNTS);
        for &(id, amount) in amounts {
            let (balance, text) = table.get(id)?.ok_or(NO_ROW)?;
            table.put(id, (balance + amount, text))?;
        }
        transaction.commit()?;
        Ok(())
    }
}
