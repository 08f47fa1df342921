//! Values that are typed on the command line, and the notes about their interpretation.

use crate::support::Sandbox;

#[test]
fn values_are_stored_as_typed() {
    let sandbox = Sandbox::new();
    for value in [r#"{"path":"C:\\temp\\x"}"#, r#"{"text":"a\nb"}"#, r"C:\temp\new", r"\d+", r#"["\u00e9"]"#]
    {
        let put = sandbox.done(&["put", "k", value]);
        assert_eq!((put.errors.as_str(), sandbox.done(&["get", "k"]).text()), ("", value));
        sandbox.done(&["put", "k", "other", "--if-value", value]);
    }
}

/// Programs write `\xNN`, as the help has described since the first version, and must still store the same
/// bytes.
#[test]
fn escaped_values_are_read_with_a_note_which_an_option_keeps_away() {
    let sandbox = Sandbox::new();
    let put = sandbox.done(&["put", "k", "a\\x00\\\\\\xff"]);
    assert_eq!(sandbox.done(&["get", "k"]).bytes, b"a\0\\\xff");
    assert!(put.errors.contains("--raw") && put.errors.contains("--escaped"), "{}", put.errors);
    let put = sandbox.done(&["put", "k", "\\x00", "--escaped"]);
    assert_eq!((put.errors.as_str(), &*sandbox.done(&["get", "k"]).bytes), ("", &b"\0"[..]));
    let refused = sandbox.run(&["put", "k", "C:\\temp", "--escaped"]);
    assert!(refused.code == 2 && refused.errors.contains("at byte 3"), "{refused:?}");
    sandbox.done(&["--raw", "put", "k", "C:\\x64"]);
    assert_eq!(sandbox.done(&["get", "k"]).text(), "C:\\x64");
}

#[test]
fn a_key_that_loses_a_letter_to_an_escape_gets_a_note() {
    let sandbox = Sandbox::new();
    let put = sandbox.done(&["put", "C:\\x64", "v"]);
    assert!(put.errors.contains("\\x64") && put.errors.contains("--raw"), "{}", put.errors);
    assert_eq!(sandbox.done(&["put", "\\x00\\xff\\\\", "v"]).errors, "");
}

/// `incr` removed the time to live unless a flag kept it, and its sum saturated.
#[test]
fn f47_a_counter_keeps_its_time_to_live_and_refuses_an_overflow() {
    let sandbox = Sandbox::new();
    assert_eq!(sandbox.done(&["incr", "hits", "--ttl", "1h"]).text(), "1\n");
    let expires = || sandbox.done(&["info", "hits", "--json"]).json().remove(0)["expires_ns"].clone();
    let deadline = expires();
    assert!(!deadline.is_null());
    assert_eq!(sandbox.done(&["incr", "hits", "--ttl", "2h"]).text(), "2\n");
    sandbox.done(&["put", "hits", "10", "--keep-ttl"]);
    assert_eq!(sandbox.done(&["incr", "hits"]).text(), "11\n");
    assert_ne!(sandbox.run(&["incr", "hits", &i64::MAX.to_string()]).code, 0);
    assert_eq!(expires(), deadline);
    sandbox.done(&["put", "hits", "0"]);
    assert!(expires().is_null());
}
