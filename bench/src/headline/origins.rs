//! The traits on `LocalBackend`, beside the stores of the systems that they come from.
//!
//! Invariant: Pentad runs at the level `Os`. simd-r-drive and exoware's `RocksStore` also hand each write to the
//! operating system, and never sync. zlayer's store keeps everything in memory.

use ::simd_r_drive::DataStore;
use ::simd_r_drive::traits::{DataStoreReader, DataStoreWriter};
use pentad_bench_results::{Goal, Heading};
use pentad_local_backend::{AsyncDataStoreReader, AsyncDataStoreWriter};

use super::methods::{READS, WRITES};
use super::pairs::{Fallible, Pairs, pair};

#[rustfmt::skip]
pub(super) async fn simd_r_drive(p: &mut Pairs) -> Fallible {
    const GOAL: Goal = Goal::AtLeast(1.1);
    const BY_HASH: Heading = Heading("calls by hash", GOAL);
    const BATCHES: Heading = Heading("batches", Goal::None);
    let load = p.rows.load(500);
    let s = DataStore::open(&p.directory.join("store.bin"))?;
    load.all().try_for_each(|call| s.batch_write(call.pairs()).map(drop))?;
    crate::measure::flush(&p.directory)?;
    let b = p.loaded("backend", &load)?;
    for key in load.all().flat_map(|call| call.keys()) {
        std::hint::black_box(s.read(key)?.map(|value| value.to_vec()));
    }
    p.heading = Heading("`read`", GOAL);
    pair!(p, "`read`", p.rows.random(READS, 1), |c| b.read(c.key()).await, s.read(c.key()));
    p.heading = Heading("`exists`", GOAL);
    pair!(p, "`exists`", p.rows.random(READS, 1), |c| b.exists(c.key()).await, s.exists(c.key()));
    p.heading = BY_HASH;
    pair!(p, "`read_with_key_hash`", p.rows.random(READS, 1),
        |c| b.read_with_key_hash(c.hash()).await, s.read_with_key_hash(c.hash()));
    pair!(p, "`exists_with_key_hash`", p.rows.random(READS, 1),
        |c| b.exists_with_key_hash(c.hash()).await, s.exists_with_key_hash(c.hash()));
    pair!(p, "`batch_read_hashed_keys` of 100", p.rows.random(READS / 100, 100),
        |c| b.batch_read_hashed_keys(c.hashes(), None).await, s.batch_read_hashed_keys(c.hashes(), None));
    p.heading = BATCHES;
    pair!(p, "`batch_read` of 100", p.rows.random(READS / 100, 100), |c| b.batch_read(c.keys()).await, s.batch_read(c.keys()));
    pair!(p, "`batch_write` of 1,000", p.rows.fresh(200, 1_000),
        |c| b.batch_write(c.pairs()).await.map(drop), s.batch_write(c.pairs()).map(drop));
    p.heading = Heading("`write`", GOAL);
    pair!(p, "`write`", p.rows.fresh(WRITES, 1),
        |c| b.write(c.key(), c.value()).await.map(drop), s.write(c.key(), c.value()).map(drop));
    p.heading = BY_HASH;
    pair!(p, "`write_with_key_hash`", p.rows.fresh(WRITES, 1), |c| b.write_with_key_hash(c.hash(), c.value()).await.map(drop),
        s.write_with_key_hash(c.hash(), c.value()).map(drop));
    pair!(p, "`batch_write_with_key_hashes` of 1,000", p.rows.fresh(200, 1_000),
        |c| b.batch_write_with_key_hashes(c.hashed_pairs().collect(), false).await.map(drop),
        s.batch_write_with_key_hashes(c.hashed_pairs().collect(), false).map(drop));
    p.compare(b.store(), |key| Ok(s.read(key.as_bytes())?.map(|value| value.to_vec())))
}

#[cfg(all(feature = "origins", feature = "rocksdb"))]
#[rustfmt::skip]
pub(super) fn exoware(p: &mut Pairs) -> Fallible {
    use pentad_local_backend::StoreEngine;

    const GOAL: Goal = Goal::AtLeast(3.0);
    let load = p.rows.load(500);
    let s = pentad_bench_origins::rocks::RocksStore::open(&p.directory.join("rocks"))?;
    load.all().try_for_each(|call| s.put_batch(call.shared_pairs()).map(drop))?;
    crate::measure::flush(&p.directory)?;
    let b = p.loaded("backend", &load)?;
    s.range_scan(b"", b"", 1, true)?;
    // `RocksStore` reads a whole range before it applies the limit, so a range ends with its last wanted row.
    let scan = |store: &dyn StoreEngine, prefix: &str| {
        store.range_scan(prefix.as_bytes(), &[prefix.as_bytes(), b"g"].concat(), 1_000, true)
    };
    let sequence = |at: usize| (1 + at % load.count) as u64;
    p.heading = Heading("`StoreEngine` reads", GOAL);
    pair!(p, "`get`", p.rows.random(READS / 2, 1), |c| b.get(c.key()), s.get(c.key()));
    pair!(p, "`get_many` of 100", p.rows.random(1_000, 100), |c| b.get_many(c.keys()), s.get_many(c.keys()));
    pair!(p, "`range_scan` of about 120", p.rows.random(4_000, 1), |c| scan(&b, c.prefix()), scan(&s, c.prefix()));
    pair!(p, "`get_batch` of 1,000", p.rows.random(400, 1), |c| b.get_batch(sequence(c.at)), s.get_batch(sequence(c.at)));
    p.heading = Heading("`StoreEngine` writes", GOAL);
    for (name, count, width) in [("`put_batch` of 1", WRITES, 1), ("`put_batch` of 1,000", 200, 1_000)] {
        pair!(p, name, p.rows.fresh(count, width),
            |c| b.put_batch(c.shared_pairs()).map(drop), s.put_batch(c.shared_pairs()).map(drop));
    }
    pair!(p, "`delete_batch` of 100", p.rows.stored(1_000, 100),
        |c| b.delete_batch(c.keys()).map(drop), s.delete_batch(c.keys()).map(drop));
    p.compare(b.store(), |key| Ok(s.get(key.as_bytes())?))
}

/// zlayer's store holds at most 10,000 keys by default, and looks at all of them in every read.
#[cfg(feature = "origins")]
#[rustfmt::skip]
pub(super) async fn zlayer(p: &mut Pairs) -> Fallible {
    use pentad_local_backend::KvBackend;

    let load = p.rows.load(10);
    let s = pentad_bench_origins::kv::KvStore::new();
    for (key, value) in load.all().flat_map(|call| call.pairs()) {
        s.set(str::from_utf8(key)?, value)?;
    }
    let b = p.loaded("backend", &load)?;
    p.heading = Heading("`KvBackend::get`", Goal::None);
    pair!(p, "`KvBackend::get`", p.rows.random(10_000, 1), |c| b.get(c.text()).await, s.get_async(c.text()).await);
    p.heading = Heading("`KvBackend::set`", Goal::None);
    pair!(p, "`KvBackend::set`", p.rows.random(WRITES, 1),
        |c| b.set(c.text(), &c.value()[1..]).await, s.set_async(c.text(), &c.value()[1..]).await);
    p.compare(b.store(), |key| Ok(s.get(key)?))
}
