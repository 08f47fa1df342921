//! Tests the import and export of rows: `lines`, `tsv`, `csv` and `jsonl`.

use std::fs;

use crate::support::Sandbox;

/// Imports a file, exports it with the same extension, and returns the output.
fn round_trip(extension: &str, contents: &[u8], options: &[&str]) -> Vec<u8> {
    let sandbox = Sandbox::new();
    let (input, output) = (format!("in.{extension}"), format!("out.{extension}"));
    sandbox.write(&input, contents);
    sandbox.done(&[&["import", &input], options].concat());
    sandbox.done(&[&["export", &output], options].concat());
    sandbox.done(&["verify"]);
    sandbox.read(&output)
}

#[test]
fn every_format_gives_back_what_it_took() {
    for (extension, contents, options) in [
        ("lines", &b"one\n\n\xff\x00\ttwo\r\n"[..], &["--exact"][..]),
        ("txt", b"a\\x0ab\n", &["--escaped"]),
        ("tsv", b"\t\na\tb\tc\nk\xff\t\x00\r\n", &["--exact"]),
        ("tsv", b"key\tvalue\n\"\"\t{\"a\":1}\n\"key\"\tvalue\n", &[]),
        ("tsv", b"a\\x09\\x0a\tb\\\\\n", &["--escaped"]),
        ("csv", "key,value\n\"a,b\",\"1\n2\"\nk,é\n".as_bytes(), &[]),
        ("csv", b"a,b\n\"key\",value\n", &["--no-header"]),
        ("csv", b"key,value\na,\\xff\n", &["--escaped"]),
        (
            "jsonl",
            b"{\"key\":\"a\",\"value\":\"b\\n\"}\n{\"key_base64\":\"/w==\",\"value_base64\":\"/g==\"}\n",
            &[],
        ),
        ("lines", b"", &[]),
        ("csv", b"key,value\n", &[]),
    ] {
        let came_back = round_trip(extension, contents, options);
        assert_eq!(came_back.escape_ascii().to_string(), contents.escape_ascii().to_string(), "{extension}");
    }
}

#[test]
fn deadlines_travel_through_jsonl() {
    let row = b"{\"key\":\"k\",\"value\":\"v\",\"expires_ns\":18000000000000000000}\n";
    assert_eq!(round_trip("jsonl", row, &[]), row);
}

#[test]
fn a_last_line_without_a_newline_is_an_entry() {
    assert_eq!(round_trip("lines", b"a\nb", &[]), b"a\nb\n");
    assert_eq!(round_trip("tsv", b"a\t1", &[]), b"key\tvalue\na\t1\n");
}

#[test]
fn lines_are_numbered_with_zeros_in_front() {
    let sandbox = Sandbox::new();
    assert_eq!(sandbox.run_with(&["import", "--format", "lines", "-"], b"x\ny\n").code, 0);
    assert_eq!(sandbox.done(&["scan"]).text(), "000000000001\tx\n000000000002\ty\n");
}

#[test]
fn an_import_says_what_it_did_and_what_to_try() {
    let sandbox = Sandbox::new();
    sandbox.write("users.tsv", "user:1\tAda\nuser:2\tGrace\n");
    insta::assert_snapshot!(sandbox.done(&["import", "users.tsv"]).all(), @"
    exit 0
    --- output
    imported 2 entries (20 bytes) into store in TIME: RATES

    try next:
      pentad --store store get user:1
      pentad --store store scan --keys --prefix user:
      pentad --store store stats
    --- messages
    ");
}

/// Rows from a pipe are stored as they arrive; only the beginning is examined first.
#[test]
fn a_malformed_row_ends_the_import_of_a_pipe_and_says_what_is_in() {
    let sandbox = Sandbox::new();
    let rows: String = (0..50_000).map(|row| format!("{row:06}\tvalue\n")).collect();
    let ran =
        sandbox.run_with(&["import", "--format", "tsv", "-"], format!("{rows}no tab\n9999\tv\n").as_bytes());
    insta::assert_snapshot!(ran.all(), @r#"
    exit 2
    --- output
    --- messages
    pentad: standard input line 50,001: there is no tab between a key and a value: "no tab"
    pentad: 50,000 entries are imported and durable, through line 50,000; nothing after that was imported
    "#);
    assert_eq!(sandbox.done(&["scan", "--raw"]).text(), rows);
}

#[test]
fn f14_a_key_beyond_the_limit_is_refused_with_limit_and_length() {
    let sandbox = Sandbox::new();
    let mut rows = b"1\tv\n".to_vec();
    rows.extend(vec![b'k'; 65_536]);
    rows.extend(b"\tv\n");
    sandbox.write("in.tsv", &rows);
    let ran = sandbox.run(&["import", "in.tsv"]);
    assert_eq!(ran.code, 2);
    assert!(ran.errors.contains("line 2: the key has 65536 bytes, and the limit is 65535"), "{}", ran.errors);
    assert!(!sandbox.path("store").exists());
}

#[test]
fn acknowledgements_come_as_entries_become_durable() {
    let sandbox = Sandbox::new();
    let rows: String = (0..1_000).map(|row| format!("{row}\tv\n")).collect();
    sandbox.write("in.tsv", rows);
    let objects = sandbox.done(&["import", "in.tsv", "--json", "--batch", "10"]).json();
    let (summary, acknowledged) = objects.split_last().unwrap();
    let counts: Vec<_> = acknowledged.iter().map(|object| object["committed"].as_u64().unwrap()).collect();
    assert!(counts.len() > 5 && counts.is_sorted(), "{counts:?}");
    assert_eq!(counts.last(), Some(&1_000));
    assert!(
        acknowledged
            .iter()
            .all(|object| object["sequence"].as_u64() == object["committed"].as_u64().map(|n| n / 10))
    );
    assert_eq!((&summary["imported"], &summary["last_sequence"]), (&1_000.into(), &100.into()));
    let names: Vec<_> = summary.as_object().unwrap().keys().map(String::as_str).collect();
    insta::assert_snapshot!(names.join(" "), @"bytes damaged first_sequence ignored imported last_sequence seconds skipped_links skipped_special store unnamed unreadable");
}

#[test]
fn an_import_whose_acknowledgements_nobody_reads_stops_and_says_what_is_in() {
    let sandbox = Sandbox::new();
    let rows: String = (0..1_000).map(|row| format!("{row}\tv\n")).collect();
    sandbox.write("in.tsv", rows);
    let mut child = sandbox.pentad(&["import", "in.tsv", "--json", "--batch", "10"]).spawn().unwrap();
    drop(child.stdout.take());
    let output = child.wait_with_output().unwrap();
    let errors = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(3), "{errors}");
    assert!(errors.starts_with("pentad: standard output was closed\npentad: "), "{errors}");
    assert!(errors.contains("entries are imported and durable, through line"), "{errors}");
    sandbox.done(&["verify"]);
}

#[test]
fn the_form_of_the_input_must_be_known() {
    let sandbox = Sandbox::new();
    sandbox.write("data.bin", "");
    sandbox.write("tree/file", "");
    for (arguments, message) in [
        (&["import", "data.bin"][..], "cannot infer the format of data.bin"),
        (&["import", "-"], "cannot infer the format of standard input"),
        (&["import", "missing.tsv"], "cannot import missing.tsv"),
        (&["import", "--format", "dir", "data.bin"], "data.bin is not a directory"),
        (&["import", "--format", "tsv", "tree"], "tree is a directory"),
        (&["import", "--format", "tsv", "--all", "data.bin"], "--all is for dir"),
        (&["import", "--format", "jsonl", "--escaped", "data.bin"], "--escaped is for lines, tsv and csv"),
        (&["import", "--format", "jsonl", "--header", "data.bin"], "--header is for tsv and csv"),
        (&["import", "--format", "lines", "--key", "1", "data.bin"], "--key is for tsv, csv, jsonl and json"),
    ] {
        let ran = sandbox.run(arguments);
        assert_eq!(ran.code, 2, "{arguments:?}: {ran:?}");
        assert!(ran.errors.contains(message), "{arguments:?}: {}", ran.errors);
        assert!(!sandbox.path("store").exists(), "{arguments:?} made a store");
    }
}

#[test]
fn an_entry_that_a_format_cannot_hold_is_refused_by_name_and_leaves_no_file() {
    let sandbox = Sandbox::new();
    sandbox.done(&["put", "a\\x09b", "v\\x0aw\\xff", "--escaped"]);
    for (file, message) in [
        ("out.tsv", "a line break, as under the key \"a\\x09b\""),
        ("out.csv", "bytes that are not text, as under the key \"a\\x09b\""),
        ("out.lines", "\"a\\x09b\" is not the number of line 1"),
    ] {
        let ran = sandbox.run(&["export", file]);
        assert_eq!(ran.code, 2, "{ran:?}");
        assert!(ran.errors.contains(message) && ran.errors.contains("nothing was written"), "{}", ran.errors);
        assert_eq!(fs::read_dir(sandbox.path("")).unwrap().count(), 1, "something was left beside the store");
    }
    let ran = sandbox.run(&["export", "--format", "lines", "--drop-keys", "-"]);
    assert!(ran.errors.contains("a line break"), "{}", ran.errors);
    assert_eq!(
        sandbox.done(&["export", "--format", "tsv", "--escaped", "-"]).text(),
        "a\\x09b\tv\\x0aw\\xff\n"
    );
}

#[test]
fn an_export_replaces_a_file_only_when_forced() {
    let sandbox = Sandbox::new();
    sandbox.done(&["put", "k", "v"]);
    sandbox.write("out.tsv", "mine");
    assert_eq!(sandbox.run(&["export", "out.tsv"]).code, 2);
    assert_eq!(sandbox.read("out.tsv"), b"mine");
    sandbox.done(&["export", "out.tsv", "--force"]);
    assert_eq!(sandbox.read("out.tsv"), b"key\tvalue\nk\tv\n");
}

#[test]
fn a_million_lines_go_in_and_come_out() {
    let sandbox = Sandbox::new();
    let rows: String = (0..1_000_000).map(|row| format!("user:{row:012}\tvalue of row {row}\n")).collect();
    sandbox.write("in.tsv", &rows);
    sandbox.done(&["import", "in.tsv"]);
    assert!(sandbox.done(&["scan", "--raw"]).bytes == rows.as_bytes());
    let report = &sandbox.done(&["verify", "--json"]).json()[0];
    assert_eq!(report["entries"], 1_000_000);
    assert_eq!(sandbox.done(&["get", "user:000000777777"]).bytes, b"value of row 777777");
    let stats = &sandbox.done(&["stats", "--json"]).json()[0];
    assert_eq!(stats["keys"], 1_000_000);
    // A commit has 1,000 rows, unless a slow machine makes the import commit earlier.
    assert!((1_000..100_000).contains(&stats["sequence"].as_u64().unwrap()), "{stats}");
}

/// The buffer of a row doubled until an allocation failed, which aborted the command.
#[test]
fn an_endless_row_is_refused_under_a_memory_cap() {
    pentad_testkit::needs_linux!("ulimit -v");
    let sandbox = Sandbox::new();
    for (format, byte) in [("lines", "a"), ("csv", ","), ("jsonl", "1")] {
        let script = format!(
            "tr '\\0' {byte} </dev/zero | (ulimit -v 1048576; \"$0\" --store store import --exact --format {format} -)"
        );
        let output =
            sandbox.program("sh").args(["-c", &script, env!("CARGO_BIN_EXE_pentad")]).output().unwrap();
        let message = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(2) && message.contains("for a value in a row"), "{message}");
    }
}

#[test]
fn numbered_keys_need_no_word_about_the_header() {
    for (name, text, code) in [
        ("a.tsv", "user1\tAda\nuser2\tBob\n", 0),
        ("b.csv", "user1;Ada\nuser10;Bob\n", 0),
        ("c.csv", "user,name\nuser1,Ada\n", 2),
        ("d.csv", "iso3166,name\nDE,Germany\n", 2),
    ] {
        let sandbox = Sandbox::new();
        sandbox.write(name, text);
        assert_eq!(sandbox.run(&["import", name]).code, code, "{name}");
        if code == 0 {
            assert_eq!(sandbox.done(&["get", "user1"]).text(), "Ada");
        }
    }
}
