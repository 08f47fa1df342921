//! `copy` between a directory and a node, and `--store` with the address of a cluster.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use pentad_engine::{Batch, Options, Store, key_hash};

use crate::both::Both;
use crate::run::Ran;

/// Runs a line in which `NODE` stands for the URL of the node.
pub(super) fn ends(both: &Both, line: &str, code: i32, message: &str) -> Ran {
    let mut command = Command::new(env!("CARGO_BIN_EXE_pentad"));
    let line = line.replace("NODE", &format!("pentad://{}", both.address));
    let ran = Ran::from(command.current_dir(both.sandbox.path("")).args(line.split(' ')).output().unwrap());
    assert!(ran.code == code && ran.errors.contains(message), "{line}: exit {}: {}", ran.code, ran.errors);
    ran
}

fn long(mib: u32) -> Vec<u8> {
    (0..mib << 18).flat_map(u32::to_le_bytes).collect()
}

/// Creates a store with every kind of entry: 2,511 entries, 5 of them prehashed, and 2 namespaces.
pub(crate) fn fill(path: &Path) {
    let store = Store::open(path).unwrap();
    let mut batch = Batch::new();
    for row in 0..2_500 {
        batch.put(format!("row:{row}"), row.to_string());
    }
    batch.put("", "").put("long", long(9)).put_expiring(b"\xff", "ends", Duration::from_secs(86_400));
    batch.put_hashed(7, "alone").put_hashed(key_hash(b"long older"), long(2)).put("long older", "keyed");
    batch.put("newer", "keyed").put_hashed(key_hash(b"newer"), "prehashed");
    batch.in_namespace(&store.namespace("orders").unwrap());
    batch.put_hashed(8, long(2)).put_hashed(key_hash(b"older"), "prehashed").put("older", "keyed");
    store.commit(batch).unwrap();
    store.namespace("empty").unwrap();
}

/// Fails unless the two stores have the same entries, and each hash leads to the same one.
pub(crate) fn assert_equal(source: &Path, copy: &Path) {
    let contents = |path| {
        let store = Options::new().open_read_only(path).unwrap();
        let parts = store.namespaces().into_iter().map(|name| store.find_namespace(&name).unwrap().unwrap());
        let mut entries = Vec::new();
        for part in parts.chain([store.clone()]) {
            for entry in part.snapshot().unwrap().newest_first().unwrap().map(Result::unwrap) {
                let deadline =
                    entry.key.as_ref().and_then(|key| part.entry_info(key).unwrap().unwrap().deadline);
                let newest = key_hash(&part.get_hashed(entry.key_hash).unwrap().unwrap());
                let by_key =
                    entry.key.as_ref().map(|key| key_hash(&part.get_with_hashed(key).unwrap().unwrap()));
                let value = key_hash(&entry.value);
                entries.push((
                    part.namespace_name(),
                    entry.key_hash,
                    entry.key,
                    value,
                    deadline,
                    newest,
                    by_key,
                ));
            }
        }
        entries.sort();
        (store.namespaces(), entries)
    };
    let (source, copy) = (contents(source), contents(copy));
    assert_eq!((&copy.0, copy.1.len()), (&source.0, source.1.len()));
    source.1.iter().zip(&copy.1).for_each(|(source, copy)| assert_eq!(copy, source));
}

#[test]
fn a_store_comes_back_whole_from_a_cluster() {
    let both = Both::new();
    let path = |name| both.sandbox.path(name);
    fill(&path("source"));
    ends(&both, "copy source NODE", 2, "it has 1 entry already; --force");
    ends(&both, "--store NODE del first", 0, "");
    for line in ["copy source NODE --json", "copy NODE back --json"] {
        let report = ends(&both, line, 0, "").json().remove(0);
        let counts = ["copied", "prehashed", "namespaces", "target_entries"].map(|name| &report[name]);
        assert_eq!(counts, [2_511, 5, 2, 2_511], "{line}");
    }
    assert_equal(&path("source"), &path("back"));

    // A repeated copy completes an incomplete one.
    ends(&both, "--store back del --prefix row:1", 0, "");
    assert!(ends(&both, "copy source back --force", 0, "").text().contains("the target has 2,511 entries"));
    assert_equal(&path("source"), &path("back"));

    ends(&both, "copy NODE part --namespace orders", 0, "");
    assert_eq!(ends(&both, "--store part namespaces", 0, "").text(), "orders\n");
    assert_eq!(ends(&both, "--store part scan --count", 0, "").text(), "0\n");
    ends(&both, "copy store part", 2, "it has 3 entries already");
}

/// A copy wrote keys with one hash in key order, so a read by that hash found another entry afterwards.
#[test]
fn a_copy_keeps_the_order_of_entries_with_one_hash() {
    // XXH3 multiplies the second word by zero if the first word equals the start of its secret.
    let key = |letter| [&b"\xb8\xfe\x6c\x39\x23\xa4\x4b\xbe"[..], &[letter; 8], b"the same sixteen"].concat();
    let hash = key_hash(&key(b'a'));
    assert_eq!(key_hash(&key(b'b')), hash);
    let both = Both::new();
    let store = Store::open(both.sandbox.path("source")).unwrap();
    // Each name lists the writes of its namespace. `h` is the entry without a key.
    for order in ["ab", "ba", "hba", "bha", "ahb", "bah", "chab"] {
        let mut batch = Batch::new();
        for letter in order.bytes() {
            match letter {
                b'h' => batch.put_hashed(hash, "hashed"),
                _ => batch.put_expiring(key(letter), vec![letter; 9], Duration::from_secs(86_400)),
            };
        }
        store.namespace(order).unwrap().commit(batch).unwrap();
    }
    store.close().unwrap();
    ends(&both, "--store NODE del first", 0, "");
    for line in ["copy source NODE", "copy NODE back", "copy source compressed --compress"] {
        assert!(ends(&both, line, 0, "").text().starts_with("copied 20 entries"));
    }
    for copy in ["back", "compressed"] {
        assert_equal(&both.sandbox.path("source"), &both.sandbox.path(copy));
    }
}

#[test]
fn a_copy_refuses_its_source_and_a_missing_store() {
    let both = Both::new();
    for line in ["copy store ./store/", "copy store store/inner", "copy NODE NODE/"] {
        ends(&both, &format!("{line} --force"), 2, "it is the source");
    }
    ends(&both, "copy nothing new", 3, "nothing");
    ends(&both, "copy store node", 2, "belongs to the node");
    ends(&both, "copy store NODE/orders", 2, "no path");
    ends(&both, "--store store copy store new", 2, "FROM and TO");
    assert!(!both.sandbox.path("new").exists() && !both.sandbox.path("store/inner").exists());
}

#[test]
fn f03_a_damaged_source_fails_the_copy_and_the_message_says_what_to_do() {
    let both = Both::new();
    both.sandbox.done(&["put", "k", "a precious value"]);
    both.sandbox.done(&["put", "z", "1"]);
    let log = "store/0000000000000001.log";
    let mut bytes = both.sandbox.read(log);
    let at = bytes.windows(8).position(|bytes| bytes == b"precious").unwrap();
    bytes[at] ^= 1;
    both.sandbox.write(log, bytes);
    assert!(ends(&both, "copy store NODE --force", 3, "pentad repair").bytes.is_empty());
}

#[test]
fn the_url_of_a_cluster_works_wherever_endpoints_do() {
    let both = Both::new();
    for verb in
        ["put k v", "cluster status", "verify", "compact", "backup backups", "bench --rows 9 --time 1ms"]
    {
        ends(&both, &format!("--store NODE {verb}"), 0, "");
    }
    assert_eq!(both.remote(&["get", "k"], b"").text(), "v");
    ends(&both, "--store new import NODE", 0, "");
    assert_eq!(ends(&both, "--store new scan", 0, "").text(), "first\t1\nk\tv\n");
    for verb in ["serve --insecure", "repair other", "restore backups", "cluster recover"] {
        ends(&both, &format!("--store NODE {verb}"), 2, "must name a directory, not a pentad:// URL");
    }
    ends(&both, "--store store backup NODE", 2, "not at a pentad:// URL");
    ends(&both, "--store pentad://127.0.0.1:x get k", 2, "no port");
    assert!(!both.sandbox.path("pentad:").exists());
}

#[test]
fn a_cluster_takes_the_prehashed_entries_of_a_container() {
    let both = Both::new();
    // An import into a directory with a smaller alignment would add a warning.
    std::fs::rename(both.sandbox.path("store"), both.sandbox.path("compact")).unwrap();
    ends(&both, "copy compact store --alignment 64", 0, "");
    let mut container = crate::container::Container::new(64);
    container.put("a", "1").put("b", "2");
    both.sandbox.write("old.bin", container.bytes);
    both.sandbox.write("keys", "a\n");
    let import = ["import", "--format", "simd-r-drive", "old.bin", "--keys", "keys"];
    for import in [&import[..4], &import] {
        assert_eq!(both.same(import).code, 0);
        assert_eq!(both.same(&["scan", "--newest-first"]).text().lines().count(), 3);
    }
    assert!(both.same(&["export", "--format", "tsv", "-"]).errors.contains("--skip-hashed"));
}
