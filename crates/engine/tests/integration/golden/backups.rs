//! Backups of the images. Backups have a verifier of their own, which must accept every format.

use pentad_engine::Options;
use pentad_engine::env::sim::SimClock;

use super::histories::{START_NS, environment};
use super::{TODAY, committed, images, open};

#[test]
fn f38_every_image_has_a_sound_backup() {
    let others = [
        "compressed",
        "dictionary",
        "split-dictionary",
        "linked",
        "linked-buffered",
        "linked-checkpoint-2",
        "linked-checkpoint-3",
    ];
    let others = others.map(|name| (name.to_owned(), committed(TODAY, name)));
    for (name, image) in images().map(|(_, _, name, image)| (name, image)).chain(others) {
        for has_links in [true, false] {
            let (store, disk) = open(&image);
            disk.set_linking(has_links);
            store.backup_with_hard_links("/backups", &mut |_| ()).expect(&name);
            store.put("after", vec![7; 1_100_001]).unwrap();
            store.backup_with_hard_links("/backups", &mut |_| ()).expect(&name);
            let options = Options::new().environment(environment(&disk, &SimClock::new(START_NS)));
            let backups = options.open_backups("/backups").unwrap();
            for check in backups.verify(None, &mut |_| ()).unwrap() {
                assert_eq!(check.damage, [], "{name}");
            }
            backups.restore(None, "/restored", &mut |_| ()).expect(&name);
        }
    }
}

/// The catalog of a replica lacks the lengths of its linked segments. A backup that followed the directory copied
/// only their headers, and reported success.
#[cfg(target_os = "linux")]
#[test]
fn f38_a_followed_directory_gives_its_linked_values() {
    use pentad_engine::Backups;
    use pentad_engine::replica::BackupSource;

    use crate::continuous_backup::{DAY, INTERVAL, copy_parts, state_of};

    let root = tempfile::tempdir().unwrap();
    let at = |name: &str| root.path().join(name);
    std::fs::create_dir(at("data")).unwrap();
    for (path, bytes) in committed(TODAY, "linked-checkpoint-2") {
        std::fs::write(at("data").join(path.file_name().unwrap()), bytes).unwrap();
    }
    let options = Options::new().auto_compact(false);
    let store = options.open(at("data")).unwrap();
    let mut source = BackupSource::open(&at("data"), &at("backups"), &options).unwrap();
    for round in ["first", "second"] {
        store.put(round, "1").unwrap();
        let lent = source.lend().unwrap();
        let owner = store.incarnation();
        let mut arriving =
            Backups::receive_round(&at("backups"), owner, &[], lent.record(), &options, DAY, INTERVAL)
                .unwrap();
        copy_parts(&lent, &mut arriving).unwrap();
        assert_eq!(arriving.finish().unwrap().backup.number, 1);
        Backups::open(at("backups")).unwrap().restore(None, at(round), &mut |_| ()).unwrap();
        assert!(state_of(&options.open(at(round)).unwrap()) == state_of(&store));
    }
}
