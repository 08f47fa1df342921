//! The fuzz target for a record log.
//!
//! The input edits the files of a valid log, and selects the checksums that are corrected afterwards. The
//! target opens the result on a simulated disk. If that succeeds, it appends, closes, opens again, truncates
//! and purges.
//!
//! Properties: nothing panics. A refused open changes no file. Records are consecutive. Records that were
//! appended and closed exist after the next open, and nothing else has changed.

use std::sync::Arc;

use bytes::Bytes;

use super::checksums::Sums;
use super::edits;
use super::read_back::check_unchanged;
use super::seeds::{self, Image, STORE};
use super::source::Source;
use crate::env::Environment;
use crate::env::sim::{SimClock, SimDisk, SimRandom};
use crate::error::{Error, ErrorKind, Result};
use crate::record_log::{RecordLog, RecordLogOptions};

/// More than any record log in these tests needs.
const DISK_BYTES: u64 = 64 << 20;
/// The most edits per input.
const EDITS_MAX: usize = 24;
/// The alignment of the records in the valid log, in bytes.
const ALIGNMENT: u64 = 8;
/// The simulated time, in nanoseconds since 1970.
const NOW_NS: u64 = 1_700_000_000_000_000_000;

/// Builds a record log from `input` and applies every operation.
///
/// # Panics
///
/// When the engine panics or one of the properties above is violated.
pub fn record_log_image(input: &[u8]) {
    let image = edited_image(input);
    let disk = SimDisk::from_image(1, &image);
    disk.set_capacity(Some(DISK_BYTES));
    let log = match open(&disk) {
        Ok(log) => log,
        Err(error) => return check_refusal(&error, &disk, &image),
    };

    // Write a numbered record and a small record, which has a key instead of a number.
    let mut expected = records(&log);
    let next = next_number(&log);
    let expect_written = |result: Result<()>| result.expect("a log on a sound disk writes");
    log.append(next, vec!["appended".into()], expect_written).expect("what follows the last record is taken");
    log.put_small("vote", "written", expect_written)
        .expect("a log has few small records, and this is one of them");
    log.close().expect("a log on a sound disk closes");
    drop(log);

    // Both exist after the next open.
    let log = open(&disk).expect("what was closed opens again");
    expected.push((next, "appended".into()));
    assert_eq!(records(&log), expected);
    assert_eq!(log.small(b"vote").as_deref(), Some(&b"written"[..]));

    // Cut the appended record off, and then purge beyond the end of the log. No record remains.
    let last_kept = if expected.len() > 1 { next.checked_sub(1) } else { None };
    log.truncate_after(last_kept).expect("no purged record");
    log.purge(next + 3).expect("a number that a log reaches");
    assert_eq!(records(&log), []);
}

/// The files of the valid log, after the edits and the corrections of checksums that `input` selects.
fn edited_image(input: &[u8]) -> Image {
    let mut source = Source::new(input);
    let sums = Sums::chosen(&mut source, ALIGNMENT);
    let mut image = seeds::record_log();
    for _ in 0..EDITS_MAX {
        if source.is_spent() {
            break;
        }
        edits::edit(&mut image, &mut source);
    }
    sums.fix(&mut image);
    image
}

/// The number that the next record must have. In an empty log, it follows the purged records.
fn next_number(log: &RecordLog) -> u64 {
    let last_record = log.last_index();
    let last_purged = log.purged();
    last_record.or(last_purged).map_or(0, |last| last + 1)
}

fn open(disk: &SimDisk) -> Result<RecordLog> {
    let environment = Environment {
        disk: Arc::new(disk.clone()),
        clock: Arc::new(SimClock::new(NOW_NS)),
        random: Arc::new(SimRandom::new(disk.operations())),
        background: false,
    };
    RecordLogOptions::new().segment_bytes(4096).create(false).environment(environment).open(STORE)
}

/// All records with their numbers. Checks that the numbers are consecutive.
fn records(log: &RecordLog) -> Vec<(u64, Bytes)> {
    let records = log.read(0..u64::MAX, u64::MAX).expect("every record was verified when the log was opened");
    assert!(records.windows(2).all(|pair| pair[0].0 + 1 == pair[1].0), "{records:?}");
    assert_eq!(records.first().map(|(number, _)| *number), log.first_index());
    assert_eq!(records.last().map(|(number, _)| *number), log.last_index());
    records
}

/// Checks that the bytes of the files can explain a refused open, and that the open has changed no file.
fn check_refusal(error: &Error, disk: &SimDisk, image: &Image) {
    let kinds =
        [ErrorKind::Damaged, ErrorKind::NotAStore, ErrorKind::StoreNotFound, ErrorKind::LimitExceeded];
    assert!(kinds.contains(&error.kind()), "bytes cannot cause {error:?}");
    assert!(error.to_string().contains(STORE), "{error}");
    check_unchanged(disk, image, error);
}
