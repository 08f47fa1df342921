//! A batch with a request id applies once.

use std::sync::Arc;

use pentad_engine::env::Environment;
use pentad_engine::env::sim::{SimClock, SimDisk};
use pentad_engine::{Options, Store};
use pentad_keyspace::{Batch, ErrorKind, Expect, Expiry, Keyspace, Outcome, Result};
use pentad_local_backend::Directory;
use tempfile::tempdir;

const MINUTE_NS: u64 = 60_000_000_000;

/// An increment as request `number` of `client`.
fn request(client: u8, number: u64) -> Batch {
    let mut batch = Batch::new();
    batch.increment("count", 1).request = Some([&[client; 16][..], &number.to_be_bytes()].concat().into());
    batch
}

fn commit(store: &Store, batch: &Batch) -> Result<Outcome> {
    Directory::new(store.clone()).commit_blocking(batch.clone())
}

fn on_clock(clock: &Arc<SimClock>, background: bool) -> Options {
    Options::new().environment(Environment { clock: clock.clone(), background, ..Environment::real() })
}

#[test]
fn a_repeat_gets_the_first_outcome_after_a_power_cut_whatever_its_steps() {
    let open = |disk: &SimDisk| {
        let environment =
            Environment { disk: Arc::new(disk.clone()), background: false, ..Environment::real() };
        Options::new().environment(environment).open("/store").unwrap()
    };
    let disk = SimDisk::new(1);
    let store = open(&disk);
    store.namespace("gone").unwrap().put("key", "old").unwrap();
    let mut batches = [request(1, 3), request(1, 2), request(1, 1)];
    batches[0].when("count", Expect::Present);
    batches[1].ensure("count", Expect::Present);
    batches[2].set_expiry("count", Expiry::Never).with_previous();
    batches[2].in_namespace("gone").delete("key").drop_namespace("gone");
    let run =
        |store: &Store| batches.each_ref().map(|batch| commit(store, batch).map_err(|error| error.kind()));
    let first = run(&store);
    std::assert_matches!(first, [Ok(Outcome { applied: false, .. }), Err(ErrorKind::ConditionFailed), Ok(_)]);
    store.put("later", "").unwrap();
    assert_eq!(run(&store), first);

    let store = open(&disk.crash_exact(512, &mut |_| false));
    assert_eq!(run(&store), first);
    assert_eq!(commit(&store, request(1, 1).when("never", Expect::Present)).ok(), first[2].clone().ok());
    store.compact().unwrap();
    assert_eq!(commit(&store, &request(1, 1)).unwrap().previous, [Some("old".into())]);
    assert_eq!((store.len(), store.sequence().0, store.system_entries("pentad/r").unwrap()), (2, 3, vec![]));
}

#[test]
fn rivals_in_one_group_apply_once() {
    let store = Store::in_memory().unwrap();
    let batches = ["a", "b", "a", "c", "b"].map(|id| {
        let mut batch = pentad_engine::Batch::new();
        batch.increment("count", 1).as_request(Some(id.into()));
        batch
    });
    let outcomes =
        Vec::from_iter(store.commit_all(batches.into()).unwrap().into_iter().map(|it| it.unwrap()));
    assert_eq!((&outcomes[0], &outcomes[1], store.sequence().0), (&outcomes[2], &outcomes[4], 3));
}

#[test]
#[cfg(unix)]
fn the_members_of_a_shared_store_apply_a_request_once_across_a_takeover() {
    use futures_util::future::join_all;
    use pentad_keyspace::wait;

    let dir = tempdir().unwrap();
    let [leader, follower] =
        [(); 2].map(|()| Directory::new(Options::new().shared(true).open(dir.path()).unwrap()));
    let run = async |member: &Directory| {
        let outcomes = join_all((0..40).map(|number| member.commit(request(1, number / 2)))).await;
        Vec::from_iter(outcomes.into_iter().map(Result::unwrap))
    };
    let first = wait(join_all([run(&follower), run(&leader)]));
    leader.close().unwrap();
    assert_eq!(first, vec![wait(run(&follower)); 2]);
    assert_eq!(follower.store().increment("count", 0).unwrap(), 20);
}

#[test]
fn a_receipt_ends_after_ten_minutes() {
    let (dir, clock) = (tempdir().unwrap(), Arc::new(SimClock::new(MINUTE_NS)));
    let store = on_clock(&clock, false).open(dir.path()).unwrap();
    for (minutes, counter) in [(0, 1), (9, 1), (1, 2)] {
        clock.advance(minutes * MINUTE_NS);
        store.maintain().unwrap();
        assert_eq!(commit(&store, &request(1, 1)).unwrap().counter, Some(counter));
    }
    store.close().unwrap();
    clock.advance(10 * MINUTE_NS);
    let store = on_clock(&clock, true).open(dir.path()).unwrap();
    pentad_testkit::until("the background sweep", || {
        commit(&store, &request(1, 1)).unwrap().counter == Some(3)
    });
}

#[test]
fn an_evicted_request_is_refused_and_not_applied_again() {
    let (dir, clock) = (tempdir().unwrap(), Arc::new(SimClock::new(MINUTE_NS)));
    let options = on_clock(&clock, false).auto_compact(false);
    let store = options.open(dir.path()).unwrap();
    for number in 0..2 {
        assert_eq!(commit(&store, &request(1, 7)).unwrap().counter, Some(1));
        store.put("long", vec![0; 32 << 20]).unwrap();
        commit(&store, request(2, number).delete("long").with_previous()).unwrap();
        clock.advance(1);
        store.maintain().unwrap();
    }
    store.close().unwrap();
    let store = options.open(dir.path()).unwrap();
    assert!(commit(&store, &request(1, 7)).unwrap_err().is_outcome_unknown());
    assert_eq!(commit(&store, &request(2, 1)).unwrap().counter, Some(3));
    assert_eq!(commit(&store, &request(1, 8)).unwrap().counter, Some(4));
    clock.advance(10 * MINUTE_NS);
    store.maintain().unwrap();
    assert_eq!(commit(&store, &request(1, 7)).unwrap().counter, Some(5), "the watermark ends too");
}
