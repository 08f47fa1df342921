//! Watches.

use std::time::Duration;

use pentad_any::{Bytes, Change, ErrorKind, Event, Expiry, Watch, WatchFilter, WatchRequest};
use pentad_testkit::PATIENCE;

use super::{commit, kind};
use crate::state::{Case, DEADLINE};

fn next(watch: &mut Watch) -> Event {
    watch.next_timeout(PATIENCE).unwrap().expect("an event comes")
}

fn next_commit(watch: &mut Watch) -> (Option<u64>, Vec<Change>) {
    match next(watch) {
        Event::Commit(commit) => (Some(commit.sequence), commit.changes),
        other => panic!("{other:?}"),
    }
}

pub(super) fn a_watch_has_old_commits_and_then_new_ones(case: &Case) {
    let store = case.fresh("watches");
    let previous = store.capabilities().history;
    let change = |key: &'static str, value: Option<&'static str>, before: Option<&'static str>| Change {
        key: key.into(),
        value: value.map(Bytes::from),
        deadline: None,
        previous: before.filter(|_| previous).map(Bytes::from),
    };
    let old =
        commit(&store, |batch| batch.put("t/w/2", "1").put("t/x", "").put("t/w/1", "1")).unwrap().sequence;
    let request = WatchRequest { filter: WatchFilter::prefix("t/w/"), from: old, previous, skip_lost: false };
    let (mut all, mut one) =
        (store.watch_with(request).unwrap(), store.watch(WatchFilter::key("t/w/2"), None).unwrap());
    case.database.put("t/w/2", "in another keyspace").unwrap();
    let new = commit(&store, |batch| batch.put_expiring("t/w/1", "2", Expiry::At(DEADLINE)).delete("t/w/2"));
    let new = new.unwrap().sequence;
    assert_eq!(
        next_commit(&mut all),
        (old, vec![change("t/w/2", Some("1"), None), change("t/w/1", Some("1"), None)])
    );
    let leased = Change { deadline: Some(DEADLINE), ..change("t/w/1", Some("2"), Some("1")) };
    assert_eq!(next_commit(&mut all), (new, vec![leased, change("t/w/2", None, Some("1"))]));
    assert_eq!(next_commit(&mut one), (new, vec![change("t/w/2", None, None)]));
    assert_eq!(all.resume_at(), new.unwrap() + 1);
    let early =
        store.watch(case.filter(), new.unwrap() + 2).and_then(|mut watch| watch.next_timeout(PATIENCE));
    assert_eq!(kind(early), Some(ErrorKind::InvalidInput));
}

pub(super) fn an_expiry_is_reported(case: &Case) {
    let store = case.fresh("expiries");
    let mut watch = store.watch(case.filter(), None).unwrap();
    store.put_expiring("t/brief", "", Duration::from_millis(50)).unwrap();
    let (sequence, changes) = next_commit(&mut watch);
    let (key, deadline) = ("t/brief".into(), changes[0].deadline.unwrap());
    assert_eq!(next(&mut watch), Event::Expired { key, deadline, sequence: sequence.unwrap() });
    assert_eq!(store.get("t/brief").unwrap(), None);
}

pub(super) fn lost_commits_are_reported(case: &Case) {
    let store = case.fresh("losses");
    let [lost, kept] = ["1", "2"].map(|value| store.put("t/key", value).unwrap().sequence);
    case.owner.prune(kept.unwrap()).unwrap();
    // A follower that has not applied the prune yet still has the commit.
    pentad_testkit::until("the watch is refused", || {
        let first = store.watch(case.filter(), lost).and_then(|mut watch| watch.next_timeout(PATIENCE));
        kind(first) == Some(ErrorKind::NotRetained)
    });
    let mut watch = store
        .watch_with(WatchRequest {
            filter: case.filter(),
            from: lost,
            skip_lost: true,
            ..WatchRequest::default()
        })
        .unwrap();
    assert_eq!((next(&mut watch), next_commit(&mut watch).0), (Event::Lost(kept.unwrap()), kept));
}
