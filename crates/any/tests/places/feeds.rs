//! Named feeds: a consumer keeps an index exact through restarts and rivals, or its feed fails by name.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use pentad_any::keyspace::wait;
use pentad_any::{
    AsyncStore, Batch, Bytes, ErrorKind, Expiry, Feed, FeedBatch, FeedChange, LocalOptions, Options, Result,
    Retention, Store, TableDefinition, WatchFilter,
};
use pentad_cluster_backend::NodeBuilder;
use pentad_engine::env::Environment;
use pentad_engine::env::sim::{SimClock, SimDisk};
use pentad_testkit::{PATIENCE, Random, free_address, skip};
use pentad_testkit_nodes::Member;

use crate::combinations::command;
use crate::setup::Setup;
use crate::site::{Place, Site};

/// A consumer of the keys below `root + "row/"`. It lists them by their values below `root + "index/"`, and counts them.
///
/// It uses only the previous values, and checks each. So a change that is lost, repeated or wrong shows.
pub(crate) struct Indexer {
    store: Store,
    root: &'static str,
    feed: Feed,
}

impl Indexer {
    pub(crate) fn open(store: &Store, root: &'static str) -> Self {
        let feed = store.feed(&format!("{root}indexer"), format!("{root}row/")).unwrap();
        Self { store: store.clone(), root, feed }
    }

    fn entry(&self, key: &[u8], value: &[u8]) -> Vec<u8> {
        [self.root.as_bytes(), b"index/", &value[..value.len().min(8)], b"/", key].concat()
    }

    fn apply(&self, batch: &FeedBatch) -> Result<()> {
        let root = self.root;
        self.store.transact(|transaction| {
            transaction.acknowledge(batch)?;
            if batch.is_first {
                transaction.delete_prefix(format!("{root}index/")).delete(format!("{root}count"));
            }
            let mut added = 0;
            for change in &batch.changes {
                if let Some(previous) = &change.previous {
                    transaction.delete(self.entry(&change.key, previous));
                    added -= 1;
                }
                if let Some(value) = &change.value {
                    transaction.put(self.entry(&change.key, value), "");
                    added += 1;
                }
            }
            transaction.increment(format!("{root}count"), added).map(drop)
        })
    }

    fn next(&mut self) -> Result<FeedBatch> {
        Ok(self.feed.next_timeout(PATIENCE)?.expect("a change is left"))
    }

    /// Applies all changes so far, and compares the index with the rows.
    pub(crate) fn catch_up(&mut self) -> Result<()> {
        let root = self.root;
        let (last, mark) = (format!("{root}row/last"), self.store.sequence()?.to_string());
        self.store.put(&last, &mark)?;
        while !self.store.contains_key(self.entry(last.as_bytes(), mark.as_bytes()))? {
            let batch = self.next()?;
            self.apply(&batch)?;
        }
        // A listing has the last row before others.
        while let Some(batch) = self.feed.next_timeout(Duration::ZERO)? {
            self.apply(&batch)?;
        }
        let rows = self.store.prefix(format!("{root}row/")).collect::<Result<BTreeMap<_, _>>>()?;
        let mut expected =
            Vec::from_iter(rows.iter().map(|(key, value)| Bytes::from(self.entry(key, value))));
        expected.sort();
        let index = self.store.prefix(format!("{root}index/")).keys().collect::<Result<Vec<_>>>()?;
        assert!(index == expected, "{} entries for {} rows", index.len(), expected.len());
        assert_eq!(self.store.get(format!("{root}count"))?.unwrap(), rows.len().to_string());
        Ok(())
    }
}

/// Commits a few puts and deletes of rows, and of other keys.
pub(crate) fn write(store: &Store, root: &str, random: &mut Random) {
    let mut batch = Batch::new();
    for _ in 0..=random.below(4) {
        let key = format!("{root}{}/{:02}", random.pick(&["row", "row", "other"]), random.below(40));
        match random.below(12) {
            0 => batch.delete_prefix(&key[..key.len() - 1]),
            1..=3 => batch.delete(key),
            _ => batch.put(key, format!("{:02000}", random.bits()).chars().rev().collect::<String>()),
        };
    }
    batch.put(format!("{root}row/written"), random.bits().to_string());
    store.commit(batch).unwrap();
}

/// A store that retains nothing by itself, and whose opens use a checkpoint.
fn forgetful_setup() -> Setup {
    let names = ["retention", "segment_bytes"].into();
    let of_seed = |seed| Setup { seed, names: Clone::clone(&names), ..Setup::default() };
    (0..).map(of_seed).find(|setup| setup.retention() == Some(Retention::Commits(0))).unwrap()
}

fn store_of(site: &Site) -> Store {
    site.database().into_store()
}

fn metrics_of(store: &Store) -> BTreeMap<&'static str, String> {
    let mut metrics = BTreeMap::new();
    let files = store.keyspace().files().unwrap();
    files.metrics(&mut |name, _, value| drop(metrics.insert(name, value.to_string())));
    metrics
}

/// The consumer stops at any point, and so do the writer, the store and its leader.
fn check_model(place: Place, rounds: u64) {
    let mut site = Site::with_setup(place, forgetful_setup());
    let mut random = Random::new(place as u64);
    for round in 0..rounds {
        let store = store_of(&site);
        (0..10).for_each(|_| write(&store, "", &mut random));
        let mut indexer = Indexer::open(&store, "");
        for _ in 0..random.below(4) {
            (0..5).for_each(|_| write(&store, "", &mut random));
            let batch = indexer.next().unwrap();
            if random.percent(70) {
                indexer.apply(&batch).unwrap();
            }
        }
        drop(indexer);
        (0..40).for_each(|_| write(&store, "", &mut random));
        if let Some(engine) = site.engine() {
            engine.compact().unwrap();
            engine.checkpoint().unwrap();
        }
        drop(store);
        match place {
            Place::ClientOfThree if round + 1 == rounds => site.lose_leader(),
            Place::ClientOfThree => site.crash(random.index(3)),
            _ => site.restart(),
        }
        if place != Place::ClientOfThree && random.percent(50) {
            site.engine().unwrap().compact().unwrap();
        }
    }
    Indexer::open(&store_of(&site), "").catch_up().unwrap();
}

#[test]
fn a_feed_keeps_an_index_exact_in_a_directory() {
    check_model(Place::Directory, 12);
}

#[test]
fn a_feed_keeps_an_index_exact_in_a_served_directory() {
    check_model(Place::ServedDirectory, 6);
}

#[test]
fn a_feed_keeps_an_index_exact_in_a_node() {
    check_model(Place::Node, 4);
}

#[test]
fn a_feed_keeps_an_index_exact_in_a_client_of_three_nodes() {
    check_model(Place::ClientOfThree, 4);
}

#[test]
fn a_new_member_has_the_log_of_a_stopped_consumer() {
    let options: fn(NodeBuilder) -> NodeBuilder =
        |builder| builder.retention(Retention::Commits(0)).log_entries_kept(0).log_bytes_kept(0);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let first =
        runtime.block_on(Member::start(&|builder| options(builder).listen(free_address()).new_cluster()));
    let store = Store::open(format!("pentad://{}", first.address().unwrap())).unwrap();
    let mut random = Random::new(4);
    (0..20).for_each(|_| write(&store, "", &mut random));
    Indexer::open(&store, "").catch_up().unwrap();
    (0..40).for_each(|_| write(&store, "", &mut random));
    // The node then takes a snapshot, and drops its Raft log.
    store.compact().unwrap();

    let [joined, _third] = runtime.block_on(Member::join_two(&first, options));
    assert!(joined.status().snapshots_installed > 0);
    Indexer::open(&Store::new(joined.keyspace()), "").catch_up().unwrap();
}

#[test]
fn a_stopped_feed_makes_no_write_fail_on_a_small_disk() {
    const DISK_BYTES: u64 = 8 << 20;
    let disk = SimDisk::new(1);
    disk.set_capacity(Some(DISK_BYTES));
    let environment = Environment { disk: Arc::new(disk), background: false, ..Environment::real() };
    let local =
        LocalOptions::new().map_engine(|engine| engine.environment(environment).segment_bytes(256 << 10));
    let store = Store::open_with("/store", &Options::new().directory(local).retention(Retention::Commits(0)))
        .unwrap();
    let engine = store.to_async().as_engine().unwrap().clone();
    Indexer::open(&store, "").catch_up().unwrap();
    let mut most_held_bytes = 0;
    for _ in 0..3 * DISK_BYTES / 50_000 {
        store.put("row/long", vec![7; 50_000]).unwrap();
        engine.maintain().unwrap();
        most_held_bytes = most_held_bytes.max(engine.feeds().unwrap()[0].held_bytes.unwrap_or(0));
    }
    assert!((DISK_BYTES / 8..DISK_BYTES / 2).contains(&most_held_bytes), "{most_held_bytes}");
    let metrics = metrics_of(&store);
    assert_eq!([&metrics["pentad_feeds_lost"], &metrics["pentad_feed_lag_commits"]], ["1", "0"]);
    assert_lost(&store, "pruned");
}

#[test]
fn a_long_listing_and_a_large_commit_continue_after_restarts() {
    let mut site = Site::with_setup(Place::Directory, forgetful_setup());
    let mut rows = Batch::new();
    for number in 0..25_000 {
        rows.put(format!("row/{number:05}"), "old");
    }
    store_of(&site).commit(rows).unwrap();
    let mut lengths = Vec::new();
    for round in 0..6 {
        let store = store_of(&site);
        let mut indexer = Indexer::open(&store, "");
        // No timeout ends the replay of the log.
        let batch = indexer.feed.next_timeout(Duration::ZERO).unwrap().unwrap();
        assert_eq!(batch.is_first, round == 0);
        indexer.apply(&batch).unwrap();
        lengths.push(batch.changes.len());
        if round == 0 {
            // The rest of the listing still shows these rows.
            store.delete_range("row/01000".."row/24000").unwrap();
        }
        drop((indexer, store));
        site.restart();
        site.engine().unwrap().compact().unwrap();
    }
    assert_eq!(lengths, [10_000, 10_000, 5_000, 10_000, 10_000, 3_000]);
    Indexer::open(&store_of(&site), "").catch_up().unwrap();
}

/// The entry of such a put looks like that of a new key.
#[test]
fn a_put_before_a_range_tombstone_of_its_commit_has_its_previous_value() {
    let local = LocalOptions::new().map_engine(|engine| engine.range_tombstone_keys(1));
    let store = Store::in_memory_with(&Options::new().directory(local)).unwrap();
    store.put("row/1", "old").unwrap();
    store.put("row/2", "old").unwrap();
    let mut indexer = Indexer::open(&store, "");
    indexer.catch_up().unwrap();
    let mut batch = Batch::new();
    batch.put("row/1", "new").delete_prefix("row/").put("row/2", "new");
    store.commit(batch).unwrap();
    indexer.catch_up().unwrap();
}

#[test]
fn only_one_of_two_consumers_acknowledges_a_change() {
    for place in [Place::Directory, Place::Client] {
        let site = Site::start(place);
        let store = store_of(&site).open_namespace("shop").unwrap();
        let mut random = Random::new(1);
        let mut rivals = [Indexer::open(&store, ""), Indexer::open(&store, "")];
        for round in 0..6 {
            write(&store, "", &mut random);
            let batches = rivals.each_mut().map(|rival| rival.next().unwrap());
            let (winner, loser) = (round % 2, 1 - round % 2);
            rivals[winner].apply(&batches[winner]).unwrap();
            let refusals = [rivals[loser].apply(&batches[loser]), store.acknowledge(&batches[winner])];
            assert_eq!(refusals.map(|it| it.unwrap_err().kind()), [ErrorKind::ConditionFailed; 2]);
        }
        rivals[0].catch_up().unwrap();

        assert_eq!(store.feed("indexer", "other/").unwrap_err().kind(), ErrorKind::InvalidInput);
        assert_eq!(store.feed("", "row/").unwrap_err().kind(), ErrorKind::InvalidInput);
        assert_eq!(store_of(&site).namespaces().unwrap(), ["shop"]);
        assert!(!store_of(&site).drop_feed("indexer").unwrap(), "each namespace has its own feeds");
        assert!(store.drop_feed("indexer").unwrap());
        assert_eq!(rivals[0].next().unwrap_err().kind(), ErrorKind::KeyNotFound);

        drop(Indexer::open(&store, ""));
        store_of(&site).drop_namespace("shop").unwrap();
        assert_eq!(site.engine().unwrap().feeds().unwrap(), []);
    }
}

/// Asserts that the feed is lost, and that it can begin anew.
#[track_caller]
fn assert_lost(store: &Store, cause: &str) {
    let error = Indexer::open(store, "").catch_up().unwrap_err();
    assert_eq!(error.kind(), ErrorKind::NotRetained, "{error}");
    assert!(error.to_string().contains("is lost") && error.to_string().contains(cause), "{error}");
    assert!(store.drop_feed("indexer").unwrap());
    Indexer::open(store, "").catch_up().unwrap();
}

#[test]
fn a_feed_is_lost_by_name_after_a_prune_or_a_restore() {
    for place in [Place::Directory, Place::Client] {
        let site = Site::start(place);
        let store = store_of(&site);
        let mut random = Random::new(2);
        Indexer::open(&store, "").catch_up().unwrap();
        (0..20).for_each(|_| write(&store, "", &mut random));
        wait(store.keyspace().prune(store.sequence().unwrap())).unwrap();
        assert_eq!(site.engine().unwrap().feeds().unwrap()[0].held_bytes, None);
        assert_lost(&store, "pruned");

        let directory = tempfile::tempdir().unwrap();
        store.backup(directory.path().join("backups")).unwrap();
        let restored =
            Store::restore(directory.path().join("backups"), directory.path().join("restored")).unwrap();
        assert_ne!(restored.history_id().unwrap(), store.history_id().unwrap());
        assert_lost(&restored, "restore");
    }
}

/// Its watch failed twice at the same commit, which looked like a pruned log.
#[test]
fn a_feed_that_misses_expiries_twice_is_not_lost() {
    let clock = Arc::new(SimClock::new(1_800_000_000_000_000_000));
    let environment =
        Environment { clock: Arc::clone(&clock) as _, background: false, ..Environment::real() };
    let local = LocalOptions::new().map_engine(|engine| engine.environment(environment));
    let directory = tempfile::tempdir().unwrap();
    let store = Store::open_with(directory.path(), &Options::new().directory(local)).unwrap();
    let mut expiring = Batch::new();
    for number in 0..80_000 {
        expiring.put_expiring(format!("other/{number}"), "", Duration::from_secs(30 + number / 20_000 * 60));
    }
    store.commit(expiring).unwrap();
    let mut indexer = Indexer::open(&store, "");
    indexer.catch_up().unwrap();
    for _ in 0..2 {
        let mut watch = store.watch(WatchFilter::prefix("row/"), None).unwrap();
        for _ in 0..2 {
            clock.advance(60_000_000_000);
            store.to_async().as_engine().unwrap().maintain().unwrap();
        }
        assert!(watch.next_timeout(Duration::ZERO).unwrap_err().to_string().contains("too slow"));
        assert!(indexer.feed.next_timeout(Duration::ZERO).unwrap().is_none());
    }
    indexer.catch_up().unwrap();
}

#[test]
fn a_directory_has_one_history_with_and_without_its_server() {
    let site = Site::start(Place::ServedDirectory);
    let beside = site.beside().unwrap();
    Indexer::open(&store_of(&site), "").catch_up().unwrap();
    assert_eq!(beside.history_id().unwrap(), site.database().history_id().unwrap());
    Indexer::open(&beside.into_store(), "").catch_up().unwrap();
}

#[cfg(feature = "object")]
#[test]
fn a_bucket_refuses_a_feed_by_name() {
    for place in [Place::Bucket, Place::ServedBucket] {
        let site = Site::start(place);
        let error = site.database().feed("indexer", "row/").unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Unsupported, "{error}");
        assert!(error.to_string().contains("feeds"), "{error}");
    }
}

#[test]
fn f24_a_limited_token_reaches_only_its_own_feeds() {
    if !command::path().exists() {
        return skip(
            "f24_a_limited_token_reaches_only_its_own_feeds",
            "needs the command; run `cargo xtask test --all`",
        );
    }
    let directory = tempfile::tempdir().unwrap();
    let setup = Setup { certs: Some(command::make_certs(directory.path())), ..Setup::default() };
    let site = Site::with_setup(Place::ServedDirectory, setup);
    let [ada, bob] = ["ada/", "bob/"].map(|prefix| command::open_limited(&site, prefix).into_store());
    Indexer::open(&ada, "ada/").catch_up().unwrap();
    write(&ada, "ada/", &mut Random::new(3));
    let batch = Indexer::open(&ada, "ada/").next().unwrap();

    let mut junk = Batch::new();
    junk.in_namespace("pentad-feeds").put(b"\xffbob/junk", "no position");
    let refusals = [
        bob.feed("ada/indexer", "bob/").map(drop),
        bob.feed("bob/spy", "ada/").map(drop),
        bob.drop_feed("ada/indexer").map(drop),
        bob.acknowledge(&batch),
        bob.commit(junk).map(drop),
    ];
    assert_eq!(refusals.map(|it| it.unwrap_err().kind()), [ErrorKind::PermissionDenied; 5]);
    assert_eq!(site.engine().unwrap().feeds().unwrap().len(), 1);
    Indexer::open(&ada, "ada/").catch_up().unwrap();
}

fn open_forgetful(path: &std::path::Path) -> Store {
    let local = LocalOptions::new().map_engine(|engine| engine.segment_bytes(256 << 10));
    let options = Options::new().directory(local).durability(pentad_any::Durability::Deferred);
    Store::open_with(path, &options.retention(Retention::Commits(0))).unwrap()
}

#[test]
fn a_waiting_feed_of_quiet_keys_releases_the_log() {
    let directory = tempfile::tempdir().unwrap();
    let store = open_forgetful(directory.path());
    let mut indexer = Indexer::open(&store, "");
    indexer.catch_up().unwrap();
    for number in 0..1_500 {
        store.put("other", number.to_string()).unwrap();
    }
    let engine = store.to_async().as_engine().unwrap().clone();
    let metrics = metrics_of(&store);
    assert_eq!(metrics["pentad_feed_lag_commits"], "1500");
    assert!(indexer.feed.next_timeout(Duration::ZERO).unwrap().is_none());
    assert_eq!(engine.feeds().unwrap()[0].lag, 0);

    // A feed that has caught up lets a compaction go on after an open from a checkpoint.
    engine.checkpoint().unwrap();
    store.close().unwrap();
    let store = open_forgetful(directory.path());
    let engine = store.to_async().as_engine().unwrap().clone();
    assert_eq!(engine.compact().unwrap().held_back_segments, 0);
    store.put("row/1", "after the compaction").unwrap();
    Indexer::open(&store, "").catch_up().unwrap();
}

#[test]
fn an_open_watch_of_quiet_keys_outlives_the_prune_of_other_keys() {
    let directory = tempfile::tempdir().unwrap();
    let store = open_forgetful(directory.path());
    let open = |prefix| store.watch(WatchFilter::prefix(prefix), None).unwrap();
    let (mut quiet, mut busy) = (vec![open("quiet")], open("other"));
    for compacts in [true, false] {
        for _ in 0..10 {
            store.put("other", vec![7; 50_000]).unwrap();
        }
        quiet.push(open("quiet"));
        let last = store.put("other", "").unwrap().sequence.unwrap();
        wait(store.keyspace().prune(last + 1)).unwrap();
        if compacts {
            store.compact().unwrap();
        }
    }
    store.put("quiet", "at last").unwrap();
    for mut watch in quiet {
        let event = watch.next().unwrap().unwrap();
        assert!(matches!(event, pentad_any::Event::Commit(commit) if commit.changes[0].key == "quiet"));
    }
    assert_eq!(busy.next().unwrap().unwrap_err().kind(), ErrorKind::NotRetained);
}

#[test]
fn a_typed_feed_has_previous_values_and_deadlines_and_ends_at_a_migration() {
    const OLD: TableDefinition<u32, String> = TableDefinition::new("names");
    const NEW: TableDefinition<u64, String> = TableDefinition::new("names");
    let store = Store::in_memory().unwrap();
    let next = |feed: &mut pentad_any::TableFeed<Feed, u32, String>| {
        let batch = feed.next_batch()?;
        store.acknowledge(&batch)?;
        let parts =
            |it: FeedChange<u32, String>| (it.key, it.previous, it.value, it.deadline != Expiry::Never);
        Result::Ok(Vec::from_iter(batch.changes.into_iter().map(parts)))
    };
    let name = |name: &str| Some(name.to_owned());
    store.table(OLD).put_expiring(1, "Ada".to_owned(), Duration::from_secs(3600)).unwrap();
    let mut feed = store.table(OLD).feed("names").unwrap();
    assert_eq!(next(&mut feed).unwrap(), [(1, None, name("Ada"), true)]);
    store.table(OLD).put_ref(1, "Bob").unwrap();
    assert_eq!(next(&mut feed).unwrap(), [(1, name("Ada"), name("Bob"), false)]);

    store.migrate_table("wider", OLD, NEW, |id, name, new| new.row(id.into(), name)).unwrap();
    let errors =
        [next(&mut feed).unwrap_err(), store.table(NEW).feed("names").unwrap().next_batch().unwrap_err()];
    for error in errors {
        assert!(error.kind() == ErrorKind::WrongType && error.to_string().contains("feed"), "{error}");
    }
    store.drop_feed("names").unwrap();
    assert_eq!(store.table(NEW).feed("names").unwrap().next_batch().unwrap().changes[0].key, 1);
}

#[tokio::test]
async fn an_asynchronous_feed_loses_nothing_when_its_futures_are_dropped() {
    use futures_util::FutureExt as _;

    let store = AsyncStore::in_memory().await.unwrap();
    let mut feed = store.feed("sum", "row/").await.unwrap();
    let consumer = tokio::spawn({
        let store = store.clone();
        async move {
            let mut seen = Vec::new();
            while seen.len() < 50 {
                let batch = match feed.next_batch().now_or_never() {
                    Some(batch) => batch.unwrap(),
                    None => feed.next_batch().await.unwrap(),
                };
                store.transact(async |transaction| transaction.acknowledge(&batch).await).await.unwrap();
                seen.extend(batch.changes.into_iter().map(|change| change.key));
            }
            seen
        }
    });
    let keys = Vec::from_iter((0..50).map(|number| Bytes::from(format!("row/{number:02}"))));
    for key in &keys {
        store.put(key, "").await.unwrap();
        tokio::task::yield_now().await;
    }
    assert_eq!(consumer.await.unwrap(), keys);
}
