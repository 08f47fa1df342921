//! The command on a pseudo-terminal of 80 columns, which `script` of util-linux provides.

use std::io::Write as _;
use std::process::Stdio;

use console::{measure_text_width, strip_ansi_codes};
use pentad_engine::{Batch, Options};

use crate::both::Both;
use crate::run::Ran;
use crate::support::Sandbox;

/// Runs a line of the shell, types `typed`, and returns the exit code and the screen.
pub(crate) fn on_terminal(sandbox: &Sandbox, line: &str, typed: &str) -> (i32, String) {
    let (code, screen) = with_control_sequences(sandbox, line, typed);
    (code, strip_ansi_codes(&screen).into_owned())
}

fn with_control_sequences(sandbox: &Sandbox, line: &str, typed: &str) -> (i32, String) {
    let mut script = sandbox.program("script");
    script.args(["-qec", &format!("stty cols 80 rows 24; \"$PROGRAM\" {line}"), "/dev/null"]);
    script.env("PROGRAM", env!("CARGO_BIN_EXE_pentad")).env("PENTAD_STORE", "store").env("SHELL", "/bin/sh");
    let mut child = script.stdin(Stdio::piped()).spawn().expect("`script` of util-linux is installed");
    child.stdin.take().unwrap().write_all(typed.as_bytes()).unwrap();
    let ran = Ran::from(child.wait_with_output().unwrap());
    (ran.code, ran.text().replace("\r\n", "\n"))
}

#[test]
fn only_a_terminal_gets_ended_and_shortened_lines() {
    let sandbox = Sandbox::new();
    let long = "茶".repeat(100);
    for (key, value) in [("a", "1"), ("b", "2\n"), ("c", &long)] {
        sandbox.done(&["put", key, value]);
    }
    let whole = format!("a\t1\nb\t2\\x0a\nc\t{long}\n");
    let short = format!("a\t1\nb\t2\\x0a\nc\t{}… (300 bytes)\n", "茶".repeat(29));
    for (line, expected) in [
        ("get a", "1\n"),
        ("get b", "2\n"),
        ("get a --raw", "1"),
        ("get a | cat", "1"),
        ("scan", &short),
        ("scan --full", &whole),
        ("scan | cat", &whole),
    ] {
        assert_eq!(on_terminal(&sandbox, line, "").1, expected, "{line}");
    }
}

/// A value could clear the screen, or set the title of the window.
#[test]
fn f47_get_sends_no_control_sequence_to_a_terminal() {
    let sandbox = Sandbox::new();
    let value = "\x1b[2J\u{9b}\r\tC:\\茶\n";
    // The long value is read in pieces, which split its characters.
    let long = "茶".repeat(3 << 20);
    for (key, value) in [("k", value.as_bytes()), ("long", long.as_bytes()), ("cut", b"a\n\xe8\x8c")] {
        assert_eq!(sandbox.run_with(&["put", key], value).code, 0);
    }
    let screen = |line| with_control_sequences(&sandbox, line, "").1;
    assert_eq!(screen("get k 2>note"), "\\x1b[2J\\xc2\\x9b\\x0d\tC:\\茶\n");
    assert!(String::from_utf8(sandbox.read("note")).unwrap().contains("--raw"));
    assert_eq!(screen("get cut 2>note"), "a\n\\xe8\\x8c\n");
    assert!(screen("get long") == long + "\n");
    assert_eq!(screen("get k --raw"), value);
    assert_eq!(screen("get k | cat"), value);

    for line in ["get k --json", "scan --prefix k --json"] {
        let json = screen(line);
        assert!(!json.trim_end().contains(char::is_control), "{json:?}");
        assert_eq!(serde_json::from_str::<serde_json::Value>(&json).unwrap()["value"], value);
    }
}

#[test]
fn stats_draws_bars_that_fit() {
    let both = Both::new();
    both.same(&["put", "user:1", &"v".repeat(493)]);
    both.same(&["put", &format!("\n{}/1", "茶".repeat(50)), "v"]);
    let screen = |line: &str| on_terminal(&both.sandbox, line, "").1;
    for text in [screen("stats"), screen(&format!("stats --endpoints {}", both.address))] {
        assert!(
            text.lines().all(|line| measure_text_width(line) <= 80) && text.contains("live data"),
            "{text}"
        );
        let largest = text.lines().skip_while(|line| !line.starts_with("Largest")).nth(1).unwrap();
        assert!(largest.starts_with("user: ") && largest.ends_with("499 bytes  1 key"), "{text}");
    }
    let has_log =
        || screen("stats").lines().find(|line| line.starts_with("retained log")).unwrap().contains('█');
    assert!(has_log());
    both.sandbox.done(&["prune", "--keep", "0"]);
    assert!(!has_log());
    assert!(!screen("stats | cat").contains('░') && !screen("stats --json").contains('░'));
}

/// After a checkpoint, the bars and `bound` counted the entries of a deleted range as live.
#[test]
fn a_deleted_range_is_garbage() {
    let sandbox = Sandbox::new();
    let store = Options::new().range_tombstone_keys(1).open(sandbox.path("store")).unwrap();
    let mut batch = Batch::new();
    for number in 0..6_000 {
        batch.put(format!("{number:04}"), vec![0; if number < 1_000 { 2_000 } else { 10 }]);
    }
    store.commit(batch).unwrap();
    store.namespace("other").unwrap().put("key", vec![0; 100_000]).unwrap();
    assert!(!sandbox.done(&["bound"]).text().contains("about"));
    // It keeps the writer from sweeping the range.
    let _snapshot = store.snapshot().unwrap();
    store.delete_range(.."1000").unwrap();
    store.checkpoint().unwrap();
    let exact = store.size_bytes().unwrap();
    store.close().unwrap();

    let shown = sandbox.done(&["bound", "--json"]).json()[0]["size_bytes"].as_u64().unwrap();
    assert!(shown.abs_diff(exact) < exact / 10, "{shown}, {exact}");
    for line in ["stats", "stats --namespace other"] {
        let (_, screen) = on_terminal(&sandbox, line, "");
        let live = screen.lines().find(|line| line.starts_with("live data")).unwrap();
        assert!(live.ends_with("KiB  estimated"), "{screen}");
    }
}

/// `del --prefix "$UNSET"` emptied the store without a word.
#[test]
fn a_terminal_asks_before_every_key_is_deleted() {
    let sandbox = Sandbox::new();
    sandbox.write("all", r#"{"delete_prefix":""}"#);
    sandbox.write("rows.tsv", "a\t1\nb\t2\n");
    for (line, typed, asks, left) in [
        ("del --prefix ''", "\n", true, "2\n"),
        ("del --from ''", "no\n", true, "2\n"),
        ("del --from a --to z", "\x04", true, "2\n"),
        ("txn all", "n\n", true, "2\n"),
        ("del --prefix ''", "y\n", true, "0\n"),
        ("del --prefix '' --yes", "", false, "0\n"),
        ("del --from b", "", false, "1\n"),
    ] {
        sandbox.done(&["import", "rows.tsv", "--no-header"]);
        let (code, screen) = on_terminal(&sandbox, line, typed);
        assert_eq!(screen.contains("delete every key in store? [y/N]"), asks, "{line}: {screen}");
        assert_eq!(code, i32::from(left == "2\n"), "{line}: {screen}");
        assert_eq!(sandbox.done(&["scan", "--count"]).text(), left, "{line}");
    }
}

#[test]
fn the_help_and_the_number_of_keys_fit_the_screen() {
    let sandbox = Sandbox::new();
    let widest = |line| on_terminal(&sandbox, line, "").1.lines().map(measure_text_width).max().unwrap();
    assert!(widest("scan --help") <= 80 && widest("") <= 80 && widest("scan --help | cat") > 80);
    for prefix in 0..6 {
        sandbox.done(&["put", &format!("{prefix}/key"), "v"]);
    }
    let screen = on_terminal(&sandbox, "stats", "").1;
    assert!(screen.starts_with("keys ") && screen.lines().count() < 24, "{screen}");
    for name in ["a", "b", "c"] {
        sandbox.done(&["put", "k", "v", "--namespace", name]);
    }
    let screen = on_terminal(&sandbox, "stats", "").1;
    assert!(screen.lines().last().unwrap().starts_with("keys "), "{screen}");
}

#[test]
fn a_bare_prefix_and_count_get_a_tip() {
    for (line, tip) in [("scan docs/", "'scan --prefix docs/'"), ("count", "'scan --count'")] {
        let (code, screen) = on_terminal(&Sandbox::new(), line, "");
        assert!(code == 2 && screen.contains(tip), "{screen}");
    }
}
