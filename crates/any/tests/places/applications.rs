//! Small applications in every place, under contention and injected errors.

mod app;
mod calls;
mod contended;
pub(crate) mod probe;
mod seeks;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::Duration;

use pentad_any::{Batch, Database, ErrorKind, TableDefinition};
use pentad_local_backend::Directory;
use pentad_testkit::until;

use self::app::App;
use self::contended::{bank, job_queue, sign_ups, total};
use crate::site::{Place, Site};

const APPLICATIONS: [fn(&App); 8] = [bank, job_queue, sign_ups, report, purge, voucher, stall, own_write];

/// A total never committed beside one writer. This one takes longer than the shortest turn.
fn report(app: &App) {
    app.fill("sale:", 200, 1);
    let is_done = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| {
            until("the report is done", || {
                let mut sale = Batch::new();
                sale.increment("sale:0007", 1).increment("since the report", 1);
                app.store.commit(sale).unwrap().applied && is_done.load(Relaxed)
            });
        });
        app.transact(|report, _| {
            let sales = total(&report.numbers("sale:", usize::MAX));
            thread::sleep(Duration::from_millis(1_200));
            // If this write waited, every turn would run out.
            scope.spawn(|| app.store.put("unrelated", "").unwrap()).join().unwrap();
            report.set("total", sales);
            report.set("since the report", 0);
        });
        is_done.store(true, Relaxed);
    });
    assert_eq!(total(&app.rows("total")) + total(&app.rows("since")), total(&app.rows("sale:")));
}

/// Each expiry was a conflict.
fn purge(app: &App) {
    let mut batch = Batch::new();
    for page in 1..=200 {
        batch.put_expiring(format!("page:{page:03}"), "1", page * Duration::from_millis(200));
    }
    app.store.commit(batch).unwrap();
    app.transact(|cache, run| {
        let pages = cache.numbers("page:", usize::MAX);
        assert_eq!(cache.number(&pages[0].0), Some(1));
        pages.iter().for_each(|(page, _)| cache.remove(page));
        until("a page expires", || !app.store.contains_key(&pages[0].0).unwrap());
        // This run has no condition on the range, so only its fence can report the write.
        if run == 3 {
            app.store.put("page:new", "1").unwrap();
        }
    });
    assert_eq!(app.rows("page:"), []);
}

/// The delete of an expired key leaves no trace, so two transactions of the engine both redeemed it.
fn voucher(app: &App) {
    app.store.put_expiring("voucher", "1", Duration::from_millis(300)).unwrap();
    let redeem = |buyer: &str, meanwhile: &dyn Fn()| {
        app.transact(|shop, _| {
            if shop.number("voucher").is_some() {
                meanwhile();
                shop.remove("voucher");
                shop.set(buyer, 1);
            }
        });
    };
    let expire = || until("the voucher expires", || !app.store.contains_key("voucher").unwrap());
    redeem("buyer:1", &|| redeem("buyer:2", &expire));
    assert!(total(&app.rows("buyer:")) <= 1);
}

/// The second run stands still until another thread has written its key.
fn stall(app: &App) {
    app.transact(|stalled, run| {
        let number = stalled.number("n").unwrap_or(0);
        if run <= 2 {
            thread::scope(|scope| _ = scope.spawn(|| app.store.increment("n", 10).unwrap()));
        }
        stalled.set("n", number + 1);
    });
    assert_eq!(total(&app.rows("n")), 21);
}

fn own_write(app: &App) {
    app.transact(|transaction, run| {
        let number = transaction.number("n").unwrap_or(0);
        app.store.increment(if run <= 4 { "n" } else { "other" }, 10).unwrap();
        transaction.set("n", number + 1);
    });
    assert_eq!(total(&app.rows("n")), 41);
}

/// Runs each application in a namespace of its own.
fn run_all(database: &Database, engine: Option<&pentad_engine::Store>) {
    let calls = if engine.is_none() { &calls::ALL[..] } else { &[] };
    for (number, application) in APPLICATIONS.iter().chain(calls).enumerate() {
        let name = format!("{number}-{}", calls.len());
        let engine = engine.map(|store| store.namespace(&name).unwrap());
        application(&App::new(database.open_namespace(&name).unwrap().traits(), engine));
    }
}

pub(crate) fn check(place: Place) {
    run_all(&Site::start(place).database(), None);
}

/// Runs the transactions of the engine beside those of `pentad-any`.
fn check_store(store: &pentad_engine::Store) {
    let database = Database::new(Arc::new(Directory::new(store.clone())));
    thread::scope(|scope| {
        scope.spawn(|| run_all(&database, Some(store)));
        run_all(&database, None);
    });
}

#[test]
fn f31_f32_applications_run_on_a_directory() {
    let directory = tempfile::tempdir().unwrap();
    check_store(&pentad_engine::Store::open(directory.path()).unwrap());
}

/// A probe hides the direct path to the engine.
#[test]
fn f32_applications_run_on_a_directory_without_a_probe() {
    let database = Database::new(Arc::new(Directory::new(pentad_engine::Store::in_memory().unwrap())));
    for (number, application) in APPLICATIONS.iter().enumerate() {
        let store = database.open_namespace(&number.to_string()).unwrap().traits();
        application(&App { probed: store.clone(), ..App::new(store, None) });
    }
}

#[test]
fn f31_f32_applications_run_on_a_member_of_a_shared_store() {
    let directory = tempfile::tempdir().unwrap();
    let [_leader, member] =
        [(); 2].map(|()| pentad_engine::Options::new().shared(true).open(directory.path()).unwrap());
    check_store(&member);
}

#[test]
fn f31_f32_applications_run_on_a_node() {
    check(Place::NodeOfThree);
}

#[test]
fn f31_f32_applications_run_on_a_client() {
    check(Place::ClientOfThree);
}

#[test]
fn f31_f32_applications_run_on_a_served_directory() {
    check(Place::ServedDirectory);
}

/// The server does not see the writers beside it, so only the store can give a client its turn.
#[test]
fn f32_a_client_commits_beside_a_local_writer_and_loses_no_update() {
    let site = Site::start(Place::ServedDirectory);
    let (remote, local, is_done) = (site.database(), site.beside().unwrap(), AtomicBool::new(false));
    let local: &pentad_any::Store = &local;
    thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let increments = std::iter::repeat_with(|| local.increment("n", 1).unwrap());
            increments.take_while(|_| !is_done.load(Relaxed)).count() + 1
        });
        let added = (0..5).try_for_each(|_| {
            remote.transact(|sum| {
                let old = sum.get("n")?.map_or(0, |it| str::from_utf8(&it).unwrap().parse().unwrap());
                thread::sleep(Duration::from_millis(50));
                sum.put("n", (old + 1_u64).to_string());
                Ok(())
            })
        });
        is_done.store(true, Relaxed);
        added.unwrap();
        assert_eq!((writer.join().unwrap() + 5).to_string(), local.get("n").unwrap().unwrap());
    });
}

/// A read of the older snapshot once made the handle accept the old key type for a minute.
#[test]
fn a_lagging_node_knows_the_key_type_that_it_has_just_recorded() {
    const OLD: TableDefinition<u64, u8> = TableDefinition::new("t");
    const NEW: TableDefinition<i64, u8> = TableDefinition::new("t");
    let site = Site::start(Place::Directory);
    let store = App::new(site.database(), None).probed;
    store.table(OLD).put(1, 1).unwrap();
    let before = store.snapshot().unwrap();
    let migration = store.transact(|it| {
        it.table(OLD).delete_range(..);
        it.table(NEW).put(-5, 5).map(drop)
    });
    migration.unwrap();
    assert_eq!(before.table(OLD).get(1).unwrap(), Some(1));
    assert_eq!(store.table(OLD).get(1).unwrap_err().kind(), ErrorKind::WrongType);
}
