//! Compares the encrypted object store with the plain bytes, and harms its objects.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::TryStreamExt as _;
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{GetOptions, GetRange, ObjectStore, ObjectStoreExt as _};
use pentad_keyspace::wait;
use pentad_testkit::Random;

use super::{EncryptionKey, Salvage};
use crate::location::Location;
use crate::{Error, ErrorKind, ObjectOptions};

/// The first segment holds 4,040 bytes, and each other one 4,080.
const LENGTHS: [usize; 9] = [0, 1, 4039, 4040, 4041, 8119, 8120, 8121, 30_000];

/// A new handle, which knows no header.
fn encrypted(stored: &Arc<InMemory>) -> Arc<dyn ObjectStore> {
    let options = ObjectOptions::new().encryption_key(EncryptionKey::from_bytes(&[1; 32]));
    let location = Location::on(stored.clone(), "", &options).unwrap();
    wait(location.unlock(true)).unwrap();
    location.objects
}

fn put(objects: &dyn ObjectStore, name: &str, bytes: &[u8]) {
    wait(objects.put(&name.into(), bytes.to_vec().into())).unwrap();
}

fn read(objects: &dyn ObjectStore, options: GetOptions) -> Result<Bytes, ErrorKind> {
    let bytes = wait(async { objects.get_opts(&"object".into(), options).await?.bytes().await });
    bytes.map_err(|error| Error::object("read", &error).kind())
}

fn whole(objects: &dyn ObjectStore) -> Result<Bytes, ErrorKind> {
    read(objects, GetOptions::new())
}

fn part(objects: &dyn ObjectStore, range: impl Into<GetRange>) -> Result<Bytes, ErrorKind> {
    read(objects, GetOptions::new().with_range(Some(range)))
}

#[test]
fn ranges_and_lengths_are_those_of_the_plain_bytes() {
    let stored = Arc::default();
    let objects = encrypted(&stored);
    let model = InMemory::new();
    for length in LENGTHS {
        let bytes = Random::new(length as u64).bytes(length);
        put(&objects, "object", &bytes);
        put(&model, "object", &bytes);
        assert_eq!(whole(&objects).unwrap(), bytes);
        assert_eq!(wait(objects.head(&"object".into())).unwrap().size, length as u64);
        let listed: Vec<_> = wait(objects.list(None).map_ok(|object| object.size).try_collect()).unwrap();
        assert_eq!(listed, [length as u64]);
        let offsets = LENGTHS.map(|offset| offset as u64);
        // From the back, so that the first read meets the cached header of the overwritten object.
        for start in offsets.into_iter().rev() {
            let bounded = offsets.into_iter().map(|end| GetRange::Bounded(start..end));
            for range in bounded.chain([GetRange::Offset(start), GetRange::Suffix(start)]) {
                for objects in [&objects, &encrypted(&stored)] {
                    assert!(
                        part(objects, range.clone()).ok() == part(&model, range.clone()).ok(),
                        "{range} of {length}"
                    );
                }
            }
        }
    }
}

#[test]
fn an_upload_in_parts_is_one_object() {
    let objects = encrypted(&Arc::default());
    // The second one fills a stored part exactly.
    for lengths in [&[][..], &[1280 * 4080 - 40], &[5 << 20, 11 << 20, 0, 7]] {
        let mut upload = wait(objects.put_multipart(&Path::from("object"))).unwrap();
        let mut all = Vec::new();
        for length in lengths {
            let mut part = Random::new(*length as u64).bytes(1009).repeat(length / 1009 + 1);
            part.truncate(*length);
            all.extend_from_slice(&part);
            wait(upload.put_part(part.into())).unwrap();
        }
        wait(upload.complete()).unwrap();
        assert!(whole(&objects).unwrap() == all, "{lengths:?}");
    }
}

#[test]
fn equal_bytes_never_look_the_same() {
    let stored = Arc::default();
    let mut blocks = BTreeSet::new();
    for _ in 0..3 {
        put(&encrypted(&stored), "object", &[0; 12_000]);
        assert!(whole(&stored).unwrap().chunks_exact(16).all(|block| blocks.insert(block.to_vec())));
    }
}

#[test]
fn every_changed_byte_and_every_cut_is_damage() {
    let stored = Arc::default();
    let objects = encrypted(&stored);
    put(&objects, "object", &[7; 4100]);
    let sound = whole(&stored).unwrap();
    for at in 0..sound.len() {
        let mut changed = sound.to_vec();
        changed[at] ^= 1;
        put(&stored, "object", &changed);
        assert_eq!(whole(&objects), Err(ErrorKind::Damaged), "a change at {at}");

        put(&stored, "object", &sound[..at]);
        assert_eq!(whole(&objects), Err(ErrorKind::Damaged), "a cut at {at}");
        assert_eq!(part(&objects, 4099..4100), Err(ErrorKind::Damaged), "a cut at {at}");
        assert!(!wait(objects.head(&"object".into())).is_ok_and(|object| object.size == 0), "a cut at {at}");
    }
}

#[test]
fn swapped_segments_and_objects_are_damage() {
    let stored = Arc::default();
    let objects = encrypted(&stored);
    put(&objects, "object", &[7; 15_000]);
    let mut swapped = whole(&stored).unwrap().to_vec();
    swapped[4096..3 * 4096].rotate_left(4096);
    put(&stored, "object", &swapped);
    assert_eq!(whole(&objects), Err(ErrorKind::Damaged));

    let mut salvage = GetOptions::new();
    salvage.extensions.insert(Salvage);
    assert!(read(&objects, salvage).unwrap() == [&[7; 4040][..], &[0; 8160], &[7; 2800]].concat());

    put(&objects, "other", &[7; 15_000]);
    wait(stored.copy(&"other".into(), &"object".into())).unwrap();
    assert_eq!(whole(&objects), Err(ErrorKind::Damaged));
}
