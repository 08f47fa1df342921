//! Targets that lose or change files, fail, or are full; and the removal of backups.

use std::io;
use std::time::Duration;

use pentad_engine::env::Disk as _;
use pentad_engine::env::sim::{Fault, Op};
use pentad_engine::replica::BackupScrub;
use pentad_engine::{ErrorKind, RestorePoint};

use super::fixture::{BACKUPS, Fixture, Way};
use crate::continuous_backup::SECOND_NS;

const SEGMENTS: &str = "/backups/segments";

/// Rounds looked only at their new files, and so reported success for a backup that had lost an old one.
#[test]
fn f38_a_lost_or_short_file_is_copied_again_or_ends_its_backup() {
    for fixture in Fixture::each(4_096) {
        fixture.fill(12, "value");
        fixture.back_up().unwrap();
        let files = fixture.files(SEGMENTS);
        fixture.disk.remove_file(&files[0]).unwrap();
        fixture.disk.truncate(&files[1], 200);
        fixture.check(fixture.attempt(|| ()).unwrap());
        fixture.restore(1).unwrap();

        fixture.fill(12, "other");
        fixture.store.compact().unwrap();
        fixture.disk.remove_file(&files[0]).unwrap();
        let report = fixture.attempt(|| ()).unwrap();
        assert!(report.backup.number > 1);
        fixture.check(report);
    }
}

/// Backups reused a file because of its name and its length, so one changed byte spoiled all later ones.
#[test]
fn f38_damage_in_the_target_is_found_and_not_inherited() {
    for fixture in [4_096, 1 << 20].into_iter().flat_map(Fixture::each) {
        fixture.fill(80, "value");
        fixture.back_up().unwrap();
        let file = fixture.damage(BACKUPS, "value");
        let before = fixture.disk.operations();
        let damage = fixture.backups().verify(Some(1), &mut |_| ()).unwrap().remove(0).damage;
        assert_eq!(fixture.disk.operations(), before, "a verification only reads");
        assert_eq!((&damage[0].file, damage[0].key.as_deref()), (&file, Some(&b"key0"[..])));
        if fixture.way == Way::Continuous {
            assert_eq!(fixture.scrub()[0], damage[0]);
        }
        fixture.fill(1, "other");
        fixture.check(fixture.back_up().unwrap());
        fixture.backups().keep_newest(1).unwrap();
        assert_eq!(fixture.scrub(), []);
        assert_eq!(fixture.files(BACKUPS).len(), fixture.files(SEGMENTS).len() + 2, "a marker has stayed");
    }
}

/// A round reused the file of a failed round unread. No record named that file, so no scrub had read it either.
#[test]
fn f38_a_leftover_is_read_before_a_round_uses_it() {
    let fixture = Fixture::new(Way::Continuous, 4_096);
    fixture.back_up().unwrap();
    fixture.fill(20, "value");
    fixture
        .attempt(|| fixture.disk.inject(Fault::error(Op::Rename, 4, io::ErrorKind::TimedOut)))
        .unwrap_err();
    fixture.damage(BACKUPS, "key5");
    fixture.check(fixture.back_up().unwrap());
}

/// A removal trusted the newest backup, and deleted the only one that could be restored.
#[test]
fn f38_an_old_backup_goes_only_for_a_sound_one() {
    let fixture = Fixture::new(Way::Received, 4_096);
    for word in ["first", "second"] {
        fixture.fill(5, word);
        fixture.back_up().unwrap();
    }
    fixture.damage(BACKUPS, "second");
    fixture.clock.advance(SECOND_NS);
    assert_eq!(fixture.backups().keep_newest(1).unwrap_err().kind(), ErrorKind::Damaged);
    assert_eq!(fixture.backups().keep_younger_than(Duration::ZERO).unwrap_err().kind(), ErrorKind::Damaged);
    fixture.restore(1).unwrap();
    let report = fixture.back_up().unwrap();
    assert_eq!(fixture.backups().keep_newest(1).unwrap(), 2);
    fixture.check(report);
}

/// The age of a backup counted from its last write, although the store had that state until a moment ago.
#[test]
fn f38_the_state_of_a_quiet_store_is_kept_for_the_whole_time() {
    let age = Duration::from_secs(10);
    for fixture in Fixture::each(4_096) {
        fixture.fill(5, "wanted");
        fixture.back_up().unwrap();
        fixture.clock.advance(100_000 * SECOND_NS);
        fixture.fill(10, "wrong");
        fixture.store.compact().unwrap();
        fixture.back_up().unwrap();
        assert_eq!(fixture.backups().keep_younger_than(age).unwrap(), 0);
        fixture.clock.advance(11 * SECOND_NS);
        assert_eq!(fixture.backups().keep_younger_than(age).unwrap(), 1);
    }
}

/// No call removed a chosen backup, so one damaged record kept a full target full.
#[test]
fn f38_a_full_target_is_freed_by_the_removal_of_chosen_backups() {
    let fixture = Fixture::new(Way::Received, 4_096);
    for _ in 0..4 {
        fixture.back_up().unwrap();
        fixture.fill(12, "value");
        fixture.store.compact().unwrap();
    }
    let full = fixture.attempt(|| fixture.disk.set_capacity(Some(fixture.disk.used_bytes())));
    assert_eq!(full.unwrap_err().kind(), ErrorKind::DiskFull);
    fixture.flip("/backups/00000004.backup".as_ref(), 100);
    let backups = fixture.backups();
    assert_eq!(backups.remove(&[2, 9]).unwrap_err().kind(), ErrorKind::StoreNotFound);
    assert_eq!(backups.remove(&[2]).unwrap_err().kind(), ErrorKind::Damaged);
    assert_eq!(backups.remove(&[2, 4]).unwrap(), 2);
    let report = fixture.back_up().unwrap();
    fixture.disk.set_capacity(None);
    fixture.restore(3).unwrap();
    fixture.check(report);
}

/// Each attempt began its file anew, so a target that often failed never got a long one.
#[test]
fn f38_a_failed_base_goes_on_inside_a_growing_file() {
    let fixture = Fixture::new(Way::Continuous, 1 << 20);
    fixture.fill(200, "value");
    let report = (0..8).find_map(|_| {
        fixture.fill(1, "more");
        fixture.attempt(|| fixture.disk.inject(Fault::error(Op::Write, 20, io::ErrorKind::TimedOut))).ok()
    });
    fixture.disk.take_faults();
    assert!(report.is_some_and(|report| report.copied_bytes < 100_000), "{report:?}");
    fixture.check(report.unwrap());
    assert_eq!(fixture.files(SEGMENTS).len(), 1);
}

/// Only a success removed leftovers, so each failed base added files that the store had compacted since.
#[test]
fn f38_failed_bases_leave_no_pile() {
    for fixture in Fixture::each(4_096) {
        for _ in 0..6 {
            fixture.fill(30, "value");
            fixture.clock.advance(100_000 * SECOND_NS);
            fixture.store.compact().unwrap();
            fixture.fill(30, "value");
            fixture
                .attempt(|| fixture.disk.inject(Fault::error(Op::Rename, 4, io::ErrorKind::TimedOut)))
                .unwrap_err();
            assert!(fixture.files(SEGMENTS).len() <= 4, "{:?}", fixture.files(SEGMENTS));
        }
        let report = fixture.back_up().unwrap();
        assert_eq!(report.reused, 3);
        fixture.check(report);
    }
}

/// A removal did not read the files that both backups shared. But the old one restored its early states without them.
#[test]
fn f38_a_continuous_backup_stays_if_only_its_early_states_are_sound() {
    let fixture = Fixture::new(Way::Continuous, 4_096);
    fixture.fill(12, "early");
    let early = RestorePoint::Sequence(fixture.back_up().unwrap().backup.sequence);
    fixture.clock.advance(100_000 * SECOND_NS);
    for word in ["value", "rusty", "other"] {
        fixture.fill(12, word);
    }
    assert_eq!(fixture.back_up().unwrap().backup.number, 2);
    fixture.damage(BACKUPS, "rusty");
    assert_eq!(fixture.backups().keep_newest(1).unwrap_err().kind(), ErrorKind::Damaged);
    fixture.backups().restore_at(None, early, "/early", &mut |_| ()).unwrap();
    fixture.check(fixture.back_up().unwrap());
    assert_eq!(fixture.backups().keep_newest(1).unwrap(), 1);
}

/// One damaged record made every later removal by age fail, so the target grew until it was full.
#[test]
fn f38_a_damaged_record_goes_when_its_time_is_over() {
    let age = Duration::from_secs(10);
    let fixture = Fixture::new(Way::Continuous, 4_096);
    fixture.fill(5, "value");
    fixture.back_up().unwrap();
    fixture.flip("/backups/00000001.backup".as_ref(), 100);
    fixture.clock.advance(11 * SECOND_NS);
    assert_eq!(fixture.backups().keep_younger_than(age).unwrap_err().kind(), ErrorKind::Damaged);
    fixture.fill(5, "other");
    let report = fixture.back_up().unwrap();
    assert_eq!(fixture.backups().keep_younger_than(age).unwrap_err().kind(), ErrorKind::Damaged);
    fixture.clock.advance(11 * SECOND_NS);
    assert_eq!(fixture.backups().keep_younger_than(age).unwrap(), 1);
    fixture.check(report);
}

/// The target refused a marker, and the scrub went on. Rounds then built on the damaged file until the next pass.
#[test]
fn f38_a_scrub_returns_to_a_file_that_it_could_not_mark() {
    let fixture = Fixture::new(Way::Continuous, 4_096);
    fixture.fill(60, "value");
    fixture.back_up().unwrap();
    fixture.damage(BACKUPS, "value");
    let mut scrub = BackupScrub::default();
    fixture.disk.inject(Fault::error(Op::Create, 1, io::ErrorKind::StorageFull));
    assert_eq!(scrub.step(&fixture.backups(), u64::MAX).unwrap_err().kind(), ErrorKind::DiskFull);
    assert_eq!(scrub.step(&fixture.backups(), 64 << 10).unwrap().len(), 1);
    fixture.check(fixture.back_up().unwrap());
}
