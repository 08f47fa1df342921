//! The options, the maintenance, the exclusive transactions and the end of a handle.

use std::thread;
use std::time::{Duration, SystemTime};

use futures_util::FutureExt as _;
use pentad_any::{AsyncStore, Bytes, Durability, ErrorKind, Options, Store, TableDefinition, WatchFilter};
use pentad_testkit::PATIENCE;

use crate::site::{Place, Site};

pub(crate) const PLACES: &[Place] = &[
    Place::Directory,
    Place::ServedDirectory,
    Place::Client,
    #[cfg(feature = "object")]
    Place::Bucket,
];

#[test]
fn every_place_has_maintenance_a_read_only_open_and_a_close_that_ends_watches() {
    for &place in PLACES {
        let site = Site::start(place);
        let store = site.database();
        let deadline = SystemTime::UNIX_EPOCH + Duration::from_secs(4_000_000_000);
        let sequence = store.put_expiring("k", "v", deadline).unwrap().sequence.unwrap();
        store.compact().unwrap();
        store.verify().unwrap();
        let stats = store.stats().unwrap();
        assert!(
            stats.keys == 1 && stats.sequence == sequence && stats.stored_bytes > 0,
            "{place:?}: {stats:?}"
        );

        let reader = Store::open_with(site.address(), &Options::new().read_only(true)).unwrap();
        assert_eq!(reader.entry_info("k").unwrap().unwrap().expires_at(), Some(deadline), "{place:?}");
        let refusals = [reader.put("k", "").err(), reader.compact().err(), reader.begin_write().err()];
        assert_eq!(refusals.map(|it| Some(it?.kind())), [Some(ErrorKind::ReadOnly); 3], "{place:?}");

        let mut watch = store.watch(WatchFilter::All, None).unwrap();
        store.close().unwrap();
        assert_eq!(watch.next_timeout(PATIENCE).unwrap_err().kind(), ErrorKind::Closed, "{place:?}");
    }
}

/// With `transaction` in place of `begin_write`, most of these commits fail.
#[test]
fn f32_exclusive_transactions_do_not_conflict_with_each_other_or_with_puts() {
    for &place in PLACES {
        let site = Site::start(place);
        let store = site.database();
        let append = |store: &Store| {
            for _ in 0..5 {
                let mut transaction = store.begin_write().unwrap();
                let rows = transaction.prefix("row").count();
                transaction.get("plain").unwrap();
                transaction.put(format!("row{rows}"), "");
                transaction.commit().unwrap();
                store.put("plain", "").unwrap();
                store.begin_write().unwrap().put("row that is dropped", "");
            }
        };
        let beside = site.beside().unwrap_or_else(|| store.clone());
        thread::scope(|scope| {
            for store in [&store, &store, &store, &beside] {
                scope.spawn(move || append(store));
            }
        });
        assert_eq!(store.prefix("row").count(), 20, "{place:?}");
    }
}

#[test]
fn f03_verify_names_a_damaged_key() {
    let directory = tempfile::tempdir().unwrap();
    let store = Store::open(directory.path()).unwrap();
    store.put("broken", "a marked value").unwrap();
    store.put("later", "").unwrap();
    store.close().unwrap();
    drop(store);
    for path in std::fs::read_dir(directory.path()).unwrap().map(|file| file.unwrap().path()) {
        let Ok(mut bytes) = std::fs::read(&path) else { continue };
        if let Some(at) = bytes.windows(6).position(|window| window == b"marked") {
            bytes[at] ^= 1;
            std::fs::write(path, bytes).unwrap();
        }
    }
    let error = Store::open(directory.path()).unwrap().verify().unwrap_err();
    assert!(error.kind() == ErrorKind::Damaged && error.to_string().contains("broken"), "{error}");
}

#[test]
#[cfg(unix)]
fn the_options_reach_the_directory() {
    let directory = tempfile::tempdir().unwrap();
    let options = Options::new().shared(true).compression(true).durability(Durability::Deferred);
    let [first, second] = [(); 2].map(|()| Store::open_with(directory.path(), &options).unwrap());
    first.put("k", vec![0; 500_000]).unwrap();
    second.put("l", "").unwrap();
    let stats = first.stats().unwrap();
    assert!(stats.keys == 2 && stats.stored_bytes < 250_000, "{stats:?}");
}

#[test]
fn a_raw_value_is_read_without_a_copy() {
    let store = Store::in_memory().unwrap();
    let table = store.table(TableDefinition::<u8, Bytes>::new("t").raw());
    table.put_ref(1, &[7; 4096]).unwrap();
    let [first, second] = [(); 2].map(|()| table.get(1).unwrap().unwrap());
    assert_eq!(first.as_ptr(), second.as_ptr());
}

/// The second open found the store locked.
#[tokio::test]
async fn an_open_waits_for_a_cancelled_one() {
    let directory = tempfile::tempdir().unwrap();
    for _ in 0..5 {
        if let Some(store) = AsyncStore::open(directory.path()).now_or_never() {
            store.unwrap().close().await.unwrap();
        }
        AsyncStore::open(directory.path()).await.unwrap().close().await.unwrap();
    }
}

#[test]
fn closing_a_namespace_ends_only_its_own_watches() {
    for &place in PLACES {
        let site = Site::start(place);
        let store = site.database().into_store();
        assert!(store.open_existing_namespace("jobs").unwrap().is_none(), "{place:?}");
        let closing = store.open_namespace("jobs").unwrap();
        let staying = store.open_existing_namespace("jobs").unwrap().unwrap();
        let mut ending_watch = closing.clone().watch(WatchFilter::All, None).unwrap();
        let mut staying_watch = staying.watch(WatchFilter::All, None).unwrap();

        closing.close().unwrap();
        assert_eq!(ending_watch.next_timeout(PATIENCE).unwrap_err().kind(), ErrorKind::Closed, "{place:?}");
        store.put("tea", "green").unwrap();
        staying.put("job", "pack").unwrap();
        assert!(staying_watch.next_timeout(PATIENCE).unwrap().is_some(), "{place:?}");

        store.close().unwrap();
        assert_eq!(staying_watch.next_timeout(PATIENCE).unwrap_err().kind(), ErrorKind::Closed, "{place:?}");
    }
}

/// The close of the last handle once closed the store, although a range was still reading it.
#[tokio::test]
async fn closing_a_namespace_leaves_the_store_to_its_last_range() {
    let directory = tempfile::tempdir().unwrap();
    let store = Store::open(directory.path()).unwrap();
    store.put("tea", "green").unwrap();
    let jobs = store.to_async().open_namespace("jobs").await.unwrap();
    let mut range = store.prefix("");
    drop(store);
    jobs.close().await.unwrap();
    assert_eq!(range.next().unwrap().unwrap().1, "green");

    drop(jobs);
    assert_eq!(Store::open(directory.path()).unwrap_err().kind(), ErrorKind::Locked);
    drop(range);
    Store::open(directory.path()).unwrap();
}

#[test]
fn an_open_waits_for_the_lock_and_a_store_in_memory_is_never_read_only() {
    let directory = tempfile::tempdir().unwrap();
    let options =
        Options::new().lock_timeout(PATIENCE).index_memory_bytes(0).scrub(1 << 30).whole_history(true);
    let holder = Store::open(directory.path()).unwrap();
    let waiter = thread::scope(|scope| {
        let waiter = scope.spawn(|| Store::open_with(directory.path(), &options));
        thread::sleep(Duration::from_millis(100));
        holder.close().unwrap();
        waiter.join().unwrap().unwrap()
    });
    waiter.put("tea", "green").unwrap();

    let refusal = Store::in_memory_with(&Options::new().read_only(true)).unwrap_err();
    assert_eq!(refusal.kind(), ErrorKind::InvalidInput);
}

/// A report with all sources named the error of the system twice.
#[test]
fn an_error_with_its_sources_states_its_cause_once() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let path = file.path().join("below").join("a-file");
    let of_store = Store::open(&path).unwrap_err();
    let of_system = of_store.io_error().unwrap();
    let cause = of_system.to_string();
    let of_system = std::io::Error::from_raw_os_error(of_system.raw_os_error().unwrap());
    for error in [
        anyhow::Error::from(pentad_engine::Store::open(&path).unwrap_err()),
        std::io::Error::from(of_store.clone()).into(),
        pentad_any::Error::from(of_system).into(),
        of_store.into(),
    ] {
        for report in [format!("{error}"), format!("{error:#}")] {
            assert_eq!(report.matches(&cause).count(), 1, "{report}");
        }
    }
}
