//! Ranges against a sorted map, while they change between their fast path and the general path.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::time::Duration;

use pentad_engine::env::sim::Rng;
use pentad_engine::{Batch, Compression, Durability, Options, Retention, Store};

type Model = BTreeMap<Vec<u8>, Vec<u8>>;

/// Writes a stretch of keys, mostly with plain values.
fn change(store: &Store, model: &mut Model, rng: &mut Rng) {
    let (mut batch, first, kind) = (Batch::new(), rng.below(600), rng.below(8));
    for number in first..first + rng.below(if kind < 3 { 7 } else { 90 }) {
        let (key, value) = (
            format!("{number:03} and a long end"),
            rng.bits().to_le_bytes().repeat(if kind == 1 { 20 } else { 1 }),
        );
        model.insert(key.clone().into(), value.clone());
        match kind {
            0 => {
                model.remove(key.as_bytes());
                batch.delete(key)
            }
            2 => batch.put_expiring(key, value, Duration::from_secs(86_400)),
            _ => batch.put(key, value),
        };
    }
    store.commit(batch).unwrap();
}

#[test]
fn f12_both_ends_and_a_visit_return_each_row_of_the_view_once_amid_writes_and_compactions() {
    let dir = tempfile::tempdir().unwrap();
    let options = Options::new().durability(Durability::Os).retention(Retention::Commits(0));
    let own = options.compression(Compression::Lz4).open(dir.path()).unwrap();
    for store in [&own, &own.namespace("other").unwrap()] {
        let (mut model, mut rng) = (Model::new(), Rng::new(12));
        for round in 0..60 {
            let (mut range, mut expected, mut is_back) = (store.iter(), model.clone(), round % 2 == 0);
            for _ in 0..rng.below(800) {
                match rng.below(1000) {
                    0 => drop(store.compact().unwrap()),
                    1..10 => is_back = !is_back,
                    10..30 => change(store, &mut model, &mut rng),
                    _ => {}
                }
                let (found, wanted) = if is_back {
                    (range.next_back(), expected.pop_last())
                } else {
                    (range.next(), expected.pop_first())
                };
                assert_eq!(
                    found.transpose().unwrap().map(|(key, value)| (key.to_vec(), value.to_vec())),
                    wanted,
                    "round {round}"
                );
            }
            let visit = |key: &[u8], value: &[u8]| {
                let wanted = if is_back { expected.pop_last() } else { expected.pop_first() };
                assert_eq!(Some((key.to_vec(), value.to_vec())), wanted, "round {round}");
                ControlFlow::<()>::Continue(())
            };
            if is_back { range.visit_back(visit) } else { range.visit(visit) }.unwrap();
            assert!(expected.is_empty(), "round {round}");
        }
    }
}
