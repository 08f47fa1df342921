//! Tests watches on a writer, a reader and a snapshot.

use std::time::Duration;

use futures_util::StreamExt as _;
use pentad_keyspace::{ErrorKind, Event, Keyspace, Watch, WatchFilter, WatchRequest, wait, wait_for};

use crate::stores::{Stores, commit};

const SECOND: Duration = Duration::from_secs(1);

fn watch(keyspace: &dyn Keyspace, request: WatchRequest) -> Box<dyn Watch> {
    wait(keyspace.watch(request)).unwrap()
}

/// The next event in a few words.
fn next(watch: &mut Box<dyn Watch>) -> String {
    match wait_for(watch.next(), 60 * SECOND).expect("an event comes") {
        Some(Ok(Event::Commit(commit))) => {
            let sign = |is_put| if is_put { '+' } else { '-' };
            let changes = commit
                .changes
                .iter()
                .map(|it| format!(" {}{}", sign(it.value.is_some()), it.key.escape_ascii()));
            format!("{}{}", commit.sequence, changes.collect::<String>())
        }
        Some(Ok(Event::Expired { key, sequence, .. })) => {
            format!("{} expired after {sequence}", key.escape_ascii())
        }
        Some(Ok(event)) => format!("{event:?}"),
        Some(Err(error)) => format!("{:?}", error.kind()),
        None => "end".to_owned(),
    }
}

#[test]
fn a_watch_reports_commits_and_expiries_in_their_order() {
    for on_a_reader in [false, true] {
        let stores = Stores::in_memory();
        let place = stores.new_place();
        let own = stores.open(&place).keyspace();
        let writer = wait(own.open_namespace("n")).unwrap();
        let store = if on_a_reader { stores.open_reader(&place).keyspace() } else { own.clone() };
        let watched =
            wait(store.find_namespace("n", pentad_keyspace::Consistency::Linearizable)).unwrap().unwrap();
        commit(&*writer, |batch| batch.put_expiring("a1", "v", SECOND).put_expiring("b", "v", SECOND));
        let mut all =
            watch(&*watched, WatchRequest { filter: WatchFilter::prefix("a"), ..Default::default() });
        let mut one = watch(
            &*watched,
            WatchRequest { filter: WatchFilter::key("a1"), from: Some(1), ..Default::default() },
        );
        commit(&*own, |batch| batch.put_expiring("a0", "v", SECOND));
        commit(&*writer, |batch| batch.put_expiring("a2", "v", SECOND).put_expiring("a3", "v", SECOND));
        commit(&*writer, |batch| batch.set_expiry("a2", 3 * SECOND).delete("a3"));
        stores.pass(2 * SECOND);
        // This commit removes the expired entries before the watches have seen them.
        commit(&*writer, |batch| batch.put("a1", "w"));
        assert_eq!(
            [(); 4].map(|()| next(&mut all)),
            ["3 +a2 +a3", "4 +a2 -a3", "a1 expired after 4", "5 +a1"]
        );
        assert_eq!([(); 3].map(|()| next(&mut one)), ["1 +a1", "a1 expired after 4", "5 +a1"]);
        assert_eq!(all.resume_at(), 6);

        assert!(wait_for(all.next(), SECOND / 20).is_none());
        stores.pass(SECOND);
        assert_eq!(next(&mut all), "a2 expired after 5");
        assert!(wait_for(all.next(), SECOND / 20).is_none());
        commit(&*writer, |batch| batch.rename("a1", "a4"));
        assert_eq!(next(&mut all), "6 +a4 -a1");
        assert!(wait_for(all.next(), SECOND / 20).is_none());
        store.close().unwrap();
        assert_eq!([(); 3].map(|()| next(&mut all)), ["Closed", "end", "end"]);
    }
}

#[test]
fn a_watch_says_that_commits_were_pruned_and_ends_behind_a_snapshot() {
    let stores = Stores::in_a_directory();
    let place = stores.new_place();
    let keyspace = stores.open(&place).keyspace();
    let from = |from, skip_lost| WatchRequest { from: Some(from), skip_lost, ..Default::default() };
    let (mut strict, mut skipping) = (watch(&*keyspace, from(1, false)), watch(&*keyspace, from(1, true)));
    for key in ["a", "b", "c"] {
        commit(&*keyspace, |batch| batch.put(key, "v"));
    }
    assert_eq!(wait(keyspace.prune(3)).unwrap(), 2);
    assert_eq!([(); 2].map(|()| next(&mut strict)), ["NotRetained", "end"]);
    assert_eq!([(); 2].map(|()| next(&mut skipping)), ["Lost(3)", "3 +c"]);
    let mut fixed = watch(&*stores.options().open_snapshot(&place).unwrap(), from(2, true));
    commit(&*keyspace, |batch| batch.put("d", "v"));
    assert_eq!([(); 3].map(|()| next(&mut fixed)), ["Lost(3)", "3 +c", "end"]);
    let requests = [from(2, false), from(6, true), WatchRequest { previous: true, ..Default::default() }];
    let refusals = requests.map(|request| wait(keyspace.watch(request)).err().unwrap().kind());
    assert_eq!(refusals, [ErrorKind::NotRetained, ErrorKind::InvalidInput, ErrorKind::Unsupported]);
}
