//! Tests the definition of the command line.

use std::ffi::OsStr;

use clap::CommandFactory as _;

use super::*;

#[test]
fn the_argument_definitions_are_valid() {
    Arguments::command().debug_assert();
}

#[test]
fn global_options_stand_on_either_side_of_the_verb() {
    for line in [
        ["pentad", "--store", "s", "--json", "--raw", "get", "k"],
        ["pentad", "get", "k", "--store", "s", "--json", "--raw"],
        ["pentad", "--json", "get", "--store", "s", "--raw", "k"],
    ] {
        let arguments = Arguments::try_parse_from(line).unwrap();
        assert_eq!(arguments.global.store().unwrap(), Path::new("s"));
        assert!(arguments.global.json && arguments.global.raw);
        std::assert_matches!(arguments.verb, Verb::Get(GetArgs { key, .. }) if key == "k");
    }
}

#[test]
fn waiting_for_a_store_is_an_option_of_every_verb_but_serve() {
    let parse = |line: &[&str]| Arguments::try_parse_from(line).unwrap();
    assert_eq!(parse(&["pentad", "get", "k"]).global.lock_timeout, Duration::from_secs(10));
    assert_eq!(parse(&["pentad", "get", "k", "--wait", "0"]).global.lock_timeout, Duration::ZERO);
    assert_eq!(parse(&["pentad", "--wait", "1m", "stats"]).global.lock_timeout, Duration::from_secs(60));

    // In `serve`, `--wait` is a flag of its own.
    let Verb::Serve(serve) = parse(&["pentad", "serve", "--insecure", "--wait"]).verb else { panic!() };
    assert!(serve.wait);
}

#[test]
fn negative_numbers_and_dashes_are_values() {
    for value in ["-5", "-"] {
        let arguments = Arguments::try_parse_from(["pentad", "put", "k", value, "--store", "s"]).unwrap();
        std::assert_matches!(arguments.verb, Verb::Put(PutArgs { value: Some(given), .. }) if given == value);
    }
}

#[test]
fn raw_switches_escapes_off() {
    let parse = |line: &[&str]| Arguments::try_parse_from(line).unwrap().global;
    let key = OsStr::new("a\\x00");
    assert_eq!(parse(&["pentad", "stats"]).bytes("key", key).unwrap(), b"a\0");
    assert_eq!(parse(&["pentad", "stats", "--raw"]).bytes("key", key).unwrap(), b"a\\x00");
    // A backslash that begins no escape is an error.
    assert!(parse(&["pentad", "stats"]).bytes("key", OsStr::new("a\\")).is_err());
}
