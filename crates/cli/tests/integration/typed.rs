//! Keys and values that are typed on the command line.

use crate::run::Ran;
use crate::support::Sandbox;

#[test]
fn values_are_stored_as_typed() {
    let sandbox = Sandbox::new();
    for value in [
        r#"{"path":"C:\\temp\\x"}"#,
        r#"{"path":"C:\\temp"}"#,
        r#"{"say":"\"hi\"\n","é":"\u00e9"}"#,
        r"C:\temp\new",
        r"\\server\share",
        r"^\d+\.\d+$",
        "",
    ] {
        let put = sandbox.done(&["put", "k", value]);
        assert_eq!((put.errors.as_str(), sandbox.done(&["get", "k"]).text()), ("", value));
        sandbox.done(&["put", "k", "other", "--if-value", value]);
    }
}

/// `put k 'C:\x64'` stored `C:d`.
#[test]
fn f47_an_ambiguous_value_is_refused_until_an_option_says_how_to_read_it() {
    let sandbox = Sandbox::new();
    for (value, unescaped) in
        [(r"C:\x64", &b"C:d"[..]), (r"D:\x86", b"D:\x86"), (r"pass\\word", br"pass\word")]
    {
        for line in [&["put", "k", value][..], &["put", "k", "v", "--if-value", value]] {
            let Ran { code, errors, .. } = sandbox.run(line);
            assert!(code == 2 && errors.contains("--raw") && errors.contains("--escaped"), "{errors}");
        }
        for (option, stored) in [("--raw", value.as_bytes()), ("--escaped", unescaped)] {
            assert_eq!(sandbox.done(&["put", "k", value, option]).errors, "");
            assert_eq!(sandbox.done(&["get", "k"]).bytes, stored);
        }
    }
    let refused = sandbox.run(&["put", "k", r"C:\temp", "--escaped"]);
    assert!(refused.code == 2 && refused.errors.contains("at byte 3"), "{refused:?}");
}

/// The key `C:\x64` became `C:d`, with only a note.
#[test]
fn f47_a_key_has_only_the_escapes_that_the_command_prints() {
    let sandbox = Sandbox::new();
    let run = |line: &str| sandbox.run(&Vec::from_iter(line.split(' ')));
    for line in [r"put C:\x64 1 --raw", r"put C:\x64 2 --escaped", r"put \x00\xFF\\ 3", r"put \x2da 4"] {
        let ran = run(line);
        assert_eq!((ran.code, ran.errors.as_str()), (0, ""), "{line}");
    }
    let rows = run("scan");
    assert_eq!(rows.text(), "\\x00\\xff\\\\\t3\n-a\t4\nC:\\\\x64\t1\nC:d\t2\n");
    for (key, value) in rows.text().lines().filter_map(|row| row.split_once('\t')) {
        assert_eq!(sandbox.done(&["get", "--", key]).text(), value);
    }

    assert_eq!(run(r"put --table t --key-type str,str a\x2cb,c,d 5").code, 0);
    assert_eq!(run(r"get --table t a\x2cb,c,d").text(), "5");
    for line in [
        r"put C:\x64 1",
        r"get C:\x64",
        r"incr a\x2cb",
        r"expire a\x2db --never",
        r"del --prefix C:\x64",
        r"scan --from a\x20b",
        r"put --table t C:\x64,a 1 --raw",
    ] {
        let ran = run(line);
        assert!(ran.code == 2 && ran.errors.contains("--escaped"), "{line}: {ran:?}");
    }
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
