//! F46: a writeback or a sync fails in the target, and a later backup meets the files of that attempt. The page
//! cache shows them whole, and a further sync succeeds.

use std::io;

use pentad_engine::env::Disk as _;
use pentad_engine::env::sim::{Effect, Fault, Op, Repeat};

use super::fixture::{Fixture, Way};

const WAYS: [Way; 3] = [Way::Local, Way::Received, Way::Continuous];

/// What the target has before the attempt.
#[derive(Clone, Copy, Debug)]
enum Target {
    Nothing,
    EarlierBackup,
}

/// A store with new data in several segments.
fn fixture(way: Way, target: Target) -> Fixture {
    let fixture = Fixture::new(way, 4_096);
    fixture.fill(2, "early");
    if let Target::EarlierBackup = target {
        fixture.back_up().unwrap();
    }
    fixture.fill(6, "later");
    fixture
}

/// Runs `test` in each way, with and without an earlier backup.
fn in_each_setup(test: impl Fn(&dyn Fn() -> Fixture, &str)) {
    for way in WAYS {
        for target in [Target::Nothing, Target::EarlierBackup] {
            test(&|| fixture(way, target), &format!("{way:?} with {target:?}"));
        }
    }
}

#[track_caller]
fn check_next_backup(fixture: &Fixture, context: &str) {
    let report = fixture.back_up().unwrap_or_else(|error| panic!("{context}: {error}"));
    let is_durable = fixture.is_durable(report.backup.number);
    std::assert_matches!(is_durable, Ok(true), "{context}: {is_durable:?}");
}

/// Makes an attempt with `fault`, whose process is killed after `operations`. Then checks the backup of the next
/// process. Returns whether the attempt had ended before the kill, and whether the fault had struck.
fn kill_and_resume(fixture: Fixture, fault: Fault, operations: u64, context: &str) -> (bool, bool) {
    let killed_at = fixture.disk.operations() + operations;
    fixture.disk.inject(fault);
    fixture.disk.fail_after(killed_at);
    drop(fixture.attempt(|| ()));
    let had_ended = fixture.disk.operations() < killed_at;
    let has_struck = fixture.disk.faults_waiting() == 0;
    check_next_backup(&fixture.after_kill(), &format!("{context}, {fault:?}, killed after {operations}"));
    (had_ended, has_struck)
}

/// The next backup resumed the partial file, verified it through the page cache, and synced a new descriptor. It
/// reported success, and could not be restored.
#[test]
fn f46_a_backup_that_resumes_a_killed_one_is_durable() {
    let effect = Effect::FailedWriteback(io::ErrorKind::Other);
    in_each_setup(|new_fixture, context| {
        for nth in 1.. {
            let fault = Fault { on: Op::Write, nth, effect, repeat: Repeat::Once };
            let mut outcomes =
                (0..).map(|operations| kill_and_resume(new_fixture(), fault, operations, context));
            let (_, has_struck) = outcomes.find(|(had_ended, _)| *had_ended).unwrap();
            if !has_struck {
                assert!(nth > 3, "{context}: only {nth} writes");
                break;
            }
        }
    });
}

/// A failed sync of a directory had dropped names. The next backup found and reused them, and a power cut took
/// its files, or the whole repository.
#[test]
fn f46_a_backup_after_a_failed_sync_is_durable() {
    in_each_setup(|new_fixture, context| {
        for on in [Op::Sync, Op::SyncDir] {
            for nth in 1.. {
                let fixture = new_fixture();
                fixture.disk.inject(Fault::error(on, nth, io::ErrorKind::Other));
                let attempt = fixture.attempt(|| ());
                if !fixture.disk.take_faults().is_empty() {
                    assert!(nth > 2, "{context}: only {nth} calls of {on:?}");
                    break;
                }
                let context = format!("{context}, failed {on:?} {nth}");
                assert!(attempt.is_err(), "{context}: not reported");
                check_next_backup(&fixture.after_kill(), &context);
            }
        }
    });
}

/// A backup failed at the sync of its record's name, and stayed listed. A removal then kept that backup alone, and a
/// power cut left none.
#[test]
fn f46_a_backup_whose_record_may_be_lost_replaces_no_other() {
    for nth in 1.. {
        let fixture = fixture(Way::Received, Target::EarlierBackup);
        let attempt =
            fixture.attempt(|| fixture.disk.inject(Fault::error(Op::SyncDir, nth, io::ErrorKind::Other)));
        if attempt.is_ok() {
            assert!(nth > 2);
            break;
        }
        assert_eq!(fixture.backups().keep_newest(1).unwrap(), 0, "sync {nth}");
        fixture.restore(1).unwrap();
    }
}

/// The sync of the new store's name failed, and the store stayed. A program could then write to a store that a power
/// cut would take.
#[test]
fn f46_a_restore_or_a_repair_that_fails_at_a_sync_leaves_no_store() {
    type Work = fn(&Fixture) -> pentad_engine::Result<()>;
    let restore: Work = |fixture| fixture.backups().restore(None, "/new", &mut |_| ()).map(drop);
    let repair: Work = |fixture| {
        pentad_engine::repair("/store".as_ref(), "/new".as_ref(), &fixture.options, &mut |_| ()).map(drop)
    };
    for work in [restore, repair] {
        let fixture = fixture(Way::Local, Target::EarlierBackup);
        fixture.store.close().unwrap();
        for nth in 1.. {
            fixture.disk.inject(Fault::error(Op::SyncDir, nth, io::ErrorKind::Other));
            let result = work(&fixture);
            if !fixture.disk.take_faults().is_empty() {
                result.unwrap();
                assert!(nth > 2);
                break;
            }
            result.unwrap_err();
            assert_eq!(fixture.disk.kind("/new".as_ref()).unwrap(), None, "sync {nth}");
        }
    }
}
