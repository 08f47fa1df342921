//! Random stores pass through every format. An export is refused, or its import gives the same store, apart from
//! what its options drop.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use pentad_any::keyspace::{At, Blocking, KeyRange, Scan, wait};
use pentad_any::{Batch, Bytes, Store, TableDefinition};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use crate::run::Ran;
use crate::support::Sandbox;

/// Each of these means something to some reader.
const PIECES: &[u8] = b"key|value|Key|a|b|1|1,5| |\t|\r|\n|\"|\"\"|,|;|/|sep=|\\|\\x41|=1|'|\xef\xbb\xbf|\xff\xfe|\xe9|\0|%PDF-|*|\
                        .gitignore|null|000000000001";
const NUMBERS: TableDefinition<i16, u8> = TableDefinition::new("numbers");

#[derive(Clone, Debug)]
struct Planted {
    entries: BTreeMap<Vec<u8>, Vec<u8>>,
    /// A namespace with the same entries, a table in each keyspace, a deadline, and an entry without a key.
    extras: [bool; 4],
}

fn planted() -> impl Strategy<Value = Planted> {
    let field = || {
        let piece = prop::sample::select(Vec::from_iter(PIECES.split(|byte| *byte == b'|')));
        prop::collection::vec(piece, 0..3).prop_map(|pieces| pieces.concat())
    };
    let entries = prop::collection::btree_map(field(), field(), 0..4);
    (entries, prop::array::uniform4(prop::bool::weighted(0.25)))
        .prop_map(|(entries, extras)| Planted { entries, extras })
}

fn plant(sandbox: &Sandbox, planted: &Planted) {
    let [has_namespace, has_table, has_deadline, has_hash] = planted.extras;
    let store = Store::open(sandbox.path("store")).unwrap();
    let namespace = has_namespace.then(|| store.open_namespace("n \"1\"").unwrap());
    for keyspace in namespace.iter().chain([&store]) {
        let mut batch = Batch::new();
        for (key, value) in &planted.entries {
            batch.put(key, value.clone());
        }
        if has_deadline {
            batch.put_expiring("login", "ada", Duration::from_secs(86_400));
        }
        if has_hash {
            batch.put_hashed(7, b"no key".to_vec());
        }
        keyspace.commit(batch).unwrap();
        if has_table {
            keyspace.table(NUMBERS).put(-3, 9).unwrap();
        }
    }
    store.close().unwrap();
}

/// A namespace, a key, a value and a deadline.
type Entry = (String, Bytes, Bytes, Option<SystemTime>);

/// All entries with a key, the definitions of the tables included.
fn entries_of(sandbox: &Sandbox, name: &str) -> Vec<Entry> {
    let store = pentad_engine::Store::open(sandbox.path(name)).unwrap();
    let names = store.namespaces();
    let keyspace: &dyn pentad_any::keyspace::Keyspace = &pentad_local_backend::Directory::new(store);
    let root = wait(keyspace.view(At::NOW)).unwrap();
    let mut entries = Vec::new();
    for name in [String::new()].into_iter().chain(names) {
        let view = wait(root.namespace(&name)).unwrap().unwrap();
        for row in Blocking(view.scan(Scan { deadlines: true, ..Scan::new(KeyRange::ALL) })) {
            let row = row.unwrap();
            let deadline = row.deadline.map(|time| SystemTime::UNIX_EPOCH + Duration::from_nanos(time));
            entries.push((name.clone(), row.key, row.value.unwrap(), deadline));
        }
    }
    entries
}

/// The words of `ran`'s messages from `opening` to the end of that line.
fn options_after(ran: &Ran, opening: &str) -> Vec<String> {
    let line = ran.errors.split_once(opening).map_or("", |(_, rest)| rest.lines().next().unwrap());
    line.split_whitespace().map(str::to_owned).collect()
}

fn check(sandbox: &Sandbox, path: &str, chosen: &[&str]) {
    let run = |store: &str, verb: &str, options: &[String]| {
        Ran::from(sandbox.pentad_on(store, &[verb, path]).args(options).output().unwrap())
    };
    let mut options = Vec::from_iter(chosen.iter().map(|option| (*option).to_owned()));
    let mut exported = run("store", "export", &options);
    if exported.code != 0 {
        assert!(exported.code == 2 && !sandbox.path(path).exists(), "{path}: {exported:?}");
        options.extend(options_after(&exported, ", or add "));
        exported = run("store", "export", &options);
    }
    // No option makes a path of every key.
    if exported.errors.contains("to a directory") {
        return;
    }
    assert_eq!(exported.code, 0, "{path} {options:?}: {exported:?}");
    let copy = format!("copy of {path}");
    let imported = run(&copy, "import", &options_after(&exported, "import these rows with "));
    let has = |option: &str| options.iter().any(|given| given == option);
    if has("--drop-keys") {
        return;
    }
    assert_eq!(imported.code, 0, "{path} {options:?}: {imported:?}");

    let mut expected = entries_of(sandbox, "store");
    expected.retain(|(namespace, key, _, deadline)| {
        let is_of_table = namespace == "pentad-tables" || key.starts_with(b"numbers\0");
        let is_dropped = (has("--no-namespaces") && !namespace.is_empty())
            || (has("--skip-tables") && is_of_table)
            || (has("--skip-expiring") && deadline.is_some());
        !is_dropped
    });
    assert_eq!(entries_of(sandbox, &copy), expected, "{path} {options:?}");
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, rng_seed: RngSeed::Fixed(47), max_shrink_iters: 30, ..ProptestConfig::default() })]

    #[test]
    fn f47_an_export_and_its_import_give_the_same_store(planted in planted()) {
        let sandbox = Sandbox::new();
        plant(&sandbox, &planted);
        for path in ["all.jsonl", "all.json", "all.csv", "all.tsv", "all.txt", "all"] {
            check(&sandbox, path, &[]);
        }
        check(&sandbox, "exact.tsv", &["--exact"]);
        check(&sandbox, "bare.csv", &["--no-header"]);
    }
}
