//! Tests of a disk that is full while entries are applied, and has space again later.

use pentad_engine::Options;
use pentad_engine::env::sim::{SimClock, SimDisk, SimRandom};
use pentad_engine::env::{Environment, StoppedClock};

use super::*;
use crate::raft::cause::kind_of;

fn on(disk: &SimDisk) -> Machine {
    let environment = Environment {
        disk: Arc::new(disk.clone()),
        clock: Arc::new(StoppedClock::over(Arc::new(SimClock::new(1 << 60)))),
        random: Arc::new(SimRandom::new(1)),
        background: false,
    };
    let options = Options::new().durability(Durability::Os).segment_bytes(64 << 10).environment(environment);
    Machine::load(options.open("/store").unwrap()).unwrap()
}

/// Puts with deletes between them, all with request ids.
fn log() -> Vec<Entry> {
    let entries = (0..400).map(|index| {
        let operation = match index % 3 {
            0 => operation::Kind::Delete(wire::Delete { key: format!("k{}", index / 2).into() }),
            _ => put(&format!("k{index}"), &"v".repeat(3_000), None),
        };
        command(index, Some((1, index + 1)), write(vec![operation]))
    });
    entries.collect()
}

/// Regression: the node ended on a full disk. If deletes shared a group with puts, the store also accepted
/// the deletes after it had refused earlier puts. The last applied entry then came after entries that were
/// never applied, and the replica continued without them.
#[test]
fn f09_f18_a_replica_whose_disk_was_full_applies_every_entry_when_space_is_free() {
    let log = log();
    let mut large = on(&SimDisk::new(1));
    let expected: Vec<_> = log.iter().map(|entry| large.apply(entry).unwrap()).collect();

    let disk = SimDisk::new(2);
    let mut machine = on(&disk);
    let (mut results, mut refusals) = (Vec::new(), 0);
    disk.set_capacity(Some(disk.used_bytes() + (300 << 10)));
    while results.len() < log.len() {
        let before = machine.applied();
        match machine.apply_some(log[results.len()..].iter().take(8)) {
            Ok(some) => results.extend(some),
            Err(error) => {
                assert_eq!(kind_of(&error), ErrorKind::DiskFull, "{error}");
                assert_eq!(machine.applied(), before);
                assert_eq!(
                    meta_of(machine.store()).unwrap().last_log_id,
                    before,
                    "a later entry was let through"
                );
                refusals += 1;
                if refusals % 3 == 0 {
                    disk.set_capacity(Some(disk.used_bytes() + (300 << 10)));
                }
            }
        }
    }
    assert!(refusals >= 6, "{refusals}");
    assert_eq!(results, expected);
    assert_eq!(machine.requests, large.requests);
    assert_eq!(contents(machine.store()), contents(large.store()));
}
