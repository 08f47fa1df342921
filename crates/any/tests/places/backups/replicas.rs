//! The backups of one cluster from several replicas. Plain stores stand in for them, so a test decides their histories.

use std::fs;
use std::path::Path;
use std::time::{Duration, SystemTime};

use pentad_any::{Backups, RestorePoint};
use pentad_engine::{self as engine, Options, Store};
use pentad_testkit::files_below;

use super::value_at;

const FIRST_ID: [u8; 16] = [7; 16];
const HOUR: Duration = Duration::from_secs(3600);

fn replica_with(values: &[&str]) -> Store {
    let replica = Options::new().open_in_memory().unwrap();
    for value in values {
        replica.put("key", *value).unwrap();
    }
    replica
}

/// Runs a round that was asked for at that time.
fn back_up(replica: &Store, to: &Path, asked: SystemTime) {
    back_up_recovered(replica, to, asked, FIRST_ID);
}

fn back_up_recovered(replica: &Store, to: &Path, asked: SystemTime, cluster_id: [u8; 16]) {
    let sent = replica.lend_backup(|lent| {
        let record = engine::Backups::backdate(lent.record(), asked, HOUR).unwrap();
        let mut arriving =
            engine::Backups::receive_round(to, cluster_id, &[FIRST_ID], &record, &Options::new(), HOUR, HOUR)
                .unwrap();
        for (number, part) in Vec::from_iter(arriving.missing().cloned()).iter().enumerate() {
            let mut bytes = vec![0; usize::try_from(part.end - part.start).unwrap()];
            lent.read(&part.name, part.start, &mut bytes).unwrap();
            arriving.write(number, &bytes).unwrap();
        }
        arriving.finish().unwrap();
    });
    sent.unwrap();
}

fn is_refused(backups: &Path, point: RestorePoint) -> bool {
    let dir = tempfile::tempdir().unwrap();
    Backups::at(backups).restore(point, dir.path().join("new")).is_err()
}

#[test]
fn f38_a_rollback_between_two_leaders_is_recorded() {
    let follower = replica_with(&["1", "2"]);
    let leader = replica_with(&["1", "2"]);
    let targets = [(); 3].map(|()| tempfile::tempdir().unwrap());
    for to in &targets {
        back_up(&leader, to.path(), SystemTime::now());
    }
    follower.put("key", "3").unwrap();
    back_up(&follower, targets[0].path(), SystemTime::now());
    assert_eq!(value_at(targets[0].path(), RestorePoint::sequence(2)), "2");

    for (to, values) in targets[1..].iter().zip([&["new"][..], &["new"; 3]]) {
        back_up(&replica_with(values), to.path(), SystemTime::now());
        assert!(is_refused(to.path(), RestorePoint::sequence(2)), "{values:?}");
        assert_eq!(value_at(to.path(), RestorePoint::newest()), "new");
    }
}

#[test]
fn f38_a_time_restores_the_commits_that_a_rollback_has_lost() {
    let to = tempfile::tempdir().unwrap();
    let survivor = replica_with(&["1"]);
    let leader = replica_with(&["1"]);
    back_up(&leader, to.path(), SystemTime::now());
    leader.put("key", "lost").unwrap();
    let before_the_loss = SystemTime::now();
    back_up(&leader, to.path(), before_the_loss);
    back_up_recovered(&survivor, to.path(), SystemTime::now(), [8; 16]);
    assert_eq!(value_at(to.path(), RestorePoint::time(before_the_loss)), "lost");
    assert_eq!(value_at(to.path(), RestorePoint::newest()), "1");
}

/// The sender reads its clock after the capture, so commits of that time may be missing.
#[test]
fn f38_a_round_covers_no_time_after_its_request() {
    let to = tempfile::tempdir().unwrap();
    let environment = engine::env::Environment { background: false, ..engine::env::Environment::real() };
    let replica = Options::new().environment(environment).open_in_memory().unwrap();
    replica.put("key", "1").unwrap();
    replica.lend_backup(drop).unwrap();
    let asked = SystemTime::now();
    std::thread::sleep(Duration::from_millis(2));
    back_up(&replica, to.path(), asked);
    assert_eq!(value_at(to.path(), RestorePoint::time(asked)), "1");
    assert!(is_refused(to.path(), RestorePoint::time(asked + Duration::from_millis(1))));
}

/// Version 0.1.1 wrote no timelines, so only that file named the cluster.
#[test]
fn f38_backups_without_a_timeline_survive_the_loss_of_the_file_repository() {
    let to = tempfile::tempdir().unwrap();
    let replica = replica_with(&["1"]);
    back_up(&replica, to.path(), SystemTime::now());
    for file in files_below(to.path()) {
        if file.ends_with("repository") || file.extension().is_some_and(|it| it == "timeline") {
            fs::remove_file(file).unwrap();
        }
    }
    assert_eq!(value_at(to.path(), RestorePoint::newest()), "1");
    replica.put("key", "2").unwrap();
    back_up(&replica, to.path(), SystemTime::now());
    assert_eq!(value_at(to.path(), RestorePoint::sequence(1)), "1");
    assert_eq!(value_at(to.path(), RestorePoint::newest()), "2");
}
