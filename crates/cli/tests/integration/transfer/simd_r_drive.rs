//! Import of containers of simd-r-drive. `interop/simd-r-drive` does the same with containers that the
//! published crate has written.

use crate::container::Container;
use crate::support::Sandbox;

const IMPORT: [&str; 4] = ["import", "--format", "simd-r-drive", "old.bin"];

fn sandbox() -> Sandbox {
    let mut container = Container::new(64);
    container
        .put("user:1", "Ada")
        .put("user:2", "Grace")
        .put("tab\t", "x")
        .delete("user:2")
        .put("user:3", "Alan");
    let sandbox = Sandbox::new();
    sandbox.write("old.bin", container.bytes);
    sandbox
}

#[test]
fn entries_come_under_their_hashes_and_a_second_import_names_them() {
    let sandbox = sandbox();
    let report = sandbox.done(&IMPORT);
    assert!(report.text().contains("3 entries are stored under the hash of the key"), "{}", report.text());
    assert_eq!(sandbox.done(&["scan"]).text(), "");
    assert_eq!(sandbox.done(&["stats", "--json"]).json()[0]["keys"], 3);
    sandbox.write("keys", "user:1\nuser:2\ntab\\x09\n");
    let report = sandbox.done(&[&IMPORT[..], &["--keys", "keys"]].concat());
    assert!(report.errors.contains("no value for 1 key from the --keys file"), "{}", report.errors);
    assert_eq!(sandbox.done(&["scan"]).text(), "tab\\x09\tx\nuser:1\tAda\n");
    assert_eq!(sandbox.done(&["stats", "--json"]).json()[0]["keys"], 3, "an entry stayed under its hash");
}

#[test]
fn f03_damage_is_named_and_the_rest_is_imported() {
    let sandbox = sandbox();
    let mut bytes = sandbox.read("old.bin");
    bytes[0] ^= 1;
    sandbox.write("old.bin", bytes);
    sandbox.write("keys", "user:1\nuser:3\ntab\\x09");
    let ran = sandbox.run(&[&IMPORT[..], &["--keys", "keys", "--json"]].concat());
    assert_eq!(ran.code, 3);
    assert!(ran.errors.contains("skipped key user:1: its newest value, at byte 0"), "{}", ran.errors);
    assert!(
        ran.errors.contains("1 region of the input cannot be trusted; the rest was imported"),
        "{}",
        ran.errors
    );
    let report = ran.json().pop().unwrap();
    assert_eq!([&report["imported"], &report["damaged"], &report["unnamed"]], [2, 1, 0]);
    assert_eq!(sandbox.done(&["scan"]).text(), "tab\\x09\tx\nuser:3\tAlan\n");
}

#[test]
fn unusable_input_is_refused_before_a_store_is_made() {
    let sandbox = sandbox();
    sandbox.write("text", "hello");
    sandbox.write("bad", "a\\b");
    for (arguments, message) in [
        (&["import", "--format", "simd-r-drive", "text"][..], "not a container of simd-r-drive"),
        (&["import", "--format", "simd-r-drive", "-"], "standard input is not a file"),
        (&["import", "--format", "simd-r-drive", "old.bin", "--keys", "bad"], "bad line 1: the backslash"),
        (&["import", "--format", "simd-r-drive", "old.bin", "--header"], "--header is for tsv and csv"),
        (&["import", "--format", "tsv", "text", "--keys", "bad"], "--keys is for simd-r-drive"),
        (&["export", "--format", "simd-r-drive", "new.bin"], "a format of import"),
    ] {
        let ran = sandbox.run(arguments);
        assert_eq!(ran.code, 2, "{arguments:?}: {ran:?}");
        assert!(ran.errors.contains(message), "{arguments:?}: {}", ran.errors);
        assert!(!sandbox.path("store").exists(), "{arguments:?} made a store");
    }
}
