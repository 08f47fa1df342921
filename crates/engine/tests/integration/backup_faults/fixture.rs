//! A store and its backups on one simulated disk, with the three ways to take a backup.

use std::path::{Path, PathBuf};

use pentad_engine::env::sim::{SimClock, SimDisk};
use pentad_engine::replica::BackupScrub;
use pentad_engine::{BackupReport, Backups, Damage, ErrorKind, Options, Result, Store};

use crate::continuous_backup::{DAY, INTERVAL, SECOND_NS, copy_parts, simulated, state_of};

pub(super) const BACKUPS: &str = "/backups";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Way {
    Local,
    Received,
    Continuous,
}

pub(super) struct Fixture {
    pub(super) way: Way,
    pub(super) disk: SimDisk,
    pub(super) clock: SimClock,
    pub(super) options: Options,
    pub(super) store: Store,
    segment_bytes: u64,
}

impl Fixture {
    pub(super) fn new(way: Way, segment_bytes: u64) -> Self {
        let disk = SimDisk::new(1);
        // With links, damage in a local backup would be damage in its store.
        disk.set_linking(way != Way::Local);
        let clock = SimClock::new(1_700_000_000 * SECOND_NS);
        let options = simulated(&disk, &clock, 1).segment_bytes(segment_bytes);
        let store = options.open("/store").unwrap();
        Self { way, disk, clock, options, store, segment_bytes }
    }

    /// One fixture for each way.
    pub(super) fn each(segment_bytes: u64) -> [Self; 3] {
        [Way::Local, Way::Received, Way::Continuous].map(|way| Self::new(way, segment_bytes))
    }

    /// Overwrites `count` keys with about 1,000 bytes each.
    pub(super) fn fill(&self, count: u32, word: &str) {
        for number in 0..count {
            self.clock.advance(1_000);
            self.store.put(format!("key{number}"), word.repeat(1_000 / word.len())).unwrap();
        }
    }

    /// One attempt. `harm` runs once the store has done its part.
    pub(super) fn attempt(&self, harm: impl FnOnce()) -> Result<BackupReport> {
        if self.way == Way::Local {
            let mut harm = Some(harm);
            return self
                .store
                .backup_with_hard_links(BACKUPS, &mut |_| harm.take().map_or((), |harm| harm()));
        }
        self.store.lend_backup(|lent| {
            harm();
            let owner = lent.position().incarnation;
            let mut arriving = if self.way == Way::Received {
                Backups::receive(BACKUPS, owner, lent.record(), &self.options)?
            } else {
                self.store.hold_log("test", lent.position().segment);
                Backups::receive_round(
                    BACKUPS.as_ref(),
                    owner,
                    &[],
                    lent.record(),
                    &self.options,
                    DAY,
                    INTERVAL,
                )?
            };
            copy_parts(&lent, &mut arriving)?;
            arriving.finish()
        })?
    }

    /// Tries again after damage, as the receiver of a backup does.
    pub(super) fn back_up(&self) -> Result<BackupReport> {
        let retries = if self.way == Way::Local { 0 } else { 3 };
        for _ in 0..retries {
            match self.attempt(|| ()) {
                Err(error) if error.kind() == ErrorKind::Damaged => {}
                result => return result,
            }
        }
        self.attempt(|| ())
    }

    pub(super) fn backups(&self) -> Backups {
        self.options.open_backups(BACKUPS).unwrap()
    }

    /// One whole pass, in steps that end inside the files.
    pub(super) fn scrub(&self) -> Vec<Damage> {
        let backups = self.backups();
        let mut scrub = BackupScrub::default();
        let mut damage = scrub.step(&backups, 3_001).unwrap();
        while !scrub.is_between_passes() {
            damage.extend(scrub.step(&backups, 3_001).unwrap());
        }
        damage
    }

    /// The next process, after this one was killed.
    pub(super) fn after_kill(self) -> Self {
        let disk = self.disk.kill();
        // The old disk may be off, and a drop would then warn.
        drop(self.store.close());
        let options = simulated(&disk, &self.clock, 2).segment_bytes(self.segment_bytes);
        let store = options.open("/store").unwrap();
        Self { disk, options, store, ..self }
    }

    /// Restores a backup on a copy of the disk.
    pub(super) fn restore(&self, number: u64) -> Result<Store> {
        self.restore_on(&self.disk.kill(), number)
    }

    fn restore_on(&self, disk: &SimDisk, number: u64) -> Result<Store> {
        let options = simulated(disk, &self.clock, 9);
        options.open_backups(BACKUPS)?.restore(Some(number), "/restored", &mut |_| ())?;
        options.open("/restored")
    }

    /// Whether a backup has the present state of the store, after a power cut that takes all unsynced changes.
    pub(super) fn is_durable(&self, number: u64) -> Result<bool> {
        let restored = self.restore_on(&self.disk.crash_exact(512, &mut |_| false), number)?;
        Ok(state_of(&restored) == state_of(&self.store))
    }

    /// Checks that a backup has the present state of the store, durably.
    #[track_caller]
    pub(super) fn check(&self, report: BackupReport) {
        let is_durable = self.is_durable(report.backup.number).map_err(|error| (self.way, error)).unwrap();
        assert!(is_durable, "{:?} restores another state", self.way);
    }

    pub(super) fn files(&self, dir: &str) -> Vec<PathBuf> {
        self.disk.image().into_keys().filter(|path| path.starts_with(dir)).collect()
    }

    /// Changes the first occurrence of `word` below `dir`, and returns its file.
    pub(super) fn damage(&self, dir: &str, word: &str) -> PathBuf {
        let mut files = self.disk.image().into_iter().filter(|(path, _)| path.starts_with(dir));
        let find = |bytes: &[u8]| bytes.windows(word.len()).position(|it| it == word.as_bytes());
        let (path, at) = files.find_map(|(path, bytes)| Some((path, find(&bytes)?))).unwrap();
        self.flip(&path, at);
        path
    }

    pub(super) fn flip(&self, path: &Path, at: usize) {
        self.disk.edit(path, |bytes| bytes[at] ^= 1);
    }
}
