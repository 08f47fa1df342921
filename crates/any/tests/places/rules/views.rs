//! Snapshots, and reads of older commits.

use std::time::Duration;

use pentad_any::ErrorKind;
use pentad_testkit::until;

use super::{commit, kind, listed};
use crate::state::Case;

pub(super) fn a_snapshot_outlives_writes_and_prunes(case: &Case) {
    let store = case.fresh("snapshots");
    commit(&store, |batch| batch.put("t/a", "1").put("t/b", "1")).unwrap();
    let (snapshot, mut rows) = (store.snapshot().unwrap(), store.range(case.all()));
    for _ in 0..2 {
        commit(&store, |batch| batch.put("t/a", "2").delete("t/b").put("t/c", "2")).unwrap();
        case.owner.prune(u64::MAX).unwrap();
    }
    assert_eq!(
        [listed(snapshot.range(case.all())), listed(&mut rows), listed(store.range(case.all()))],
        ["a=1 b=1", "a=1 b=1", "a=2 c=2"]
    );
    assert_eq!((snapshot.get("t/b").unwrap().unwrap(), snapshot.get("t/c").unwrap()), ("1".into(), None));
}

pub(super) fn a_snapshot_keeps_its_time(case: &Case) {
    let store = case.fresh("times");
    // On a slow machine the key may expire before the snapshot, so each attempt gives it longer.
    let mut lives = (0..).map(|doublings| Duration::from_millis(200 << doublings));
    let before = lives.find_map(|life| {
        store.put_expiring("t/brief", "1", life).unwrap();
        Some(store.snapshot().unwrap()).filter(|snapshot| snapshot.get("t/brief").unwrap().is_some())
    });
    until("the key expires", || store.get("t/brief").unwrap().is_none());
    let (before, after) = (before.unwrap(), store.snapshot().unwrap());
    assert_eq!(before.sequence(), after.sequence());
    assert_eq!(
        (listed(before.range(case.all())), before.count(case.all()).unwrap()),
        ("brief=1".to_owned(), 1)
    );
    assert_eq!((listed(after.range(case.all())), after.count(case.all()).unwrap()), (String::new(), 0));
    assert_eq!(after.entry_info("t/brief").unwrap(), None);
}

pub(super) fn older_commits_are_read_or_refused(case: &Case) {
    let store = case.fresh("history");
    let [first, second, _] =
        ["1", "2", "3"].map(|value| store.put("t/key", value).unwrap().sequence.unwrap());
    let value_at = |sequence| store.at(sequence).and_then(|snapshot| snapshot.get("t/key"));
    if !store.capabilities().history {
        return assert_eq!(kind(value_at(second)), Some(ErrorKind::Unsupported));
    }
    assert_eq!([value_at(first).unwrap().unwrap(), value_at(second).unwrap().unwrap()], ["1", "2"]);
    case.owner.prune(u64::MAX).unwrap();
    until("the commit is forgotten", || kind(value_at(first)) == Some(ErrorKind::NotRetained));
}
