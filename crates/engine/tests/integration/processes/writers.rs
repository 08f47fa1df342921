//! Several writing handles of a shared store.

use std::pin::pin;
use std::task::{Context, Poll, Waker};

use pentad_engine::env::Environment;
use pentad_engine::{Batch, ErrorKind, Options, Outcome, Retention, Store, WatchEvent, WatchFilter};
use pentad_testkit::{Random, until};

use super::fixture::{contents, random_batch, small, stream};

fn comparable(result: pentad_engine::Result<Outcome>) -> Result<Outcome, ErrorKind> {
    let mut outcome = result.map_err(|error| error.kind())?;
    outcome.tail.0 = 0;
    Ok(outcome)
}

#[test]
fn f29_members_that_come_and_go_answer_like_a_single_store() {
    for seed in 0..3 {
        let (dir, mut random) = (tempfile::tempdir().unwrap(), Random::new(seed));
        let open = || small().shared(true).open(dir.path()).unwrap();
        let (mut members, single) = ([open(), open(), open()], small().open_in_memory().unwrap());
        for step in 0..400 {
            let member = &mut members[random.index(3)];
            match random.index(30) {
                0 => drop(member.compact().unwrap()),
                1 => member.checkpoint().unwrap(),
                2 | 3 => *member = open(),
                _ => {
                    let count = 1 + random.index(2) * random.index(4);
                    let commit = |store: &Store, random: &mut Random| {
                        let batches = (0..count).map(|_| random_batch(store, random)).collect();
                        store.commit_all(batches).unwrap().into_iter().map(comparable).collect::<Vec<_>>()
                    };
                    assert_eq!(
                        commit(member, &mut random.clone()),
                        commit(&single, &mut random),
                        "seed {seed}, step {step}"
                    );
                }
            }
            assert_eq!(contents(&members[random.index(3)]), contents(&single), "seed {seed}, step {step}");
        }
        drop(members);
        for options in [small(), small().whole_history(true)] {
            assert_eq!(contents(&options.open(dir.path()).unwrap()), contents(&single));
        }
        assert_eq!(pentad_engine::verify(dir.path(), &Options::new(), &mut |_| ()).unwrap().damage, []);
    }
}

#[test]
fn f06_a_second_writer_needs_the_option_on_both_sides() {
    let dir = tempfile::tempdir().unwrap();
    for (first, second) in [(false, false), (false, true), (true, false)] {
        let _first = Options::new().shared(first).open(dir.path()).unwrap();
        let error = Options::new().shared(second).open(dir.path()).unwrap_err();
        assert!(error.kind() == ErrorKind::Locked && error.to_string().contains("`shared`"), "{error}");
        assert_eq!(Options::new().join_shared(true).open(dir.path()).is_ok(), first);
        // Older versions take only this lock.
        assert!(std::fs::File::open(dir.path().join("lock")).unwrap().try_lock_shared().is_err());
    }
    assert!(!dir.path().join("socket").exists());
}

/// An import that began during a restart of the workers once kept all of them from starting.
#[test]
fn f29_a_tool_shares_the_store_if_the_last_writer_did() {
    let dir = tempfile::tempdir().unwrap();
    for is_shared in [true, false] {
        drop(Options::new().shared(is_shared).open(dir.path()).unwrap());
        let _tool = Options::new().join_shared(true).open(dir.path()).unwrap();
        let written = Options::new().shared(true).open(dir.path()).and_then(|worker| worker.put("a", "1"));
        assert_eq!(written.is_ok(), is_shared, "{written:?}");
    }
}

/// The first import into a store once kept all workers from starting.
#[test]
fn f33_an_import_admits_workers_and_leaves_an_unshared_store_unshared() {
    let dir = tempfile::tempdir().unwrap();
    let work = || Options::new().shared(true).open(dir.path()).and_then(|worker| worker.put("a", "1"));
    let import = Options::new().admit_shared().open(dir.path()).unwrap();
    work().unwrap();
    import.close().unwrap();
    let _tool = Options::new().join_shared(true).open(dir.path()).unwrap();
    assert_eq!(work().unwrap_err().kind(), ErrorKind::Locked);
}

/// The socket once stayed if the last member had never led, and some programs cannot copy a socket.
#[test]
fn the_last_member_removes_the_socket() {
    let dir = tempfile::tempdir().unwrap();
    let options =
        Options::new().environment(Environment { background: false, ..Environment::real() }).shared(true);
    for member in [(); 2].map(|()| options.open(dir.path()).unwrap()) {
        assert!(dir.path().join("socket").exists());
        member.close().unwrap();
    }
    assert!(!dir.path().join("socket").exists());
}

#[test]
fn f29_contended_transactions_of_all_members_finish() {
    let dir = tempfile::tempdir().unwrap();
    let count = |store: Store| {
        for _ in 0..100 {
            store
                .transact(|transaction| {
                    let number = transaction.prefix("order:").count();
                    assert_eq!(transaction.get("count")?.unwrap_or_default().len(), number);
                    transaction.put("count", "|".repeat(number + 1)).put(format!("order:{number}"), "");
                    Ok(())
                })
                .unwrap();
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..6 {
            scope.spawn(|| count(Options::new().shared(true).open(dir.path().join("new")).unwrap()));
        }
    });
    assert_eq!(Store::open(dir.path().join("new")).unwrap().len(), 601);
}

#[test]
fn f29_a_takeover_keeps_the_indexes_and_all_work_in_progress() {
    let dir = tempfile::tempdir().unwrap();
    // The path is too long for the address of a socket, and then it changes.
    let path = dir.path().join("long".repeat(40));
    let [leader, member] = [(); 2].map(|()| Options::new().shared(true).open(&path).unwrap());
    if super::fixture::uses_linux() {
        std::fs::rename(&path, dir.path().join("moved")).unwrap();
    }
    let first = member.put("key", "1").unwrap().sequence.unwrap();
    // Long enough for a spool.
    let film = vec![7; 2 << 20];
    let (staged, mut transaction) = (stream(&member, &film), member.transaction().unwrap());
    let mut watch = member.watch(WatchFilter::All, None).unwrap();
    transaction.get("key").unwrap();
    transaction.put("key", "2").put("film", staged);
    leader.close().unwrap();
    transaction.commit().unwrap();
    assert_eq!(member.stats().replayed_bytes, 0, "no second open");
    assert_eq!(member.at(first).unwrap().get("key").unwrap().unwrap()[..], *b"1");
    let Some(Ok(WatchEvent::Commit(commit))) = watch.next() else { panic!("the watch goes on") };
    assert_eq!(commit.changes[0].value.as_deref(), Some(&film[..]));
}

#[test]
fn a_member_has_futures_retention_and_limits() {
    let dir = tempfile::tempdir().unwrap();
    let [leader, member] =
        [9, 3].map(|bytes| Options::new().shared(true).key_bytes_max(bytes).open(dir.path()).unwrap());
    for count in 1..=5 {
        let mut batch = Batch::new();
        batch.increment("n", 1);
        let mut future = pin!(member.submit(batch));
        until("the future is ready", || {
            future.as_mut().poll(&mut Context::from_waker(Waker::noop())).map(|done| done.unwrap().counter)
                == Poll::Ready(Some(count))
        });
    }
    assert_eq!(member.set_retention(Retention::Commits(2)).unwrap(), 3);
    assert_eq!((leader.retention(), leader.oldest_batch()), (member.retention(), member.oldest_batch()));
    assert_eq!(member.put("long", "").unwrap_err().kind(), ErrorKind::InvalidInput);
    let mut batch = Batch::new();
    batch.put_system_with("f", |_| Vec::new());
    assert_eq!(leader.commit(batch).unwrap_err().kind(), ErrorKind::InvalidInput);
    assert_eq!(member.system_entries("").unwrap(), []);
    member.close().unwrap();
    assert_eq!(
        [member.put("a", "").unwrap_err().kind(), member.get("a").unwrap_err().kind()],
        [ErrorKind::Closed; 2]
    );
}

#[test]
fn f27_a_member_never_writes_to_another_store_at_its_former_path() {
    let dir = tempfile::tempdir().unwrap();
    let open = || small().shared(true).open(dir.path().join("store")).unwrap();
    let (leader, member) = (open(), open());
    std::fs::rename(dir.path().join("store"), dir.path().join("moved")).unwrap();
    let other = open();
    match member.put("key", "") {
        Ok(_) => assert_eq!(leader.len(), 1),
        Err(error) => {
            assert!(!super::fixture::uses_linux() && error.to_string().contains("was moved"), "{error}")
        }
    }
    assert!(other.is_empty());
}
