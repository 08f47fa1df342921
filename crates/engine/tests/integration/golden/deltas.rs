//! The golden images of a store whose checkpoint has several pages and stripes: with a delta, and in version 3.

use pentad_engine::{Batch, Options, Store};

use super::histories::{STORE, create, environment, files};
use super::{Image, TODAY, committed, is_regenerating, open, regenerate};

const KEYS: u16 = 900;

fn options() -> Options {
    Options::new().checkpoint_bytes(1)
}

/// One run loads the keys. The next one deletes the first, and replaces the second.
fn write() -> Image {
    let (store, disk, clock) = create(options());
    let mut batch = Batch::new();
    batch.put_all(&Vec::from_iter((0..KEYS).map(|number| (number.to_be_bytes(), ""))));
    store.commit(batch).unwrap();
    store.close().unwrap();
    let options = options().segment_bytes(4096).auto_compact(false).environment(environment(&disk, &clock));
    let store = options.open(STORE).unwrap();
    store.delete([0, 0]).unwrap();
    store.put([0, 1], "replaced").unwrap();
    store.close().unwrap();
    files(&disk)
}

fn check(store: &Store) {
    assert!(store.stats().replayed_bytes < 200, "the open uses the checkpoint");
    let keys = (1..KEYS).map(u16::to_be_bytes);
    assert!(store.iter().keys().map(|key| key.unwrap().to_vec()).eq(keys.clone()));
    assert!(keys.skip(1).all(|key| store.get(key).unwrap().unwrap().is_empty()));
    assert_eq!(store.get([0, 1]).unwrap().unwrap(), "replaced");
    assert_eq!(store.get([0, 0]).unwrap(), None);
    assert_eq!(store.stats().checkpoint_failure, None);
    assert!(store.verify(&mut |_| {}).unwrap().damage.is_empty());
}

#[test]
fn an_image_with_a_delta_opens_and_agrees_with_the_format_page() {
    if is_regenerating() {
        regenerate(TODAY, "delta", &write());
    }
    let image = committed(TODAY, "delta");
    assert!(image == write(), "the same history gives other bytes");
    check(&open(&image).0);

    let is_checkpoint = |path: &std::path::Path| path.extension().is_some_and(|it| it == "checkpoint");
    let checkpoints = Vec::from_iter(image.iter().filter(|(path, _)| is_checkpoint(path)));
    let [(_, base), (_, delta)] = checkpoints[..] else { panic!("two checkpoints") };
    assert_eq!([base[16], delta[16]], [4, 4], "the versions");
    assert_eq!(delta[168..176], base[56..64], "the id of the parent");
    assert_eq!(delta[176..180], base[164..168], "the checksum of its table");
}

/// Version 0.1.3 has written this image for the same history.
#[test]
fn an_open_uses_a_checkpoint_of_version_3() {
    let (store, _) = open(&committed(TODAY, "checkpoint-3"));
    check(&store);
    store.checkpoint().unwrap();
    check(&store);
}
