//! The habits of programs that come from redb.

use std::thread;

use pentad_any::{
    Batch, BatchTables as _, Bytes, Durability, ErrorKind, LocalOptions, Options, Result, Store,
    TableDefinition, Transaction, WatchFilter,
};
use pentad_testkit::PATIENCE;

use crate::handles::PLACES;
use crate::site::{Place, Site};

const STOCK: TableDefinition<&str, u64> = TableDefinition::new("stock");

/// Every read needed `&mut`, so programs wrapped their transactions in a mutex.
#[test]
fn a_transaction_is_read_through_a_shared_reference() -> Result<()> {
    for &place in PLACES {
        let site = Site::start(place);
        let store = site.database();
        store.put("y", "1")?;
        store.table(STOCK).put("tea", 3)?;
        let mut transaction = store.transaction()?;
        transaction.put("x", transaction.read().get("y")?.unwrap());
        let mut stock = transaction.table(STOCK);
        stock.put("salt", stock.read().get("tea")?.unwrap() + 1)?;
        let reader = transaction.read();
        thread::scope(|scope| {
            scope.spawn(|| assert_eq!(reader.table(STOCK).first().unwrap(), Some(("salt".to_owned(), 4))));
            scope.spawn(|| assert_eq!(reader.range("x".."y").count(), 1));
            scope.spawn(|| assert!(reader.contains_key("x").unwrap()));
        });
        store.put("y", "2")?;
        assert_eq!(transaction.commit().unwrap_err().kind(), ErrorKind::Conflict, "{place:?}");
    }
    Ok(())
}

/// If `Transaction::get` took `&self`, this `get` would call itself.
#[test]
fn a_trait_of_the_program_still_reaches_the_reads_of_a_transaction() {
    trait Storage {
        fn get(&mut self, key: &str) -> Option<Bytes>;
    }
    impl Storage for Transaction {
        fn get(&mut self, key: &str) -> Option<Bytes> {
            self.get(key).unwrap()
        }
    }
    assert_eq!(Storage::get(&mut Store::in_memory().unwrap().transaction().unwrap(), "k"), None);
}

#[test]
fn a_flush_changes_nothing_and_waits_for_no_lock() -> Result<()> {
    for &place in PLACES {
        let site = Site::start(place);
        let store = site.database().into_store();
        let sequence = store.put("k", "v")?.sequence.unwrap();
        let reader = Store::open_with(site.address(), &Options::new().read_only(true))?;
        let holder = store.begin_write()?;
        for handle in [&store, &reader] {
            let mut flush = handle.transaction()?;
            flush.durability(Durability::Durable);
            assert!(flush.commit()?.applied, "{place:?}");
        }
        assert!(holder.commit()?.applied, "{place:?}");
        assert_eq!(store.sequence()?, sequence, "{place:?}");
    }
    Ok(())
}

#[test]
fn a_table_that_is_named_at_run_time_has_a_first_and_a_last_row() -> Result<()> {
    let store = Store::in_memory()?;
    let name = format!("notes {}", 2026);
    let notes = store.table_named::<u64, String>(&name)?;
    assert_eq!(notes.first()?, None);
    let mut batch = Batch::new();
    batch.put("a", "").put("z", "").table_named::<u64, String>(&name)?.put_ref(9, "tea")?;
    store.commit(batch)?;
    let before = store.snapshot()?;
    store.transact(|it| it.table_named::<u64, String>(&name)?.put_ref(10, "salt").map(drop))?;
    assert_eq!(notes.first()?, Some((9, "tea".to_owned())));
    assert_eq!(notes.last()?, Some((10, "salt".to_owned())));
    assert_eq!(before.table_named::<u64, String>(&name)?.last()?, notes.first()?);
    assert_eq!(store.table_named::<u64, String>("").unwrap_err().kind(), ErrorKind::InvalidInput);
    Ok(())
}

/// The put passed, and the commit then dropped all rows without naming the key.
#[test]
fn f14_a_table_refuses_a_long_key_at_its_put() -> Result<()> {
    for limit in [100, 65_535] {
        let directory = tempfile::tempdir().unwrap();
        let options = Options::new().directory(LocalOptions::new().key_bytes_max(limit));
        let store = Store::open_with(directory.path(), &options)?;
        let longest = "k".repeat(limit - STOCK.start().len());
        let mut transaction = store.begin_write()?;
        let error = transaction.table(STOCK).put(&longest, 1)?.put(&format!("a{longest}"), 2).unwrap_err();
        assert!(error.kind() == ErrorKind::InvalidInput && error.to_string().contains("akkk"), "{error}");
        transaction.commit()?;
        assert_eq!(store.len()?, 1);
    }
    let long = "k".repeat(70_000);
    assert!(Batch::new().table(STOCK).put(&long, 1).is_err());
    let mut transaction = Store::in_memory()?.transaction()?;
    transaction.put(long, "");
    assert!(transaction.commit().unwrap_err().to_string().contains("kkk"));
    Ok(())
}

/// Returns the number of events before the end.
fn count_until_closed(mut watch: pentad_any::Watch) -> usize {
    let mut events = 0;
    loop {
        match watch.next_timeout(PATIENCE) {
            Ok(Some(_)) => events += 1,
            Err(error) if error.kind() == ErrorKind::Closed => return events,
            other => panic!("{other:?} after {events} events"),
        }
    }
}

/// A watch kept the directory locked, and never ended.
#[test]
fn a_watch_reports_the_last_commits_of_a_dropped_store_and_ends() -> Result<()> {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("store").display().to_string();
    let cases = [
        (path.as_str(), 3),
        (&path, 1_500),
        #[cfg(feature = "object")]
        ("memory:///", 3),
    ];
    for (address, commits) in cases {
        let store = Store::open_with(address, &Options::new().durability(Durability::Deferred))?;
        let snapshot = store.snapshot()?;
        let first = snapshot.sequence() + 1;
        let idle = store.watch(WatchFilter::prefix("k"), first)?;
        let busy = store.open_namespace("other")?.watch(WatchFilter::All, None)?;
        let busy = thread::spawn(move || count_until_closed(busy));
        for _ in 0..commits {
            store.put("k", "v")?;
        }
        store.put("unwatched", "")?;
        drop((store, snapshot));
        assert_eq!(busy.join().unwrap(), 0);
        if commits == 3 {
            Store::open(address)?;
        }
        assert_eq!(idle.resume_at(), first);
        assert_eq!(count_until_closed(idle), commits);
    }
    let watch = Store::in_memory()?.watch(WatchFilter::All, None)?;
    assert_eq!(count_until_closed(watch), 0);
    Ok(())
}

#[test]
fn a_watch_outlives_its_handle_if_others_can_write() -> Result<()> {
    for place in [Place::Directory, Place::ServedDirectory] {
        let site = Site::start(place);
        let options = Options::new().read_only(place == Place::Directory);
        let mut watch = Store::open_with(site.address(), &options)?.watch(WatchFilter::All, None)?;
        site.database().put("k", "v")?;
        assert!(watch.next_timeout(PATIENCE)?.is_some(), "{place:?}");
    }
    Ok(())
}

#[test]
fn a_transaction_and_the_reader_of_a_value_outlive_the_last_handle() -> Result<()> {
    let directory = tempfile::tempdir().unwrap();
    let mut transaction = Store::open(directory.path())?.begin_write()?;
    transaction.put("k", "v".repeat(3 << 20));
    transaction.commit()?;
    let reader = Store::open(directory.path())?.reader("k")?.unwrap();
    assert_eq!(std::io::read_to_string(reader).unwrap().len(), 3 << 20);
    Ok(())
}
