//! Opens the stores, nodes and backups that released commands have written; see `tests/golden/write`.

use std::path::Path;
use std::process::{Command, Stdio};

use pentad_testkit::{Process, free_address, until};

use crate::run::Ran;
use crate::support::Sandbox;

const RELEASES: [&str; 5] = ["2ee27d15", "c8317cd5", "cfeec004", "e80ee0e2", "58d8e488"];
/// The releases whose archives have a dictionary.
const WITH_DICTIONARY: &[&str] = RELEASES.split_at(2).1;
/// The releases whose archives have encrypted files, and a delete that can be undone.
const WITH_ENCRYPTION_AND_UNDO: &[&str] = RELEASES.split_at(3).1;

fn unpack(release: &str) -> Sandbox {
    let sandbox = Sandbox::new();
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden");
    let mut archives = ["gz", "xz"].into_iter().map(|suffix| golden.join(format!("{release}.tar.{suffix}")));
    let archive = archives.find(|archive| archive.exists()).unwrap();
    assert!(
        Command::new("tar").arg("-xf").arg(archive).current_dir(sandbox.path("")).status().unwrap().success()
    );
    sandbox
}

fn done(sandbox: &Sandbox, store: &str, arguments: &[&str]) -> String {
    let ran = Ran::from(sandbox.pentad_on(store, arguments).output().unwrap());
    assert_eq!(ran.code, 0, "{store}: {arguments:?}: {}", ran.errors);
    ran.text().to_owned()
}

fn serve(sandbox: &Sandbox, store: &str, address: &str, more: &[&str]) -> Process {
    let mut command = sandbox.pentad_on(store, &["serve", "--insecure", "--listen", address]);
    Process::serve(command.args(more).stderr(Stdio::null())).0
}

/// Compares a store with the export of the release.
fn check(sandbox: &Sandbox, store: &str, export: &str) {
    let found = done(sandbox, store, &["export", "--all-namespaces", "--format", "jsonl", "-"]);
    let expected = String::from_utf8(sandbox.read(export)).unwrap();
    assert_eq!(found.lines().count(), 342, "{store}");
    assert_eq!(
        found.lines().zip(expected.lines()).find(|(found, expected)| found != expected),
        None,
        "{store}"
    );
    done(sandbox, store, &["verify"]);
}

#[test]
fn released_stores_and_backups_open_whole() {
    for sandbox in RELEASES.map(unpack) {
        check(&sandbox, "store", "store.jsonl");
        sandbox.done(&["compact"]);
        check(&sandbox, "store", "store.jsonl");
        for origin in ["store", "node"] {
            let restored = format!("restored-{origin}");
            done(&sandbox, &restored, &["restore", &format!("{origin}-backups")]);
            check(&sandbox, &restored, &format!("{origin}.jsonl"));
            assert_eq!(done(&sandbox, &restored, &["incr", "counter"]), "41\n");
        }
    }
}

#[test]
fn a_released_dictionary_opens_whole() {
    for sandbox in WITH_DICTIONARY.iter().copied().map(unpack) {
        done(&sandbox, "restored", &["restore", "records-backups"]);
        for store in ["records", "restored"] {
            check(&sandbox, store, "records.jsonl");
            done(&sandbox, store, &["compact"]);
            check(&sandbox, store, "records.jsonl");
        }
    }
}

#[cfg(all(unix, feature = "object"))]
#[test]
fn a_released_encrypted_backup_and_bucket_open_whole() {
    for sandbox in WITH_ENCRYPTION_AND_UNDO.iter().copied().map(unpack) {
        let key = "--encryption-key-file=golden.key";
        done(&sandbox, "restored", &["restore", "encrypted-backups", key]);
        check(&sandbox, "restored", "records.jsonl");

        let bucket = format!("file://{}", sandbox.path("encrypted-bucket").display());
        let export = done(&sandbox, &bucket, &["export", "--format", "jsonl", "-", key]);
        assert!(export.as_bytes() == sandbox.read("records.jsonl"));
        assert_eq!(done(&sandbox, &bucket, &["incr", "counter", key]), "1\n");
        done(&sandbox, &bucket, &["verify", key]);
    }
}

#[test]
fn a_released_range_delete_can_be_undone() {
    for sandbox in WITH_ENCRYPTION_AND_UNDO.iter().copied().map(unpack) {
        done(&sandbox, "deleted", &["undo", "2"]);
        check(&sandbox, "deleted", "records.jsonl");
    }
}

#[test]
fn f37_released_continuous_backups_restore_their_last_and_earlier_commits() {
    RELEASES[1..].iter().for_each(|release| restore_continuous_backups(release));
}

fn restore_continuous_backups(release: &str) {
    let sandbox = unpack(release);
    let mut backups = vec![("store", "store-continuous".to_owned())];
    if cfg!(all(unix, feature = "object")) {
        backups.push(("node", format!("file://{}", sandbox.path("node-continuous").display())));
    }
    for (origin, from) in backups {
        let newest = format!("newest-{origin}");
        done(&sandbox, &newest, &["restore", &from]);
        check(&sandbox, &newest, &format!("{origin}.jsonl"));

        // The backup followed 40 increments.
        let listed: serde_json::Value =
            serde_json::from_str(&done(&sandbox, &newest, &["--json", "backups", &from])).unwrap();
        let at = (listed["sequence"].as_u64().unwrap() - 15).to_string();
        let earlier = format!("earlier-{origin}");
        done(&sandbox, &earlier, &["restore", &from, "--at", &at]);
        assert_eq!(done(&sandbox, &earlier, &["get", "counter"]), "25");
    }
}

/// The archive has a backup that followed `put a 1`, `put a 2`, `--namespace shop put tea 3`, `del a` and `compact --prune`.
#[test]
fn f37_a_continuous_backup_of_format_3_restores_each_commit() {
    let sandbox = unpack("continuous-3");
    let tea = Some("3");
    for (at, a, tea) in
        [("1", Some("1"), None), ("2", Some("2"), None), ("3", Some("2"), tea), ("4", None, tea)]
    {
        done(&sandbox, at, &["restore", "backups", "--at", at]);
        let get = |arguments: &[&str]| {
            let ran = Ran::from(sandbox.pentad_on(at, arguments).output().unwrap());
            (ran.code == 0).then(|| ran.text().to_owned())
        };
        assert_eq!(get(&["get", "a"]).as_deref(), a, "{at}");
        assert_eq!(get(&["get", "tea", "--namespace", "shop"]).as_deref(), tea, "{at}");
    }
}

#[test]
fn a_released_node_starts_and_hands_its_data_to_a_new_one() {
    for sandbox in RELEASES.map(unpack) {
        let (first, second) = (free_address(), free_address());
        let cluster = format!("pentad://{first}");
        let _old = serve(&sandbox, "node", &first, &["--moved"]);
        let members = || Ran::from(sandbox.pentad_on(&cluster, &["cluster", "members"]).output().unwrap());
        until("the node has moved", || members().text().contains(&first));
        check(&sandbox, &cluster, "node.jsonl");
        let _new = serve(&sandbox, "new", &second, &["--join", &first]);
        until("the new node votes", || members().text().matches("active").count() == 2);
        done(&sandbox, &cluster, &["cluster", "transfer", "2"]);
        check(&sandbox, &format!("pentad://{second}"), "node.jsonl");
        assert_eq!(done(&sandbox, &cluster, &["incr", "counter"]), "41\n");
    }
}
