//! Watches, ranges and snapshots after an error, and after the drop of their namespace.

use std::ops::ControlFlow;
use std::time::Duration;

use pentad_engine::{Batch, ErrorKind, Options, Snapshot, Store, WatchFilter};

/// A failed watch answered "no event yet" forever, and `visit` took a failed range for a finished one.
#[test]
fn f31_a_failed_watch_and_a_failed_range_fail_again() {
    let store = Store::in_memory().unwrap();
    store.put("a", "1").unwrap();
    let (mut watch, mut rows) = (store.watch(WatchFilter::All, None).unwrap(), store.iter());
    store.close().unwrap();
    assert_eq!(Vec::from_iter(watch.by_ref().take(9).map(|event| event.is_err())), [true]);
    assert_eq!(Vec::from_iter(rows.by_ref().take(9).map(|row| row.is_err())), [true]);
    let errors = [
        watch.try_next().err(),
        watch.next_timeout(Duration::ZERO).err(),
        rows.visit(|_, _| ControlFlow::Break(())).err(),
    ];
    assert_eq!(errors.map(|error| error.map(|error| error.kind())), [Some(ErrorKind::Closed); 3]);
}

/// A snapshot looked a name up in the present, and so found an empty namespace. A watch stayed silent forever.
#[test]
#[cfg_attr(windows, ignore = "needs a shared store")]
fn f31_older_views_tell_a_dropped_namespace_from_its_successor() {
    let dir = tempfile::tempdir().unwrap();
    let options = Options::new().shared(true);
    let handles = [(); 2].map(|()| options.clone().open(dir.path().join("store")).unwrap());
    let put =
        |name, value: &str| handles[0].namespace(name).unwrap().put("k", value).unwrap().sequence.unwrap();
    let [_, _, first] = ["kept", "other", "n"].map(|name| put(name, name));
    let held = handles.each_ref().map(|store| {
        (store.snapshot().unwrap(), store.namespace("n").unwrap().watch(WatchFilter::All, first).unwrap())
    });
    let [second, third] = ["second", "third"].map(|value| {
        handles[0].commit(Batch::new().drop_namespace("other").drop_namespace("n").clone()).unwrap();
        put("n", value)
    });
    let value = |view: &Snapshot, name| {
        let value = view.in_namespace(name).unwrap()?.get("k").unwrap()?;
        Some(String::from_utf8(value.to_vec()).unwrap())
    };
    for (snapshot, mut watch) in held {
        assert_eq!(value(&snapshot, "n").as_deref(), Some("n"));
        assert!(watch.try_next().unwrap().is_some());
        assert_eq!(watch.try_next().unwrap_err().kind(), ErrorKind::KeyNotFound);
    }
    let check = |store: &Store| {
        let views = [first, second, third].map(|sequence| store.at(sequence).unwrap());
        let values = |name| views.each_ref().map(|view| value(view, name).unwrap_or_default());
        assert_eq!(
            ["n", "other", "kept"].map(values),
            [["n", "second", "third"], ["other", "", ""], ["kept"; 3]]
        );
        let new = store.namespace("n").unwrap();
        assert_eq!(new.at(second).unwrap_err().kind(), ErrorKind::KeyNotFound);
        new.at(third).unwrap();
        store.namespace("kept").unwrap().at(first).unwrap();
        assert_eq!(new.watch(WatchFilter::All, first).unwrap_err().kind(), ErrorKind::KeyNotFound);
        assert!(new.watch(WatchFilter::All, third).unwrap().try_next().unwrap().is_some());
    };
    handles.iter().for_each(check);
    drop(handles);
    check(&Options::new().whole_history(true).open(dir.path().join("store")).unwrap());
}
