//! F12: a value keeps its file mapped. Windows then refuses to truncate the file, and may refuse to remove it.

use std::path::Path;

use pentad_engine::{Durability, Options, Retention, verify};

use crate::harness::request::Request;
use crate::harness::world::{Cut, STORE, World};

const VALUE_BYTES: usize = 1 << 20;

/// `bytes` returns the length of all files of the store except its reserve.
fn values_outlive_their_files(options: Options, dir: &Path, bytes: impl Fn() -> usize) {
    let options =
        options.segment_bytes(4 << 20).retention(Retention::Commits(0)).durability(Durability::Disk);
    let open = || options.open(dir).unwrap();
    let store = open();
    store.put("large", vec![7; VALUE_BYTES]).unwrap();
    let removed = store.get("large").unwrap().unwrap();
    store.put("large", "small").unwrap();
    store.compact().unwrap();
    store.put("first", "1").unwrap();
    let active = store.get("first").unwrap().unwrap();
    store.close().unwrap();

    // The next writer continues the segment that the close could not truncate.
    let store = open();
    store.put("second", "2").unwrap();
    store.close().unwrap();
    assert!(removed[..] == vec![7; VALUE_BYTES] && active == "1");
    drop((removed, active));
    assert_eq!(verify(dir, &options, &mut |_| ()).unwrap().damage, []);

    let store = open();
    for (key, value) in [("large", "small"), ("first", "1"), ("second", "2")] {
        assert_eq!(store.get(key).unwrap().unwrap(), value);
    }
    store.close().unwrap();
    assert!(bytes() < VALUE_BYTES / 4, "{} bytes are left", bytes());
}

#[test]
fn f12_held_values_delay_only_the_return_of_space_under_the_rules_of_windows() {
    let world = World::new(1);
    world.disk.set_windows(true);
    let files = || world.disk.image().into_iter().filter(|(path, _)| !path.ends_with("reserve"));
    let bytes = || files().map(|(_, bytes)| bytes.len()).sum();
    values_outlive_their_files(world.options_on(&world.disk), Path::new(STORE), bytes);
    let refused = Vec::from_iter(world.disk.trace().into_iter().filter_map(|traced| traced.error));
    for rule in [std::io::ErrorKind::ResourceBusy, std::io::ErrorKind::PermissionDenied] {
        assert!(refused.contains(&rule), "the disk never refused with {rule}");
    }
}

#[test]
fn f12_held_values_delay_only_the_return_of_space_on_a_real_disk() {
    let dir = tempfile::tempdir().unwrap();
    let files =
        || pentad_testkit::read_tree(dir.path()).into_iter().filter(|(path, _)| !path.ends_with("reserve"));
    values_outlive_their_files(Options::new(), dir.path(), || files().map(|(_, bytes)| bytes.len()).sum());
}

#[test]
fn f12_repeated_kills_keep_two_long_files_under_the_rules_of_windows() {
    let mut world = World::new(1);
    world.disk.set_windows(true);
    world.segment_bytes = 1 << 20;
    for round in 0..8 {
        world.open().unwrap();
        for key in ["a", "b"] {
            world.commit(&Request::put(Durability::Disk, format!("{key}{round}"), b"v")).unwrap();
        }
        world.cut(Cut::Kill);
    }
    let logs =
        world.disk.image().into_iter().filter(|(path, _)| path.extension().is_some_and(|it| it == "log"));
    assert_eq!(logs.filter(|(_, bytes)| bytes.len() > 4096).count(), 2);
}
