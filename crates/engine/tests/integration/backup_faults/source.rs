//! Stores that are damaged, set back to a copy, or killed.

use std::io::Write as _;

use pentad_engine::env::{Access, Disk as _};
use pentad_engine::{Batch, Durability, ErrorKind, RestorePoint, Sequence};

use super::fixture::{Fixture, Way};
use crate::continuous_backup::simulated;

/// Backups copied or linked a damaged value and reported success, but no restore accepted them.
#[test]
fn f38_a_damaged_value_fails_the_backup_by_its_name() {
    for later_keys in [0, 10] {
        for fixture in Fixture::each(4_096) {
            fixture.disk.set_linking(true);
            fixture.fill(1, "value");
            fixture.back_up().unwrap();
            fixture.store.put("victim", "rusty").unwrap();
            fixture.fill(later_keys, "value");
            fixture.damage("/store", "rusty");
            let error = fixture.back_up().unwrap_err();
            assert!(error.kind() == ErrorKind::Damaged && error.to_string().contains("victim"), "{error}");
            assert_eq!(fixture.backups().keep_newest(1).unwrap(), 0);
            assert_eq!(fixture.restore(1).unwrap().len(), 1);
        }
    }
}

/// The same happened to a stream.
#[test]
fn f38_a_damaged_stream_fails_the_backup() {
    for fixture in Fixture::each(4_096) {
        let mut stream = fixture.store.stream().unwrap();
        stream.write_all("rusty".repeat(30_001).as_bytes()).unwrap();
        let mut batch = Batch::new();
        batch.put("victim", stream.finish().unwrap());
        fixture.store.commit(batch).unwrap();
        fixture.damage("/store", "rusty");
        let error = fixture.back_up().unwrap_err();
        assert!(error.kind() == ErrorKind::Damaged && error.to_string().contains(".stream"), "{error}");
    }
}

/// Backs up the writes of `write`, and then sets the store back to a copy from before them.
fn abandon(fixture: &mut Fixture, write: impl Fn(&Fixture)) {
    fixture.store.put("first", "1").unwrap();
    fixture.store.close().unwrap();
    let copy = fixture.disk.image();
    fixture.store = fixture.options.open("/store").unwrap();
    fixture.back_up().unwrap();
    write(fixture);
    fixture.back_up().unwrap();
    fixture.store.close().unwrap();
    fixture.files("/store").iter().for_each(|path| fixture.disk.remove_file(path).unwrap());
    for (path, bytes) in copy {
        fixture.disk.open(&path, Access::CreateNew).unwrap().write_all_at(&bytes, 0).unwrap();
    }
    fixture.store = fixture.options.open("/store").unwrap();
}

/// A copy of a store took other writes of the same lengths. Its backup reused the file with the abandoned ones.
#[test]
fn f38_a_store_that_was_set_back_gets_no_abandoned_data() {
    let write = |fixture: &Fixture, word| {
        fixture.fill(6, word);
        fixture.store.put("same", vec![7; 100_000]).unwrap();
    };
    for mut fixture in [4_096, 1 << 20].into_iter().flat_map(Fixture::each) {
        abandon(&mut fixture, |fixture| write(fixture, "abandoned"));
        write(&fixture, "effective");
        let error = fixture.back_up().unwrap_err();
        assert!(error.to_string().contains("set back"), "{error}");
        let last = fixture.backups().list().unwrap().pop().unwrap().number;
        assert!(fixture.restore(last).unwrap().get("key0").unwrap().unwrap().starts_with(b"abandoned"));
        fixture.backups().remove(&[last]).unwrap();
        fixture.check(fixture.back_up().unwrap());
    }
}

/// If the copy had grown beyond the abandoned state, every received backup failed from then on.
#[test]
fn f38_a_store_that_was_set_back_begins_a_new_backup() {
    for count in [2, 9] {
        for mut fixture in Fixture::each(1 << 20) {
            abandon(&mut fixture, |fixture| fixture.fill(5, "abandoned"));
            fixture.fill(count, "effective");
            fixture.check(fixture.back_up().unwrap());
            fixture.fill(9, "later");
            fixture.check(fixture.back_up().unwrap());
            let point = RestorePoint::Sequence(Sequence(6));
            let doubt = fixture.backups().restore_at(None, point, "/doubt", &mut |_| ()).unwrap_err();
            assert_eq!(doubt.kind(), ErrorKind::InvalidInput, "{doubt}");
        }
    }
}

/// Recovery moved the last frames into a new segment. The backup had them in the old one, and reported a gap.
#[test]
fn f38_a_kill_of_the_store_and_its_backup_leaves_no_gap() {
    let mut fixture = Fixture::new(Way::Continuous, 1 << 20);
    for restart in 2..6 {
        fixture.fill(3, "value");
        let report = fixture.back_up().unwrap();
        assert_eq!(report.backup.number, 1);
        fixture.check(report);
        fixture.disk = fixture.disk.kill();
        fixture.options = simulated(&fixture.disk, &fixture.clock, restart).durability(Durability::Os);
        fixture.store = fixture.options.open("/store").unwrap();
    }
}
