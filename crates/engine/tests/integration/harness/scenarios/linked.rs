//! A store that applies the records of a record log as a replica does, and refers to their values. Both are
//! cut off, killed or given a failing disk at any operation.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use pentad_engine::env::Environment;
use pentad_engine::env::sim::{Rng, SimClock, SimDisk, SimRandom};
use pentad_engine::replica::{RecordLog, RecordLogOptions};
use pentad_engine::{Batch, Durability, Options, Result, Retention, Store};

use super::random_fault;

const SEGMENT_BYTES: u64 = 32 << 10;
const KEYS: u64 = 10;

/// A change of a key. A length is that of the next part of the record.
enum Change {
    Put(String, usize),
    Delete(String),
    /// Writes the value of the first key again, if there is one.
    Rename(String, String),
}

/// The record with a number, and its meaning. Both follow from the seed.
fn record(seed: u64, number: u64) -> (Bytes, Vec<Change>) {
    let mut rng = Rng::new(seed << 20 | number);
    let changes: Vec<Change> = (0..=rng.below(2))
        .map(|_| {
            let key = format!("key {}", rng.below(KEYS));
            match rng.below(20) {
                0 => Change::Delete(key),
                1 => Change::Rename(key, "renamed".to_owned()),
                // The next part is not aligned.
                2 => Change::Put(key, 2_001),
                _ => Change::Put(key, 8 * (200 + rng.index(200))),
            }
        })
        .collect();
    let length = changes.iter().map(|change| if let Change::Put(_, length) = change { *length } else { 0 });
    let mut bytes = vec![0; length.sum::<usize>().max(1)];
    rng.fill(&mut bytes);
    (bytes.into(), changes)
}

type Rows = BTreeMap<String, Bytes>;

/// The rows after the records before `end`.
fn rows_before(seed: u64, end: u64) -> Rows {
    let mut rows = Rows::new();
    for number in 0..end {
        let (mut bytes, changes) = record(seed, number);
        for change in changes {
            match change {
                Change::Put(key, length) => drop(rows.insert(key, bytes.split_to(length))),
                Change::Delete(key) => drop(rows.remove(&key)),
                Change::Rename(from, to) => {
                    let moved = rows.remove(&from);
                    rows.extend(moved.map(|value| (to, value)));
                }
            }
        }
    }
    rows
}

/// The number of the next record that a store has to apply.
fn applied(store: &Store) -> Result<u64> {
    Ok(store.get_system("applied")?.map_or(0, |bytes| u64::from_le_bytes(bytes[..].try_into().unwrap())))
}

struct World {
    seed: u64,
    rng: Rng,
    disk: SimDisk,
    /// The records before this number are acknowledged.
    appended: u64,
    /// The store has synced the records before this number.
    synced: u64,
    /// The number of backups that were restored.
    restored: u64,
    has_linked: bool,
}

impl World {
    fn environment(&mut self) -> Environment {
        let (clock, random) = (Arc::new(SimClock::new(1)), Arc::new(SimRandom::new(self.rng.bits())));
        Environment { disk: Arc::new(self.disk.clone()), clock, random, background: false }
    }

    fn options(&mut self) -> Options {
        let retention = [Retention::Commits(0), Retention::Commits(5), Retention::Bytes(40_000)];
        let options = Options::new().durability(Durability::Os).segment_bytes(SEGMENT_BYTES);
        let options = options.checkpoint_bytes([0, 2_000, 200_000, u64::MAX][self.rng.index(4)]);
        options.retention(retention[self.rng.index(3)]).environment(self.environment())
    }

    fn open_log(&mut self) -> Result<RecordLog> {
        let options = RecordLogOptions::new().segment_bytes(SEGMENT_BYTES);
        options.recent_bytes([0, 1 << 20][self.rng.index(2)]).environment(self.environment()).open("/log")
    }

    /// Compares a store with the model, and verifies all of it.
    fn check(&self, store: &Store) -> Result<()> {
        let (seed, end) = (self.seed, applied(store)?);
        let rows = store.range::<&str>(..).map(|row| {
            row.map(|(key, value)| (String::from_utf8(key.to_vec()).unwrap(), Bytes::from(value)))
        });
        assert!(rows.collect::<Result<Rows>>()? == rows_before(seed, end), "seed {seed}: rows before {end}");
        let damage = store.verify(&mut |_| ())?.damage;
        assert!(damage.is_empty(), "seed {seed}: {damage:?}");
        Ok(())
    }

    fn append(&mut self, log: &RecordLog) -> Result<()> {
        let first = log.last_index().max(log.purged()).map_or(0, |last| last + 1);
        assert!(first >= self.appended, "seed {}: the log has lost record {first}", self.seed);
        let end = first + 1 + self.rng.below(3);
        let (sender, receiver) = std::sync::mpsc::channel();
        let records = (first..end).map(|number| record(self.seed, number).0).collect();
        log.append(first, records, move |result| sender.send(result).unwrap())?;
        receiver.recv().unwrap()?;
        self.appended = end;
        Ok(())
    }

    fn apply(&mut self, log: &RecordLog, store: &Store) -> Result<()> {
        let mut batches = Vec::new();
        let mut rows = rows_before(self.seed, applied(store)?);
        for number in applied(store)?..self.appended {
            let (bytes, changes) = record(self.seed, number);
            let shared = log.share(number, bytes.len() as u64)?;
            let mut bytes = shared.as_ref().map_or(bytes, |shared| shared.bytes().clone());
            let mut batch = Batch::new();
            for change in changes {
                match change {
                    Change::Put(key, length) => {
                        let value = bytes.split_to(length);
                        batch
                            .put(&key, shared.as_ref().map_or((&value).into(), |shared| shared.part(&value)));
                        rows.insert(key, value);
                    }
                    Change::Delete(key) => drop((batch.delete(&key), rows.remove(&key))),
                    Change::Rename(from, to) => {
                        if let Some(value) = rows.remove(&from) {
                            batch.rename(from, &to);
                            rows.insert(to, value);
                        }
                    }
                }
            }
            batch.put_system("applied", (number + 1).to_le_bytes());
            batches.push(batch);
        }
        // Nothing may follow a refused commit.
        batches.into_iter().try_for_each(|batch| store.commit(batch).map(drop))?;
        self.has_linked |= store.stats().linked_bytes > 0;
        Ok(())
    }

    fn back_up(&mut self, store: &Store) -> Result<()> {
        let number = store.backup_with_hard_links("/backups", &mut |_| ())?.backup.number;
        let (options, to) = (self.options(), format!("/restored-{}", self.restored));
        self.restored += 1;
        options.open_backups("/backups")?.restore(Some(number), &to, &mut |_| ())?;
        let restored = options.open(&to)?;
        assert_eq!(applied(&restored)?, applied(store)?, "seed {}", self.seed);
        self.check(&restored)
    }

    /// Opens both, works, and leaves them as a crash would. Returns the disk of that moment.
    fn run(&mut self, steps: u64, end: impl Fn(&SimDisk) -> SimDisk) -> (Result<()>, SimDisk) {
        let mut open = None;
        let mut work = || {
            let (log, store) = open.insert((self.open_log()?, self.options().open("/store")?));
            assert!(applied(store)? >= self.synced, "seed {}: a synced commit is lost", self.seed);
            self.check(store)?;
            for _ in 0..steps {
                match self.rng.below(40) {
                    0..3 => {
                        store.sync()?;
                        self.synced = applied(store)?;
                        self.synced.checked_sub(1).map_or(Ok(()), |through| log.purge(through))?;
                    }
                    3 => store.checkpoint()?,
                    4 => drop(store.compact()?),
                    5 => store.maintain()?,
                    6 => store.maintain_while_busy()?,
                    7 => self.back_up(store)?,
                    8 => *log = log.close().and_then(|()| self.open_log())?,
                    9 => *store = store.close().and_then(|()| self.options().open("/store"))?,
                    10 => self.check(store)?,
                    11..14 => self.append(log)?,
                    _ => self.append(log).and_then(|()| self.apply(log, store))?,
                }
            }
            Ok(())
        };
        (work(), end(&self.disk))
    }
}

/// After every end, the store has the rows of a prefix of the records, and all its values are whole.
pub(crate) fn cuts(seed: u64) {
    let (rng, disk) = (Rng::new(!seed), SimDisk::new(seed));
    disk.set_linking(true);
    let mut world = World { seed, rng, disk, appended: 0, synced: 0, restored: 0, has_linked: false };
    for round in 0..8 {
        // The first round reaches linked values, and the last one looks at the result.
        let is_sound = round == 0 || round == 7 || world.rng.chance(300);
        if !is_sound && world.rng.chance(600) {
            world.disk.fail_after(world.disk.operations() + world.rng.below(300));
        } else if !is_sound {
            world.disk.inject(random_fault(&mut world.rng));
        }
        let (is_power_cut, cut) = (world.rng.chance(600), world.rng.bits());
        let (result, disk) = world.run(25, |disk| if is_power_cut { disk.crash(cut) } else { disk.kill() });
        if let Err(error) = result {
            assert!(!is_sound && error.kind() != pentad_engine::ErrorKind::Damaged, "seed {seed}: {error}");
        }
        world.disk = disk;
    }
    assert!(world.has_linked, "seed {seed}: no segment was linked");
}
