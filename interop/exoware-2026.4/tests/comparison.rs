//! Random programs over all methods of `StoreEngine` get the same answers from exoware's engine and from Pentad.
#![cfg(feature = "simulator")]

use bytes::Bytes;
use exoware_server::StoreEngine;
use exoware_simulator::RocksStore;
use pentad_interop_exoware_2026_4::Engine;
use pentad_testkit::Random;

fn key(random: &mut Random) -> Vec<u8> {
    let length = random.index(3);
    random.picks(length, &[0, b'a', 0x80, 0xff])
}

/// Makes one random call, and returns its answer as text.
fn call(store: &impl StoreEngine, random: &mut Random) -> String {
    let keys = Vec::from_iter((0..random.index(5)).map(|_| key(random)));
    let slices = Vec::from_iter(keys.iter().map(Vec::as_slice));
    let sequence = random.below(store.current_sequence() + 3);
    match random.below(10) {
        0 | 1 => {
            let rows = keys.iter().map(|name| (Bytes::from(name.clone()), Bytes::from(key(random))));
            format!("put_batch: {:?}", store.put_batch(&Vec::from_iter(rows)))
        }
        2 => format!("delete_batch: {:?}", store.delete_batch(&slices)),
        3 => format!("get: {:?}", store.get(&key(random))),
        4 => format!("get_many: {:?}", store.get_many(&slices)),
        5 | 6 => {
            let limit = random.pick(&[0, 1, 3, usize::MAX]);
            format!(
                "range_scan: {:?}",
                store.range_scan(&key(random), &key(random), limit, random.percent(50))
            )
        }
        7 => format!("get_batch: {:?}", store.get_batch(sequence)),
        8 if random.percent(20) => format!("prune_batch_log: {:?}", store.prune_batch_log(sequence)),
        _ => format!("the log: {:?} to {}", store.oldest_retained_batch(), store.current_sequence()),
    }
}

#[test]
fn random_programs_get_the_same_answers() {
    for seed in 0..50 {
        let directory = tempfile::tempdir().unwrap();
        for run in 0..2 {
            let original = RocksStore::open(&directory.path().join("original")).unwrap();
            let pentad = Engine::open(directory.path().join("pentad")).unwrap();
            for step in 0..150 {
                let random = || Random::of(&[seed, run, step]);
                assert_eq!(call(&pentad, &mut random()), call(&original, &mut random()), "seed {seed}");
            }
        }
    }
}
