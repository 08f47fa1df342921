//! A feed whose consumer is stopped during other events.

use std::collections::BTreeMap;

use pentad_any::{Batch, Bytes, Result};
use pentad_testkit::PATIENCE;

use super::run::Run;

impl Run {
    pub(super) fn follow_feed(&mut self) {
        let mut mirror = BTreeMap::new();
        for round in 0..3 {
            self.change_fed_keys(round);
            if round > 0 {
                let between: fn(&mut Self) = self.random.pick(&[
                    Self::restart,
                    Self::compact,
                    Self::overwrite,
                    |run| run.kill_job(false),
                    Self::idle,
                ]);
                between(self);
                self.change_fed_keys(round + 3);
            }
            self.catch_up(&mut mirror);
        }
        assert!(self.store().drop_feed("mirror").unwrap());
    }

    fn change_fed_keys(&mut self, round: u64) {
        let mut batch = Batch::new();
        for _ in 0..10 {
            let number = self.random.below(20);
            let key = format!("fed:{number}");
            if self.random.percent(30) {
                batch.delete(key);
            } else {
                batch.put(key, (self.plan.shape.value)(number + round));
            }
        }
        batch.put("fed:last", self.random.bits().to_string());
        self.commit(batch);
    }

    fn catch_up(&self, mirror: &mut BTreeMap<Bytes, Bytes>) {
        let store = self.store();
        let rows = self.model().prefix("fed:").collect::<Result<BTreeMap<_, _>>>().unwrap();
        let mut feed = store.feed("mirror", "fed:").unwrap();
        while *mirror != rows {
            let batch = feed.next_timeout(PATIENCE).unwrap().expect("a change is left");
            store.acknowledge(&batch).unwrap();
            for change in batch.changes {
                // A copy, because a value keeps its file.
                let previous = match change.value {
                    Some(value) => mirror.insert(change.key, Bytes::copy_from_slice(&value)),
                    None => mirror.remove(&change.key),
                };
                assert_eq!(change.previous, previous);
            }
        }
    }
}
