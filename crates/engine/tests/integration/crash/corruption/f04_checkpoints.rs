//! F04: checkpoints that are damaged, truncated, out of date, or from another store. The log has everything,
//! so whatever they contain, nothing may be missing or wrong.

use std::path::{Path, PathBuf};

use pentad_engine::env::Clock;
use pentad_engine::env::sim::{Rng, SimDisk};
use pentad_engine::{Batch, Durability, ErrorKind, Expect, verify};

use crate::crash::seeds::each_seed;
use crate::harness::collisions::colliding_key;
use crate::harness::images::{Image, Reaction, edited, react};
use crate::harness::request::{Change, End, Request};
use crate::harness::scenarios::corrupt_checkpoint;
use crate::harness::world::{Cut, STORE, World};

/// A closed store with every kind of entry, completely covered by a checkpoint.
fn covered() -> World {
    let mut world = World::new(5);
    world.checkpoint_bytes = 0;
    world.open().unwrap();
    let put =
        |key: &[u8], value: &[u8]| Change::Put { key: key.into(), value: value.into(), end: End::Never };
    let hour = 3_600_000_000_000;
    let requests = [
        vec![put(b"a", b"first")],
        vec![put(b"b", b"x"), put(&colliding_key(1), b"one"), put(&colliding_key(2), b"two"), put(b"", b"")],
        vec![Change::Put { key: b"t".to_vec(), value: (*b"ends").into(), end: End::AfterNs(hour) }],
        vec![Change::PutHashed { hash: 77, value: (*b"hashed").into() }],
        vec![Change::Delete { key: b"b".to_vec() }],
        vec![Change::Rename { from: b"a".to_vec(), to: b"z".to_vec() }],
    ];
    for changes in requests {
        world.commit(&Request::of(Durability::Disk, changes)).unwrap();
    }
    world.close().unwrap();
    world
}

fn is_checkpoint(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "checkpoint")
}

/// The only checkpoint in an image.
fn checkpoint(image: &Image) -> PathBuf {
    let found: Vec<_> = image.keys().filter(|path| is_checkpoint(path)).collect();
    let [path] = found[..] else { panic!("one checkpoint: {found:?}") };
    path.clone()
}

/// Opens a copy of an image and compares it with the world's history.
fn must_open(world: &World, image: &Image, context: &str) {
    let disk = SimDisk::from_image(9, image);
    let mut after = World::on(9, disk, world.past.clone(), world.clock.wall_ns());
    (after.checkpoint_bytes, after.window) = (world.checkpoint_bytes, world.window);
    after.probes = vec![b"a".to_vec(), b"b".to_vec(), b"nothing".to_vec()];
    after.open().unwrap_or_else(|stop| panic!("{context}: {stop}"));
    after.check();
    after.close().unwrap();
    after.open().unwrap_or_else(|stop| panic!("{context}, again: {stop}"));
    after.check();
}

#[test]
fn f03_f04_a_flip_in_every_byte_of_a_store_with_a_checkpoint_is_found_and_never_returned() {
    let world = covered();
    let image = world.disk.image();
    let mut rng = Rng::new(1);
    let (mut refused, mut read_failed, mut of_checkpoint) = (0, 0, 0);
    for (file, bytes) in &image {
        let used = bytes.iter().rposition(|&byte| byte != 0).map_or(0, |last| last + 1);
        if file.ends_with("reserve") {
            continue;
        }
        for at in 0..used {
            let bit = rng.below(8);
            let context = format!("bit {bit} of byte {at} of {}", file.display());
            let corrupt = edited(&image, file, |bytes| bytes[at] ^= 1 << bit);
            let reaction = react(&world, &corrupt, file, &world.past, &context);
            if is_checkpoint(file) {
                assert_eq!(reaction, Reaction::Unharmed, "{context}: the log has everything");
                of_checkpoint += 1;
            } else if file.extension().is_some_and(|extension| extension == "log") {
                assert_ne!(reaction, Reaction::Refused, "{context}: the checkpoint covers it");
            }
            match reaction {
                Reaction::Refused => refused += 1,
                Reaction::ReadFailed => read_failed += 1,
                Reaction::Unharmed => {}
            }
        }
    }
    assert!(of_checkpoint > 500 && read_failed > 300, "{of_checkpoint}, {read_failed}, {refused}");
}

#[test]
fn f03_a_damaged_key_fails_membership_and_conditions() {
    let mut world = World::new(5);
    world.checkpoint_bytes = 0;
    world.open().unwrap();
    for key in ["damaged", "sound"] {
        world.commit(&Request::put(Durability::Disk, key, b"value")).unwrap();
    }
    world.close().unwrap();
    let mut image = world.disk.image();
    let logs = image.iter_mut().filter(|(path, _)| path.extension().is_some_and(|kind| kind == "log"));
    for (_, bytes) in logs {
        if let Some(at) = bytes.windows(7).position(|found| found == b"damaged") {
            bytes[at] ^= 1;
        }
    }
    let store = world.options_on(&SimDisk::from_image(0, &image)).whole_history(false).open(STORE).unwrap();
    assert_eq!(store.snapshot().unwrap().count("a".."e").unwrap(), 1, "the index has the key");
    let ensure = |expect| {
        let mut batch = Batch::new();
        batch.ensure("damaged", expect).put("other", "value");
        store.commit(batch).err()
    };
    let errors = [store.contains_key("damaged").err(), ensure(Expect::Absent), ensure(Expect::Present)];
    assert_eq!(errors.map(|error| error.map(|it| it.kind())), [Some(ErrorKind::Damaged); 3]);
    assert!(store.contains_key("sound").unwrap() && !store.contains_key("other").unwrap());
}

/// The checksum of a page proves its entries, whatever happens to the rest of their frame.
#[test]
fn f03_no_flipped_bit_of_a_head_changes_a_get_or_fails_another_page() {
    let mut world = World::new(5);
    (world.checkpoint_bytes, world.segment_bytes) = (0, 32 << 10);
    world.open().unwrap();
    let put = |key: &[u8], value: &[u8], end| Change::Put { key: key.into(), value: value.into(), end };
    let changes = vec![
        put(b"neighbour", b"whole", End::Never),
        // The next head ends a page, and its key reaches into the following one.
        put(b"fill", &vec![7; 2 * 4096 - 128 - usize::try_from(world.store().tail().0).unwrap()], End::Never),
        put(b"plain", b"value", End::Never),
        put(b"empty", b"", End::Never),
        put(b"expired", b"old", End::AfterNs(1 << 40)),
    ];
    world.commit(&Request::of(Durability::Disk, changes)).unwrap();
    world.commit(&Request::put(Durability::Disk, "deleted", b"old")).unwrap();
    // The snapshot keeps the tombstone in the index.
    let _snapshot = world.store().snapshot();
    world.commit(&Request::delete(Durability::Disk, "deleted")).unwrap();
    world.commit(&Request::put(Durability::Disk, "rest of the page", &[7; 4096])).unwrap();
    world.close().unwrap();
    world.clock.advance(2 << 40);
    let image = world.disk.image();
    let (file, bytes) =
        image.iter().rfind(|(path, _)| path.extension().is_some_and(|kind| kind == "log")).unwrap();
    for (key, head_bytes, expected) in
        [("plain", 12, Some("value")), ("empty", 12, Some("")), ("expired", 20, None), ("deleted", 12, None)]
    {
        let start = bytes.windows(key.len()).rposition(|found| found == key.as_bytes()).unwrap();
        assert!(key != "plain" || start == 2 * 4096 - 4, "{start}");
        for bit in 8 * (start - head_bytes)..8 * (start + key.len()) {
            let disk =
                SimDisk::from_image(0, &edited(&image, file, |bytes| bytes[bit / 8] ^= 1 << (bit % 8)));
            let store = world.options_on(&disk).whole_history(false).open_read_only(STORE).unwrap();
            for read in [store.get(key), store.get_many(&[key]).map(|mut values| values.remove(0))] {
                match read {
                    Ok(value) => {
                        assert_eq!(value.as_deref(), expected.map(str::as_bytes), "{key}, bit {bit}")
                    }
                    Err(error) => assert_eq!(error.kind(), ErrorKind::Damaged, "{key}, bit {bit}"),
                }
            }
            assert_eq!(store.get("neighbour").unwrap().unwrap(), "whole", "{key}, bit {bit}");
            let live = ["neighbour", "fill", "plain", "empty", "rest of the page"].map(str::as_bytes);
            for row in store.iter() {
                match row {
                    Ok((found, _)) => assert!(live.contains(&&found[..]), "{key}, bit {bit}: {found:?}"),
                    Err(error) => assert_eq!(error.kind(), ErrorKind::Damaged, "{key}, bit {bit}"),
                }
            }
        }
    }
}

/// A read trusts the rest of a head only when the second page is verified too.
#[test]
fn f03_a_verified_page_proves_nothing_about_a_deadline_that_reaches_into_the_next() {
    let mut world = World::new(5);
    (world.checkpoint_bytes, world.segment_bytes) = (0, 32 << 10);
    world.open().unwrap();
    let put = |key: &[u8], value: &[u8], end| Change::Put { key: key.into(), value: value.into(), end };
    let changes = vec![
        put(b"fill", &vec![7; 2 * 4096 - 128 - usize::try_from(world.store().tail().0).unwrap()], End::Never),
        put(b"neighbour", b"whole", End::Never),
        put(b"expiring", b"value", End::AfterNs(1 << 40)),
        put(b"rest of the page", &[7; 4096], End::Never),
    ];
    world.commit(&Request::of(Durability::Disk, changes)).unwrap();
    world.close().unwrap();
    let image = world.disk.image();
    let (file, bytes) =
        image.iter().rfind(|(path, _)| path.extension().is_some_and(|kind| kind == "log")).unwrap();
    let key_at = bytes.windows(8).rposition(|found| found == b"expiring").unwrap();
    assert_eq!(key_at, 2 * 4096 + 4, "the upper half of the deadline begins a page");

    let disk = SimDisk::from_image(0, &edited(&image, file, |bytes| bytes[key_at - 1] ^= 0x40));
    let store = world.options_on(&disk).whole_history(false).open(STORE).unwrap();
    // The write brings the hash index into memory, where the short path looks.
    store.put("other", "value").unwrap();
    assert_eq!(store.get("neighbour").unwrap().unwrap(), "whole");
    assert_eq!(store.contains_key("expiring").unwrap_err().kind(), ErrorKind::Damaged);
}

#[test]
fn f04_a_checkpoint_cut_anywhere_or_lost_is_rebuilt_from_the_log() {
    let world = covered();
    let image = world.disk.image();
    let path = checkpoint(&image);
    for length in (0..image[&path].len()).step_by(7) {
        must_open(
            &world,
            &edited(&image, &path, |bytes| bytes.truncate(length)),
            &format!("cut at {length}"),
        );
    }
    must_open(&world, &edited(&image, &path, |bytes| bytes.push(0)), "longer by a byte");
    let mut without = image.clone();
    without.remove(&path);
    must_open(&world, &without, "lost");
}

#[test]
fn f04_an_open_continues_from_an_older_checkpoint_beside_a_newer_log() {
    let mut world = covered();
    let before = world.disk.image();
    let old = checkpoint(&before);
    world.open().unwrap();
    for n in 0..30 {
        let request = if n % 3 == 0 {
            Request::delete(Durability::Disk, "z")
        } else {
            Request::put(Durability::Disk, if n % 3 == 1 { "z" } else { "new" }, &[b'v'; 400])
        };
        world.commit(&request).unwrap();
    }
    world.close().unwrap();
    let mut image = world.disk.image();
    let new = checkpoint(&image);
    assert_ne!(old, new);
    image.insert(old.clone(), before[&old].clone());
    must_open(&world, &image, "both, the newer one is used");
    let corrupt = edited(&image, &new, |bytes| bytes[300] ^= 1);
    must_open(&world, &corrupt, "the newer one is damaged");
    image.remove(&new);
    must_open(&world, &image, "the older one alone");
}

#[test]
fn f04_a_checkpoint_from_before_a_compaction_is_not_believed() {
    let mut world = World::new(8);
    (world.checkpoint_bytes, world.window) = (0, 1);
    world.open().unwrap();
    for n in 0..20 {
        world.commit(&Request::put(Durability::Disk, format!("{}", n % 4), &[b'v'; 900])).unwrap();
    }
    world.checkpoint().unwrap();
    let before = world.disk.image();
    let old = checkpoint(&before);
    let compacted = world.store().compact().unwrap();
    assert!(compacted.segments_after > 0, "{compacted:?}");
    world.close().unwrap();
    let mut image = world.disk.image();
    let new = checkpoint(&image);
    image.insert(old.clone(), before[&old].clone());
    image.remove(&new);
    must_open(&world, &image, "the one from before");
    let report = verify(Path::new(STORE), &world.options_on(&SimDisk::from_image(0, &image)), &mut |_| {});
    assert!(report.unwrap().damage.is_empty(), "a checkpoint that does not fit is no damage");
}

#[test]
fn f05_a_checkpoint_of_another_store_is_none() {
    let world = covered();
    let mut other = World::new(6);
    other.checkpoint_bytes = 0;
    other.open().unwrap();
    other.commit(&Request::put(Durability::Disk, "a", b"other")).unwrap();
    other.close().unwrap();
    let foreign = other.disk.image();
    let mut image = world.disk.image();
    let path = checkpoint(&image);
    image.insert(path, foreign[&checkpoint(&foreign)].clone());
    must_open(&world, &image, "another store's");
}

/// The contents of a covered frame are used only after its checksum was verified. That also applies where
/// nothing else has read the frame: in conditions, counts, deletes, and the copies of a compaction.
#[test]
fn f03_a_corrupt_key_under_a_checkpoint_is_never_copied_by_a_compaction() {
    let mut world = World::new(12);
    (world.checkpoint_bytes, world.window) = (0, 1);
    world.open().unwrap();
    for n in 0..20 {
        world.commit(&Request::put(Durability::Disk, format!("key {n}"), &[b'v'; 900])).unwrap();
    }
    world.close().unwrap();
    let image = world.disk.image();
    let holds_it = |bytes: &Vec<u8>| bytes.windows(6).position(|window| window == b"key 3\0");
    let (file, at) =
        image.iter().find_map(|(path, bytes)| Some((path, holds_it(bytes)?))).expect("it is there");
    let disk = SimDisk::from_image(1, &edited(&image, file, |bytes| bytes[at + 4] = b'X'));
    let store = world.options_on(&disk).open(STORE).unwrap();
    let report = store.compact().unwrap();
    assert_eq!(report.damaged_segments, 1, "{report:?}");
    assert!(store.get("key X").unwrap_or(None).is_none(), "a key that nobody wrote");
    assert!(store.get("key 3").is_err());
    for n in (0..20).filter(|n| *n != 3) {
        assert!(store.get(format!("key {n}")).unwrap().is_some(), "key {n}");
    }
}

#[test]
fn f09_a_checkpoint_on_a_full_disk_harms_nothing_and_is_reported() {
    let mut world = World::new(13);
    world.checkpoint_bytes = u64::MAX;
    world.open().unwrap();
    for n in 0..40 {
        world.commit(&Request::put(Durability::Disk, format!("key {n}"), &[b'v'; 100])).unwrap();
    }
    let used = world.disk.used_bytes();
    world.disk.set_capacity(Some(used));
    world.store().checkpoint().unwrap_err();
    let stats = world.store().stats();
    assert!(stats.checkpoint_failure.is_some() && stats.checkpoint_bytes == 0, "{stats:?}");
    assert!(world.disk.image().keys().all(|path| !is_checkpoint(path) && !path.ends_with("checkpoint.new")));
    world.check();
    world.disk.set_capacity(None);
    world.checkpoint().unwrap();
    let stats = world.store().stats();
    assert!(stats.checkpoint_failure.is_none() && stats.checkpoint_bytes > 0, "{stats:?}");
    assert_eq!(stats.checkpoint_age_bytes, 0, "{stats:?}");
    world.commit(&Request::put(Durability::Disk, "behind", b"it")).unwrap();
    assert!(world.store().stats().checkpoint_age_bytes > 0);
    world.cut(Cut::Power);
    world.open().unwrap();
    world.check();
}

#[test]
fn f04_random_flips_in_checkpoints_and_what_they_cover_show_nothing_false() {
    let test = "f04_checkpoints::f04_random_flips_in_checkpoints_and_what_they_cover_show_nothing_false";
    each_seed(test, 40, corrupt_checkpoint);
}
