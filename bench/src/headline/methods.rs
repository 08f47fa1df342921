//! The methods of the five traits on `LocalBackend`, beside the engine's own call with the same result.
//!
//! The engine's call returns its `Value` where the trait returns `Bytes`, and copies where the trait returns a
//! vector. Both sides read the same store. They write to two stores with the same rows.

use std::io::Write;
use std::time::Duration;

use bytes::Bytes;
use pentad_bench_results::{Goal, Heading};
use pentad_engine::{Durability, Expect, Expiry, Sequence, StagedStream, Store};
use pentad_local_backend::{
    AsyncDataStoreReader as Reader, AsyncDataStoreWriter, BatchOp, ClientApi, KvBackend, LocalBackend,
    StoreEngine,
};

use super::pairs::{Fallible, Pairs, commit, pair};

const METHODS: Heading = Heading("methods of the traits", Goal::AtLeast(0.85));
const DURABLE: Heading = Heading("durable writes of the traits", Goal::AtLeast(0.7));

pub(super) const READS: usize = 200_000;
pub(super) const WRITES: usize = 20_000;
const SYNCS: usize = 600;
const HOUR: Duration = Duration::from_secs(3_600);

pub(super) async fn run(p: &mut Pairs) -> Fallible {
    let load = p.rows.load(500);
    let (backend, twin) = (p.loaded("backend", &load)?, p.loaded("engine", &load)?);
    (p.rival, p.heading) = ("the engine", METHODS);
    data_store_reads(p, &backend).await?;
    other_reads(p, &backend, load.count).await?;
    other_writes(p, &backend, twin.store()).await?;
    data_store_writes(p, &backend, twin.store()).await?;
    p.compare(backend.store(), |key| Ok(twin.store().get_with_hashed(key)?))?;
    p.heading = DURABLE;
    durable_writes(p, &backend, twin.store()).await
}

#[rustfmt::skip]
async fn data_store_reads(p: &mut Pairs, b: &LocalBackend) -> Fallible {
    let s = b.store();
    pair!(p, "`exists`", p.rows.random(READS, 1),
        |c| Reader::exists(b, c.key()).await, s.contains_with_hashed(c.key()));
    pair!(p, "`exists_with_key_hash`", p.rows.random(READS, 1),
        |c| b.exists_with_key_hash(c.hash()).await, s.contains_hash(c.hash()));
    pair!(p, "`read`", p.rows.random(READS, 1), |c| b.read(c.key()).await, s.get_with_hashed(c.key()));
    pair!(p, "`read_with_key_hash`", p.rows.random(READS, 1),
        |c| b.read_with_key_hash(c.hash()).await, s.get_hashed(c.hash()));
    pair!(p, "`read_last_entry`", p.rows.random(1_000, 1), |_| b.read_last_entry().await, s.last_entry());
    pair!(p, "`batch_read` of 100", p.rows.random(READS / 100, 100),
        |c| b.batch_read(c.keys()).await, s.get_many_with_hashed(c.keys()));
    pair!(p, "`batch_read_hashed_keys` of 100", p.rows.random(READS / 100, 100),
        |c| b.batch_read_hashed_keys(c.hashes(), None).await, s.get_many_hashed(c.hashes()));
    pair!(p, "`read_metadata`", p.rows.random(READS, 1),
        |c| b.read_metadata(c.key()).await.map(|it| it.map(|it| it.prev_offset)),
        s.entry_info_with_hashed(c.key()).map(|it| it.map(|it| it.log_offset.0)));
    pair!(p, "`len`", p.rows.random(READS, 1), |_| b.len().await.map(|it| it as u64), Fallible::Ok(s.len()));
    pair!(p, "`is_empty`", p.rows.random(READS, 1), |_| b.is_empty().await, Fallible::Ok(s.is_empty()));
    // A checkpoint may change the size between two calls.
    pair!(p, "`file_size`", p.rows.random(READS, 1),
        |_| b.file_size().await.map(|it| it > 0), Fallible::Ok(s.disk_bytes() > 0));
    Ok(())
}

#[rustfmt::skip]
async fn other_reads(p: &mut Pairs, b: &LocalBackend, batches: usize) -> Fallible {
    let s = b.store();
    let copied = |key: &[u8]| s.with_value(key, <[u8]>::to_vec);
    let copied_many = |keys: &[&[u8]]| {
        let mut rows = Vec::with_capacity(keys.len());
        s.with_values(keys, |value| rows.push((keys[rows.len()].to_vec(), value.map(<[u8]>::to_vec)))).map(|()| rows)
    };
    let sequence = |at: usize| (1 + at % batches) as u64;
    pair!(p, "`StoreEngine::get`", p.rows.random(READS, 1), |c| StoreEngine::get(b, c.key()), copied(c.key()));
    pair!(p, "`get_many` of 100", p.rows.random(READS / 100, 100), |c| b.get_many(c.keys()), copied_many(c.keys()));
    pair!(p, "`range_scan` of 100", p.rows.random(READS / 100, 1), |c| b.range_scan(c.key(), b"", 100, true),
        s.range(c.key()..).take(100).collect::<Result<Vec<_>, _>>());
    pair!(p, "`range_scan` of 100, backward", p.rows.random(READS / 100, 1), |c| b.range_scan(b"", c.key(), 100, false),
        s.range(..=c.key()).rev().take(100).collect::<Result<Vec<_>, _>>());
    pair!(p, "`get_batch` of 1,000", p.rows.random(200, 1),
        |c| b.get_batch(sequence(c.at)), s.batch(Sequence(sequence(c.at))));
    pair!(p, "`current_sequence`", p.rows.random(READS, 1),
        |_| Fallible::Ok(b.current_sequence()), Fallible::Ok(s.sequence().0));
    pair!(p, "`oldest_retained_batch`", p.rows.random(READS, 1),
        |_| b.oldest_retained_batch(), Fallible::Ok(s.oldest_batch().map(|it| it.0)));

    pair!(p, "`KvBackend::get`", p.rows.random(READS, 1), |c| KvBackend::get(b, c.text()).await, copied(c.key()));
    pair!(p, "`KvBackend::exists`", p.rows.random(READS, 1),
        |c| KvBackend::exists(b, c.text()).await, s.contains_key(c.key()));
    pair!(p, "`list_keys` of about 120", p.rows.random(READS / 100, 1), |c| b.list_keys(c.prefix()).await,
        s.prefix(c.prefix()).keys().map(|key| key.map(Vec::from)).collect::<Result<Vec<_>, _>>());

    pair!(p, "`ClientApi::get`", p.rows.random(READS, 1), |c| ClientApi::get(b, c.key()).await, s.get(c.key()));
    pair!(p, "`get_linearizable`", p.rows.random(READS, 1), |c| b.get_linearizable(c.key()).await, s.get(c.key()));
    pair!(p, "`get_lease`", p.rows.random(READS, 1), |c| b.get_lease(c.key()).await, s.get(c.key()));
    pair!(p, "`get_eventual`", p.rows.random(READS, 1), |c| b.get_eventual(c.key()).await, s.get(c.key()));
    pair!(p, "`get_multi` of 100", p.rows.random(READS / 100, 100),
        |c| b.get_multi(c.shared_keys()).await, s.get_many(c.shared_keys()));
    pair!(p, "`get_multi_with_policy` of 100", p.rows.random(READS / 100, 100),
        |c| b.get_multi_with_policy(c.shared_keys(), None).await, s.get_many(c.shared_keys()));
    pair!(p, "`scan_prefix` of about 120", p.rows.random(READS / 100, 1),
        |c| b.scan_prefix(c.prefix()).await.map(|it| it.entries),
        s.snapshot().and_then(|view| view.prefix(c.prefix()).collect::<Result<Vec<_>, _>>()));
    Ok(())
}

#[rustfmt::skip]
async fn other_writes(p: &mut Pairs, b: &LocalBackend, s: &Store) -> Fallible {
    let expiring = |key, value| commit(s, |it| it.put_expiring(key, value, Expiry::After(HOUR))).map(drop);
    let swapped = |key, old| {
        commit(s, |it| it.when(key, Expect::Value(Bytes::copy_from_slice(old))).put(key, &old[1..])).map(|it| it.applied)
    };
    let deleted = |keys: &[&[u8]]| commit(s, |it| keys.iter().fold(it, |it, key| it.delete(key))).map(drop);
    let insert = |(key, value): &(Bytes, Bytes)| BatchOp::Insert { key: key.clone(), value: value.clone() };
    pair!(p, "`put_batch` of 1,000", p.rows.fresh(200, 1_000),
        |c| b.put_batch(c.shared_pairs()).map(drop), commit(s, |it| it.put_all(c.shared_pairs())).map(drop));
    pair!(p, "`delete_batch` of 100", p.rows.stored(500, 100), |c| b.delete_batch(c.keys()).map(drop), deleted(c.keys()));

    pair!(p, "`set`", p.rows.fresh(WRITES, 1), |c| b.set(c.text(), c.value()).await, s.put(c.key(), c.value()).map(drop));
    pair!(p, "`set_with_ttl`", p.rows.fresh(WRITES, 1),
        |c| b.set_with_ttl(c.text(), c.value(), HOUR.as_secs() * 1_000_000_000).await, expiring(c.key(), c.value()));
    pair!(p, "`increment`", p.rows.fresh(WRITES, 1), |c| b.increment(c.text(), 7).await, s.increment(c.key(), 7));
    pair!(p, "`KvBackend::compare_and_swap`", p.rows.stored(WRITES, 1),
        |c| KvBackend::compare_and_swap(b, c.text(), Some(c.value()), &c.value()[1..]).await,
        swapped(c.key(), c.value()));
    pair!(p, "`KvBackend::delete`", p.rows.stored(WRITES, 1),
        |c| KvBackend::delete(b, c.text()).await, s.delete(c.key()).map(|it| it.deleted > 0));

    pair!(p, "`put`", p.rows.fresh(WRITES, 1), |c| b.put(c.key(), c.value()).await, s.put(c.key(), c.value()).map(drop));
    pair!(p, "`put_with_ttl`", p.rows.fresh(WRITES, 1),
        |c| b.put_with_ttl(c.key(), c.value(), HOUR.as_secs()).await, expiring(c.key(), c.value()));
    // The method takes owned keys and values, so both sides clone them.
    pair!(p, "`batch` of 1,000", p.rows.fresh(200, 1_000), |c| b.batch(c.shared_pairs().iter().map(insert).collect()).await,
        commit(s, |it| it.put_all(&Vec::from(c.shared_pairs()))).map(drop));
    pair!(p, "`ClientApi::compare_and_swap`", p.rows.stored(WRITES, 1),
        |c| ClientApi::compare_and_swap(b, c.key(), Some(c.value()), &c.value()[1..]).await, swapped(c.key(), c.value()));
    pair!(p, "`ClientApi::delete`", p.rows.stored(WRITES, 1),
        |c| ClientApi::delete(b, c.key()).await, s.delete(c.key()).map(drop));
    Ok(())
}

#[rustfmt::skip]
async fn data_store_writes(p: &mut Pairs, b: &LocalBackend, s: &Store) -> Fallible {
    let (target, twin) = (p.open("target", Durability::Os)?, p.open("engine-target", Durability::Os)?);
    pair!(p, "`write`", p.rows.fresh(WRITES, 1),
        |c| b.write(c.key(), c.value()).await.map(drop), s.put(c.key(), c.value()).map(drop));
    pair!(p, "`batch_write` of 1,000", p.rows.fresh(200, 1_000),
        |c| b.batch_write(c.pairs()).await.map(drop), commit(s, |it| it.put_all(c.pairs())).map(drop));
    pair!(p, "`rename`", p.rows.stored(WRITES, 1), |c| b.rename(c.key(), &c.key()[1..]).await.map(drop),
        commit(s, |it| it.rename(c.key(), &c.key()[1..])).map(drop));
    pair!(p, "`copy`", p.rows.stored(WRITES, 1),
        |c| b.copy(c.key(), &target).await.map(drop), copy(s, c.key(), twin.store(), Durability::Os).map(drop));
    pair!(p, "`AsyncDataStoreWriter::delete`", p.rows.stored(WRITES, 1),
        |c| AsyncDataStoreWriter::delete(b, c.key()).await.map(drop),
        commit(s, |it| it.delete_with_hashed(c.key())).map(drop));
    pair!(p, "`batch_delete` of 100", p.rows.stored(500, 100), |c| b.batch_delete(c.keys()).await.map(drop),
        commit(s, |it| c.keys().iter().fold(it, |it, key| it.delete_with_hashed(key))).map(drop));
    pair!(p, "`batch_delete_key_hashes` of 100", p.rows.stored(500, 100),
        |c| b.batch_delete_key_hashes(c.hashes()).await.map(drop),
        commit(s, |it| c.hashes().iter().fold(it, |it, hash| it.delete_hashed(*hash))).map(drop));
    pair!(p, "`write_with_key_hash`", p.rows.fresh(WRITES, 1), |c| b.write_with_key_hash(c.hash(), c.value()).await.map(drop),
        commit(s, |it| it.put_hashed(c.hash(), c.value())).map(drop));
    pair!(p, "`batch_write_with_key_hashes` of 1,000", p.rows.fresh(200, 1_000),
        |c| b.batch_write_with_key_hashes(c.hashed_pairs().collect(), false).await.map(drop),
        commit(s, |it| c.hashed_pairs().fold(it, |it, (hash, value)| it.put_hashed(hash, value))).map(drop));
    Ok(())
}

/// The methods that sync at every level, and writes at the level `Disk`.
#[rustfmt::skip]
async fn durable_writes(p: &mut Pairs, b: &LocalBackend, s: &Store) -> Fallible {
    let (disk, twin) = (p.open("disk", Durability::Disk)?, p.open("engine-disk", Durability::Disk)?);
    let (t, mut cutoffs) = (twin.store(), [2.., 2..]);
    let mut cutoff = |side: usize| cutoffs[side].next().unwrap_or(u64::MAX);
    b.store().sync()?;
    s.sync()?;
    pair!(p, "`write`, durable", p.rows.fresh(SYNCS, 1),
        |c| disk.write(c.key(), c.value()).await.map(drop), t.put(c.key(), c.value()).map(drop));
    pair!(p, "`put_batch` of 10, durable", p.rows.fresh(SYNCS, 10),
        |c| disk.put_batch(c.shared_pairs()).map(drop), commit(t, |it| it.put_all(c.shared_pairs())).map(drop));
    pair!(p, "`set`, durable", p.rows.fresh(SYNCS, 1),
        |c| disk.set(c.text(), c.value()).await, t.put(c.key(), c.value()).map(drop));
    pair!(p, "`put`, durable", p.rows.fresh(SYNCS, 1),
        |c| disk.put(c.key(), c.value()).await, t.put(c.key(), c.value()).map(drop));
    pair!(p, "`transfer`", p.rows.stored(SYNCS, 1),
        |c| b.transfer(c.key(), &disk).await.map(drop), transfer(s, c.key(), t));
    pair!(p, "`prune_batch_log`", p.rows.fresh(400, 1),
        |_| disk.prune_batch_log(cutoff(0)).map(drop), t.prune(Sequence(cutoff(1))).map(drop));
    pair!(p, "`write_stream`", p.rows.fresh(100, 1), |c| b.write_stream(c.key(), &mut c.value()).await.map(drop),
        staged(s, c.value()).and_then(|stream| Ok(s.put(c.key(), stream).map(drop)?)));
    Ok(())
}

/// Copies a value with its deadline. Returns the commit of the copied version.
fn copy(source: &Store, key: &[u8], target: &Store, durability: Durability) -> Fallible<Sequence> {
    let view = source.snapshot()?;
    let (info, value) = view.entry_info(key)?.zip(view.get(key)?).ok_or("a loaded key is missing")?;
    let expiry = info.deadline.map_or(Expiry::Never, Expiry::At);
    commit(target, |batch| batch.put_expiring(key, &value[..], expiry).durability(durability))?;
    Ok(info.sequence)
}

fn transfer(source: &Store, key: &[u8], target: &Store) -> Fallible {
    let copied = copy(source, key, target, Durability::Disk)?;
    Ok(commit(source, |batch| batch.when(key, Expect::Unmodified(copied)).delete(key)).map(drop)?)
}

fn staged(store: &Store, value: &[u8]) -> Fallible<StagedStream> {
    let mut stream = store.stream()?;
    stream.write_all(value)?;
    Ok(stream.finish()?)
}
