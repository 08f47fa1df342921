//! Tests `tables` and `--table`.

use std::ffi::OsStr;
use std::process::Command;

use pentad_any::{Bytes, Store, TableDefinition};

use crate::both::Both;
use crate::run::Ran;
use crate::support::Sandbox;

const ORDERS: TableDefinition<(&str, i32), u32> = TableDefinition::new("orders");
const BLOBS: TableDefinition<[u8; 2], Bytes> = TableDefinition::new("blobs").raw();

fn fill(address: impl AsRef<OsStr>) -> Store {
    let store = Store::open(address).unwrap();
    for (key, value) in [(("ada", -1), 1), (("ada", 42), 2), (("ada, b", 7), 3)] {
        store.table(ORDERS).put(key, value).unwrap();
    }
    store.table(BLOBS).put_ref([0, 0xfe], b"\xf6raw").unwrap();
    store
}

#[test]
fn tables_are_listed_and_read_by_the_parts_of_their_keys() {
    let both = Both::new();
    fill(both.sandbox.path("store")).close().unwrap();
    fill(format!("pentad://{}", both.address));
    let run = |line: &str| both.same(&Vec::from_iter(line.split(' ')));
    run(r"put old\x00\x01 1");
    for (line, expected) in [
        ("tables", "blobs\t[2]\t1\norders\tstr,i32\t3\n"),
        ("namespaces", ""),
        ("scan --table orders", "ada,-1\t1\nada,42\t2\nada\\x2c b,7\t3\n"),
        ("scan --table orders --prefix ada --keys --reverse", "ada,42\nada,-1\n"),
        ("scan --table orders --from ada,0 --to ada,42 --json", "{\"key\":\"ada,42\",\"value\":\"2\"}\n"),
        ("scan --table orders --count", "3\n"),
        ("scan --table blobs", "00fe\t\\xf6raw\n"),
        ("scan --table old", "\\x01\t1\n"),
        (r"get --table orders ada\x2c\x20b,7", "3"),
    ] {
        assert_eq!(run(line).text(), expected, "{line}");
    }
    assert_eq!(both.sandbox.done(&["get", "--table", "blobs", "00FE"]).bytes, b"\xf6raw");
    for (line, code, reason) in [
        ("get --table orders ada,5", 1, "no key \"ada,5\""),
        ("get --table orders ada", 2, "part 2 (i32) is missing"),
        ("get --table orders ada,x", 2, "part 2 must have the type i32"),
        ("get --table blobs 00", 2, "2 bytes in hexadecimal"),
        ("scan --table order", 1, "no table \"order\""),
    ] {
        let ran = run(line);
        assert!(ran.code == code && ran.errors.contains(reason), "{line}: {ran:?}");
    }
}

fn copy(sandbox: &Sandbox, option: &str) -> Ran {
    let mut copy = Command::new(env!("CARGO_BIN_EXE_pentad"));
    copy.current_dir(sandbox.path("")).args(["copy", "source", "store", option]).output().unwrap().into()
}

/// The key 1 became 129.
#[test]
fn a_copy_or_an_import_gives_no_row_another_key_type() {
    let sandbox = Sandbox::new();
    let source = Store::open(sandbox.path("source")).unwrap();
    source.table(TableDefinition::<u8, u8>::new("t")).put(1, 1).unwrap();
    let target = Store::open(sandbox.path("store")).unwrap();
    target.table(TableDefinition::<i8, u8>::new("t")).put(1, 1).unwrap();
    target.close().unwrap();
    let refused = copy(&sandbox, "--force");
    assert!(refused.code == 2 && refused.errors.contains("has keys of the type"), "{refused:?}");
    source.drop_table("t").unwrap();
    assert_eq!(copy(&sandbox, "--force").code, 0);
    assert_eq!(sandbox.done(&["scan", "--table", "t"]).text(), "1\t1\n");

    sandbox.done(&["del", r"t\x00\x81"]);
    sandbox.write("rows.jsonl", r#"{"key":"t\u0000\u0001","value":"1"}"#);
    sandbox.done(&["import", "rows.jsonl"]);
    assert_eq!(sandbox.done(&["scan", "--table", "t"]).text(), "\\x01\t1\n");
}

#[test]
fn a_copy_keeps_the_key_types_and_ignores_the_records_of_dropped_tables() {
    let sandbox = Sandbox::new();
    fill(sandbox.path("source")).close().unwrap();
    let target = Store::open(sandbox.path("store")).unwrap();
    target.table(ORDERS).named("dropped").unwrap().put(("", 0), 0).unwrap();
    target.drop_table("dropped").unwrap();
    target.close().unwrap();
    let report = copy(&sandbox, "--json").json().remove(0);
    assert_eq!(
        ["copied", "namespaces", "target_entries"].map(|name| report[name].as_u64().unwrap()),
        [4, 0, 4]
    );
    assert_eq!(sandbox.done(&["tables"]).text(), "blobs\t[2]\t1\norders\tstr,i32\t3\n");
}
