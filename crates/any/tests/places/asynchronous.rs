//! The asynchronous handle, typed tables and backups. Each part is a task of Tokio, so its futures must be `Send`.

use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use anyhow::Result;
use futures_util::FutureExt as _;
use pentad_any::prelude::*;
use pentad_any::{
    AsyncStore, Batch, Bytes, Codec, ErrorKind, Event, Expiry, PageRequest, Store, TableDefinition,
    WatchFilter,
};
use pentad_testkit::PATIENCE;
use tokio::io::{AsyncReadExt as _, AsyncSeekExt as _, AsyncWriteExt as _};

use crate::site::{Place, Site};
use crate::state::{DEADLINE, long_value};

const ORDERS: TableDefinition<(&str, u32), String> =
    TableDefinition::new("orders").with_codec(Codec::Postcard);

pub(crate) fn check(place: Place) {
    let site = Site::start(place);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().unwrap();
    let fresh = |name| site.database().open_namespace(name).unwrap().to_async();
    for part in [
        ranges(fresh("ranges")).boxed(),
        long_values(fresh("long")).boxed(),
        transactions(fresh("transactions")).boxed(),
        tables(fresh("tables")).boxed(),
        backups(fresh("backups"), site.address().starts_with("file:")).boxed(),
    ] {
        runtime
            .block_on(runtime.spawn(async { tokio::time::timeout(2 * PATIENCE, part).await? }))
            .unwrap()
            .unwrap();
    }
}

#[test]
fn asynchronous_calls_work_in_a_directory_a_node_and_a_cluster() {
    [Place::Directory, Place::ServedDirectory, Place::Node, Place::Client].into_iter().for_each(check);
}

async fn all<T>(items: impl Stream<Item = pentad_any::Result<T>>) -> Result<Vec<T>> {
    Ok(items.try_collect().await?)
}

async fn ranges(store: AsyncStore) -> Result<()> {
    let (mut rows, mut watch) = (store.iter(), store.watch(WatchFilter::key("d"), None).await?);
    for key in ["a", "b", "c"] {
        store.put(key, key).await?;
    }
    // The first poll takes the view. A dropped poll loses nothing.
    let first = match rows.next().now_or_never() {
        Some(row) => row,
        None => rows.next().await,
    };
    assert_eq!(first.unwrap()?, ("a".into(), "a".into()));
    let snapshot = store.snapshot().await?;
    assert!(watch.next().now_or_never().is_none());
    let written = store.put("d", "d").await?.sequence;
    assert_eq!(all(rows.rev().keys()).await?, ["c", "b"]);
    assert_eq!(all(store.range("b"..).keys()).await?, ["b", "c", "d"]);
    assert_eq!(snapshot.get_many(&["a", "d"]).await?, [Some("a".into()), None]);
    assert_eq!((snapshot.count("b"..).await?, store.delete_range("b"..).await?), (2, 3));
    std::assert_matches!(watch.try_next().await?, Some(Event::Commit(it)) if Some(it.sequence) == written);
    Ok(())
}

async fn long_values(store: AsyncStore) -> Result<()> {
    let (value, mut writer, mut batch) = (long_value(), store.stream().await?, Batch::new());
    tokio::io::copy(&mut &value[..], &mut writer).await?;
    writer.write_all(b"end").await?;
    batch.put_content("long", writer.finish().await?, Expiry::Never);
    store.commit(batch).await?;
    let mut read = Vec::new();
    let mut reader = store.reader("long").await?.unwrap();
    reader.read_to_end(&mut read).await?;
    assert!(read.strip_suffix(b"end") == Some(&value));
    reader.seek(std::io::SeekFrom::Start(5)).await?;
    assert_eq!(reader.read_u8().await?, value[5]);
    assert_eq!(reader.seek(std::io::SeekFrom::End(-3)).await?, value.len() as u64);
    assert_eq!(reader.read_u8().await?, b'e');

    // A short stream waits for no other thread.
    let mut short = store.stream().now_or_never().unwrap()?;
    short.write_all(b"short").now_or_never().unwrap()?;
    assert_eq!(short.finish().now_or_never().unwrap()?.length(), 5);

    // A lock does not hold up the upload of its own transaction.
    let mut transaction = store.begin_write().await?;
    let mut writer = store.stream().await?;
    writer.write_all(&vec![7; 3 << 20]).await?;
    transaction.put_content("locked", writer.finish().await?, Expiry::Never);
    transaction.commit().await?;
    assert_eq!(store.entry_info("locked").await?.unwrap().length, 3 << 20);
    Ok(())
}

async fn append(store: &AsyncStore, keys: &[&str]) -> Result<()> {
    let appended = store.try_transact(async |transaction| {
        let old = transaction.get_many(keys).await?.remove(0).unwrap_or_default();
        tokio::task::yield_now().await;
        transaction.put(keys[0], [&old[..], b"x"].concat());
        Ok(())
    });
    appended.await
}

async fn transactions(store: AsyncStore) -> Result<()> {
    let rivals =
        [(); 8].map(|()| store.clone()).map(|it| tokio::spawn(async move { append(&it, &["hot"]).await }));
    for rival in rivals {
        rival.await??;
    }
    assert_eq!(store.get("hot").await?.unwrap().len(), 8);

    // The second run has a turn, and is dropped.
    let (runs, stalled) = (AtomicU32::new(0), tokio::sync::Notify::new());
    let dropped = store.transact(async |transaction| {
        transaction.put("own", "");
        assert_eq!(transaction.iter().rev().keys().try_collect::<Vec<Bytes>>().await?, ["own", "hot"]);
        if runs.fetch_add(1, Relaxed) == 0 {
            return store.put("hot", "").await;
        }
        stalled.notify_one();
        std::future::pending().await
    });
    tokio::select! {
        ended = dropped => panic!("{ended:?}"),
        () = stalled.notified() => append(&store, &["hot"]).await?,
    }
    assert_eq!(all(store.iter()).await?, [("hot".into(), "x".into())]);
    Ok(())
}

async fn tables(store: AsyncStore) -> Result<()> {
    let orders = store.table(ORDERS);
    let mut watch = orders.watch_prefix("ada", None).await?;
    for key in [("adam", 1), ("ada", 1), ("ada", 2), ("ada", 300)] {
        orders.put(key, key.1.to_string()).await?;
    }
    let first = orders.page_prefix("ada", PageRequest::new(2).rev()).await?;
    let request = PageRequest::new(2).after(first.next);
    let last = orders.page_prefix("ada", request.clone().rev()).await?;
    let rows = [first.rows, last.rows].concat();
    assert_eq!((rows.len(), &rows[0].1[..], last.next), (3, "300", None));
    assert_eq!(rows, all(orders.prefix("ada").rev()).await?);
    for request in [request, PageRequest::new(0), PageRequest::new(1).after("?".to_owned())] {
        assert_eq!(orders.page(.., request).await.unwrap_err().kind(), ErrorKind::InvalidInput);
    }

    store.put(ORDERS.key(&("ada", 4)), "7").await?;
    assert!(orders.set_expiry(("ada", 1), Duration::from_millis(50)).await?);
    let mut seen = Vec::new();
    while seen.len() < 6 {
        seen.push(match watch.next().await.unwrap() {
            Ok(event) => Ok((event.changes[0].key.1, event.changes[0].value.is_some(), event.is_expiry)),
            Err(error) => Err(error.kind()),
        });
    }
    let put = |number| Ok((number, true, false));
    assert_eq!(seen, [put(1), put(2), put(300), Err(ErrorKind::WrongType), put(1), Ok((1, false, true))]);

    let popped = store
        .transact(async |it| it.table(ORDERS).set_expiry(("ada", 2), Expiry::At(DEADLINE)).pop_last().await);
    assert_eq!(popped.await?.unwrap().0.0, "adam");
    assert_eq!(orders.entry_info(("ada", 2)).await?.unwrap().deadline, Some(DEADLINE));
    assert_eq!(orders.get_many(&[("ada", 1), ("ada", 2)]).await?, [None, Some("2".to_owned())]);
    assert_eq!((orders.count(("ada", 3)..).await?, orders.delete_prefix("ada").await?), (2, 3));
    Ok(())
}

async fn backups(store: AsyncStore, is_bucket: bool) -> Result<()> {
    let directory = tempfile::tempdir()?;
    let backups = directory.path().join("my backups");
    for number in [1, 2] {
        let written = store.put("key", number.to_string()).await?.sequence;
        let backup = store.backup(&backups).await?;
        assert_eq!((backup.number, Some(backup.sequence)), (number, written));
    }
    let to = format!("{}{}/new", if is_bucket { "file://" } else { "" }, directory.path().display());
    let restored = AsyncStore::restore(&backups, &to).await?;
    assert_eq!(restored.open_namespace("backups").await?.get("key").await?.unwrap(), "2");
    assert!(restored.open_namespace("long").await?.get("long").await?.unwrap().starts_with(&long_value()));
    restored.close().await?;
    assert_eq!(AsyncStore::restore(&backups, &to).await.unwrap_err().kind(), ErrorKind::InvalidInput);

    let saved = pentad_any::AsyncBackups::at(&backups);
    saved.remove(&[1]).await?;
    assert_eq!(saved.list().await?.len(), 1);
    assert_eq!(saved.verify().await?[0].damage, [""; 0]);
    let started = store.backup_continuously(&backups, &Default::default()).await;
    if is_bucket {
        assert_eq!(started.unwrap_err().kind(), ErrorKind::Unsupported);
        return Ok(());
    }
    let good = store.put("key", "good").await?.sequence.unwrap();
    store.put("key", "wrong").await?;
    started?.stop().await?;
    let earlier =
        saved.restore(pentad_any::RestorePoint::sequence(good), directory.path().join("earlier")).await?;
    assert_eq!(earlier.open_namespace("backups").await?.get("key").await?.unwrap(), "good");
    assert!(earlier.restored_at()?.is_some());
    earlier.close().await?;
    Ok(())
}

#[test]
fn a_long_range_of_a_directory_lets_other_tasks_run() {
    let (store, mut batch) = (Store::in_memory().unwrap(), Batch::new());
    (0..1_000_u32).for_each(|number| _ = batch.put(number.to_be_bytes(), ""));
    store.commit(batch).unwrap();
    let mut count = store.to_async().iter().count();
    assert_eq!([(); 2].map(|()| (&mut count).now_or_never()), [None, Some(1_000)]);
}

/// A call that waited on this thread would return its error from the first poll.
#[test]
fn no_call_waits_for_the_network_on_the_thread_of_its_caller() {
    let mut site = Site::start(Place::Node);
    let options = pentad_any::Options::new().cluster(pentad_any::Client::builder().deadline(PATIENCE));
    let store = Store::open_with(site.address(), &options).unwrap().to_async();
    let mut writer = pentad_any::keyspace::wait(store.stream()).unwrap();
    site.stop();
    assert!(store.get("key").now_or_never().is_none());
    assert!(store.put("key", "").now_or_never().is_none());
    assert!(store.open_namespace("name").now_or_never().is_none());
    assert!(store.iter().next().now_or_never().is_none());
    assert!(store.table(ORDERS).watch(None).now_or_never().is_none());
    assert!(store.transact(async |it| it.get("key").await).now_or_never().is_none());
    assert!(writer.write_all(&long_value().repeat(4)).now_or_never().is_none());
}

#[tokio::test]
async fn the_errors_of_the_traits_work_with_anyhow() -> Result<()> {
    let traits = AsyncStore::in_memory().await?.traits();
    pentad_any::KvBackend::set(&traits, "key", b"value").await?;
    assert_eq!(pentad_any::ClientApi::get(&traits, "key").await?.unwrap(), "value");
    Ok(())
}
