//! The golden image of a store with compressed values, and with checksums of pages in its checkpoint.
//!
//! It is only read: another version of the compressor may write other bytes.

use std::path::Path;

use pentad_engine::{Compression, Options, Retention};

use super::histories::{STORE, create, files};
use super::{Image, TODAY, committed, open};

fn rows() -> impl Iterator<Item = (String, String)> {
    (10..99).map(|number| (format!("key {number}"), format!("{number} bottles ").repeat(20)))
}

/// All rows but the last are packed.
fn write() -> Image {
    let (store, disk, _) = create(
        Options::new()
            .default_retention(Retention::Commits(0))
            .compression(Compression::Lz4)
            .checkpoint_bytes(0),
    );
    for (key, value) in rows() {
        if key == "key 98" {
            store.compact().unwrap();
        }
        store.put(key, value).unwrap();
    }
    store.close().unwrap();
    files(&disk)
}

#[test]
fn an_image_with_compressed_values_opens_and_agrees_with_the_format_page() {
    for image in [committed(TODAY, "compressed"), write()] {
        let (store, _) = open(&image);
        assert!(rows().all(|(key, value)| store.get(key).unwrap().unwrap() == value));
        assert!(store.verify(&mut |_| {}).unwrap().damage.is_empty());

        let file = |kind: &str| {
            image.iter().find(|(path, _)| path.extension().is_some_and(|it| it == kind)).unwrap().1
        };
        let position =
            |kind, part: &[u8]| file(kind).windows(part.len()).position(|found| found == part).unwrap();
        assert_eq!(image[&Path::new(STORE).join("identity")][40] & !1, 0b1100, "packed and compressed");
        // The codec id, the key, padding, and the length of the value; before them the fixed part.
        assert_eq!(file("log")[position("log", b"\x01\0key 98\0\0\0\0\xdc\0\0\0") - 12], 1 << 7);
        assert_eq!(
            file("compacted")[position("compacted", b"\x01\0key 10\0\0\0\0\xdc\0\0\0") - 12] & 0x1f,
            1
        );
        position("checkpoint", &crc32fast::hash(&file("compacted")[128..4096]).to_le_bytes());
    }
}
