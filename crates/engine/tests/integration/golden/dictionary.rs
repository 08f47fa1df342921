//! The golden image of a store whose compacted segment has a dictionary.
//!
//! Its bytes are not compared: another version may sample other values.

use std::path::Path;

use pentad_engine::Compression;
use pentad_engine::env::sim::{SimClock, SimDisk};

use super::histories::{START_NS, STORE, environment};
use super::{Image, TODAY, committed, is_regenerating, open, regenerate};
use crate::harness::records::{assert_has, load, options, record, with_dictionary};

const COUNT: u64 = 500;

fn write() -> Image {
    let disk = SimDisk::new(0);
    let options = options(&disk).environment(environment(&disk, &SimClock::new(START_NS)));
    let store = options.checkpoint_bytes(0).open(STORE).unwrap();
    load(&store, 0..COUNT, record);
    store.compact().unwrap();
    store.close().unwrap();
    let mut image = disk.image();
    image.remove(&Path::new(STORE).join("reserve"));
    image
}

#[test]
fn an_image_with_a_dictionary_opens_and_agrees_with_the_format_page() {
    if is_regenerating() {
        regenerate(TODAY, "split-dictionary", &write());
    }
    for image in [committed(TODAY, "split-dictionary"), write()] {
        let (store, _) = open(&image);
        assert_has(&store, 0..COUNT);
        assert_eq!(store.verify(&mut |_| {}).unwrap().damage, []);

        assert_eq!(image[&Path::new(STORE).join("identity")][40] & 3 << 6, 3 << 6);
        let mut records = image[&Path::new(STORE).join("catalog.0")][256..].as_chunks::<96>().0.iter();
        assert_eq!(records.find(|record| record[8] == 3).unwrap()[80..88], 32_384_u64.to_le_bytes());
        let (_, file) =
            image.iter().find(|(path, _)| path.extension().is_some_and(|it| it == "compacted")).unwrap();
        assert_eq!([file[128 + 8], file[16_384 + 8]], [9, 6], "the kinds of the first two frames");
        assert!(file[192..16_384] == file[file.len() - 16_192..]);

        // The first entry: its fixed part, the codec id, the key, padding, and the payload.
        let entry = &file[16_384 + 64..];
        assert_eq!(entry[12..25], *b"\x01\0user:000000");
        let mut payloads = (4..200).map(|length| &entry[32..32 + length]);
        let payload = payloads.find(|bytes| crc32fast::hash(bytes).to_le_bytes() == entry[8..12]).unwrap();
        let value = record(0);
        assert_eq!(payload[..4], (u32::try_from(value.len()).unwrap() | 1 << 31).to_le_bytes());
        let expanded = lz4_flex::block::decompress_with_dict(&payload[4..], value.len(), &file[192..16_384]);
        assert_eq!(expanded.unwrap(), value.as_bytes());
    }
}

/// 1 KiB of damage could destroy both copies, and so cost every record of the file.
#[test]
fn f41_an_idle_store_rewrites_a_file_with_adjacent_copies() {
    // The second image lacks the header of the first copy.
    for damaged in [0..0, 128..1000] {
        let disk = SimDisk::from_image(1, &committed(TODAY, "dictionary"));
        let [old] = with_dictionary(&disk).try_into().unwrap();
        disk.edit(&old, |bytes| bytes[damaged].fill(0));
        let store = options(&disk).compression(Compression::None).auto_sort(false).open(STORE).unwrap();
        store.backup("/backups", &mut |_| ()).unwrap();
        (0..3).for_each(|_| store.maintain().unwrap());
        assert_eq!(store.stats().compactions, 1);
        store.close().unwrap();

        let new = with_dictionary(&disk).into_iter().find(|path| path.starts_with(STORE)).unwrap();
        disk.edit(&new, |bytes| bytes[128..16_384].fill(0));
        assert_eq!(disk.image()[&new][16_384 + 8], 6, "entries follow the first copy");
        assert_has(&options(&disk).open(STORE).unwrap(), 0..COUNT);
    }
}
