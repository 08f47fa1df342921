//! Tests of bundles: beside single entries, after a power cut, and on a full disk.

use pentad_engine::Options;
use pentad_engine::env::sim::{Rng, SimClock, SimDisk, SimRandom};
use pentad_engine::env::{Environment, StoppedClock};

use super::*;
use crate::command::{bundle, bundled_bytes};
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

/// Random writes on few keys at one time. Some are refused, fail their conditions, repeat or come too late.
fn writes(rng: &mut Rng, round: u64, value_bytes: usize) -> Vec<wire::Command> {
    use operation::Kind as Op;
    let time_ns = 2_000 + 10 * round;
    let one = |number: u64| {
        let mut key = || Bytes::from(format!("k{}", rng.index(4)));
        let keys = [key(), key(), key()];
        let value = ["1", "2", &"x".repeat(value_bytes)][rng.index(3)].to_owned();
        let since = rng.index(8 * usize::try_from(round).unwrap() + 1) as u64;
        let range =
            wire::RangeUnchanged { bounds: Some(wire::Bounds::prefix("k")), keys: 2, since: since * 9 };
        let condition = match rng.index(12) {
            0 => Some((keys[2].clone(), condition::Expect::Absent(wire::Nothing {}))),
            1 | 2 => Some((keys[2].clone(), condition::Expect::Value(value.clone().into()))),
            3 => Some((keys[2].clone(), condition::Expect::UnmodifiedSince(since))),
            4 if round > 3 => Some((Bytes::new(), condition::Expect::Range(range))),
            _ => None,
        };
        let operations = keys.into_iter().take(1 + rng.index(2)).map(|key| match rng.index(12) {
            0 | 1 => Op::Delete(wire::Delete { key }),
            2 | 3 => Op::Increment(wire::Increment { key, delta: 1 }),
            4 => Op::Within(wire::Namespace { name: ["made", "missing"][rng.index(2)].to_owned() }),
            5 if round > 3 => Op::PutHashed(wire::PutHashed { hash: 7, value: key, staged: None }),
            6 if round > 3 => {
                [Op::DeleteHashed(7), Op::DeleteWithHashed(wire::Delete { key })][rng.index(2)].clone()
            }
            // Some deadlines have passed already.
            kind => {
                put(str::from_utf8(&key).unwrap(), &value, (kind > 8).then(|| time_ns - 45 + 5 * kind as u64))
            }
        });
        let write = wire::Write {
            conditions: Vec::from_iter(condition.map(|(key, it)| wire::Condition { key, expect: Some(it) })),
            operations: operations.map(Into::into).collect(),
            ..wire::Write::default()
        };
        // Only a new request is of level 1, because no bundle records the level of a repeated one.
        let number =
            number - if write.level() == 0 && rng.index(5) == 0 { 2 * rng.index(9) as u64 } else { 0 };
        let request = wire::RequestId {
            client: vec![u8::from(number % 2 == 1); 16].into(),
            number,
            settled_below: number - 9,
        };
        let kind = if write.level() > 0 { Kind::ExtendedWrite(write) } else { Kind::Write(write) };
        wire::Command { time_ns, request: Some(request), kind: Some(kind), known_level: None }
    };
    (100 + 12 * round..112 + 12 * round).map(one).inspect(|it| assert!(bundled_bytes(it).is_some())).collect()
}

fn begin(disk: &SimDisk) -> Machine {
    let mut machine = on(disk);
    let made = wire::Namespace { name: "made".to_owned() };
    machine.apply(&command(0, None, write(vec![operation::Kind::MakeNamespace(made)]))).unwrap();
    machine
}

fn next(machine: &mut Machine, command: &wire::Command) -> io::Result<CommandResults> {
    machine.apply(&entry(machine.applied().unwrap().index + 1, EntryPayload::Normal(command.clone().into())))
}

#[test]
fn f18_f19_bundled_writes_have_the_results_of_single_entries() {
    // The positions in the log differ.
    let data = |machine: &Machine| {
        let mut all = contents(machine.store());
        all.retain(|(name, _)| !name.starts_with(b"raft/") || name.starts_with(keys::OFFSETS));
        all
    };
    for seed in 0..10 {
        let mut rng = Rng::new(seed);
        let [mut single, mut bundled] = [1, 2].map(|it| begin(&SimDisk::new(it)));
        for round in 0..30 {
            let writes = writes(&mut rng, round, 1);
            let expected = Vec::from_iter(writes.iter().flat_map(|write| next(&mut single, write).unwrap()));
            assert_eq!(
                next(&mut bundled, &bundle(writes.clone())).unwrap(),
                expected,
                "seed {seed}, round {round}"
            );
            assert_eq!(data(&bundled), data(&single), "seed {seed}, round {round}");
        }
        assert_eq!(commits(bundled.store()), commits(single.store()));
    }
}

#[test]
fn f19_f20_a_replay_completes_a_partly_stored_bundle() {
    let mut parts = 0;
    for limits in [Limits::default(), Limits { rows: 1, bytes: 200, watermarks: 1 }] {
        let limited = |machine: Machine| Machine { requests: machine.requests.limited(limits), ..machine };
        let mut rng = Rng::new(1);
        let disk = SimDisk::new(1);
        let mut whole = limited(begin(&disk));
        for round in 0..12 {
            whole.store().sync().unwrap();
            let bundle = bundle(writes(&mut rng, round, 300));
            let expected = next(&mut whole, &bundle).unwrap();
            for kept in 0..disk.pending(512).len().min(10) {
                let mut sectors = 0..kept;
                let mut cut = limited(on(&disk.crash_exact(512, &mut |_| sectors.next().is_some())));
                if cut.applied() < whole.applied() {
                    parts +=
                        usize::from(!cut.stored_results(whole.applied().unwrap(), 1).unwrap().is_empty());
                    assert_eq!(next(&mut cut, &bundle).unwrap(), expected, "round {round}, {kept} sectors");
                }
                assert_eq!(contents(cut.store()), contents(whole.store()), "round {round}, {kept} sectors");
                assert_eq!(cut.requests, whole.requests, "round {round}, {kept} sectors");
            }
        }
    }
    assert!(parts > 30, "only {parts} power cuts kept a part of a bundle");
}

/// A store still accepts deletes when it refuses puts, but no delete may overtake a put.
#[test]
fn f09_f18_a_replica_whose_disk_was_full_applies_every_entry_when_space_is_free() {
    let mut rng = Rng::new(1);
    let disk = SimDisk::new(2);
    let mut refusals = 0;
    let mut large = begin(&SimDisk::new(1));
    let mut machine = begin(&disk);
    disk.set_capacity(Some(disk.used_bytes()));
    for round in 0..90 {
        let writes = writes(&mut rng, round, 7_000);
        for command in if round % 2 == 0 { vec![bundle(writes.clone())] } else { writes } {
            let before = (machine.applied(), machine.store().sequence());
            let results = next(&mut machine, &command).unwrap_or_else(|error| {
                assert_eq!(kind_of(&error), ErrorKind::DiskFull, "{error}");
                assert_eq!(
                    (meta_of(machine.store()).unwrap().last_log_id, machine.store().sequence()),
                    before
                );
                refusals += usize::from(round % 2 == 0);
                disk.set_capacity(None);
                let results = next(&mut machine, &command).unwrap();
                disk.set_capacity(Some(disk.used_bytes()));
                results
            });
            assert_eq!(results, next(&mut large, &command).unwrap());
        }
    }
    assert!(refusals >= 3, "{refusals}");
    assert_eq!(machine.requests, large.requests);
    assert_eq!(contents(machine.store()), contents(large.store()));
}

/// Logs and stores hold these bytes, so they never change.
#[test]
fn the_stored_forms_of_a_bundle_stay() {
    let request = |number| [&b"\x0a\x22\x12\x14\x0a\x100123456789abcdef\x10"[..], &[number]].concat();
    let put = b"\x1a\x0a\x12\x08\x0a\x06\x0a\x01k\x12\x01v";
    let bytes = [&b"\x4a\x48"[..], &request(1), put, &request(2), put].concat();
    let mut machine = begin(&SimDisk::new(1));
    next(&mut machine, &wire::Command::decode(&*bytes).unwrap()).unwrap();
    let stored = |prefix| machine.store().system_entries(prefix).unwrap().remove(0).1;
    assert_eq!(
        stored("raft/progress/"),
        &b"\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x01\x0a\x04\x08\x01\x10\x01"[..]
    );
    let results = b"\x0a\x04\x08\x01\x10\x02\x72\x01\x01\x7a\x06\x0a\x04\x08\x01\x10\x01";
    assert_eq!(stored("raft/requests/")[16..], results[..]);
}
