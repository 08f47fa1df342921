//! Tests commands that find the store open in another process.

use std::process::Child;

use crate::support::Sandbox;

/// Cron jobs and `xargs -P` start commands in parallel. All but one of the commands that met were once
/// refused.
#[test]
fn commands_side_by_side_take_their_turns() {
    let sandbox = Sandbox::new();
    let key = |number: usize| format!("k{number}");
    // One of them creates the missing store.
    let puts: Vec<Child> = (0..12)
        .map(|number| sandbox.pentad(&["put", &key(number), "v", "--wait", "1m"]).spawn().unwrap())
        .collect();
    for put in puts {
        let ended = put.wait_with_output().unwrap();
        assert!(ended.status.success(), "{ended:?}");
    }
    assert_eq!(sandbox.done(&["scan", "--count"]).text(), "12\n");
}

#[test]
fn f06_a_store_that_stays_open_elsewhere_is_refused_at_once_when_that_is_asked_for() {
    let sandbox = Sandbox::new();
    let store = pentad_engine::Store::open(sandbox.path("store")).unwrap();
    for arguments in [&["put", "k", "v"][..], &["compact"]] {
        let refused = sandbox.run(&[arguments, &["--wait", "0"]].concat());
        assert!(
            refused.code == 3 && refused.errors.contains("another process"),
            "{arguments:?}: {refused:?}"
        );
    }
    store.close().unwrap();
    sandbox.done(&["put", "k", "v", "--wait", "0"]);
}
