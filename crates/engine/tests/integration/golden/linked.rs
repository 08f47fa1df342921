//! The golden image of a store with values in a linked segment, before and after its checkpoint.

use std::path::Path;

use bytes::Bytes;
use pentad_engine::Options;
use pentad_engine::env::sim::SimClock;
use pentad_engine::replica::RecordLogOptions;

use super::histories::{START_NS, STORE, create, environment, files};
use super::{Image, TODAY, committed, open};

fn rows() -> impl Iterator<Item = (u64, String, Bytes)> {
    (0..6).map(|number| (number, format!("key {number}"), format!("value {number} ").repeat(90).into()))
}

/// The log shares the last two values.
fn write() -> Image {
    let (store, disk, _) = create(Options::new().checkpoint_bytes(u64::MAX));
    disk.set_linking(true);
    let options = RecordLogOptions::new().segment_bytes(16 << 10);
    let log = options.environment(environment(&disk, &SimClock::new(START_NS))).open("/log").unwrap();
    for (number, key, value) in rows() {
        log.append(number, vec![value.clone()], drop).unwrap();
        let shared = log.share(number, if number < 2 { 0 } else { u64::MAX }).unwrap();
        store.put(key, shared.map_or(value.into(), |shared| shared.part(shared.bytes()))).unwrap();
        if number == 4 {
            store.checkpoint().unwrap();
        }
    }
    log.close().unwrap();
    store.close().unwrap();
    let mut image = files(&disk);
    assert_eq!(image[Path::new("/log/identity")][40], 0b1_0010, "a record log with linked segments");
    image.retain(|path, _| path.starts_with(STORE));
    image
}

#[test]
fn an_image_with_a_linked_segment_opens_and_agrees_with_the_format_page() {
    let image = committed(TODAY, "linked-checkpoint-3");
    let written = write();
    // The image has a checkpoint of an older version.
    let without_checkpoint = |image: &Image| {
        let mut files = image.clone();
        files.retain(|path, _| path.extension().is_none_or(|it| it != "checkpoint"));
        files
    };
    assert!(without_checkpoint(&image) == without_checkpoint(&written), "the same history gives other bytes");
    check(&image);
    check(&written);
    check(&committed(TODAY, "linked-checkpoint-2"));
    // These have checkpoints of version 1.
    check(&committed(TODAY, "linked-buffered"));
    check(&committed(TODAY, "linked"));
}

fn check(image: &Image) {
    let (store, _) = open(image);
    assert!(rows().all(|(_, key, value)| store.get(key).unwrap().unwrap() == value));
    assert!(store.verify(&mut |_| {}).unwrap().damage.is_empty());

    let of_kind = |kind: &str| image.iter().rfind(|(path, _)| path.extension().is_some_and(|it| it == kind));
    let ((name, linked), (_, log)) = (of_kind("linked").unwrap(), of_kind("log").unwrap());
    let id = u64::from_str_radix(name.file_stem().unwrap().to_str().unwrap(), 16).unwrap();
    let position = |file: &[u8], part: &[u8]| file.windows(part.len()).position(|found| found == part);
    assert_eq!(image[&Path::new(STORE).join("identity")][40], 1 << 4);
    let (_, key, value) = rows().last().unwrap();
    let start = u32::try_from(position(linked, &value).unwrap()).unwrap();
    let fixed =
        [&(1_u16 << 12).to_le_bytes()[..], &[5, 0, 0, 0, 0, 0], &crc32fast::hash(&value).to_le_bytes()];
    let place = [&id.to_le_bytes()[..], &start.to_le_bytes(), &720_u32.to_le_bytes(), key.as_bytes()];
    assert!(position(log, &[fixed.concat(), place.concat()].concat()).is_some());
    assert_eq!(position(log, &value), None, "the value was written once");
}
