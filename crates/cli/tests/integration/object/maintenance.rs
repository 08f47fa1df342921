//! `verify`, `compact`, `backup` and `restore` for a store on object storage.

use std::fs;
use std::path::PathBuf;

use pentad_object_backend::{ObjectBackend, StoreEngine};

use super::shell::Shell;

/// Imports enough rows into `URL/live` for a table with a filter.
fn fill(shell: &Shell) {
    let rows: String = (0..500).map(|number| format!("k{number}\t{number:0100}\n")).collect();
    shell.both.sandbox.write("rows.tsv", rows);
    shell.done("--store URL/live import rows.tsv");
}

fn files(shell: &Shell, directory: &str) -> Vec<PathBuf> {
    fs::read_dir(shell.both.sandbox.path(directory)).unwrap().map(|file| file.unwrap().path()).collect()
}

#[test]
fn f30_verify_names_a_damaged_or_missing_table() {
    let shell = Shell::new();
    fill(&shell);
    assert_eq!(shell.done("--store URL/live verify --json").json()[0]["entries"], 500);
    let table = files(&shell, "objects/live/compacted").remove(0);
    // The open reads only the newest table.
    shell.done("--store URL/live put k v");
    let sound = fs::read(&table).unwrap();
    let check = || {
        let report = shell.ends("--store URL/live verify --json", 3, "is damaged").json().remove(0);
        let what = report["damage"][0]["what"].as_str().unwrap();
        assert!(what.contains(table.file_name().unwrap().to_str().unwrap()), "{what}");
    };
    // Entries, the batch log, and the filter, which begins with its name.
    let filter = sound.windows(3).rposition(|name| name == b"_bf").unwrap();
    for at in [9, sound.len() * 2 / 3, filter + 100] {
        let mut bytes = sound.clone();
        bytes[at] ^= 1;
        fs::write(&table, bytes).unwrap();
        check();
    }
    fs::remove_file(&table).unwrap();
    check();
}

#[test]
fn f25_f30_a_directory_of_objects_comes_back_from_its_backups() {
    a_bucket_comes_back(&Shell::new());
}

pub(super) fn a_bucket_comes_back(shell: &Shell) {
    let json = |line: &str| shell.done(&format!("{line} --json")).json();
    fill(shell);
    fill(shell);
    let compacted = json("--store URL/live compact --prune").remove(0);
    assert!(compacted["entries"] == 500 && compacted["pruned_commits"] == 2, "{compacted}");
    assert!(compacted["bytes_after"].as_u64().unwrap() < compacted["bytes_before"].as_u64().unwrap() / 2);
    for (to, restored) in [("URL/saved", "URL/first"), ("sa%20ved#", "URL/second")] {
        shell.done(&format!("--store URL/live backup {to}"));
        shell.done("--store URL/live --namespace n incr k");
        let second = json(&format!("--store URL/live backup {to} --keep 1")).remove(0);
        assert!(second["copied_bytes"].as_u64().unwrap() < 20_000 && second["given_up"] == 1, "{second}");
        let listed = json(&format!("backups {to}"));
        assert!(listed.len() == 1 && listed[0]["number"] == 2, "{listed:?}");
        shell.ends(&format!("--store {restored} restore {to} --number 1"), 2, "no such backup");
        assert_eq!(json(&format!("--store {restored} restore {to}"))[0]["entries"], 501);
        shell.done(&format!("--store {restored} compact"));
        for verb in ["scan", "log --namespace n"] {
            assert_eq!(
                json(&format!("--store {restored} {verb}")),
                json(&format!("--store URL/live {verb}"))
            );
        }
        shell.ends(&format!("--store {restored} restore {to}"), 2, "name an empty place");
        shell.ends(&format!("--store {restored} backup {to}"), 2, "another store");
        shell.ends(&format!("--store plain restore {to}"), 2, "must be a URL");
    }
}

#[test]
fn f25_f30_a_backup_beside_the_writer_has_the_log_and_a_damaged_one_makes_no_store() {
    let shell = Shell::new();
    fill(&shell);
    let writer = ObjectBackend::open(format!("{}/live", shell.url)).unwrap();
    writer.put_batch(&[("long".into(), vec![b'v'; 50_000].into())]).unwrap();
    shell.done("--store URL/live backup saved");
    shell.done("--store URL/live verify");
    assert_eq!(writer.put_batch(&[]), Ok(3));
    shell.done("--store URL/whole restore saved");
    assert_eq!(shell.done("--store URL/whole get long").bytes.len(), 50_000);
    let chunks = files(&shell, "saved/chunks");
    assert_eq!(chunks.len(), 4, "the record, the manifest, the table and the log");
    for (number, chunk) in chunks.iter().enumerate() {
        let sound = fs::read(chunk).unwrap();
        let mut bytes = sound.clone();
        bytes[sound.len() / 2] ^= 1;
        fs::write(chunk, bytes).unwrap();
        shell.ends(&format!("--store URL/{number} restore saved"), 3, "checksum");
        assert!(!shell.both.sandbox.path(format!("objects/{number}/pentad-store")).exists());
        fs::write(chunk, sound).unwrap();
    }
}

#[test]
fn f30_an_export_refuses_to_omit_prehashed_entries() {
    let shell = Shell::new();
    let mut batch = pentad_keyspace::Batch::new();
    batch.put("k", "v").put_hashed(7, b"v".to_vec());
    ObjectBackend::open(&shell.url).unwrap().keyspace().commit_blocking(batch).unwrap();
    shell.ends("--store URL export rows.jsonl", 2, "--skip-hashed");
}
