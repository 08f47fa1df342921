//! Histories in files, so that those of a run can be checked again: a directory with a file for each key.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use pentad_traits::conformance::history::{Operation, is_linearizable, parse, print};

use crate::settings;

/// Where a run saves its histories. The next run replaces them.
pub(crate) fn newest() -> PathBuf {
    Path::new(env!("CARGO_TARGET_TMPDIR")).join("chaos-history")
}

/// Replaces what is in `dir` by these histories.
pub(crate) fn save(dir: &Path, keys: &BTreeMap<String, Vec<Operation>>) {
    if dir.exists() {
        fs::remove_dir_all(dir).unwrap_or_else(|error| panic!("{}: {error}", dir.display()));
    }
    fs::create_dir_all(dir).unwrap_or_else(|error| panic!("{}: {error}", dir.display()));
    for (key, operations) in keys {
        let path = dir.join(key);
        fs::write(&path, print(operations)).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    }
}

/// Checks the histories in `dir`. Returns the keys whose history is not linearizable, and the number of all operations.
pub(crate) fn check(dir: &Path) -> (Vec<String>, usize) {
    let files = fs::read_dir(dir).unwrap_or_else(|error| panic!("{}: {error}", dir.display()));
    let mut paths: Vec<PathBuf> = files.map(|file| file.unwrap().path()).collect();
    paths.sort();
    let (mut wrong, mut count) = (Vec::new(), 0);
    for path in paths {
        let text = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        let operations = parse(&text).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        count += operations.len();
        if !is_linearizable(&operations) {
            wrong.push(path.file_name().expect("a file has a name").to_string_lossy().into_owned());
        }
    }
    assert!(count > 0, "there is no history in {}", dir.display());
    (wrong, count)
}

#[test]
#[ignore = "`cargo xtask stress chaos --check DIR` runs it"]
fn the_histories_of_an_earlier_run_are_linearizable() {
    let dir = settings::checked();
    let (wrong, count) = check(&dir);
    println!("{count} operations in {}", dir.display());
    assert!(wrong.is_empty(), "not linearizable: the histories of {}", wrong.join(", "));
}

#[test]
fn a_saved_history_is_judged_as_before() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path().join("histories");
    let good = parse("0 9 put 1\n10 - put 2\n20 29 get 2\n").unwrap();
    let stale = parse("0 9 put 1\n10 19 put 2\n20 29 get 1\n").unwrap();
    save(&dir, &BTreeMap::from([("old".to_owned(), stale.clone())]));
    save(&dir, &BTreeMap::from([("good".to_owned(), good), ("stale".to_owned(), stale)]));
    assert_eq!(check(&dir), (vec!["stale".to_owned()], 6));
}
