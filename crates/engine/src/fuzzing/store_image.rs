//! The fuzz target for a whole store.
//!
//! The input chooses a seed. It edits the image of that store, and selects the checksums that are corrected
//! afterwards. Four checks follow, each on a fresh simulated disk with that image:
//!
//! 1. Verify the store, and open it as a damaged one.
//! 2. Open it for reading.
//! 3. Repair it into a new directory.
//! 4. Open it for writing, then write, prune, compact, close, and open it again.
//!
//! Properties: nothing panics. Reading and refused opens change no file. A reader and a writer see the same
//! store. Repair makes a sound store. After a writer has closed the store, its writes exist at the next open.

use std::path::Path;
use std::sync::Arc;

use super::checksums::Sums;
use super::edits;
use super::read_back::{check_error, check_unchanged, permitted, read_all};
use super::seeds::{self, Image, STORE};
use super::source::Source;
use crate::api::maintenance::verify;
use crate::api::store::Store;
use crate::env::Environment;
use crate::env::sim::{SimClock, SimDisk, SimRandom};
use crate::error::ErrorKind;
use crate::numbers::Sequence;
use crate::options::{Options, Retention, VerifyReads};
use crate::repair;

/// The path of the store that a repair creates.
const REPAIRED: &str = "/new";
/// Shortly after the seeds were written, in nanoseconds since 1970. Some of their deadlines have passed.
const NOW_NS: u64 = 1_700_000_000_000_000_000 + 5_000_000_000;
/// More than any store in these tests needs. An allocation that trusts a forged length fails.
const DISK_BYTES: u64 = 64 << 20;
/// The most edits per input.
const EDITS_MAX: usize = 24;
/// The only seed whose values are aligned to 64 bytes instead of 8.
const CACHE_ALIGNED_SEED: usize = 3;
// The first byte of the input chooses the seed. These two bits of it also choose options.
const VERIFY_ALWAYS_BIT: u8 = 0x40;
const SHORT_RETENTION_BIT: u8 = 0x80;

/// The last sequence of a store, and its number of rows unless a row is damaged.
type Contents = (Sequence, Option<usize>);

/// Builds a store from `input` and applies every operation.
///
/// # Panics
///
/// When the engine panics or one of the properties above is violated.
pub fn store_image(input: &[u8]) {
    let mut source = Source::new(input);
    let choice = source.byte();
    let image = edited_image(usize::from(choice) % seeds::COUNT, &mut source);
    let options = chosen_options(choice);

    verify_and_open_damaged(&image, &options);
    let seen_by_reader = open_to_read(&image, &options);
    repair_and_read(&image, &options);
    open_to_write(&image, &options, seen_by_reader);
}

/// The files of a seed, after the edits and the corrections of checksums that `source` selects.
fn edited_image(seed: usize, source: &mut Source<'_>) -> Image {
    let alignment = if seed == CACHE_ALIGNED_SEED { 64 } else { 8 };
    let sums = Sums::chosen(source, alignment);
    let mut image = seeds::image(seed);
    for _ in 0..EDITS_MAX {
        if source.is_spent() {
            break;
        }
        edits::edit(&mut image, source);
    }
    sums.fix(&mut image);
    image
}

fn chosen_options(choice: u8) -> Options {
    let verify_reads =
        if choice & VERIFY_ALWAYS_BIT == 0 { VerifyReads::FirstTouch } else { VerifyReads::Always };
    let retention = if choice & SHORT_RETENTION_BIT == 0 { Retention::All } else { Retention::Commits(2) };
    Options::new()
        .segment_bytes(4096)
        .auto_compact(false)
        .create(false)
        .verify_reads(verify_reads)
        .retention(retention)
}

/// A copy of `options` for a store on `disk`, with a simulated clock and without background threads.
fn options_on(disk: &SimDisk, options: &Options) -> Options {
    options.clone().environment(Environment {
        disk: Arc::new(disk.clone()),
        clock: Arc::new(SimClock::new(NOW_NS)),
        random: Arc::new(SimRandom::new(7)),
        background: false,
    })
}

fn disk_of(image: &Image) -> SimDisk {
    let disk = SimDisk::from_image(1, image);
    disk.set_capacity(Some(DISK_BYTES));
    disk
}

/// Runs `verify`, and opens the store as a damaged one.
fn verify_and_open_damaged(image: &Image, options: &Options) {
    let disk = disk_of(image);
    let options = options_on(&disk, options);
    let path = Path::new(STORE);
    match verify(path, &options, &mut |_| {}) {
        Ok(report) => {
            for damage in &report.damage {
                assert!(damage.file.starts_with(STORE), "{damage:?}");
            }
        }
        Err(error) => check_refusal(&error),
    }
    match options.open_damaged(path) {
        Ok(store) => {
            assert!(store.is_read_only());
            read_all(&store);
            store.close().expect("closing a reader");
        }
        Err(error) => check_refusal(&error),
    }
    assert_eq!(disk.image(), *image, "only reading changed a file");
}

/// The sequence and the number of live rows, if the store opens for reading.
fn open_to_read(image: &Image, options: &Options) -> Option<Contents> {
    let disk = disk_of(image);
    let opened = options_on(&disk, options).open_read_only(STORE);
    let seen = match &opened {
        Ok(store) => Some((store.sequence(), read_all(store))),
        Err(error) => {
            check_refusal(error);
            None
        }
    };
    drop(opened);
    assert_eq!(disk.image(), *image, "a read-only open changed a file");
    seen
}

/// Repairs the store into a new one, which must be sound. The original must stay as it is.
fn repair_and_read(image: &Image, options: &Options) {
    let disk = disk_of(image);
    let options = options_on(&disk, options);
    if let Err(error) = repair(Path::new(STORE), Path::new(REPAIRED), &options, &mut |_| {}) {
        check_refusal(&error);
        assert_eq!(disk.image(), *image, "a repair that failed left something behind: {error}");
        return;
    }
    let original: Image = disk.image().into_iter().filter(|(path, _)| path.starts_with(STORE)).collect();
    assert_eq!(original, *image, "repair changed the store that it read");
    let report = verify(Path::new(REPAIRED), &options, &mut |_| {}).expect("a new store can be verified");
    assert_eq!(report.damage, [], "a repaired store is sound");
    let store = options.open(REPAIRED).expect("a repaired store opens");
    assert!(read_all(&store).is_some(), "every row of a repaired store is readable");
    store.close().expect("a repaired store closes");
}

/// Opens the store for writing. A refusal must change nothing, and writes must exist at the next open.
fn open_to_write(image: &Image, options: &Options, seen_by_reader: Option<Contents>) {
    let disk = disk_of(image);
    let store = match options_on(&disk, options).open(STORE) {
        Ok(store) => store,
        Err(error) => {
            check_refusal(&error);
            check_unchanged(&disk, image, &error);
            return;
        }
    };
    let rows = read_all(&store);
    // A store that opens for writing must also open for reading. The reverse need not hold: a writer also
    // needs numbers to continue with, and features that it can write.
    assert_eq!(
        seen_by_reader,
        Some((store.sequence(), rows)),
        "a writer is let in and a reader sees another store"
    );

    write_to(&store);
    store.close().expect("a store on a sound disk closes");
    let sequence = store.sequence();
    let closed_image = disk.image();
    drop(store);

    let store = options_on(&disk, options).open(STORE).expect("what was closed in order opens again");
    assert_eq!(store.sequence(), sequence, "commits of a closed store");
    assert_eq!(store.get("fuzzed").expect("a fresh value").as_deref(), Some(&b"second"[..]));
    assert!(disk.image().len() >= closed_image.len() - 1, "segments of a closed store");
    read_all(&store);
}

/// Makes four commits with maintenance in between. The key `fuzzed` ends with the value `second`.
fn write_to(store: &Store) {
    let before = store.sequence();
    store.put("fuzzed", "first").expect("a put on a sound disk");
    permitted(store.prune(before));
    permitted(store.compact());
    // This value is longer than a segment of 4,096 bytes.
    store.put("fuzzed", vec![b'x'; 5_000]).expect("a put into a new segment");
    store.delete("fuzzed").expect("a delete on a sound disk");
    store.put("fuzzed", "second").expect("a put after a delete");
    store.maintain().expect("a sync marker on a working disk");
    permitted(store.compact());
    read_all(store);
    assert_eq!(store.sequence().0, before.0 + 4, "each of the commits took one sequence");
}

/// Checks that the store was refused because of its bytes, since the disk works.
fn check_refusal(error: &crate::error::Error) {
    // Without an identity file there is no store.
    if error.kind() != ErrorKind::StoreNotFound {
        check_error(error);
    }
}
