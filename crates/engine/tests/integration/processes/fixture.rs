//! Options, random commits and comparisons for the tests of several processes.

use std::io::Write;
use std::time::Duration;

use pentad_engine::{Batch, Durability, Expect, Options, Range, Retention, StagedStream, Store};
use pentad_testkit::Random;

/// Small limits, so that segments, checkpoints, compactions and range tombstones are frequent.
pub(super) fn small() -> Options {
    Options::new()
        .segment_bytes(32 << 10)
        .checkpoint_bytes(64 << 10)
        .default_retention(Retention::Commits(20))
        .range_tombstone_keys(3)
        .durability(Durability::Os)
}

pub(super) fn stream(store: &Store, bytes: &[u8]) -> StagedStream {
    let mut writer = store.stream().unwrap();
    writer.write_all(bytes).unwrap();
    writer.finish().unwrap()
}

/// A batch with any operations and conditions.
pub(super) fn random_batch(store: &Store, random: &mut Random) -> Batch {
    let mut batch = Batch::new();
    for _ in 0..=random.index(4) {
        let [key, other] = [random.index(30), random.index(30)].map(|number| format!("{number:02}"));
        let value = random.index(1000).to_string().repeat(1 + random.index(2) * random.index(400));
        let hash = pentad_engine::key_hash(key.as_bytes());
        match random.index(40) {
            0 => batch.delete(key),
            1 => batch.delete_range(key..=other),
            2 => batch.rename(key, other),
            3 => batch.increment(key, -7),
            4 => batch.put_expiring(key, value, Duration::from_secs(9_000)),
            5 => batch.set_expiry(key, Duration::MAX),
            6 => batch.put_hashed(hash, value),
            7 => batch.delete_hashed(hash),
            8 => batch.delete_with_hashed(key),
            9..=11 => batch.in_namespace(&store.namespace(&key[..1]).unwrap()),
            12 if random.index(3) == 0 => batch.drop_namespace(&key[..1]),
            13 if random.index(3) == 0 => batch.put(key, stream(store, value.repeat(100).as_bytes())),
            14 => batch.when(key, Expect::Present),
            15 => batch.ensure(key, Expect::Absent),
            16 => {
                batch.when(&key, Expect::Value(store.get(&key).unwrap().map(Into::into).unwrap_or_default()))
            }
            17 => batch.when(
                &key,
                store
                    .entry_info(&key)
                    .unwrap()
                    .map_or(Expect::Absent, |info| Expect::Unmodified(info.sequence)),
            ),
            18 => batch.when_range(key..other, random.index(2) as u64, store.sequence()),
            19 => batch.put_system(key, value).delete_system(other),
            20 => batch.with_previous(),
            21 => batch.limit_keys(20).always(),
            _ => batch.put(key, value),
        };
    }
    batch
}

/// The keys, and the hashes of their values.
pub(super) fn rows(range: Range) -> Vec<(bytes::Bytes, u64)> {
    range.map(Result::unwrap).map(|(key, value)| (key, pentad_engine::key_hash(&value))).collect()
}

/// Everything that two handles with the same commits must agree on.
pub(super) fn contents(store: &Store) -> String {
    let named = store.namespaces().into_iter().map(|name| store.find_namespace(&name).unwrap().unwrap());
    let keyspaces = named.chain([store.clone()]).map(|keyspace| {
        let info = |key| keyspace.entry_info_with_hashed(format!("{key:02}")).unwrap();
        let infos =
            (0..30).filter_map(info).map(|info| (info.sequence.0, info.versions, info.deadline.is_some()));
        (keyspace.namespace_name(), keyspace.len(), rows(keyspace.iter()), infos.collect::<Vec<_>>())
    });
    format!(
        "{} {:?} {:?}",
        store.sequence(),
        keyspaces.collect::<Vec<_>>(),
        store.system_entries("1").unwrap()
    )
}

/// Whether the engine uses the calls that only Linux has.
pub(super) fn uses_linux() -> bool {
    cfg!(target_os = "linux") && std::env::var_os("PENTAD_TEST_POSIX").is_none()
}
