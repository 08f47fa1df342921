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

/// The lines of `tables` without their last column.
pub(crate) fn without_bytes(listed: &Ran) -> Vec<&str> {
    listed.text().lines().map(|line| line.rsplit_once('\t').unwrap().0).collect()
}

#[test]
fn tables_are_listed_and_read_by_the_parts_of_their_keys() {
    let both = Both::new();
    fill(both.sandbox.path("store")).close().unwrap();
    fill(format!("pentad://{}", both.address));
    let run = |line: &str| both.same(&Vec::from_iter(line.split(' ')));
    run(r"put old\x00\x01 1");
    for (line, expected) in [
        ("namespaces", ""),
        ("scan --table orders", "ada,-1\t1\nada,42\t2\nada\\x2c b,7\t3\n"),
        ("scan --table orders --prefix ada --keys --reverse", "ada,42\nada,-1\n"),
        ("scan --table orders --from ada,0 --to ada,42 --json", "{\"key\":\"ada,42\",\"value\":\"2\"}\n"),
        ("scan --table orders --count", "3\n"),
        ("scan --table blobs", "00fe\t\\xf6raw\n"),
        ("scan --table old", "\\x01\t1\n"),
        (r"get --table orders ada\x2c\x20b,7 --escaped", "3"),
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

/// The drop of the work table lost the converted rows, and left the table refused for ever.
#[test]
fn the_tables_of_an_unfinished_migration_cannot_be_dropped_or_separated() {
    let sandbox = Sandbox::new();
    let store = fill(sandbox.path("store"));
    let asynchronous = store.to_async();
    let mut renaming = Box::pin(asynchronous.rename_table("orders", "sales"));
    let before = store.sequence().unwrap();
    // The first commit marks the tables. Without further polls, the migration stays there.
    pentad_testkit::until("the migration begins", || {
        let has_begun = store.sequence().unwrap() > before;
        assert!(has_begun || futures_util::FutureExt::now_or_never(&mut renaming).is_none());
        has_begun
    });
    drop(renaming);
    store.close().unwrap();
    for table in ["orders", "orders (migration)"] {
        let ran = sandbox.run(&["tables", "--drop", table]);
        assert!(ran.code != 0 && ran.errors.contains("being migrated"), "{ran:?}");
    }
    // Its import would have the mark without the work, and so a table that no call can use.
    let ran = sandbox.run(&["export", "orders.jsonl", "--prefix", r"orders\x00", "--with-tables"]);
    assert!(ran.code == 2 && ran.errors.contains("being migrated"), "{ran:?}");
}

const PRICES: TableDefinition<u8, u64> = TableDefinition::new("prices");

/// Starts a program that keeps cents, and returns its prices.
fn cents_in(path: std::path::PathBuf) -> Vec<(u8, u64)> {
    let store = Store::open(path).unwrap();
    store.migrate_table("cents", PRICES, PRICES, |item, euros, new| new.row(item, euros * 100)).unwrap();
    let prices = store.table(PRICES).iter().map(Result::unwrap).collect();
    store.close().unwrap();
    prices
}

/// Rows travelled without the records of their migrations. A program then took euros for cents, or converted them twice.
#[test]
fn rows_travel_with_their_migrations() {
    let sandbox = Sandbox::new();
    let run = |line: &str| -> Ran {
        let mut command = Command::new(env!("CARGO_BIN_EXE_pentad"));
        command.current_dir(sandbox.path("")).args(line.split('|')).output().unwrap().into()
    };
    let expect = |line: &str, code: i32, message: &str| {
        let ran = run(line);
        assert!(ran.code == code && ran.errors.contains(message), "{line}: {ran:?}");
    };
    let store = Store::open(sandbox.path("store")).unwrap();
    store.table(PRICES).put(2, 5).unwrap();
    let delete = store.delete_prefix("prices\0").and_then(|_| store.sequence()).unwrap();
    let before = store.table(PRICES).put(1, 3).unwrap().sequence.unwrap();
    store.close().unwrap();
    expect("copy|store|euros", 0, "");
    expect("--store|store|export|euros.jsonl", 0, "");
    assert_eq!(cents_in(sandbox.path("store")), [(1, 300)]);

    run(&format!("--store|store|undo|{delete}"));
    assert_eq!(cents_in(sandbox.path("store")), [(1, 300)], "an undo restores no euros");

    // A part of the store takes the record along, and so does a whole copy of that part.
    expect(r"copy|store|part|--prefix|prices\x00|--with-tables", 0, "");
    expect("copy|part|whole", 0, "");
    expect(r"--store|store|export|cents.jsonl|--prefix|prices\x00|--with-tables", 0, "");
    expect("--store|imported|import|cents.jsonl", 0, "");
    for copy in ["part", "whole", "imported"] {
        assert_eq!(cents_in(sandbox.path(copy)), [(1, 300)], "{copy}");
    }

    let undo = format!("copy|store|store|--at|{before}|--force");
    for line in [&undo, "copy|euros|store|--force", "--store|store|import|euros.jsonl"] {
        expect(line, 2, "prices (migrated: cents)");
    }
    let piped = sandbox.run_with(&["import", "-", "--format", "jsonl"], &sandbox.read("euros.jsonl"));
    assert!(piped.code == 2 && piped.errors.contains("prices (migrated: cents)"), "{piped:?}");
    assert_eq!(cents_in(sandbox.path("new")), []);
    for line in ["copy|store|euros|--force", "copy|new|euros|--force", "--store|euros|import|cents.jsonl"] {
        expect(line, 2, "run that migration there first");
    }
    assert_eq!(cents_in(sandbox.path("euros")), [(1, 300)]);

    let dropped = run("--store|store|--json|tables|--drop|prices (migrated: cents)").json().remove(0);
    expect(&format!("--store|store|undo|{}", dropped["sequence"]), 0, "");
    assert_eq!(cents_in(sandbox.path("store")), [(1, 300)]);

    // This is the remedy that the refusal names.
    expect("--store|store|tables|--drop|prices", 0, "");
    expect("--store|store|tables|--drop|prices (migrated: cents)", 0, "");
    expect(&undo, 0, "");
    assert_eq!(sandbox.done(&["scan", "--table", "prices"]).text(), "1\t3\n");
    assert_eq!(cents_in(sandbox.path("store")), [(1, 300)]);
    expect("--store|part|tables|--drop|prices (migrated: cents)", 0, "");
    assert_eq!(without_bytes(&run("--store|part|tables")), ["prices\tu8\t1"]);
}

/// -0.0 and 0.0 were two rows, and a put took NaN.
#[test]
fn f47_equal_floats_are_one_key_and_old_rows_stay_reachable() {
    let sandbox = Sandbox::new();
    let run = |line: &str| sandbox.done(&Vec::from_iter(line.split(' '))).text().to_owned();
    run("put --table t --key-type str,f32 a,-0.0 1");
    assert_eq!(run("get --table t a,0") + &run("get --table t a,-0"), "11");
    let refused = sandbox.run(&["put", "--table", "t", "a,NaN", "1"]);
    assert!(refused.code == 2 && refused.errors.contains("NaN equals no key"), "{refused:?}");

    // These are the rows that 0.1.3 stores for -0.0 and -NaN.
    run(r"put t\x00b\x00\x01\x7f\xff\xff\xff 2");
    run(r"put t\x00c\x00\x01\x00?\xff\xff 3");
    assert_eq!(run("get --table t b,-0.0"), "2");
    run("put --table t b,-0.0 4");
    assert_eq!(run("scan --table t --from b,-0.0 --to b,-0.0"), "b,-0.0\t4\n");
    run("export --table t rows.tsv");
    let exported = std::fs::read_to_string(sandbox.path("rows.tsv")).unwrap();
    assert!(exported.ends_with("a,0.0\t1\nb,-0.0\t4\nc,-NaN\t3\n"), "{exported}");
    run("del --table t a,-0.0 b,-0.0 c,-NaN");
    assert_eq!(run("scan --count"), "0\n");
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
    assert_eq!(without_bytes(&sandbox.done(&["tables"])), ["blobs\t[2]\t1", "orders\tstr,i32\t3"]);
}

#[test]
fn a_program_reads_the_rows_that_the_command_writes() {
    let both = Both::new();
    let places = [both.sandbox.path("store").into_os_string(), format!("pentad://{}", both.address).into()];
    places.iter().for_each(|place| fill(place).close().unwrap());
    both.sandbox.write("bad.tsv", "eve,1\t1\neve,x\t2\n");
    for (line, code, message) in [
        ("put --table orders bob,-3 9", 0, ""),
        ("put --table orders bob,4", 0, ""),
        ("put --table blobs 0102", 0, ""),
        ("put --table blobs 0102 text --if-value 7", 0, ""),
        ("put --table orders bob,5 text", 2, "not JSON"),
        (r"put --table orders \xff,5 1", 2, "UTF-8"),
        ("put --table orders 1 1 --key-type u8", 2, "has keys of the type"),
        ("put --table new 1 1 --key-type int", 2, "not a key type"),
        ("put --table new 1 1", 1, "--key-type creates it"),
        ("import bad.tsv --table orders", 2, "line 2"),
        ("del --table orders ada,42 ada,5", 1, "no key \"ada,5\""),
        ("del --table orders --prefix ada", 0, "to undo"),
    ] {
        let ran = both.same_with(&Vec::from_iter(line.split(' ')), b"7");
        assert!(ran.code == code && ran.errors.contains(message), "{line}: {ran:?}");
    }
    for place in places {
        let store = Store::open(place).unwrap();
        assert_eq!(Vec::from_iter(store.table(ORDERS).iter().map(|row| row.unwrap().1)), [3, 9, 7]);
        assert_eq!(store.table(ORDERS).get(("bob", -3)).unwrap(), Some(9));
        assert_eq!(store.table(BLOBS).get([1, 2]).unwrap().unwrap(), "text");
    }
}

#[test]
fn an_exported_table_imports_with_the_options_of_its_note() {
    let sandbox = Sandbox::new();
    let source = fill(sandbox.path("source"));
    source
        .table(ORDERS.with_codec(pentad_any::Codec::Postcard))
        .named("compact")
        .unwrap()
        .put(("\\\n", 1), 300)
        .unwrap();
    source.close().unwrap();
    let on_source = |verb: &[&str]| Ran::from(sandbox.pentad_on("source", verb).output().unwrap());
    for (table, file) in [("orders", "o.csv.gz"), ("blobs", "b.jsonl"), ("compact", "c.json")] {
        let note = on_source(&["export", file, "--table", table]).errors.replace('\'', "");
        let (_, options) = note.split_once("import these rows with ").unwrap();
        sandbox.done(&Vec::from_iter(["import", file].into_iter().chain(options.split_whitespace())));
    }
    assert_eq!(sandbox.done(&["scan"]).text(), on_source(&["scan"]).text());
    assert_eq!(without_bytes(&sandbox.done(&["tables"])), without_bytes(&on_source(&["tables"])));
}

/// `del --prefix order` emptied the table `orders`.
#[test]
fn f47_plain_bounds_spare_the_rows() {
    let both = Both::new();
    fill(both.sandbox.path("store")).close().unwrap();
    fill(format!("pentad://{}", both.address));
    let run = |line: &str| both.same(&Vec::from_iter(line.split(' ')));
    run("put order:1 tea");
    for (line, expected) in [
        ("scan", "first\t1\norder:1\ttea\n"),
        ("scan --prefix order --count", "1\n"),
        ("scan --paged --reverse --limit 1", "order:1\ttea\n"),
        ("watch --prefix order --from 1 --limit 1", "6\tput\torder:1\ttea\n"),
    ] {
        assert_eq!(run(line).text(), expected, "{line}");
    }
    assert_eq!(both.sandbox.done(&["del", "--prefix", "order"]).text(), "deleted 1 key\n");
    assert_eq!(run("scan --table orders --count").text(), "3\n");
}

#[test]
fn rows_are_counted_renewed_described_and_followed_by_their_typed_keys() {
    let both = Both::new();
    fill(both.sandbox.path("store")).close().unwrap();
    fill(format!("pentad://{}", both.address));
    let run = |line: &str| both.same(&Vec::from_iter(line.split(' ')));
    run("put --table orders eve,1 [1]");
    for (line, expected) in [
        ("incr --table orders ada,42 5", "7\n"),
        ("incr --table orders bob,1", "1\n"),
        ("expire --table orders bob,1 --ttl 1h", ""),
        ("expire --table orders bob,1 --never", ""),
        ("watch --table orders --from 4 --limit 2", "4\tput\tada\\x2c b,7\t3\n6\tput\teve,1\t[1]\n"),
        ("watch --table orders --prefix bob --limit 1", "8\tput\tbob,1\t1\n"),
        ("watch --table orders --key ada,42 --from 4 --limit 1 --previous", "7\tput\tada,42\t7\twas\t2\n"),
        ("watch --table blobs --limit 1", "5\tput\t00fe\t\\xf6raw\n"),
    ] {
        assert_eq!(run(line).text(), expected, "{line}");
    }
    let info = run("info --table orders ada,42 --json").json().remove(0);
    assert!(info["key"] == "ada,42" && info["sequence"] == 7, "{info}");
    assert_eq!(run("watch --table orders --limit 1 --json").json()[0]["changes"][0]["key"], "ada,-1");
    assert_eq!(run("log --table orders --json").json()[0]["changes"][0]["key"], "ada,-1");
    let log = run("log --table blobs");
    assert!(log.text().lines().count() == 1 && log.text().ends_with("\t1 change\t+00fe\n"), "{log:?}");

    for (line, code, reason) in [
        ("info --table orders ada,5", 1, "no key \"ada,5\""),
        ("expire --table orders ada,5 --never", 1, "no key \"ada,5\""),
        ("incr --table orders eve,1", 3, "the value of \"eve,1\" is \"[1]\""),
        ("incr --table orders ada,42 9223372036854775807", 2, "to \"ada,42\": it is 7"),
        ("incr --table orders ada", 2, "part 2 (i32) is missing"),
        ("incr --table blobs 0101", 2, "has raw bytes"),
        ("incr --table order 1", 1, "no table \"order\""),
        ("watch --table orders --key ada", 2, "part 2 (i32) is missing"),
        ("log --table order", 1, "no table \"order\""),
    ] {
        let ran = run(line);
        assert!(ran.code == code && ran.errors.contains(reason), "{line}: {ran:?}");
    }
    run("expire --table orders ada,42 --ttl 1h");
    let refused = run("export --table orders rows.csv");
    assert!(refused.errors.contains("such as \"ada,42\""), "{refused:?}");
}

#[test]
fn tables_show_their_bytes_and_a_drop_spares_the_others() {
    let both = Both::new();
    for place in [both.sandbox.path("store").into_os_string(), format!("pentad://{}", both.address).into()] {
        let store = fill(place);
        store.table(BLOBS).put_ref([1, 1], &vec![7; 100_000]).unwrap();
        store.table(ORDERS).named("orders 2").unwrap().put(("ada", 1), 1).unwrap();
        store.close().unwrap();
    }
    for run in [Both::local, Both::remote] {
        let run = |arguments: &[&str]| run(&both, arguments, b"");
        let bytes =
            Vec::from_iter(run(&["tables", "--json"]).json().iter().map(|it| it["bytes"].as_u64().unwrap()));
        assert!((100_000..101_000).contains(&bytes[0]) && (30..300).contains(&bytes[1]), "{bytes:?}");
        assert!(run(&["tables"]).text().starts_with(&format!("blobs\t[2]\t2\t{}\n", bytes[0])));

        let dropped = run(&["tables", "--drop", "orders"]);
        assert_eq!(dropped.text(), "dropped the table \"orders\" with 3 rows\n");
        assert_eq!(without_bytes(&run(&["tables"])), ["blobs\t[2]\t2", "orders 2\tstr,i32\t1"]);
        assert_eq!(["orders", ""].map(|name| run(&["tables", "--drop", name]).code), [1, 2]);
        run(&["undo", dropped.errors.split_whitespace().last().unwrap()]);
        assert_eq!(run(&["get", "--table", "orders", "ada,42"]).text(), "2");
    }
}
