//! The image of a store that was killed before it had listed its last two segments.

use std::path::Path;

use pentad_engine::{Durability, Options, Retention};

use super::histories::{STORE, create, files};
use super::{Image, TODAY, committed, is_regenerating, open, regenerate};

const ROWS: u8 = 8;

fn write() -> Image {
    let (store, disk, _) =
        create(Options::new().default_retention(Retention::All).durability(Durability::Os));
    for row in 0..ROWS {
        store.put([row], vec![row; 1_000]).unwrap();
    }
    files(&disk.kill())
}

#[test]
fn an_image_with_unlisted_segments_is_what_this_version_writes_and_opens() {
    let image = write();
    if is_regenerating() {
        regenerate(TODAY, "unlisted", &image);
    }
    let golden = committed(TODAY, "unlisted");
    assert!(image == golden, "another image is written than the one in the source tree");
    let logs = golden.keys().filter(|path| path.extension().is_some_and(|kind| kind == "log"));
    assert_eq!(logs.count(), 3);
    assert_eq!(golden[&Path::new(STORE).join("catalog.0")].len(), 264 + 96, "the catalog lists one segment");

    let (store, _) = open(&golden);
    for row in 0..ROWS {
        assert_eq!(store.get([row]).unwrap().as_deref(), Some(&[row; 1_000][..]));
    }
    assert!(store.verify(&mut |_| {}).unwrap().damage.is_empty());
}
