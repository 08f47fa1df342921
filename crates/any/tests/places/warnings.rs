//! The warnings of all layers take one channel.

use std::sync::{Mutex, Once};
use std::time::{Duration, Instant};

use pentad_any::engine::env::Environment;
use pentad_any::engine::env::sim::SimDisk;
use pentad_any::{Durability, LocalOptions, Options, Store};
use pentad_testkit::PATIENCE;

use crate::site::{Place, Site};

static WARNINGS: Mutex<Vec<String>> = Mutex::new(Vec::new());

/// Collects the warnings of all tests of this process from now on.
fn listen() {
    static LISTENING: Once = Once::new();
    LISTENING.call_once(|| pentad_any::on_warning(|text| WARNINGS.lock().unwrap().push(text.to_owned())));
}

fn count_warnings_with(part: &str) -> usize {
    WARNINGS.lock().unwrap().iter().filter(|text| text.contains(part)).count()
}

#[test]
fn a_place_warns_of_the_options_that_it_ignores() {
    listen();
    let options = Options::new().durability(Durability::Deferred).compression(false).scrub(1 << 20);
    let site = Site::start(Place::ServedDirectory);
    Store::open_with(site.address(), &options).unwrap();
    assert_eq!(count_warnings_with("a cluster ignores these options: `durability`, `scrub`"), 1);

    #[cfg(feature = "object")]
    {
        Store::open_with("memory:///", &options).unwrap();
        assert_eq!(count_warnings_with("a bucket ignores these options: `scrub`"), 1);
    }

    Store::in_memory_with(&options.shared(true)).unwrap().put("tea", "green").unwrap();
    assert_eq!(count_warnings_with("a store in memory ignores these options: `shared`"), 1);
}

/// The drop lost this error in silence, although the last commit was not durable.
#[test]
fn a_drop_warns_if_it_cannot_close_the_store() {
    listen();
    let disk = SimDisk::new(1);
    let environment = Environment { disk: std::sync::Arc::new(disk.clone()), ..Environment::real() };
    let on_disk = LocalOptions::new().map_engine(|engine| engine.environment(environment));
    let options = Options::new().directory(on_disk).durability(Durability::Deferred);
    drop(Store::open_with("/sound", &options).unwrap());
    assert_eq!(count_warnings_with("/sound"), 0);

    let store = Store::open_with("/failing", &options).unwrap();
    store.put("tea", "green").unwrap();
    disk.fail_after(disk.operations());
    drop(store);
    assert_eq!(count_warnings_with("the dropped store /failing did not close properly"), 1);
}

#[test]
fn a_scrub_warns_of_damage() {
    listen();
    let directory = tempfile::tempdir().unwrap();
    let store = Store::open(directory.path()).unwrap();
    store.put("tea", "a value that the disk loses").unwrap();
    store.prune(u64::MAX).unwrap();
    store.compact().unwrap();
    store.close().unwrap();
    for file in std::fs::read_dir(directory.path()).unwrap() {
        let path = file.unwrap().path();
        let Ok(mut bytes) = std::fs::read(&path) else { continue };
        if let Some(at) = bytes.windows(5).position(|window| window == b"loses") {
            bytes[at] ^= 1;
            std::fs::write(&path, bytes).unwrap();
        }
    }

    let _scrubbed = Store::open_with(directory.path(), &Options::new().scrub(1 << 30)).unwrap();
    let warning = format!("the scrub has found damaged regions in {}", directory.path().display());
    let begun = Instant::now();
    while count_warnings_with(&warning) == 0 {
        assert!(begun.elapsed() < PATIENCE, "no warning");
        std::thread::sleep(Duration::from_millis(10));
    }
}

#[test]
fn a_drop_warns_if_the_last_round_of_a_backup_fails() {
    listen();
    let folder = tempfile::tempdir().unwrap();
    let target = folder.path().join("replaced-target");
    let store = Store::open(folder.path().join("store")).unwrap();
    let backup = store.backup_continuously(&target, &crate::backups::on_demand()).unwrap();
    backup.flush().unwrap();
    store.put("tea", "green").unwrap();
    std::fs::remove_dir_all(&target).unwrap();
    std::fs::write(&target, "a file").unwrap();
    drop(backup);

    let warnings = WARNINGS.lock().unwrap().clone();
    let is_about_target =
        |text: &String| text.contains("may lack the last commits") && text.contains("replaced-target");
    assert!(warnings.iter().any(is_about_target), "{warnings:?}");
}
