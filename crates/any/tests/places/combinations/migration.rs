//! A migration that a restart interrupts, and the copies that are made before it, during it and after it.

use std::thread;

use pentad_any::{Batch, BatchTables as _, ErrorKind, Expiry, Result, Store, TableDefinition};

use super::command::done;
use super::run::Run;
use crate::migrations::losing_answers;
use crate::state::DEADLINE;

const ORDERS: TableDefinition<u32, u64> = TableDefinition::new("shop:orders");

fn orders(store: &Store) -> Vec<(u32, u64)> {
    store.table(ORDERS).iter().map(Result::unwrap).collect()
}

impl Run {
    pub(super) fn migrate(&mut self) {
        let mut batch = Batch::new();
        for key in 0..30 {
            batch.table(ORDERS).put_expiring(key, self.random.below(1000), Expiry::At(DEADLINE)).unwrap();
        }
        self.commit(batch);
        let name = format!("{:x}", self.random.bits());
        let migrate = |store: &Store| {
            store.migrate_table(&name, ORDERS, ORDERS, |key, sum, new| new.row(key ^ 1, sum + 1))
        };
        let old_orders = orders(&self.model());
        let before = self.store().sequence().unwrap().to_string();

        let model = self.model();
        thread::scope(|scope| {
            scope.spawn(|| migrate(&model).unwrap());
            // The fourth commit is the swap.
            let (interrupted, _) = losing_answers(&self.store());
            for _ in 0..self.random.pick(&[2, 3, 4]) {
                assert!(migrate(&interrupted).unwrap_err().is_outcome_unknown());
            }
        });
        let halfway = self.copy_or_export();
        self.restart();
        let read =
            self.store().table(ORDERS).iter().collect::<Result<Vec<_>>>().map_err(|error| error.kind());
        assert!(read == Err(ErrorKind::WrongType) || read == Ok(orders(&model)), "{read:?}");
        migrate(&self.store()).unwrap();

        let new_orders = orders(&self.store());
        assert!(old_orders.iter().all(|(key, sum)| new_orders.contains(&(key ^ 1, sum + 1))));
        assert_eq!(self.store().table(ORDERS).entry_info(0).unwrap().unwrap().deadline, Some(DEADLINE));

        // One copy finishes the migration, and the other knows that it is done.
        for path in [halfway, self.copy_or_export()] {
            let copy = Store::open(path).unwrap();
            migrate(&copy).unwrap();
            assert_eq!(orders(&copy), orders(&model));
            assert_eq!(copy.tables().unwrap(), model.tables().unwrap());
        }
        let keeps_history = !self.plan.setup.has("retention") && !self.plan.setup.has("size_bound");
        if self.plan.has_engine() && keeps_history && !self.plan.limits_history() {
            let path = self.new_path();
            self.command(&["copy", &self.site.address(), &path, "--at", &before, "--no-namespaces"]);
            assert_eq!(orders(&Store::open(path).unwrap()), old_orders);
        }
    }

    /// Returns the path of the new store.
    fn copy_or_export(&mut self) -> String {
        let path = self.new_path();
        self.store().sync().unwrap();
        if self.random.percent(50) {
            self.command(&["copy", &self.site.address(), &path]);
        } else {
            let file = format!("{path}.jsonl");
            self.command(&["export", &file, "--skip-hashed"]);
            done(&["--store", &path, "import", &file]);
        }
        path
    }
}
