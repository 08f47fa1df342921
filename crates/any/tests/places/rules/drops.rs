//! Snapshots, watches and handles of a namespace that is dropped and created again.

use pentad_any::{Database, ErrorKind, Event};
use pentad_testkit::PATIENCE;

use super::{kind, listed};
use crate::state::Case;

fn recreate(case: &Case, name: &str) -> Database {
    assert!(case.owner.drop_namespace(name).unwrap());
    let new = case.fresh(name);
    new.put("t/k", "new").unwrap();
    new
}

/// A snapshot of the store showed the namespace as empty.
pub(super) fn f31_snapshots_outlive_their_namespace(case: &Case) {
    let old = case.fresh("viewed");
    old.put("t/k", "old").unwrap();
    let (whole, own, rows) =
        (case.database.snapshot().unwrap(), old.snapshot().unwrap(), old.range(case.all()));
    let new = recreate(case, "viewed");
    let entered = whole.namespace("viewed").unwrap().unwrap();
    assert_eq!([entered.range(case.all()), own.range(case.all()), rows].map(listed), ["k=old"; 3]);
    let refusal = if new.capabilities().history { ErrorKind::KeyNotFound } else { ErrorKind::Unsupported };
    assert_eq!(kind(new.at(own.sequence())), Some(refusal));
}

/// The watch stayed silent forever.
pub(super) fn f31_a_watch_fails_with_its_namespace(case: &Case) {
    let old = case.fresh("watched");
    let mut watch = old.watch(case.filter(), None).unwrap();
    let sequence = old.put("t/k", "old").unwrap().sequence.unwrap();
    recreate(case, "watched");
    let event = watch.next_timeout(PATIENCE).unwrap();
    std::assert_matches!(event, Some(Event::Commit(commit)) if commit.sequence == sequence);
    for _ in 0..2 {
        assert_eq!(kind(watch.next_timeout(PATIENCE)), Some(ErrorKind::KeyNotFound));
    }
    assert!(watch.next().is_none());
}

/// The handle of a directory reported the new keys as absent.
pub(super) fn f31_an_old_handle_follows_the_name_or_fails(case: &Case) {
    let old = case.fresh("handled");
    let new = recreate(case, "handled");
    let answers = [
        old.get("t/k").map(|value| value.is_some()),
        old.len().map(|keys| keys == 1),
        old.range(case.all()).next().transpose().map(|row| row.is_some()),
        old.at(new.sequence().unwrap()).map(|view| listed(view.range(case.all())) == "k=new"),
        old.put("t/l", "").map(|_| new.contains_key("t/l").unwrap()),
    ]
    .map(|answer| answer.map_err(|error| error.kind()));
    assert!(answers == [Ok(true); 5] || answers == [Err(ErrorKind::KeyNotFound); 5], "{answers:?}");
}

/// The watch reported only the new namespace, so its consumer kept the old keys.
pub(super) fn f47_a_watch_does_not_resume_across_a_drop(case: &Case) {
    let old = case.fresh("resumed");
    let resume_at = old.put("t/old", "").unwrap().sequence.unwrap() + 1;
    let new = recreate(case, "resumed");
    if !new.capabilities().history {
        return;
    }
    assert_eq!(kind(new.watch(case.filter(), resume_at)), Some(ErrorKind::KeyNotFound));
    let mut watch = new.watch(case.filter(), new.entry_info("t/k").unwrap().unwrap().sequence).unwrap();
    let event = watch.next_timeout(PATIENCE).unwrap();
    std::assert_matches!(event, Some(Event::Commit(commit)) if commit.changes[0].key == "t/k");
}
