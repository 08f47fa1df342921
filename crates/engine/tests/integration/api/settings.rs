//! A store remembers the settings that decide what it keeps.
//!
//! They once held for one open only. So a single `pentad put` pruned a batch log that its program retained
//! whole.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use pentad_engine::env::Environment;
use pentad_engine::env::sim::{SimClock, SimDisk, SimRandom};
use pentad_engine::{Batch, Options, Retention, Sequence, Store, Timestamp, repair};

const STORE: &str = "/store";

/// Options without settings, whose default retains one commit.
fn on(disk: &SimDisk) -> Options {
    let environment = Environment {
        disk: Arc::new(disk.clone()),
        clock: Arc::new(SimClock::new(1)),
        random: Arc::new(SimRandom::new(disk.operations())),
        background: false,
    };
    Options::new().segment_bytes(4096).default_retention(Retention::Commits(1)).environment(environment)
}

fn overwrite(store: &Store) {
    for number in 0..20 {
        store.put("key", vec![number; 500]).unwrap();
    }
}

#[test]
fn an_open_without_a_retention_prunes_nothing_that_an_earlier_one_retained() {
    let disk = SimDisk::new(1);
    overwrite(&on(&disk).retention(Retention::All).open(STORE).unwrap());
    assert_eq!(on(&disk).open_read_only(STORE).unwrap().oldest_batch(), Some(Sequence(1)));
    let store = on(&disk).open(STORE).unwrap();
    overwrite(&store);
    store.compact().unwrap();
    assert_eq!((store.oldest_batch(), store.sequence(), store.len()), (Some(Sequence(1)), Sequence(40), 1));
    assert_eq!(store.system_entries("").unwrap(), []);

    store.backup("/backups", &mut |_| ()).unwrap();
    store.close().unwrap();
    on(&disk).open_backups("/backups").unwrap().restore(None, "/restored", &mut |_| ()).unwrap();
    repair(Path::new(STORE), Path::new("/repaired"), &on(&disk), &mut |_| ()).unwrap();
    for copy in ["/restored", "/repaired"] {
        assert_eq!(on(&disk).open(copy).unwrap().retention(), Retention::All, "{copy}");
    }
}

#[test]
fn the_last_retention_of_the_options_is_remembered_and_no_other() {
    let disk = SimDisk::new(1);
    assert_eq!(on(&disk).open(STORE).unwrap().retention(), Retention::Commits(1));
    let age = Retention::Age(Duration::from_secs(60));
    for retention in
        [age, Retention::Bytes(9000), Retention::Commits(7), Retention::All, Retention::Automatic]
    {
        on(&disk).retention(retention).open(STORE).unwrap().set_retention(Retention::Commits(3)).unwrap();
        on(&disk).retention(Retention::Commits(4)).open_read_only(STORE).unwrap();
        assert_eq!(on(&disk).open(STORE).unwrap().retention(), retention);
    }
}

#[test]
fn the_limit_on_the_history_is_remembered() {
    let disk = SimDisk::new(1);
    on(&disk).retention(Retention::All).history_bytes(2000).open(STORE).unwrap();
    let store = on(&disk).open(STORE).unwrap();
    overwrite(&store);
    assert!(store.at(Sequence(19)).is_ok() && store.at(Sequence(1)).is_err());
}

#[test]
fn f03_a_store_with_a_damaged_setting_keeps_everything_and_says_so() {
    let disk = SimDisk::new(1);
    let count = 0x0102_0304_0506_u64;
    overwrite(&on(&disk).retention(Retention::Commits(count)).open(STORE).unwrap());
    let mut image = disk.image();
    let log = image.get_mut(Path::new("/store/0000000000000001.log")).unwrap();
    let at = log.windows(8).position(|bytes| bytes == count.to_le_bytes()).unwrap();
    log[at] ^= 1;
    let store = on(&SimDisk::from_image(2, &image)).open(STORE).unwrap();
    assert_eq!(store.retention(), Retention::All);
    assert!(store.stats().upkeep_failures.concat().contains("reading the settings"));
}

#[test]
fn the_settings_are_written_as_the_format_page_says() {
    let disk = SimDisk::new(1);
    let entry = |store: &Store, name| store.get_system(format!("pentad/settings/{name}")).unwrap().unwrap();
    let words = |words: [u64; 2]| words.map(u64::to_le_bytes).concat();
    let age = Retention::Age(Duration::from_nanos(8));
    for (retention, expected) in [
        (Retention::All, [1, 0]),
        (Retention::Commits(7), [2, 7]),
        (age, [3, 8]),
        (Retention::Bytes(9), [4, 9]),
        (Retention::Automatic, [0, 0]),
    ] {
        assert_eq!(
            *entry(&on(&disk).retention(retention).open(STORE).unwrap(), "retention"),
            words(expected)
        );
    }
    let store = on(&disk).history_bytes(5).open(STORE).unwrap();
    let mut batch = Batch::new();
    batch.put("key", "value").at(Timestamp(1 << 40));
    store.commit(batch).unwrap();
    store.maintain().unwrap();
    assert_eq!(*entry(&store, "history-bytes"), words([5, 0]));
    assert_eq!(*entry(&store, "clock-offset"), words([(1 << 40) - 1, 1]));
}
