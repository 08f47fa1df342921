//! `key`, and `--encryption-key-file` with backups, buckets and servers.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use pentad_testkit::{Process, files_below, until};

use super::shell::Shell;

const KEY: &str = "--encryption-key-file one.key";
const OTHER: &str = "--encryption-key-file other.key";
const WORD: &str = "Marzipan";

/// Has two keys, and a store with [`WORD`] in a namespace, a key and a value.
fn shell() -> Shell {
    let shell = Shell::new();
    shell.ends("key new one.key", 0, "you lose all data");
    shell.done("key new other.key");
    plant(&shell, "--store store");
    shell
}

fn plant(shell: &Shell, store: &str) {
    shell.done(&format!("{store} --namespace {WORD} put {WORD} {WORD}"));
}

fn assert_planted(shell: &Shell, store: &str) {
    assert_eq!(shell.done(&format!("{store} --namespace {WORD} get {WORD}")).text(), WORD);
}

fn contents(shell: &Shell, folder: &str) -> BTreeMap<PathBuf, Vec<u8>> {
    let files = files_below(&shell.both.sandbox.path(folder));
    assert!(!files.is_empty());
    files.into_iter().map(|file| (file.clone(), fs::read(file).unwrap())).collect()
}

fn shows_word(shell: &Shell, folder: &str) -> bool {
    contents(shell, folder).values().any(|bytes| bytes.windows(WORD.len()).any(|it| it == WORD.as_bytes()))
}

#[test]
fn no_object_shows_a_planted_word() {
    let shell = shell();
    plant(&shell, "--endpoints NODE");
    for (name, source) in [("directory", "--store store"), ("cluster", "--endpoints NODE")] {
        shell.done(&format!("{source} backup objects/{name} {KEY}"));
        shell.done(&format!("--store from-{name} restore URL/{name} {KEY}"));
        assert_planted(&shell, &format!("--store from-{name}"));
    }
    shell.done(&format!("copy store URL/live {KEY}"));
    shell.done(&format!("--store URL/live compact {KEY}"));
    shell.done(&format!("--store URL/live backup URL/saved {KEY}"));
    shell.done(&format!("--store URL/restored restore URL/saved {KEY}"));
    assert!(!shows_word(&shell, "objects"));

    shell.done("copy URL/restored URL/plain --from-encryption-key-file one.key");
    assert!(shows_word(&shell, "objects/plain"));
    shell.done("--store URL/plain backup of-plain --to-encryption-key-file other.key");
    assert!(!shows_word(&shell, "of-plain"));
    shell.done(&format!("--store URL/again restore of-plain {OTHER}"));
    assert_planted(&shell, &format!("--store URL/again {OTHER}"));
}

#[test]
fn the_key_applies_to_the_url_of_an_export_or_an_import() {
    let shell = shell();
    shell.done(&format!("--store store --namespace {WORD} export URL/live {KEY}"));
    assert!(!shows_word(&shell, "objects"));
    let report = shell.done(&format!("--store new --namespace {WORD} import URL/live {KEY}"));
    assert!(!report.text().contains("one.key"));
    assert_planted(&shell, "--store new");
}

#[test]
fn a_verification_names_each_missing_chunk_in_the_backup_of_a_bucket() {
    let shell = shell();
    plant(&shell, &format!("--store URL/live {KEY}"));
    shell.done(&format!("--store URL/live backup saved {KEY}"));
    for (path, bytes) in contents(&shell, "saved/chunks") {
        let name = path.file_name().unwrap().to_str().unwrap();
        // The probe for conditional puts belongs to no backup.
        if name.starts_with("000000000000") {
            continue;
        }
        fs::remove_file(&path).unwrap();
        let report = shell.ends(&format!("backups saved --verify {KEY}"), 3, "damaged backups");
        assert!(report.text().contains(name), "{}", report.text());
        fs::write(&path, bytes).unwrap();
    }
}

#[test]
fn a_key_is_used_or_refused_before_any_change() {
    let shell = shell();
    shell.done(&format!("--store store backup objects/saved {KEY}"));
    shell.done("--store store backup objects/plain");
    plant(&shell, &format!("--store URL/live {KEY}"));
    let before = contents(&shell, "objects");
    for line in [
        "--store store backup objects/saved --keep 1",
        "--store store backup URL/saved --follow",
        "backups objects/saved --remove 1",
        "--store new restore objects/saved",
        "--store URL/live put k v",
        "--store URL/live backup objects/new",
        "--store URL/live serve --insecure --listen 127.0.0.1:0",
    ] {
        shell.ends(line, 2, "no encryption key was given");
        shell.ends(&format!("{line} {OTHER}"), 2, "wrong encryption key");
    }
    for line in ["--store store backup objects/plain", "--store new restore objects/plain"] {
        shell.ends(&format!("{line} {KEY}"), 2, "not encrypted");
    }
    for line in ["--store new put k v", "--endpoints NODE put k v", "copy store new", "--store new serve"] {
        shell.ends(&format!("{line} {KEY}"), 2, "encrypted file system");
    }
    shell.ends(&format!("--store store backup store/saved {KEY}"), 2, "inside the store");
    assert!(contents(&shell, "objects") == before && !shell.both.sandbox.path("new").exists());

    let key = fs::read_to_string(shell.both.sandbox.path("one.key")).unwrap();
    let refused = shell.ends(&format!("backups objects/saved --encryption-key-file {key}"), 2, "a secret");
    assert!(!refused.errors.contains(&key[20..36]));
}

#[test]
fn encrypted_backups_are_incremental_and_a_salvage_keeps_the_sound_rows() {
    let shell = shell();
    shell.tree("long", 1);
    shell.done("--store store import tree");
    let copied =
        || shell.done(&format!("--store store --json backup saved {KEY}")).json()[0]["copied_bytes"].as_u64();
    assert!(copied().unwrap() > 1 << 20);
    shell.done("--store store put later 1");
    assert!(copied().unwrap() < 100_000);

    let (path, mut bytes) =
        contents(&shell, "saved").into_iter().max_by_key(|(_, bytes)| bytes.len()).unwrap();
    bytes[500_000] ^= 1;
    fs::write(path, bytes).unwrap();
    shell.ends(&format!("backups saved --verify {KEY}"), 3, "damaged");
    shell.ends(&format!("--store new restore saved {KEY}"), 3, "damaged");
    shell.ends(&format!("--store new restore saved --damaged {KEY}"), 3, "pentad repair");
    shell.ends("--store new repair repaired", 3, "");
    assert_planted(&shell, "--store repaired");
}

#[test]
fn servers_go_on_after_a_change_of_their_key() {
    let shell = shell();
    let serve = |line| {
        Process::serve(&mut shell.command(&format!("serve {line} --insecure --listen 127.0.0.1:0 {KEY}")))
    };
    let (bucket, of_bucket) = serve("--store URL/live");
    let (directory, of_directory) =
        serve("--store served --standalone --backup URL/saved --backup-interval 50ms");
    until("the backup has begun", || shell.run(&format!("backups URL/saved {KEY}")).code == 0);
    for (place, address) in [("live", of_bucket), ("saved", of_directory)] {
        shell.done(&format!("key change URL/{place} {KEY} --new-key-file other.key"));
        plant(&shell, &format!("--endpoints {address}"));
    }
    assert_planted(&shell, &format!("--store URL/live {OTHER}"));
    let sequence = shell.done("--store served stats --json").json()[0]["sequence"].clone();
    let restore = format!("--store new restore URL/saved --at {sequence} {OTHER}");
    until("the backup has the commit", || shell.run(&restore).code == 0);
    assert_planted(&shell, "--store new");
    drop((bucket, directory));
    assert!(!shows_word(&shell, "objects"));
}

/// Such a store could not compact, but passed for sound.
#[test]
fn verify_finds_a_damaged_plan_of_the_compactor() {
    let shell = shell();
    for (name, key) in [("plain", "--raw"), ("encrypted", KEY)] {
        let store = format!("--store URL/{name} {key}");
        plant(&shell, &store);
        plant(&shell, &store);
        shell.done(&format!("{store} compact"));
        let (newest, _) = contents(&shell, &format!("objects/{name}/compactions")).pop_last().unwrap();
        fs::write(&newest, "").unwrap();
        shell.ends(&format!("{store} verify"), 3, "is damaged");
        fs::remove_file(newest).unwrap();
        shell.done(&format!("{store} compact"));
        shell.done(&format!("{store} verify"));
        assert_planted(&shell, &store);
    }
}
