//! Compares the batch log, and reads by hash and by age, with a model: before the indexes exist, and with
//! them.
//!
//! A writer commits random batches to two namespaces, and sometimes restarts or prunes its batch log. The
//! model of a namespace is a list of its entries in the order of their last writes. After each commit, a
//! reader must agree with the model.

use std::sync::Arc;

use pentad_keyspace::{At, Batch, Blocking, Bytes, Expiry, Keyspace, Lookup, Values, View, wait};
use pentad_testkit::Random;

use crate::{ObjectOptions, key_hash};

/// The keys and values of one namespace, the oldest first.
type Entries = Vec<(Bytes, Bytes)>;

/// The main keyspace, and one namespace.
const NAMES: [&str; 2] = ["", "n"];

const COMMITS: u64 = 36;
/// The writer builds the indexes after this commit. It restarts once before that, and once afterwards.
const INDEXED_AFTER: u64 = 28;
const RESTARTS_AFTER: [u64; 2] = [10, 32];

/// Removes `key` from the model, and returns its value.
fn remove(entries: &mut Entries, key: &Bytes) -> Option<Bytes> {
    let index = entries.iter().position(|(stored_key, _)| stored_key == key)?;
    let (_, value) = entries.remove(index);
    Some(value)
}

/// Adds a random step to `batch`, and applies it to the model. Returns the put that the batch log shows for
/// it.
fn add_step(
    random: &mut Random,
    key_count: u64,
    batch: &mut Batch,
    entries: &mut Entries,
) -> Option<(Bytes, Bytes)> {
    let key = Bytes::from(random.below(key_count).to_string());
    let rename_target = Bytes::from(random.below(key_count).to_string());
    let choice = random.below(8);
    // Every step deletes the key, or makes it the newest entry.
    let old_value = remove(entries, &key);
    let put = match (choice, old_value) {
        (0, _) => {
            batch.delete(key);
            return None;
        }
        (1, Some(value)) if key != rename_target => {
            batch.rename(key, &rename_target);
            remove(entries, &rename_target);
            (rename_target, value)
        }
        (2, Some(value)) => {
            batch.set_expiry(&key, Expiry::At(u64::MAX - 1));
            (key, value)
        }
        _ => {
            // The batch log always copies a value of up to 20 digits. It can refer to one of thrice that
            // length.
            let repeats = if choice == 3 { 1 } else { 3 };
            let value = random.bits().to_string().repeat(repeats);
            batch.put(&key, &value);
            (key, value.into())
        }
    };
    entries.push(put.clone());
    Some(put)
}

/// Compares the listing by age, and the reads of 16 random hashes, with the model `entries`.
fn check(view: &dyn View, entries: &Entries, key_count: u64, random: &mut Random) {
    let listed = Blocking(view.newest_first(Values::All, usize::MAX)).map(Result::unwrap);
    let mut listed: Entries = listed.map(|entry| (entry.key.unwrap(), entry.value.unwrap())).collect();
    listed.reverse();
    assert_eq!(listed, *entries);

    let keys = [(); 16].map(|()| random.below(key_count).to_string());
    let value_of = |key: &String| {
        let (_, value) = entries.iter().find(|(stored_key, _)| stored_key[..] == *key.as_bytes())?;
        Some(value.clone())
    };
    let values = keys.each_ref().map(value_of);
    let hashes = keys.map(|key| Lookup::Hash(key_hash(key.as_bytes())));
    assert_eq!(wait(view.get_many(&hashes)).unwrap(), values);
    assert_eq!(wait(view.get(hashes[0])).unwrap(), values[0]);
}

/// Runs the commits over `key_count` keys. The reads go to a reader, because the reads of a writer would
/// start the build of the indexes.
fn run(seed: u64, key_count: u64) {
    let directory = tempfile::tempdir().unwrap();
    let url = format!("file://{}", directory.path().display());
    let options = ObjectOptions::new();
    let mut writer = options.open(&url).unwrap();
    wait(writer.keyspace().open_namespace("n")).unwrap();
    let reader = options.open_reader(&url).unwrap().keyspace();
    let readers: [Arc<dyn Keyspace>; 2] = NAMES.map(|name| {
        wait(reader.find_namespace(name, pentad_keyspace::Consistency::Linearizable)).unwrap().unwrap()
    });
    let mut random = Random::new(seed);
    let mut models = <[Entries; 2]>::default();
    // The retained commits, each with its puts in both namespaces.
    let mut log = Vec::<(u64, [Entries; 2])>::new();
    // An older view, and the model at its commit.
    let mut older_view = None;
    for sequence in 1..=COMMITS {
        // A quarter of the steps go to the namespace.
        let mut batch = Batch::new();
        let mut puts = <[Entries; 2]>::default();
        for _ in 0..random.below(60) {
            let space = usize::from(random.below(4) == 0);
            let put = add_step(&mut random, key_count, batch.in_namespace(NAMES[space]), &mut models[space]);
            puts[space].extend(put);
        }
        batch.always = true;
        wait(writer.keyspace().commit(batch)).unwrap();
        log.push((sequence, puts));

        if RESTARTS_AFTER.contains(&sequence) {
            writer.close().unwrap();
            writer = options.open(&url).unwrap();
        } else if sequence == INDEXED_AFTER {
            writer.store.build_indexes().unwrap();
        } else if sequence.is_multiple_of(6) {
            let before = sequence - random.below(4);
            writer.store.prune(before).unwrap();
            log.retain(|(logged_sequence, _)| *logged_sequence >= before);
            options.verify(&url).unwrap();
        }

        // The reader of a random namespace shows the retained commits and the present entries.
        let space = usize::from(random.below(3) == 0);
        for (logged_sequence, puts) in &log {
            assert_eq!(wait(readers[space].pairs(*logged_sequence)).unwrap().as_ref(), Some(&puts[space]));
        }
        let view = wait(readers[space].view(At::NOW)).unwrap();
        assert_eq!(view.may_have_prehashed(), sequence >= INDEXED_AFTER);
        check(&*view, &models[space], key_count, &mut random);

        // The view from three commits ago still shows the entries of its time.
        if sequence.is_multiple_of(3) {
            let previous = older_view.replace((view, models[space].clone()));
            if let Some((previous_view, entries)) = previous {
                check(&*previous_view, &entries, key_count, &mut random);
            }
        }
    }
}

#[test]
fn reads_are_the_same_with_and_without_indexes() {
    run(1, 12);
    run(2, 50);
}

/// In unit tests, reads without indexes have 8 KiB for keys, which is enough for about 100 of the 400.
#[test]
fn reads_without_indexes_are_right_beyond_their_memory() {
    run(3, 400);
}
