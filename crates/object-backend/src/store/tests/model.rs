//! Compares the batch log, and reads by hash and by age, with a model: before the indexes exist, and with them.

use std::sync::Arc;

use pentad_keyspace::{At, Batch, Blocking, Bytes, Expiry, Keyspace, Lookup, Values, View, wait};
use pentad_testkit::Random;

use crate::{ObjectOptions, key_hash};

/// The keys and values of one namespace, the oldest first.
type Entries = Vec<(Bytes, Bytes)>;

const NAMES: [&str; 2] = ["", "n"];

/// Adds a random step, and returns its put.
fn step(random: &mut Random, keys: u64, batch: &mut Batch, entries: &mut Entries) -> Option<(Bytes, Bytes)> {
    let [key, other] = [(); 2].map(|()| Bytes::from(random.below(keys).to_string()));
    let mut take = |key: &Bytes| entries.extract_if(.., |entry| entry.0 == key).next().map(|entry| entry.1);
    let put = match (random.below(8), take(&key)) {
        (0, _) => {
            batch.delete(key);
            return None;
        }
        (1, Some(value)) if key != other => {
            batch.rename(key, &other);
            take(&other);
            (other, value)
        }
        (2, Some(value)) => {
            batch.set_expiry(&key, Expiry::At(u64::MAX - 1));
            (key, value)
        }
        (kind, _) => {
            let value = random.bits().to_string().repeat(if kind == 3 { 1 } else { 3 });
            batch.put(&key, &value);
            (key, value.into())
        }
    };
    entries.push(put.clone());
    Some(put)
}

fn check(view: &dyn View, entries: &Entries, keys: u64, random: &mut Random) {
    let listed = Blocking(view.newest_first(Values::All, usize::MAX)).map(Result::unwrap);
    let mut listed: Entries = listed.map(|entry| (entry.key.unwrap(), entry.value.unwrap())).collect();
    listed.reverse();
    assert_eq!(listed, *entries);
    let keys = [(); 16].map(|()| random.below(keys).to_string());
    let values =
        keys.each_ref().map(|key| entries.iter().find(|entry| entry.0 == key).map(|entry| entry.1.clone()));
    let hashes = keys.map(|key| Lookup::Hash(key_hash(key.as_bytes())));
    assert_eq!(wait(view.get_many(&hashes)).unwrap(), values);
    assert_eq!(wait(view.get(hashes[0])).unwrap(), values[0]);
}

/// The reads go to a reader, because those of a writer would start the indexes.
fn run(seed: u64, keys: u64) {
    let directory = tempfile::tempdir().unwrap();
    let url = format!("file://{}", directory.path().display());
    let options = ObjectOptions::new();
    let mut writer = options.open(&url).unwrap();
    wait(writer.keyspace().namespace("n", true)).unwrap();
    let reader = options.open_reader(&url).unwrap().keyspace();
    let readers: [Arc<dyn Keyspace>; 2] =
        NAMES.map(|name| wait(reader.namespace(name, false)).unwrap().unwrap());
    let mut random = Random::new(seed);
    let mut spaces = <[Entries; 2]>::default();
    let mut log = Vec::<(u64, [Entries; 2])>::new();
    let mut held = None;
    for sequence in 1..=36 {
        let mut batch = Batch::new();
        let mut puts = <[Entries; 2]>::default();
        for _ in 0..random.below(60) {
            let at = usize::from(random.below(4) == 0);
            puts[at].extend(step(&mut random, keys, batch.in_namespace(NAMES[at]), &mut spaces[at]));
        }
        batch.always = true;
        wait(writer.keyspace().commit(batch)).unwrap();
        log.push((sequence, puts));
        match sequence {
            10 | 32 => {
                writer.close().unwrap();
                writer = options.open(&url).unwrap();
            }
            28 => writer.store.build_indexes().unwrap(),
            _ if sequence % 6 == 0 => {
                let before = sequence - random.below(4);
                writer.store.prune(before).unwrap();
                log.retain(|commit| commit.0 >= before);
                options.verify(&url).unwrap();
            }
            _ => {}
        }
        let at = usize::from(random.below(3) == 0);
        for (sequence, puts) in &log {
            assert_eq!(wait(readers[at].pairs(*sequence)).unwrap().as_ref(), Some(&puts[at]));
        }
        let view = wait(readers[at].view(At::NOW)).unwrap();
        assert_eq!(view.may_have_prehashed(), sequence >= 28);
        check(&*view, &spaces[at], keys, &mut random);
        if sequence % 3 == 0
            && let Some((older, entries)) = held.replace((view, spaces[at].clone()))
        {
            check(&*older, &entries, keys, &mut random);
        }
    }
}

#[test]
fn reads_are_the_same_with_and_without_indexes() {
    run(1, 12);
    run(2, 50);
}

#[test]
fn reads_without_indexes_are_right_beyond_their_memory() {
    run(3, 400);
}
