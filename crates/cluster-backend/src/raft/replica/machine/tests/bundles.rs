//! Tests of bundles: beside single entries, after a power cut, and on a full disk.
//!
//! The first three tests send rounds of random writes to state machines on simulated disks. They compare the
//! results and the stores with those of a machine that had no bundles, or no fault.

use pentad_engine::Options;
use pentad_engine::env::sim::{Rng, SimClock, SimDisk, SimRandom};
use pentad_engine::env::{Environment, StoppedClock};

use super::*;
use crate::command::{bundle, bundled_bytes};
use crate::raft::cause::kind_of;

const WRITES_PER_ROUND: u64 = 12;
/// Earlier rounds have only writes of level 0, which every version understands. Writes of level 1 also report
/// and count the written bytes.
const FIRST_ROUND_OF_LEVEL_1: u64 = 4;

/// Loads the state machine on `disk`, or creates it.
fn machine_on(disk: &SimDisk) -> Machine {
    let environment = Environment {
        disk: Arc::new(disk.clone()),
        clock: Arc::new(StoppedClock::over(Arc::new(SimClock::new(1 << 60)))),
        random: Arc::new(SimRandom::new(1)),
        background: false,
    };
    let options = Options::new().durability(Durability::Os).segment_bytes(64 << 10).environment(environment);
    Machine::load(options.open("/store").unwrap()).unwrap()
}

/// The writes of one round, which all have the same time. Some are refused or fail their conditions, and some
/// repeat a request or come after it was settled. The longest value has `value_bytes`.
fn random_writes(rng: &mut Rng, round: u64, value_bytes: usize) -> Vec<wire::Command> {
    let time_ns = 2_000 + 10 * round;
    // The numbers begin at 100, so that a repetition can go back from the start.
    let first_number = 100 + WRITES_PER_ROUND * round;
    let mut commands = Vec::new();
    for new_number in first_number..first_number + WRITES_PER_ROUND {
        let write = random_write(rng, round, time_ns, value_bytes);
        // One write in five reuses a recent number of its client. A write of level 1 is always a new request,
        // because a bundle does not record the level of a repetition, and a single entry does.
        let may_repeat = write.level() == 0 && rng.index(5) == 0;
        let number = if may_repeat { new_number - 2 * rng.index(9) as u64 } else { new_number };
        // One client has the even numbers, and another the odd numbers.
        let client = vec![u8::from(number % 2 == 1); 16].into();
        let request = wire::RequestId { client, number, settled_below: number - 9 };
        let kind = if write.level() > 0 { Kind::ExtendedWrite(write) } else { Kind::Write(write) };
        let command = wire::Command { time_ns, request: Some(request), kind: Some(kind), known_level: None };
        assert!(bundled_bytes(&command).is_some());
        commands.push(command);
    }
    commands
}

/// A write with one or two operations and at most one condition, on the keys `k0` to `k3`.
fn random_write(rng: &mut Rng, round: u64, time_ns: u64, value_bytes: usize) -> wire::Write {
    let mut random_key = || Bytes::from(format!("k{}", rng.index(4)));
    let operation_keys = [random_key(), random_key()];
    let condition_key = random_key();
    // An increment accepts the two numbers, and refuses the third value.
    let value = ["1", "2", &"x".repeat(value_bytes)][rng.index(3)].to_owned();
    let condition = random_condition(rng, round, condition_key, &value);
    let mut write = wire::Write { conditions: Vec::from_iter(condition), ..wire::Write::default() };
    let count = 1 + rng.index(2);
    for key in operation_keys.into_iter().take(count) {
        write.operations.push(random_operation(rng, round, time_ns, key, &value).into());
    }
    write
}

/// A condition on `key` or on the range of all keys. More than half of the calls return none.
fn random_condition(rng: &mut Rng, round: u64, key: Bytes, value: &str) -> Option<wire::Condition> {
    // A sequence that grows with the rounds, as the sequence of the store does.
    let since = rng.index(8 * usize::try_from(round).unwrap() + 1) as u64;
    let (key, expect) = match rng.index(12) {
        0 => (key, condition::Expect::Absent(wire::Nothing {})),
        1 | 2 => (key, condition::Expect::Value(value.to_owned().into())),
        3 => (key, condition::Expect::UnmodifiedSince(since)),
        4 if round >= FIRST_ROUND_OF_LEVEL_1 => {
            let bounds = Some(wire::Bounds::prefix("k"));
            let range = wire::RangeUnchanged { bounds, keys: 2, since: since * 9 };
            (Bytes::new(), condition::Expect::Range(range))
        }
        _ => return None,
    };
    Some(wire::Condition { key, expect: Some(expect) })
}

/// An operation of any kind that a bundle may hold. Most are puts of `value`.
fn random_operation(rng: &mut Rng, round: u64, time_ns: u64, key: Bytes, value: &str) -> operation::Kind {
    use operation::Kind as Op;
    let allows_level_1 = round >= FIRST_ROUND_OF_LEVEL_1;
    match rng.index(12) {
        0 | 1 => Op::Delete(wire::Delete { key }),
        2 | 3 => Op::Increment(wire::Increment { key, delta: 1 }),
        4 => Op::Within(wire::Namespace { name: ["made", "missing"][rng.index(2)].to_owned() }),
        5 if allows_level_1 => Op::PutHashed(wire::PutHashed { hash: 7, value: key, staged: None }),
        6 if allows_level_1 => {
            [Op::DeleteHashed(7), Op::DeleteWithHashed(wire::Delete { key })][rng.index(2)].clone()
        }
        choice => {
            // The choices 9 to 11 expire at once, after 5 ns and after 10 ns.
            let deadline_ns = (choice >= 9).then(|| time_ns + 5 * (choice as u64 - 9));
            put(str::from_utf8(&key).unwrap(), value, deadline_ns)
        }
    }
}

/// A new state machine on `disk`, whose first entry has created the namespace `made`.
fn start_machine(disk: &SimDisk) -> Machine {
    let mut machine = machine_on(disk);
    let made = wire::Namespace { name: "made".to_owned() };
    machine.apply(&command(0, None, write(vec![operation::Kind::MakeNamespace(made)]))).unwrap();
    machine
}

/// Applies `command` as the next entry of the log.
fn apply_next(machine: &mut Machine, command: &wire::Command) -> io::Result<CommandResults> {
    machine.apply(&entry(machine.applied().unwrap().index + 1, EntryPayload::Normal(command.clone().into())))
}

#[test]
fn f18_f19_bundled_writes_have_the_results_of_single_entries() {
    // The contents of a store without the system entries, whose positions in the log differ. Only the counts
    // of written bytes must agree too.
    let data = |machine: &Machine| {
        let mut all = contents(machine.store());
        all.retain(|(name, _)| !name.starts_with(b"raft/") || name.starts_with(keys::OFFSETS));
        all
    };
    for seed in 0..10 {
        let mut rng = Rng::new(seed);
        let mut single = start_machine(&SimDisk::new(1));
        let mut bundled = start_machine(&SimDisk::new(2));
        for round in 0..30 {
            let writes = random_writes(&mut rng, round, 1);
            let expected =
                Vec::from_iter(writes.iter().flat_map(|write| apply_next(&mut single, write).unwrap()));
            assert_eq!(
                apply_next(&mut bundled, &bundle(writes.clone())).unwrap(),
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
    let mut partly_stored = 0;
    // The second table of requests is so small that every bundle evicts rows.
    for limits in [Limits::default(), Limits { rows: 1, bytes: 200, watermarks: 1 }] {
        let limited = |machine: Machine| Machine { requests: machine.requests.limited(limits), ..machine };
        let mut rng = Rng::new(1);
        let disk = SimDisk::new(1);
        let mut whole = limited(start_machine(&disk));
        for round in 0..12 {
            // After this sync, a power cut can lose only the next bundle.
            whole.store().sync().unwrap();
            let bundle = bundle(random_writes(&mut rng, round, 300));
            let expected = apply_next(&mut whole, &bundle).unwrap();

            // Cut the power so that only the first sectors of the bundle survive, and replay the entry.
            for kept_sectors in 0..disk.pending(512).len().min(10) {
                let mut sectors = 0..kept_sectors;
                let disk_after_cut = disk.crash_exact(512, &mut |_| sectors.next().is_some());
                let mut recovered = limited(machine_on(&disk_after_cut));
                if recovered.applied() < whole.applied() {
                    let first_result = recovered.stored_results(whole.applied().unwrap(), 1).unwrap();
                    partly_stored += usize::from(!first_result.is_empty());
                    assert_eq!(
                        apply_next(&mut recovered, &bundle).unwrap(),
                        expected,
                        "round {round}, {kept_sectors} sectors"
                    );
                }
                assert_eq!(
                    contents(recovered.store()),
                    contents(whole.store()),
                    "round {round}, {kept_sectors} sectors"
                );
                assert_eq!(recovered.requests, whole.requests, "round {round}, {kept_sectors} sectors");
            }
        }
    }
    assert!(partly_stored > 30, "only {partly_stored} power cuts kept a part of a bundle");
}

/// A store still accepts deletes when it refuses puts, but no delete may overtake a put.
#[test]
fn f09_f18_a_replica_whose_disk_was_full_applies_every_entry_when_space_is_free() {
    let mut rng = Rng::new(1);
    let disk = SimDisk::new(2);
    let mut refused_bundles = 0;
    let mut unlimited = start_machine(&SimDisk::new(1));
    let mut machine = start_machine(&disk);
    disk.set_capacity(Some(disk.used_bytes()));
    for round in 0..90 {
        let writes = random_writes(&mut rng, round, 7_000);
        let is_bundled = round % 2 == 0;
        let commands = if is_bundled { vec![bundle(writes)] } else { writes };
        for command in commands {
            let before = (machine.applied(), machine.store().sequence());
            let results = apply_next(&mut machine, &command).unwrap_or_else(|error| {
                // The disk was full, and the attempt has changed nothing.
                assert_eq!(kind_of(&error), ErrorKind::DiskFull, "{error}");
                assert_eq!(
                    (meta_of(machine.store()).unwrap().last_log_id, machine.store().sequence()),
                    before
                );
                refused_bundles += usize::from(is_bundled);

                // Free space for this one entry, and apply it again.
                disk.set_capacity(None);
                let results = apply_next(&mut machine, &command).unwrap();
                disk.set_capacity(Some(disk.used_bytes()));
                results
            });
            assert_eq!(results, apply_next(&mut unlimited, &command).unwrap());
        }
    }
    assert!(refused_bundles >= 3, "{refused_bundles}");
    assert_eq!(machine.requests, unlimited.requests);
    assert_eq!(contents(machine.store()), contents(unlimited.store()));
}

/// Logs and stores hold these bytes, so they never change.
#[test]
fn the_stored_forms_of_a_bundle_stay() {
    // The encoded command: a bundle (0x4a, 72 bytes) with the requests 1 and 2 of the client
    // `0123456789abcdef`. Each request puts `k` = `v`.
    let request = |number| [&b"\x0a\x22\x12\x14\x0a\x100123456789abcdef\x10"[..], &[number]].concat();
    let put = b"\x1a\x0a\x12\x08\x0a\x06\x0a\x01k\x12\x01v";
    let bytes = [&b"\x4a\x48"[..], &request(1), put, &request(2), put].concat();
    let mut machine = start_machine(&SimDisk::new(1));
    apply_next(&mut machine, &wire::Command::decode(&*bytes).unwrap()).unwrap();
    let stored = |prefix| machine.store().system_entries(prefix).unwrap().remove(0).1;

    // The progress note of the first put: entry 1, sequence 1, and the result "applied at sequence 1".
    assert_eq!(
        stored("raft/progress/"),
        &b"\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x01\x0a\x04\x08\x01\x10\x01"[..]
    );

    // The client's row, after its 16 bytes of header: the result of request 2, the list of earlier numbers
    // (0x72) with the number 1, and the result of that request (0x7a).
    let results = b"\x0a\x04\x08\x01\x10\x02\x72\x01\x01\x7a\x06\x0a\x04\x08\x01\x10\x01";
    assert_eq!(stored("raft/requests/")[16..], results[..]);
}
