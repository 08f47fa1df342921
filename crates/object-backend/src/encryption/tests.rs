//! Tests of the encrypting object store: it behaves like a plain object store, and notices damage.
//!
//! Each test puts the encryption over an object store in memory. `objects` is the encrypting layer, and shows
//! plain bytes. `stored` is the store below it, where a test inspects or damages the encrypted bytes.
//!
//! A stored object is a row of segments of 4,096 bytes, each with a tag of 16 bytes. The first segment also
//! has a header of 40 bytes. So the first segment holds 4,040 plain bytes, and each later segment 4,080.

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
use crate::options::IfMissing;
use crate::{ErrorKind, ObjectOptions};

/// Tiny lengths, the lengths around the ends of the first two segments, and a length of several segments.
const LENGTHS: [usize; 9] = [0, 1, 4039, 4040, 4041, 8119, 8120, 8121, 30_000];

/// A new encrypting layer over `stored`. It always has the same key, and has cached no header yet.
fn encrypted(stored: &Arc<InMemory>) -> Arc<dyn ObjectStore> {
    let options = ObjectOptions::new().encryption_key(EncryptionKey::from_bytes(&[1; 32]));
    let location = Location::on(stored.clone(), "", &options).unwrap();
    wait(location.unlock(IfMissing::Create)).unwrap();
    location.objects
}

fn put(objects: &dyn ObjectStore, name: &str, bytes: &[u8]) {
    wait(objects.put(&name.into(), bytes.to_vec().into())).unwrap();
}

/// Reads the object with the name `object`.
fn read(objects: &dyn ObjectStore, options: GetOptions) -> Result<Bytes, ErrorKind> {
    let bytes = wait(async { objects.get_opts(&"object".into(), options).await?.bytes().await });
    bytes.map_err(|error| crate::error::of_request("read", &error).kind())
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

        // A whole read, a head and a listing all show the plain bytes.
        assert_eq!(whole(&objects).unwrap(), bytes);
        assert_eq!(wait(objects.head(&"object".into())).unwrap().size, length as u64);
        let listed: Vec<_> = wait(objects.list(None).map_ok(|object| object.size).try_collect()).unwrap();
        assert_eq!(listed, [length as u64]);

        // Every kind of range agrees with the plain model, in a used layer and in a new layer.
        let offsets = LENGTHS.map(|offset| offset as u64);
        // The starts descend, so that the first reads meet the cached header of the overwritten object.
        for start in offsets.into_iter().rev() {
            let bounded = offsets.into_iter().map(|end| GetRange::Bounded(start..end));
            for range in bounded.chain([GetRange::Offset(start), GetRange::Suffix(start)]) {
                for objects in [&objects, &encrypted(&stored)] {
                    let actual = part(objects, range.clone()).ok();
                    let expected = part(&model, range.clone()).ok();
                    assert!(actual == expected, "{range} of {length}");
                }
            }
        }
    }
}

#[test]
fn an_upload_in_parts_is_one_object() {
    let objects = encrypted(&Arc::default());
    // The uploads: no part; one part that exactly fills a stored part of 1,280 segments (5 MiB); and parts of
    // very different lengths.
    for lengths in [&[][..], &[1280 * 4080 - 40], &[5 << 20, 11 << 20, 0, 7]] {
        let mut upload = wait(objects.put_multipart(&Path::from("object"))).unwrap();
        let mut all = Vec::new();
        for length in lengths {
            // Repeat a short random pattern. Its prime length does not line up with the segments.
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
        // No AES block of 16 bytes repeats, within one object or between the three objects.
        for block in whole(&stored).unwrap().as_chunks::<16>().0 {
            let is_new = blocks.insert(block.to_vec());
            assert!(is_new);
        }
    }
}

#[test]
fn every_changed_byte_and_every_cut_is_damage() {
    let stored = Arc::default();
    let objects = encrypted(&stored);
    // The object has two segments.
    put(&objects, "object", &[7; 4100]);
    let intact = whole(&stored).unwrap();
    for at in 0..intact.len() {
        let mut changed = intact.to_vec();
        changed[at] ^= 1;
        put(&stored, "object", &changed);
        assert_eq!(whole(&objects), Err(ErrorKind::Damaged), "a change at {at}");

        put(&stored, "object", &intact[..at]);
        assert_eq!(whole(&objects), Err(ErrorKind::Damaged), "a cut at {at}");
        assert_eq!(part(&objects, 4099..4100), Err(ErrorKind::Damaged), "a cut at {at}");
        // A cut object must not pass for an empty object.
        assert!(!wait(objects.head(&"object".into())).is_ok_and(|object| object.size == 0), "a cut at {at}");
    }
}

#[test]
fn swapped_segments_and_objects_are_damage() {
    let stored = Arc::default();
    let objects = encrypted(&stored);

    // Swap the second and the third of four segments.
    put(&objects, "object", &[7; 15_000]);
    let mut swapped = whole(&stored).unwrap().to_vec();
    swapped[4096..3 * 4096].rotate_left(4096);
    put(&stored, "object", &swapped);
    assert_eq!(whole(&objects), Err(ErrorKind::Damaged));

    // A salvage returns the first and the last segment, and zeros for the two swapped segments.
    let mut salvage = GetOptions::new();
    salvage.extensions.insert(Salvage);
    assert!(read(&objects, salvage).unwrap() == [&[7; 4040][..], &[0; 8160], &[7; 2800]].concat());

    // An intact object does not open under another name.
    put(&objects, "other", &[7; 15_000]);
    wait(stored.copy(&"other".into(), &"object".into())).unwrap();
    assert_eq!(whole(&objects), Err(ErrorKind::Damaged));
}
