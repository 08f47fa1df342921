//! A random program. It runs on the store under test and on a store in memory, and their answers must be equal.
//!
//! Half of it runs before the store enters its state. `PENTAD_SEED` replays a program.

use std::ops::Bound;

use pentad_any::keyspace::{At, Blocking, Lookup, Step, Values, wait};
use pentad_any::{Batch, Bytes, Database, Expect, Expiry, KeyRange, LocalOptions, Result, Scan, key_hash};
use pentad_testkit::Random;

use crate::state::DEADLINE;

const STEPS: usize = 100;
pub(crate) const NAMESPACES: [&str; 2] = ["program 1", "program 2"];
const KEYS: [&[u8]; 8] = [b"", b"\0", b"a", b"a\0", b"ab", b"b", b"\xff", b"\xff\xff"];
const VALUES: [&[u8]; 5] = [b"", b"\0", b"7", b"-9223372036854775808", b"text"];

pub(crate) struct Program {
    seed: u64,
    pub(crate) reference: Database,
    /// Whether the store surely retains its last commit.
    reads_log: bool,
    /// The steps so far, for the message of a failure.
    done: usize,
}

impl Program {
    pub(crate) fn new(seed: u64, reads_log: bool) -> Self {
        let reference = Database::new(LocalOptions::new().open_in_memory().unwrap().keyspace());
        Self { seed, reference, reads_log, done: 0 }
    }

    pub(crate) fn begin(store: &Database) -> Self {
        let given =
            std::env::var("PENTAD_SEED").ok().map(|seed| seed.parse().expect("PENTAD_SEED is a number"));
        let mut program = Self::new(given.unwrap_or(1), true);
        program.finish(store);
        program
    }

    /// Runs the next half.
    pub(crate) fn finish(&mut self, store: &Database) {
        self.advance(store, STEPS);
    }

    pub(crate) fn advance(&mut self, store: &Database, steps: usize) {
        let stores = [store, &self.reference]
            .map(|store| NAMESPACES.map(|name| store.open_namespace(name).unwrap().traits()));
        for number in self.done..self.done + steps {
            let seed = (self.seed << 16) + number as u64;
            let [found, wanted] = stores.each_ref().map(|spaces| {
                let mut dice = Dice(Random::new(seed));
                let store = dice.0.pick(&spaces.each_ref());
                dice.step(store, self.reads_log).unwrap_or_else(|error| format!("{:?}", error.kind()))
            });
            assert_eq!(found, wanted, "step {number} of PENTAD_SEED={}", self.seed);
        }
        self.done += steps;
    }
}

struct Dice(Random);

impl Dice {
    fn key(&mut self) -> &'static [u8] {
        self.0.pick(&KEYS)
    }

    fn value(&mut self) -> Bytes {
        self.0.pick(&VALUES).into()
    }

    fn expiry(&mut self) -> Expiry {
        self.0.pick(&[Expiry::Never, Expiry::Never, Expiry::Keep, Expiry::At(DEADLINE), Expiry::At(1)])
    }

    fn delta(&mut self) -> i64 {
        self.0.pick(&[1, -1, i64::MAX])
    }

    fn range(&mut self) -> KeyRange {
        let mut bound = || {
            let key = self.key();
            self.0.pick(&[Bound::Included(key), Bound::Excluded(key), Bound::Unbounded])
        };
        KeyRange::new::<&[u8]>((bound(), bound()))
    }

    fn lookup(&mut self) -> Lookup<'static> {
        let key = self.key();
        self.0.pick(&[Lookup::Key(key), Lookup::KeyOrHash(key), Lookup::Hash(key_hash(key))])
    }

    /// One call, and its answer without the sequences, which differ between the stores.
    fn step(&mut self, store: &Database, reads_log: bool) -> Result<String> {
        let view = wait(store.keyspace().view(At::NOW))?;
        Ok(match self.0.index(10) {
            0 => {
                let entry = wait(view.entry(self.lookup()))?;
                format!("{:?}", entry.map(|(value, info)| (value, info.length, info.checksum, info.deadline)))
            }
            1 => format!("{:?}", wait(view.get_many(&[self.lookup(), self.lookup(), self.lookup()]))?),
            2 => {
                let (reverse, limit) = (self.0.index(2) == 0, self.0.index(6));
                let scan = Scan { reverse, limit, deadlines: true, ..Scan::new(self.range()) };
                format!("{:?}", store.page(scan, None)?)
            }
            3 => format!("{} of {}", store.count(self.range())?, store.len()?),
            4 => {
                let entries = Blocking(view.newest_first(Values::All, 9));
                let entries = entries.map(|entry| entry.map(|entry| (entry.key, entry.hash, entry.value)));
                format!("{:?}", entries.collect::<Result<Vec<_>>>()?)
            }
            _ => {
                let mut batch = Batch::new();
                (0..=self.0.index(4)).for_each(|_| self.add(&mut batch, view.sequence()));
                batch.previous = self.0.index(2) == 0;
                let outcome = store.commit(batch)?;
                let pairs = match outcome.sequence {
                    Some(sequence) if reads_log => wait(store.keyspace().pairs(sequence))?,
                    _ => None,
                };
                let taken = outcome.sequence.map(|sequence| sequence - view.sequence());
                format!("{:?} {pairs:?}", pentad_any::Outcome { sequence: taken, tail: 0, ..outcome })
            }
        })
    }

    fn add(&mut self, batch: &mut Batch, newest: u64) {
        let key = self.key();
        match self.0.index(18) {
            0 => batch.when(key, Expect::Absent),
            1 => batch.when(key, Expect::Value(self.value())),
            2 => batch.when_range(self.range(), self.0.index(3) as u64, newest),
            3 => batch.in_namespace(self.0.pick(&NAMESPACES)),
            4 => batch.put_hashed(key_hash(key), self.value()),
            5 => batch.delete(key),
            6 => batch.delete_with_hashed(key),
            7 => batch.delete_hashed(key_hash(key)),
            8 => batch.delete_range(self.range()),
            9 => batch.increment(key, self.delta()),
            10 => batch.set_expiry(key, self.expiry()),
            11 => batch.rename(key, self.key()),
            12 => batch.increment_expiring(key, self.delta(), self.expiry()),
            13 => batch.push(Step::SaturatingIncrement { key: key.into(), delta: self.delta() }),
            _ => batch.put_content(key, self.value(), self.expiry()),
        };
    }
}
