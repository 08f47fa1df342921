//! Encrypted directories that lose and change their files, or get the key object of another place.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use pentad_any::{
    Backups, Durability, EncryptionKey, ErrorKind, LocalOptions, Options, RestorePoint, Store, engine,
};
use pentad_testkit::{Random, copy_tree, files_below};

use super::Target::Encrypted;

fn contents(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    files_below(directory).into_iter().map(|file| (file.clone(), fs::read(file).unwrap())).collect()
}

/// Loses, cuts or changes a file. Spares the key object and the newest index, which only an operator can replace.
fn harm(directory: &Path, random: &mut Random) -> String {
    let mut indexes = files_below(&directory.join("index"));
    indexes.sort();
    indexes.pop();
    let mut files = [files_below(&directory.join("chunks")), indexes].concat();
    files.sort();
    let path = &files[random.index(files.len())];
    let mut bytes = fs::read(path).unwrap();
    let at = random.index(bytes.len().max(1));
    let harm = random.pick(&["lose", "cut", "change"]);
    match harm {
        "lose" => fs::remove_file(path).unwrap(),
        "cut" => fs::write(path, &bytes[..at]).unwrap(),
        _ => {
            if let Some(byte) = bytes.get_mut(at) {
                *byte ^= 1;
            }
            fs::write(path, bytes).unwrap();
            // Only a reread finds a change within the tick of the last index.
            let later = SystemTime::now() + Duration::from_secs(1);
            File::options().write(true).open(path).unwrap().set_modified(later).unwrap();
        }
    }
    format!("{harm} {}", path.display())
}

#[test]
fn f38_no_success_in_a_harmed_encrypted_directory_fails_to_restore() {
    let seeds = std::env::var("PENTAD_BACKUP_SEEDS").map_or(2, |count| count.parse().unwrap());
    for seed in 0..seeds {
        let mut random = Random::new(seed);
        let dir = tempfile::tempdir().unwrap();
        let to = dir.path().join("backups");
        let short = LocalOptions::new().engine(engine::Options::new().segment_bytes(32 << 10));
        let of_store = Options::new().directory(short).durability(Durability::Deferred);
        let store = Store::open_with(dir.path().join("data"), &of_store).unwrap();
        let options = Encrypted.on_demand().keep(2);
        let continuous = (seed % 2 == 0).then(|| store.backup_continuously(&to, &options).unwrap());
        let back_up = || match &continuous {
            Some(backup) => backup.flush(),
            None => store.backup_with(&to, &options).map(drop),
        };
        back_up().unwrap();
        for step in 0..12 {
            for _ in 0..random.below(8) {
                store.put(random.below(20).to_string(), random.bytes(5_000)).unwrap();
            }
            if random.percent(20) {
                store.prune(u64::MAX).unwrap();
                store.compact().unwrap();
            }
            let story = format!("seed {seed}, step {step}: {}", harm(&to, &mut random));
            back_up().or_else(|_| back_up()).expect(&story);
            let new = dir.path().join(step.to_string());
            let restored = Encrypted.backups(&to).restore(RestorePoint::newest(), new).expect(&story);
            let rows = |store: &Store| Vec::from_iter(store.prefix("").map(Result::unwrap));
            assert!(rows(&restored) == rows(&store), "{story}");
        }
    }
}

/// The error called the index changed. The operator moved it away, and the next backup deleted all chunks.
#[test]
fn f38_the_key_object_of_another_place_is_named_and_costs_no_chunk() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name| dir.path().join(name);
    let store = Store::in_memory().unwrap();
    store.put("key", "1").unwrap();
    for place in ["ours", "other"] {
        store.backup_with(path(place), &Encrypted.on_demand()).unwrap();
    }
    fs::rename(path("ours/keys"), path("saved")).unwrap();
    copy_tree(&path("other/keys"), &path("ours/keys"));
    let assert_refused = || {
        let before = contents(&path("ours"));
        let listing = Encrypted.backups(&path("ours")).list().unwrap_err();
        let backup = store.backup_with(path("ours"), &Encrypted.on_demand()).unwrap_err();
        let new_key = EncryptionKey::from_bytes(&[2; 32]);
        let change = Encrypted.options().change_encryption_key(path("ours"), &new_key).unwrap_err();
        for error in [listing, backup, change] {
            assert_eq!(error.kind(), ErrorKind::Damaged);
            assert!(error.to_string().contains("key object of another place"), "{error}");
        }
        assert!(contents(&path("ours")) == before);
    };
    assert_refused();
    fs::rename(path("ours/index"), path("index")).unwrap();
    assert_refused();

    fs::rename(path("index"), path("ours/index")).unwrap();
    fs::remove_dir_all(path("ours/keys")).unwrap();
    let without_key = Backups::at(path("ours")).list().unwrap_err();
    assert!(without_key.to_string().contains("keys/ is missing"), "{without_key}");
    fs::rename(path("saved"), path("ours/keys")).unwrap();
    assert_eq!(Encrypted.newest_value(&path("ours")), "1");
}

#[test]
fn f38_a_cleanup_spares_the_chunks_of_another_key_and_removes_temporary_files() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name| dir.path().join(name);
    let store = Store::in_memory().unwrap();
    store.put("key", "1").unwrap();
    for place in ["ours", "other"] {
        store.backup_with(path(place), &Encrypted.on_demand()).unwrap();
    }
    let mut foreign = Vec::new();
    for chunk in files_below(&path("other/chunks")) {
        let copy = path("ours/chunks").join(chunk.file_name().unwrap());
        fs::copy(chunk, &copy).unwrap();
        foreign.push(copy);
    }
    let temporary = ["ours/chunks/000000000002-00#1", "ours/index/000000000002#17"].map(path);
    for file in &temporary {
        fs::write(file, "killed").unwrap();
    }
    store.backup_with(path("ours"), &Encrypted.on_demand().keep(1)).unwrap();
    assert!(!foreign.is_empty() && foreign.iter().all(|chunk| chunk.exists()));
    assert!(!temporary.iter().any(|file| file.exists()));
}

/// After a failed first backup, the command took the directory for one with the backups of a bucket.
#[test]
fn messages_name_an_encrypted_directory_by_its_path() {
    let dir = tempfile::tempdir().unwrap();
    let to = dir.path().canonicalize().unwrap().join("backups");
    Store::in_memory().unwrap().backup_with(&to, &Encrypted.on_demand()).unwrap();
    fs::remove_dir_all(to.join("index")).unwrap();
    let backups = Encrypted.backups(&to);
    assert!(!backups.are_of_bucket().unwrap());
    let error = backups.restore(RestorePoint::newest(), dir.path().join("new")).unwrap_err();
    assert_eq!(error.to_string(), format!("there are no backups at {}", to.display()));
}

#[test]
fn f38_the_backup_of_an_idle_store_replaces_any_lost_chunk_and_names_the_loss_of_all() {
    let to = tempfile::tempdir().unwrap();
    let store = Store::in_memory().unwrap();
    store.put("key", "1").unwrap();
    let backup = store.backup_continuously(to.path(), &Encrypted.on_demand()).unwrap();
    backup.flush().unwrap();
    let chunks = || files_below(&to.path().join("chunks"));
    for chunk in chunks() {
        // The probe of a later round may have gone already.
        drop(fs::remove_file(chunk));
        backup.flush().unwrap();
        assert_eq!(Encrypted.newest_value(to.path()), "1");
    }
    for chunk in chunks() {
        fs::remove_file(chunk).unwrap();
    }
    let error = backup.stop().unwrap_err();
    assert!(error.to_string().contains("the records of all backups"), "{error}");
}
