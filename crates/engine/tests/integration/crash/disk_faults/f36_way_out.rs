//! F36: a full disk always has a way out. After any history, deleting any data brings its space back.
//!
//! `PENTAD_SIM_SEEDS=n` runs n histories, and `PENTAD_SIM_SEED=n` runs one and prints its steps.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use pentad_engine::env::sim::{Fault, Op, Rng, SimClock, SimDisk, SimRandom};
use pentad_engine::env::{Disk, Environment};
use pentad_engine::{Batch, Durability, ErrorKind, Options, Result, Store};

const SECOND_NS: u64 = 1_000_000_000;
/// Neighbouring keys with a common prefix, for the deletes of ranges.
const GROUP_KEYS: u64 = 100;
/// The seed of a store with the default size of range tombstones.
const MANY_KEYS: u64 = u64::MAX;
const NAMESPACE: &str = "extra";

/// The length of a value, and its byte.
type Value = (usize, u8);

/// A store on a small disk, and the model of its main keyspace.
struct Machine {
    rng: Rng,
    disk: SimDisk,
    capacity: u64,
    clock: SimClock,
    segment_bytes: u64,
    value_bytes_max: usize,
    store: Store,
    model: BTreeMap<u64, Value>,
    next_key: u64,
}

fn key(number: u64) -> String {
    format!("{}{:02}", prefix(number / GROUP_KEYS), number % GROUP_KEYS)
}

fn prefix(group: u64) -> String {
    format!("key/{group:06}/")
}

fn open(disk: &SimDisk, clock: &SimClock, segment_bytes: u64, seed: u64) -> Store {
    let environment = Environment {
        disk: Arc::new(disk.clone()),
        clock: Arc::new(clock.clone()),
        random: Arc::new(SimRandom::new(seed)),
        background: false,
    };
    let options = Options::new().segment_bytes(segment_bytes).checkpoint_bytes(256 << 10);
    let options =
        options.range_tombstone_keys(if seed == MANY_KEYS { 65_536 } else { 30 }).durability(Durability::Os);
    options.environment(environment).open("/store").expect("a store opens on a full disk")
}

/// Whether the work was done. Only a full disk may prevent it.
#[track_caller]
fn is_done<T>(result: Result<T>) -> bool {
    match result {
        Ok(_) => true,
        Err(error) if error.kind() == ErrorKind::DiskFull => false,
        Err(error) => panic!("{error}"),
    }
}

impl Machine {
    fn new(seed: u64, capacity: u64, segment_bytes: u64, value_bytes_max: usize) -> Self {
        let (disk, clock) = (SimDisk::new(seed), SimClock::new(1_700_000_000 * SECOND_NS));
        disk.set_capacity(Some(capacity));
        let store = open(&disk, &clock, segment_bytes, seed);
        let (rng, model) = (Rng::new(seed), BTreeMap::new());
        Self { rng, disk, capacity, clock, segment_bytes, value_bytes_max, store, model, next_key: 0 }
    }

    /// The same machine with `disk` in place of its own, after a restart.
    fn restarted_on(&mut self, disk: SimDisk) -> Self {
        let clock = SimClock::new(self.store.now().0 + SECOND_NS);
        let store = open(&disk, &clock, self.segment_bytes, self.rng.bits());
        let (rng, model) = (Rng::new(self.rng.bits()), self.model.clone());
        Self { rng, disk, clock, store, model, ..*self }
    }

    fn put(&mut self, numbers: &[u64], bytes_max: usize) -> bool {
        let rows = numbers
            .iter()
            .map(|&number| (number, (self.rng.index(bytes_max + 1), self.rng.bits().to_le_bytes()[0])));
        let rows: Vec<(u64, Value)> = rows.collect();
        let mut batch = Batch::new();
        for &(number, (length, byte)) in &rows {
            batch.put(key(number), vec![byte; length]);
        }
        let is_written = is_done(self.store.commit(batch));
        if is_written {
            self.model.extend(rows);
        }
        is_written
    }

    /// Puts new keys until even a short one is refused.
    fn fill(&mut self) {
        let batch_keys = (16_000 / self.value_bytes_max).clamp(1, 100) as u64;
        for (keys, bytes_max) in [(batch_keys, self.value_bytes_max), (1, self.value_bytes_max), (1, 10)] {
            while self.put(&Vec::from_iter(self.next_key..self.next_key + keys), bytes_max) {
                self.next_key += keys;
            }
        }
        assert!(self.store.disk_space().is_full);
    }

    /// The keys for a share of the bytes: the oldest, the newest, whole groups or scattered ones.
    fn choose(&mut self, divisor: usize) -> Vec<u64> {
        let mut numbers = Vec::from_iter(self.model.keys().copied());
        let bytes_of = |number: &u64| self.model[number].0 + 40;
        let share = numbers.iter().map(bytes_of).sum::<usize>() / divisor;
        match self.rng.below(4) {
            0 => {}
            1 => numbers.reverse(),
            2 => {
                let salt = self.rng.bits();
                numbers.sort_by_cached_key(|number| Rng::new(salt ^ (number / GROUP_KEYS)).bits());
            }
            _ => self.rng.shuffle(&mut numbers),
        }
        let mut bytes = 0;
        numbers.retain(|number| {
            let is_chosen = bytes <= share;
            bytes += bytes_of(number);
            is_chosen
        });
        numbers
    }

    /// Deletes the first keys of `numbers` in one of the possible ways. Returns how many; 0 if it was refused.
    fn delete_some(&mut self, numbers: &[u64]) -> usize {
        let group = numbers[0] / GROUP_KEYS;
        let in_group = numbers.iter().take_while(|&number| number / GROUP_KEYS == group).count();
        let is_whole = self.model.range(group * GROUP_KEYS..(group + 1) * GROUP_KEYS).count() == in_group;
        let mut batch = Batch::new();
        let count = match self.rng.below(4) {
            0 | 1 if is_whole => {
                batch.delete_prefix(prefix(group));
                in_group
            }
            0 => {
                batch.delete(key(numbers[0])).with_previous();
                1
            }
            1 => {
                // A server names each request, and the store keeps a receipt.
                batch.delete(key(numbers[0])).as_request(Some(self.rng.bits().to_be_bytes().to_vec().into()));
                1
            }
            _ => numbers.iter().take(50).map(|&number| _ = batch.delete(key(number))).count(),
        };
        if !is_done(self.store.commit(batch)) {
            return 0;
        }
        numbers[..count].iter().for_each(|number| _ = self.model.remove(number));
        count
    }

    /// Deletes keys until one delete is refused. Returns the others.
    fn delete<'n>(&mut self, mut numbers: &'n [u64]) -> &'n [u64] {
        while !numbers.is_empty() {
            match self.delete_some(numbers) {
                0 => break,
                count => numbers = &numbers[count..],
            }
        }
        numbers
    }

    fn prune_and_compact(&self) {
        self.store.prune(self.store.sequence().next()).expect("a prune works on a full disk");
        self.store.compact().expect("a compaction works on a full disk");
    }

    /// Follows the recipe of the manual.
    fn delete_and_compact(&mut self, mut numbers: &[u64]) {
        numbers = self.delete(numbers);
        self.prune_and_compact();
        while !numbers.is_empty() {
            let rest = self.delete(numbers);
            assert!(
                rest.len() < numbers.len(),
                "deletes are refused after a compaction: {}",
                self.describe()
            );
            numbers = rest;
            self.prune_and_compact();
        }
    }

    fn check(&self) {
        let rows = self.store.iter().map(|row| row.unwrap());
        let rows = rows.map(|(key, value)| (key.to_vec(), value.to_vec()));
        let expected = self.model.iter();
        let expected = expected.map(|(&number, &(length, byte))| (key(number).into(), vec![byte; length]));
        assert!(rows.eq(expected), "the store differs from its model");
    }

    fn describe(&self) -> String {
        let stats = self.store.stats();
        format!(
            "{} of {} bytes used; {} live, {} dead, {} hiding, {} in the log, {} in the reserve, {} segments; {:?}",
            self.disk.used_bytes(),
            self.capacity,
            stats.live_bytes,
            stats.dead_bytes,
            stats.hiding_bytes,
            stats.log_bytes,
            stats.reserve_bytes,
            stats.segments,
            self.store.disk_space(),
        )
    }

    /// Changes the state at random, and returns the name of the step.
    fn step(&mut self) -> &'static str {
        match self.rng.below(12) {
            0 | 1 => {
                let divisor = 2 + self.rng.index(30);
                let numbers = self.choose(divisor);
                self.delete(&numbers);
                "delete"
            }
            2 => {
                for _ in 0..3 {
                    let numbers = self.choose(usize::MAX);
                    self.delete_and_compact(&numbers);
                    self.fill();
                }
                "compact in vain"
            }
            3 => {
                let numbers = self.choose(4);
                self.delete_and_compact(&numbers);
                "delete and compact"
            }
            4 => {
                let numbers = self.choose(10);
                numbers.chunks(5).for_each(|numbers| _ = self.put(numbers, self.value_bytes_max));
                "overwrite"
            }
            5 => {
                is_done(self.store.drop_namespace(NAMESPACE));
                self.prune_and_compact();
                is_done(self.store.namespace(NAMESPACE).and_then(|extra| {
                    extra.put_expiring("expiring", vec![1; 5_000], Duration::from_secs(60))?;
                    let mut stream = extra.stream()?;
                    std::io::Write::write_all(&mut stream, &[2; 9_000])
                        .map_err(|error| error.downcast::<pentad_engine::Error>().unwrap())?;
                    extra.put("stream", stream.finish()?)
                }));
                "replace a namespace"
            }
            6 => {
                self.clock.advance(700 * SECOND_NS);
                is_done(self.store.maintain());
                "wait"
            }
            7 => {
                self.store.close().expect("a store closes on a full disk");
                *self = self.restarted_on(self.disk.kill());
                "close and open"
            }
            8 => {
                self.store.prune(self.store.sequence().next()).expect("a prune works on a full disk");
                self.disk.fail_after(self.disk.operations() + self.rng.below(400));
                // The machine may go off before the compaction ends.
                drop(self.store.compact());
                let disk = self.disk.crash(self.rng.bits());
                if disk.used_bytes() > self.capacity {
                    // The simulation has undone the release of blocks that other files have taken. No file system
                    // gives a block to two files, so the disk grows by those blocks.
                    self.capacity += disk.used_bytes() - self.disk.used_bytes();
                    disk.set_capacity(Some(self.capacity));
                }
                *self = self.restarted_on(disk);
                "lose power in a compaction"
            }
            9 => {
                // A snapshot keeps the replaced files, so this compaction frees nothing.
                let _snapshot = self.store.snapshot().unwrap();
                let numbers = self.choose(20);
                self.delete(&numbers);
                self.store.prune(self.store.sequence().next()).expect("a prune works on a full disk");
                is_done(self.store.compact());
                self.fill();
                "compact under a snapshot"
            }
            _ => {
                self.fill();
                "fill"
            }
        }
    }

    /// On a copy of the machine, deletes a third of the data and fills the disk again.
    fn check_way_out(&mut self) {
        let mut copy = self.restarted_on(self.disk.kill());
        copy.check();
        let numbers = copy.choose(3);
        copy.delete_and_compact(&numbers);
        assert!(!copy.store.disk_space().is_full, "{}", copy.describe());
        let keys = copy.model.len();
        copy.fill();
        assert!(copy.model.len() > keys, "no put fits: {}", copy.describe());
        // Receipts count as live. Nearly all the rest must be in use again.
        let usable = copy.capacity - copy.store.disk_space().kept_bytes;
        // Windows keeps the unused ends of mapped files.
        let least = if copy.disk.truncates_mapped_files() { usable * 3 / 4 } else { usable / 3 };
        let stats = copy.store.stats();
        assert!(stats.live_bytes + stats.checkpoint_bytes > least, "space is lost: {}", copy.describe());
        copy.restarted_on(copy.disk.kill()).check();
    }
}

fn variable(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().expect("a number"))
}

/// Each futile compaction once gave half of the reserve to puts, until no segment could be copied. Tombstones
/// stayed for ever, because only a copy of the whole store could drop them.
#[test]
fn f36_from_every_state_a_third_is_deleted_and_puts_work_again() {
    let seeds = match variable("PENTAD_SIM_SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..variable("PENTAD_SIM_SEEDS").unwrap_or(4),
    };
    for seed in seeds {
        let (capacity, value_bytes_max) =
            [(1 << 20, 100), (2 << 20, 1_000), (4 << 20, 40_000)][usize::try_from(seed % 3).unwrap()];
        let segment_bytes = if seed % 2 == 0 { 64 << 20 } else { 32 << 10 };
        let mut machine = Machine::new(seed, capacity, segment_bytes, value_bytes_max);
        machine.fill();
        for number in 0..10 {
            let step = machine.step();
            println!("seed {seed}, step {number}, {step}: {}", machine.describe());
            machine.check_way_out();
        }
    }
}

/// The output of an interrupted compaction has the blocks of the reserve, and another program has taken the rest.
#[test]
fn f36_an_open_removes_leftovers_to_make_space_for_its_catalog() {
    let mut machine = Machine::new(1, 1 << 20, 64 << 20, 1_000);
    machine.fill();
    machine.store.close().unwrap();
    let disk = machine.disk.kill();
    disk.rename("/store/reserve".as_ref(), "/store/00000000000000ff.compacted".as_ref()).unwrap();
    disk.set_capacity(Some(disk.used_bytes()));
    machine.restarted_on(disk).check();
}

/// The first commit of each kind sets a feature flag, and the new identity file once found no space.
#[test]
fn f36_the_first_delete_of_each_kind_works_on_a_full_disk() {
    let kinds: [fn(&mut Batch); 3] = [
        |batch| _ = batch.delete_prefix(prefix(0)),
        |batch| _ = batch.delete(key(0)).as_request(Some("request".into())),
        |batch| _ = batch.delete(key(0)).put_system("applied", "1"),
    ];
    for kind in kinds {
        let mut machine = Machine::new(1, 1 << 20, 64 << 20, 1_000);
        machine.fill();
        machine.disk.set_capacity(Some(machine.disk.used_bytes()));
        let mut batch = Batch::new();
        kind(&mut batch);
        assert!(machine.store.commit(batch).unwrap().deleted > 0);
    }
}

/// A range of fewer than 65,536 keys once took a tombstone for each key, and so more than the reserve.
#[test]
fn f36_a_full_disk_of_short_entries_is_emptied_with_one_delete() {
    let mut machine = Machine::new(MANY_KEYS, 1 << 20, 64 << 20, 40);
    machine.fill();
    assert_eq!(machine.store.delete_prefix("").unwrap(), machine.model.len() as u64);
    machine.prune_and_compact();
    assert!(machine.disk.used_bytes() < machine.capacity / 2, "{}", machine.describe());
}

/// The reserve once grew only when the store saw that space was running out.
#[test]
fn f36_a_large_store_comes_out_of_a_disk_that_another_program_filled_at_once() {
    let mut machine = Machine::new(1, 1 << 30, 1 << 20, 100_000);
    (0..500).for_each(|number| assert!(machine.put(&[number], 100_000)));
    machine.next_key = 500;
    machine.store.close().unwrap();
    machine.capacity = machine.disk.used_bytes();
    machine.disk.set_capacity(Some(machine.capacity));
    let mut machine = machine.restarted_on(machine.disk.kill());
    assert!(machine.store.disk_space().is_full);
    machine.delete_and_compact(&Vec::from_iter(350..500));
    assert!(machine.put(&[500], 100_000), "{}", machine.describe());
    machine.check();
}

/// A compaction once tried to copy the whole store, and failed only when the disk was full.
#[test]
fn f36_a_compaction_without_garbage_and_without_space_writes_nothing() {
    let mut machine = Machine::new(1, 8 << 20, 64 << 20, 100_000);
    (0..100).for_each(|number| assert!(machine.put(&[number], 100_000)));
    machine.prune_and_compact();
    assert_eq!(machine.store.stats().compaction_written_bytes, 0, "{}", machine.describe());
}

/// A commit becomes one segment. If the disk could not copy that, no later garbage could be freed.
#[test]
fn f36_a_commit_needs_space_for_its_copy() {
    let machine = Machine::new(1, 8 << 20, 64 << 20, 1);
    assert!(!is_done(machine.store.put("long", vec![1; 5 << 20])));
    assert!(!machine.store.disk_space().is_full);
    machine.store.put("long", vec![1; 3 << 20]).unwrap();
}

/// The status once stayed "full" until the next put, which a load balancer then withheld.
#[test]
fn f36_the_status_notices_a_raised_quota_without_a_put() {
    let machine = Machine::new(1, 256 << 20, 4 << 20, 1);
    machine.disk.inject(Fault::error(Op::Allocate, 1, std::io::ErrorKind::QuotaExceeded).always());
    assert!(!is_done(machine.store.put("long", vec![1; 1 << 20])));
    assert!(machine.store.disk_space().is_full);
    machine.disk.take_faults();
    machine.store.compact().unwrap();
    assert!(!machine.store.disk_space().is_full);
}
