//! A store on a simulated disk, together with the history of its expected content.
//!
//! Invariant: after every successful call the store agrees with the model. After a cut and an open, the model
//! adopts the prefix that the store holds, or the test fails if the history does not allow it.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use pentad_engine::env::Environment;
use pentad_engine::env::sim::{Rng, SimClock, SimDisk, SimRandom, Traced};
use pentad_engine::{Compression, Durability, Error, Options, Outcome, Retention, Sequence, Store};

use super::check::{check_all, check_feature_flags, check_sound, check_touched};
use super::history::{Commit, History};
use super::model::{Entry, State, Verdict};
use super::readers::Reader;
use super::request::Request;
use super::stop::Stop;
use super::watcher::Follower;

type Work = fn(&Store) -> Result<(), Error>;

pub(crate) const STORE: &str = "/store";
const START_NS: u64 = 1_700_000_000_000_000_000;

/// How a process ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cut {
    /// The machine loses power: unsynced writes may be lost.
    Power,
    /// The process is killed: all its writes survive.
    Kill,
}

pub(crate) struct World {
    pub(crate) rng: Rng,
    pub(crate) disk: SimDisk,
    pub(crate) clock: SimClock,
    pub(crate) past: History,
    pub(crate) readers: Vec<Reader>,
    pub(crate) followers: Vec<Follower>,
    /// How many commits the batch log keeps.
    pub(crate) window: u64,
    pub(crate) segment_bytes: u64,
    /// How much log may follow the last checkpoint: 0 writes one at every close and compaction, `u64::MAX`
    /// none.
    pub(crate) checkpoint_bytes: u64,
    /// Whether two of three opens compress values.
    pub(crate) compresses: bool,
    /// Keys to look up although they may be absent.
    pub(crate) probes: Vec<Vec<u8>>,
    /// The seed of the store's own random numbers.
    pub(crate) nonce: u64,
    pub(super) store: Option<Store>,
    seed: u64,
    opens: u64,
    /// Whether an open has succeeded. From then on the store must exist.
    pub(crate) created: bool,
    /// The sequence seen right after a power cut. Every later recovery must find the same one, because the
    /// disk is at rest.
    found: Option<u64>,
    /// The store's time at the last clean close. Entries expired by then must stay expired.
    expired_at_close: Option<u64>,
    log: Vec<Traced>,
    /// The operation at which the machine powers off.
    off_at: Option<u64>,
    /// Whether to print each step, for a run of a single seed.
    telling: bool,
}

impl World {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            rng: Rng::new(seed),
            disk: SimDisk::new(seed),
            clock: SimClock::new(START_NS),
            past: History::starting_at(START_NS),
            readers: Vec::new(),
            followers: Vec::new(),
            window: u64::MAX,
            segment_bytes: 4096,
            checkpoint_bytes: u64::MAX,
            compresses: false,
            probes: Vec::new(),
            nonce: seed,
            store: None,
            seed,
            opens: 0,
            created: false,
            found: None,
            expired_at_close: None,
            log: Vec::new(),
            off_at: None,
            telling: std::env::var_os("PENTAD_SIM_SEED").is_some(),
        }
    }

    /// Prints a step in a run of a single seed.
    pub(crate) fn log_step(&self, what: impl FnOnce() -> String) {
        if self.telling {
            eprintln!("{:>4} {} {}", self.disk.operations(), self.context(), what());
        }
    }

    /// A world around an existing, closed store with the content `past`.
    pub(crate) fn on(seed: u64, disk: SimDisk, past: History, wall_ns: u64) -> Self {
        // A seed of its own: the world that made the store may have used the same seed, and nonces must not
        // repeat.
        let nonce = Rng::new(seed ^ 0x0a7e_57a7_e5ee_d000).bits();
        Self { disk, past, clock: SimClock::new(wall_ns), created: true, nonce, ..Self::new(seed) }
    }

    /// Whether an open has succeeded, so that the store must exist from now on.
    pub(crate) fn was_created(&self) -> bool {
        self.created
    }

    /// A world with an open, empty store.
    pub(crate) fn opened(seed: u64) -> Self {
        let mut world = Self::new(seed);
        world.open().expect("a new store opens on a sound disk");
        world
    }

    pub(crate) fn context(&self) -> String {
        format!("open {} of seed {}", self.opens, self.seed)
    }

    pub(crate) fn store(&self) -> &Store {
        self.store.as_ref().expect("the store is open")
    }

    pub(crate) fn is_open(&self) -> bool {
        self.store.is_some()
    }

    pub(crate) fn environment_on(&self, disk: &SimDisk) -> Environment {
        Environment {
            disk: Arc::new(disk.clone()),
            clock: Arc::new(self.clock.clone()),
            random: Arc::new(SimRandom::new(self.nonce ^ (self.opens << 32))),
            background: false,
        }
    }

    /// The options with which this world opens its store on `disk`.
    pub(crate) fn options_on(&self, disk: &SimDisk) -> Options {
        let retention = match self.window {
            u64::MAX => Retention::All,
            window => Retention::Commits(window),
        };
        Options::new()
            .segment_bytes(self.segment_bytes)
            .checkpoint_bytes(self.checkpoint_bytes)
            .retention(retention)
            // Every other open keeps its index in files.
            .index_memory_bytes(if (self.seed ^ self.opens) & 1 == 0 { 0 } else { u64::MAX })
            .compression(if self.compresses && self.opens % 3 != 2 {
                Compression::Lz4
            } else {
                Compression::None
            })
            // Every third open gives each stream a file, which later compactions pack.
            .stream_files_above(if self.opens % 3 == 1 { 0 } else { u64::MAX })
            .create(!self.created)
            .environment(self.environment_on(disk))
    }

    /// Opens the store, checks which of the possible prefixes it holds, and compares all of it.
    ///
    /// # Errors
    ///
    /// Returns the engine's error; only a pending cut or fault excuses it.
    pub(crate) fn open(&mut self) -> Result<(), Stop> {
        assert!(self.store.is_none(), "one open at a time");
        self.opens += 1;
        let context = self.context();
        let result = self.options_on(&self.disk).open(STORE);
        self.log_step(|| match &result {
            Ok(store) => {
                let (sequence, oldest, now) = (store.sequence(), store.oldest_batch(), store.now());
                format!("opened at {sequence}, oldest batch {oldest:?}, now {now}")
            }
            Err(error) => format!("not opened: {error}"),
        });
        let store = result?;
        self.created = true;
        self.accept(store, &context);
        Ok(())
    }

    fn accept(&mut self, store: Store, context: &str) {
        let sequence = store.sequence().0;
        let bounds = self.past.bounds();
        assert!(
            bounds.contains(&sequence),
            "{context}: the store is at {sequence}, but {} was acknowledged and {} issued",
            bounds.start(),
            bounds.end()
        );
        if let Some(found) = self.found.take() {
            assert_eq!(
                sequence, found,
                "{context}: a recovery that was cut off changed what the next one finds"
            );
        }
        self.past.settle(sequence);
        self.accept_retention_watermark(&store, context);
        // If the machine powered off at the last operation of the open, the store cannot be read.
        if !self.is_off() {
            let faults = self.disk.take_faults();
            self.accept_expiry(&store, context);
            check_all(&store, &self.past, self.window, &self.probes, context);
            check_sound(&store, context);
            faults.into_iter().for_each(|fault| self.disk.inject(fault));
        }
        self.past.latest_ns = self.past.latest_ns.max(store.now().0);
        self.store = Some(store);
    }

    /// A failed prune may have taken effect. Adopt whichever retention watermark the store shows.
    fn accept_retention_watermark(&mut self, store: &Store, context: &str) {
        let doubtful = self.past.doubtful_prune.min(self.past.sequence() + 1);
        self.past.doubtful_prune = 0;
        if doubtful > self.past.retention_watermark {
            let oldest = store.oldest_batch().map_or(self.past.sequence() + 1, |oldest| oldest.0);
            let pruned = oldest >= doubtful;
            assert!(
                pruned || oldest <= self.past.oldest_owed(self.window),
                "{context}: the oldest batch is {oldest}, neither {} nor {doubtful}",
                self.past.retention_watermark
            );
            if pruned {
                self.past.retention_watermark = doubtful;
            }
        }
    }

    /// After a cut, store time may fall back to the latest time in the log. An entry whose deadline lies
    /// between that time and the latest time seen may be gone or present; adopt what the store shows.
    fn accept_expiry(&mut self, store: &Store, context: &str) {
        let now = store.now().0;
        if let Some(then) = self.expired_at_close.take() {
            let back =
                self.past.state().keyed.iter().find(|(_, entry)| !entry.is_live(then) && entry.is_live(now));
            assert_eq!(back, None, "{context}: expired at the close and back at the open, now {now}");
        }
        let latest = self.past.latest_ns;
        let doubtful =
            |entry: &Entry| entry.deadline.is_some_and(|deadline| now < deadline && deadline <= latest);
        self.past.state_mut().keyed.retain(|key, entry| {
            !doubtful(entry) || store.contains_key(key).unwrap_or_else(|error| panic!("{context}: {error}"))
        });
    }

    /// Issues a commit and compares its outcome. After a failure the commit may or may not have happened.
    pub(crate) fn commit(&mut self, request: &Request) -> Result<(), Stop> {
        self.commit_by(request, |store| request.to_batch(store).and_then(|batch| Ok(store.commit(batch)?)))
    }

    /// Like [`Self::commit`], for a commit that is issued by other means but has the effect of `request`.
    pub(crate) fn commit_by(
        &mut self,
        request: &Request,
        commit: impl FnOnce(&Store) -> Result<Outcome, Stop>,
    ) -> Result<(), Stop> {
        let context = format!("{}, commit {}", self.context(), self.past.sequence() + 1);
        let store = self.store().clone();
        let (now, tail) = (store.now().0, store.tail());
        let sequence = self.past.sequence() + 1;
        let verdict = self.past.state().apply(request, now, sequence);
        let result = commit(&store);
        self.log_step(|| {
            let outcome = result.as_ref().map(|outcome| outcome.sequence).map_err(ToString::to_string);
            format!("{request} at {now}: {outcome:?}")
        });
        match (result, verdict) {
            (Ok(outcome), Verdict::Applied(applied)) => {
                assert!(
                    outcome.applied,
                    "{context}: the conditions hold, but it was not applied: {request:?}"
                );
                let taken = applied.changed.then_some(Sequence(sequence));
                assert_eq!(outcome.sequence, taken, "{context}: sequence of {request:?}");
                assert_eq!(outcome.counter, applied.counter, "{context}: counter of {request:?}");
                if request.changes.len() == 1 {
                    assert_eq!(outcome.deleted, applied.deleted, "{context}: deleted by {request:?}");
                }
                if applied.changed {
                    assert!(outcome.tail > tail, "{context}: the tail did not grow over {request:?}");
                    let commit = Commit { pairs: applied.pairs, state: applied.state };
                    self.past.acknowledge(commit, request.durability == Durability::Disk);
                }
                if !self.is_off() {
                    let faults = self.disk.take_faults();
                    check_touched(self.store(), self.past.state(), request, &context);
                    faults.into_iter().for_each(|fault| self.disk.inject(fault));
                }
            }
            (Ok(outcome), Verdict::NotApplied) => {
                assert!(!outcome.applied, "{context}: a condition fails, but it was applied: {request:?}");
                assert_eq!(outcome.sequence, None, "{context}: {request:?}");
            }
            (Ok(_), Verdict::Refused(kind)) => panic!("{context}: {request:?} should be refused: {kind:?}"),
            (Err(stop), Verdict::Refused(kind)) if stop.kind == Some(kind) => {}
            (Err(stop), verdict) => {
                // If the store still accepts writes, the failed commit did not happen. If the store is
                // poisoned, the outcome is unknown.
                if store.stats().poisoned
                    && let Verdict::Applied(applied) = verdict
                    && applied.changed
                {
                    self.past.doubtful = Some(Commit { pairs: applied.pairs, state: applied.state });
                }
                return Err(stop);
            }
        }
        assert_eq!(store.sequence().0, self.past.sequence(), "{context}: sequence after {request:?}");
        Ok(())
    }

    /// Drops the batches below `before`.
    pub(crate) fn prune(&mut self, before: u64) -> Result<(), Stop> {
        let context = format!("{}, prune below {before}", self.context());
        let retention_watermark = self.past.retention_watermark.max(1);
        let to = before.min(self.past.sequence() + 1).max(retention_watermark);
        let in_log = |from: u64| to.saturating_sub(from);
        let result = self.store().prune(Sequence(before));
        self.log_step(|| format!("prune below {before}: {result:?}"));
        match result {
            Ok(count) => {
                if self.window == u64::MAX {
                    assert_eq!(count, in_log(retention_watermark), "{context}: batches dropped");
                }
                if to > retention_watermark {
                    self.past.retention_watermark = to;
                    // The retention watermark is a durable frame in the log, so every frame before it is
                    // durable too.
                    self.past.raise();
                }
                Ok(())
            }
            Err(error) => {
                self.past.doubtful_prune = to;
                Err(error.into())
            }
        }
    }

    pub(crate) fn sync(&mut self) -> Result<(), Stop> {
        let result = self.store().sync();
        self.log_step(|| format!("sync: {result:?}"));
        result.map(|()| self.past.raise())?;
        Ok(())
    }

    pub(crate) fn compact(&mut self) -> Result<(), Stop> {
        self.rearrange("compact", |store| store.compact().map(drop))
    }

    /// Runs an operation that may move entries but changes none.
    pub(crate) fn rearrange(&mut self, what: &str, work: Work) -> Result<(), Stop> {
        self.note_time();
        let result = work(self.store());
        self.log_step(|| format!("{what}: {result:?}"));
        Ok(result?)
    }

    /// Closes the store. Held readers stay, within the limits of their guarantees.
    pub(crate) fn close(&mut self) -> Result<(), Stop> {
        self.note_time();
        let store = self.store.take().expect("the store is open");
        let now = store.now().0;
        let closed = store.close();
        self.log_step(|| format!("close at {now}: {closed:?}"));
        let context = format!("{}, closed", self.context());
        self.followers.iter_mut().for_each(Follower::rest);
        self.readers.retain(|reader| matches!(reader, Reader::Value { .. }));
        for reader in &mut self.readers {
            reader.check(&context);
        }
        closed?;
        self.past.raise();
        self.expired_at_close = Some(now);
        Ok(())
    }

    /// Records the store's time, because entries that have expired by now may be dropped.
    pub(crate) fn note_time(&mut self) {
        self.past.latest_ns = self.past.latest_ns.max(self.store().now().0);
    }

    /// Compares the whole content with the model.
    pub(crate) fn check(&mut self) {
        let context = format!("{}, in between", self.context());
        check_all(self.store(), &self.past, self.window, &self.probes, &context);
        self.check_readers();
    }

    /// Powers the machine off after this many more operations.
    pub(crate) fn power_off_after(&mut self, operations: u64) {
        let at = self.disk.operations() + operations;
        self.disk.fail_after(at);
        self.off_at = Some(at);
    }

    /// Whether the machine is off.
    pub(crate) fn is_off(&self) -> bool {
        self.off_at.is_some_and(|at| self.disk.operations() >= at)
    }

    /// Accepts a failure only if the machine is off.
    pub(crate) fn accept_if_off(&self, stop: &Stop) {
        assert!(self.is_off(), "{}: failed on a sound disk: {stop}", self.context());
    }

    /// Ends the process. The disk keeps what the cut leaves; readers, locks and handles are gone.
    pub(crate) fn cut(&mut self, cut: Cut) {
        self.log_step(|| format!("{cut:?}, owed {:?}", self.past.bounds()));
        let after = match cut {
            Cut::Power => {
                self.past.lose_power();
                self.disk.crash(self.rng.bits())
            }
            Cut::Kill => self.disk.kill(),
        };
        self.put_on(after);
    }

    /// Continues on another disk, for callers that choose the outcome of a cut.
    pub(crate) fn put_on(&mut self, after: SimDisk) {
        if let Some(store) = &self.store {
            self.past.latest_ns = self.past.latest_ns.max(store.now().0);
        }
        self.readers.clear();
        self.followers.iter_mut().for_each(Follower::rest);
        self.store = None;
        self.log.extend(self.disk.trace());
        self.disk = after;
        self.off_at = None;
        self.expired_at_close = None;
        self.clock.set_monotonic(0);
    }

    /// Drops the store without closing it, and continues on the same disk.
    pub(crate) fn abandon(&mut self) {
        let disk = self.disk.clone();
        self.put_on(disk);
    }

    /// Checks the files after a cut and before the open: a read-only open changes no file, and a recovery on
    /// a copy finds the same sequence. An interrupted recovery must not change that result.
    pub(crate) fn check_files(&mut self) {
        let context = format!("{}, looking after a cut", self.context());
        // Under the rules of Windows, a reader that needs space may finish the removals of a killed writer.
        let files = |disk: &SimDisk| {
            let mut files = disk.image();
            files.retain(|path, _| !path.to_string_lossy().contains(".pentad-removed-"));
            files
        };
        let before = files(&self.disk);
        check_feature_flags(&before, &context);
        if self.created {
            let report = pentad_engine::verify(Path::new(STORE), &self.options_on(&self.disk), &mut |_| {})
                .unwrap_or_else(|error| panic!("{context}: verify: {error}"));
            assert!(
                report.damage.is_empty(),
                "{context}: verify took a torn write for damage: {:?}",
                report.damage
            );
            let reader = self
                .options_on(&self.disk)
                .open_read_only(STORE)
                .unwrap_or_else(|error| panic!("{context}: read-only open: {error}"));
            let seen = reader.sequence().0;
            drop(reader);
            assert_eq!(files(&self.disk), before, "{context}: looking changed a file");
            let copy = self.disk.kill();
            let store =
                self.options_on(&copy).open(STORE).unwrap_or_else(|error| panic!("{context}: open: {error}"));
            assert_eq!(store.sequence().0, seen, "{context}: a writer sees other commits than a reader");
            assert!(
                self.past.bounds().contains(&seen),
                "{context}: at {seen}, not within {:?}",
                self.past.bounds()
            );
            // A later power cut may still lose writes of a killed process. Only a disk without pending writes
            // is sure to show the same state again.
            if self.disk.pending(4096).is_empty() {
                self.found = Some(seen);
            }
        }
    }

    /// All operations on every disk of this world so far, and the current files.
    pub(crate) fn trace(&self) -> (Vec<Traced>, std::collections::BTreeMap<PathBuf, Vec<u8>>) {
        let mut log = self.log.clone();
        log.extend(self.disk.trace());
        (log, self.disk.image())
    }

    pub(crate) fn state(&self) -> &State {
        self.past.state()
    }
}
