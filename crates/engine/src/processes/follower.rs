//! [`Follower`]: an open store that reads the log of another process, and may become the writer itself.
//!
//! Read-only stores and the members of a shared store use it. Each read calls [`Follower::current`], which
//! tries three things in order:
//!
//! 1. If the head file has not changed, the read goes ahead. This is the fast path.
//! 2. Otherwise the replayer applies the new frames to the indexes.
//! 3. If the replayer cannot go on, the follower opens the store again.
//!
//! The follower also opens the next generation when a compaction has *outdated* the present one, so that the
//! space of the old segments returns. Snapshots and ranges keep the generation in which they began.
//!
//! In a shared store, a generation can be the leader, until another process deposes it.
//!
//! A reader may have no reliable head file, which is a map that shows every later writer. It then takes the
//! fast path only during a lease, as `head_reader.rs` explains.
//!
//! So a generation is in one of these states:
//!
//! | state | `source` | `replayer` | a read that misses the fast path |
//! | --- | --- | --- | --- |
//! | leader | `Own` | `None` | goes ahead |
//! | deposed leader | `Own` | `None`, except within `replace` | opens the next generation |
//! | reader with a reliable head file | `Other` | `Some` | applies the new frames |
//! | reader without one | `Other` | `Some` | renews its lease, unless a writer has come |
//! | stopped reader | `Other` | `None` | opens the next generation |
//!
//! Invariant: a read sees every commit that was acknowledged before it began, or fails.
//!
//! Lock order: `earlier`, the replayer of an older generation, the replayer of a newer one.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, Weak};

use arc_swap::{ArcSwap, Guard};

use super::background::Tasks;
use super::head_reader::HeadReader;
use super::stand_ins::{StandIn, StandIns};
use crate::env::SystemClock;
use crate::env::lock::{Mutex, MutexGuard, OnceLock};
use crate::error::Result;
use crate::format::names;
use crate::log::catalog_file;
use crate::log::directory::ownership;
use crate::log::head::{Flag, Flags, HeadFile, Word};
use crate::log::leadership::Permit;
use crate::log::publisher::WriterLock;
use crate::numbers::Sequence;
use crate::open::follow::PinnedStore;
use crate::open::open_store::OpenStore;
use crate::open::replayer::Replayer;
use crate::options::Options;
use crate::read::snapshot::Snapshot;
use crate::state::store_state::{Followed, Generations, StoreState};

/// The generations of a store.
#[derive(Debug)]
pub(crate) struct Follower {
    pub(crate) dir: PathBuf,
    pub(crate) options: Options,
    /// The flags of this handle on the directory, and the way to test those of other processes.
    pub(super) flags: Flags,
    /// Unset if the store has no background threads.
    pub(crate) tasks: OnceLock<Tasks>,
    pub(super) clock: SystemClock,
    current: ArcSwap<Generation>,
    /// The earlier generations; `None` after the close. Held while the next generation is opened.
    earlier: Mutex<Option<Vec<Weak<StoreState>>>>,
    stand_ins: StandIns,
    /// Whether a watch should wait for further commits after the last one.
    // Relaxed: `catch_up` sets it before it releases the applied version, and a watch catches up first.
    has_seen_writer: AtomicBool,
    /// The state of each generation gets this, so that its watches can find the newest generation.
    this: Weak<Self>,
}

/// One open of the store.
#[derive(Debug)]
pub(crate) struct Generation {
    pub(crate) store: OpenStore,
    source: Source,
    /// The epoch of the last writer whose commits this generation has.
    // Relaxed: a writer never changes it, and a reader holds the lock of `replayer`.
    epoch: AtomicU64,
    /// In a writer, the last commit before its own.
    led_since: Option<Sequence>,
    /// `None` once the generation has stopped following. A writer has none either, except while
    /// `Follower::replace` lets a deposed leader catch up for its watches.
    replayer: Mutex<Option<Replayer>>,
}

/// How a generation learns of commits.
#[derive(Debug)]
enum Source {
    /// This generation was opened or promoted as the writer. It leads until the head file has another epoch.
    Own(Arc<HeadFile>),
    /// Another process writes.
    Other(HeadReader),
}

impl Generation {
    pub(super) fn of_writer(store: OpenStore) -> Self {
        let head = store.committer.writer().as_ref().and_then(|writer| writer.head.clone());
        let head = head.expect("the open of a shared store fails without a head");
        Self {
            led_since: Some(store.state.published.sequence()),
            store,
            epoch: head.load(Word::Epoch).into(),
            source: Source::Own(head),
            replayer: Mutex::new(None),
        }
    }

    pub(crate) fn of_reader(pinned: PinnedStore) -> Result<Self> {
        let replayer = Mutex::new(Some(pinned.replayer()?));
        let epoch = u64::from(pinned.store.state.log.catalog.current().epoch).into();
        let source = Source::Other(HeadReader::new(pinned.head, pinned.version, pinned.may_become_stale));
        Ok(Self { store: pinned.store, source, epoch, led_since: None, replayer })
    }

    /// Whether this generation began as the writer. It may have been deposed since; see [`Self::is_leader`].
    pub(crate) fn is_writer(&self) -> bool {
        matches!(self.source, Source::Own(_))
    }

    /// Whether this generation can check a transaction against the commits after `snapshot`. The snapshot
    /// must belong to it, and it must have made every later commit itself.
    pub(crate) fn can_validate(&self, snapshot: &Snapshot) -> bool {
        Arc::ptr_eq(&self.store.state, &snapshot.pinned.state)
            && self.led_since.is_some_and(|since| since <= snapshot.sequence())
    }

    /// The right to change files; `None` unless this generation leads the store.
    pub(crate) fn permit(&self) -> Result<Option<Permit>> {
        if self.is_writer() { self.store.state.permit() } else { Ok(None) }
    }

    /// Whether this generation is the writer and has not been deposed. An error counts as yes: the writer
    /// then still has its lock file, or cannot read the directory to find out.
    pub(super) fn is_leader(&self) -> bool {
        !matches!(self.permit(), Ok(None))
    }

    /// A word of the head file; 0 in a writer, and if the store has no head file.
    pub(crate) fn word(&self, word: Word) -> u64 {
        if let Source::Other(reader) = &self.source { reader.word(word) } else { 0 }
    }

    /// Locks the replayer. After a panic it may be in the middle of a change, so the generation stops
    /// following.
    fn replayer(&self) -> MutexGuard<'_, Option<Replayer>> {
        self.replayer.lock().unwrap_or_else(|poisoned| {
            let mut replayer = poisoned.into_inner();
            self.stop(&mut replayer);
            replayer
        })
    }

    /// Whether a new open would find other segments or settings.
    pub(super) fn is_outdated(&self) -> bool {
        self.replayer().as_ref().is_some_and(Replayer::is_outdated)
    }

    /// Stops following, and sends all later reads to the slow path. `replayer` is the locked field.
    fn stop(&self, replayer: &mut Option<Replayer>) {
        let stopped = replayer.take();
        if let Source::Other(reader) = &self.source {
            reader.invalidate();
            if let Some(stopped) = stopped
                && reader.head().is_none()
            {
                // A reader without a reliable head file has flags that delay writers. If lowering them fails,
                // they end with the generation.
                drop(stopped.end_leases());
            }
        }
    }
}

impl Follower {
    pub(crate) fn new(dir: PathBuf, options: Options, flags: Flags, first: Generation) -> Result<Arc<Self>> {
        let has_seen_writer = (options.follow || options.shared || flags.has_writer()?).into();
        Ok(Arc::new_cyclic(|this: &Weak<Self>| {
            let state = &first.store.state;
            state.followed.get_or_init(|| Followed { generations: this.clone(), expiries_before: 0 });
            Self {
                dir,
                options,
                flags,
                tasks: OnceLock::new(),
                clock: SystemClock::new(),
                current: ArcSwap::from_pointee(first),
                earlier: Mutex::new(Some(Vec::new())),
                stand_ins: StandIns::default(),
                has_seen_writer,
                this: this.clone(),
            }
        }))
    }

    /// The newest generation, which may lag.
    pub(crate) fn generation(&self) -> Arc<Generation> {
        self.current.load_full()
    }

    /// A generation with all acknowledged commits. If the follower cannot catch up, this returns a generation
    /// whose reads fail with the cause.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn current(&self) -> Guard<Arc<Generation>> {
        let generation = self.current.load();
        if self.is_current(&generation) { generation } else { self.refresh(generation) }
    }

    /// The newest generation, if it has all acknowledged commits already. This never waits.
    pub(crate) fn try_current(&self) -> Option<Guard<Arc<Generation>>> {
        Some(self.current.load()).filter(|generation| self.is_current(generation))
    }

    #[cfg_attr(optimized, inline(always))]
    fn is_current(&self, generation: &Generation) -> bool {
        match &generation.source {
            Source::Other(reader) => reader.is_current(&self.clock),
            Source::Own(head) => head.load(Word::Epoch) == generation.epoch.load(Ordering::Relaxed),
        }
    }

    /// The slow path of [`Self::current`]. Each round of the loop meets one of these cases:
    ///
    /// - The generation leads, or it catches up. The loop ends, and the read uses this generation.
    /// - The generation cannot catch up. The follower opens the next one, and the next round tries that.
    /// - That open fails. The generation is *suspended*, so that its reads fail with the error.
    /// - This process is a forked child, which can neither catch up nor open. The generation is suspended
    ///   too, unless it has no reliable head file and no writer has come.
    #[cold]
    fn refresh(&self, mut generation: Guard<Arc<Generation>>) -> Guard<Arc<Generation>> {
        loop {
            let state = &generation.store.state;
            let reloaded = if let Err(forked) = state.lifecycle.check_process() {
                // Other threads may have held locks at the fork, so a child reads only an unchanged store.
                if self.has_had_no_writer(&generation) {
                    return generation;
                }
                Err(forked)
            } else {
                if generation.is_leader() {
                    break;
                }
                let has_caught_up = self.catch_up(&generation, &mut generation.replayer());
                if has_caught_up {
                    break;
                }
                self.reload(&generation)
            };
            if let Err(error) = reloaded {
                // Reads fail with this error, until a later call succeeds in opening a new generation.
                state.lifecycle.suspend(Some(error));
                if state.lifecycle.process.is_current() {
                    state.wakeups.notify();
                }
                return generation;
            }
            generation = self.current.load();
        }

        // The watches may have new commits to report. But a reader without a reliable head file has only
        // renewed its lease, so it has none.
        let is_polling_for_writer =
            matches!(&generation.source, Source::Other(reader) if reader.head().is_none());
        if !is_polling_for_writer {
            generation.store.state.wakeups.notify();
        }
        // Without background tasks, the reader itself replaces an outdated generation.
        let has_no_tasks = self.tasks.get().is_none() && !self.options.environment.background;
        if has_no_tasks && generation.is_outdated() {
            self.reload_outdated();
        }
        generation
    }

    /// Whether `generation` has no reliable head file, and no writer has come since its open. This takes no
    /// lock, so a forked child may call it.
    fn has_had_no_writer(&self, generation: &Generation) -> bool {
        let Source::Other(reader) = &generation.source else { return false };
        let has_no_head =
            || matches!(self.options.environment.disk.kind(&self.dir.join(names::HEAD)), Ok(None));
        reader.awaits_writer(has_no_head)
    }

    /// Applies the published frames to `generation`, whose locked replayer is `replayer`.
    ///
    /// Returns whether `generation` can go on serving reads, which is not the same as success:
    ///
    /// - A reader that has caught up returns `true`.
    /// - A reader or a deposed leader that fails is stopped, and returns `false`. The error is dropped,
    ///   because the open of the next generation finds and reports any lasting error.
    /// - A deposed leader that has caught up keeps its replayer, and still returns `false`.
    /// - A generation without a replayer does nothing, and returns `false`.
    fn catch_up(&self, generation: &Generation, replayer: &mut Option<Replayer>) -> bool {
        let Some(following) = replayer else { return false };
        match &generation.source {
            // Only `replace` gets here. It gives a deposed leader a replayer, so that the watches of that
            // generation see the commits of the new leader. Reads need the next generation anyway.
            Source::Own(head) => {
                if following.catch_up(head).is_ok() {
                    return false;
                }
            }
            Source::Other(reader) => {
                if self.catch_up_reader(generation, reader, following) {
                    return true;
                }
            }
        }
        generation.stop(replayer);
        false
    }

    /// The part of [`Self::catch_up`] for a reader. Returns whether it has all acknowledged commits.
    fn catch_up_reader(&self, generation: &Generation, reader: &HeadReader, replayer: &mut Replayer) -> bool {
        // Only a reader without a reliable head file gets a lease, and only if no writer has come. If one has
        // come, this call may give the reader a reliable head file instead.
        let has_lease = reader.renew_lease(&self.flags, &self.clock, replayer);
        if has_lease {
            return true;
        }
        // The version is read before the replay, so that a commit during the replay shows as a new version.
        let epoch = reader.word(Word::Epoch);
        let version = reader.word(Word::Version);
        if reader.head().is_some() && version == reader.applied_version() {
            return true;
        }
        self.has_seen_writer.store(true, Ordering::Relaxed);
        // A writer has come. If the reader still has no reliable head file, only a new open can follow it.
        let Some(head) = reader.head() else { return false };
        if replayer.catch_up(head).is_err() {
            return false;
        }
        generation.epoch.store(epoch, Ordering::Relaxed);
        reader.set_applied_version(version);
        true
    }

    /// Reads the catalog, to find the changes that the head file does not show: compactions, and writers that
    /// do not use this head. If the generation cannot follow them, it stops, and the next read opens a new
    /// one.
    pub(super) fn check_catalog(&self, generation: &Generation) -> Result<()> {
        let Some(catalog) = catalog_file::load(&*self.options.environment.disk, &self.dir)?.catalog else {
            return Ok(());
        };
        if self.is_writer_starting()? {
            return Ok(());
        }
        let mut replayer = generation.replayer();
        // The `generation` of a catalog counts its updates, and is unrelated to those of the follower.
        let is_catalog_new = catalog.generation > generation.store.state.log.catalog.current().generation;
        let Some(following) = replayer.as_mut() else { return Ok(()) };
        if let Source::Other(reader) = &generation.source {
            // This replaces a stale map of the head file, which would lack the epoch of a new writer.
            reader.renew_lease(&self.flags, &self.clock, following);
        }
        let known_epoch = generation.epoch.load(Ordering::Relaxed).max(generation.word(Word::Epoch));
        let has_unknown_writer = u64::from(catalog.epoch) > known_epoch;
        if has_unknown_writer {
            generation.stop(&mut replayer);
        } else if is_catalog_new {
            let read = following.read_catalog();
            if read.is_err() {
                generation.stop(&mut replayer);
            }
        }
        Ok(())
    }

    /// Whether a writer has begun to change files, and has not published its head yet. Older versions lack
    /// the flag `Recovering`, so the two other flags are tested too.
    pub(super) fn is_writer_starting(&self) -> Result<bool> {
        Ok(self.flags.is_raised(Flag::Recovering)?
            || (self.flags.is_raised(Flag::Changing)? && !self.flags.is_raised(Flag::Publishing)?))
    }

    fn earlier(&self) -> MutexGuard<'_, Option<Vec<Weak<StoreState>>>> {
        self.earlier.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Opens the next generation, while reads go on in the outdated one. Returns whether that worked.
    pub(super) fn reload_outdated(&self) -> bool {
        let generation = self.generation();
        let reloaded = self.reload(&generation);
        let has_worked = reloaded.is_ok();
        generation.store.state.background_errors.record("releasing compacted segments", reloaded);
        has_worked
    }

    /// Makes every generation that becomes the current one after this call verify all reads.
    pub(crate) fn verify_in_later_generations(&self) {
        // The lock waits for a generation that is being opened with the former options.
        let _no_replacement = self.earlier();
        self.options.verify_reads.raise_to_always();
    }

    /// Replaces the generation `old` by a new reader, unless `old` still leads or another thread has replaced
    /// it.
    pub(super) fn reload(&self, old: &Arc<Generation>) -> Result<()> {
        if old.is_leader() {
            return Ok(());
        }
        if old.is_writer() {
            // The tasks of the deposed writer must end before `earlier` is locked. The watch task runs wakers
            // that may read, and so may wait for that lock.
            old.store.state.index.stop_merger();
            old.store.retire();
        }
        let mut guard = self.earlier();
        let earlier = guard.as_mut().ok_or_else(|| old.store.state.lifecycle.closed_error())?;
        if Arc::ptr_eq(old, &self.generation()) {
            let new = Generation::of_reader(PinnedStore::open(&self.dir, &self.options)?)?;
            self.replace(earlier, old, new);
        }
        drop(guard);
        old.store.state.wakeups.wake_all();
        Ok(())
    }

    /// Makes `new` the current generation. Watches finish the old one, and go on in the new one without a
    /// gap.
    fn replace(&self, earlier: &mut Vec<Weak<StoreState>>, old: &Generation, new: Generation) {
        let old_state = &old.store.state;
        let new_state = &new.store.state;
        let is_watched = old_state.wakeups.has_watches();
        // The new generation acts as a watched store from the start, for the watches that will move over.
        let stand_in = is_watched.then(|| StandIn::new(new_state));

        // 1. Bring both generations up to date. The new one does most of its replay before the old one is
        // locked. It also catches up last, so that it has every commit of the old one.
        self.catch_up(&new, &mut new.replayer());
        let mut old_replayer = old.replayer();
        if let Source::Own(head) = &old.source {
            // `old` is a deposed leader. It gives up its log writer, and gets a replayer that continues after
            // its own last commit.
            *old_replayer = old.store.demote(head);
            if !is_watched {
                // Only watches need the old generation to catch up.
                *old_replayer = None;
            }
        }
        self.catch_up(old, &mut old_replayer);
        self.catch_up(&new, &mut new.replayer());

        // 2. Hand over the time and the expiries. The old generation logs the expiries up to `now` for the
        // watches. The new one drops those first, and logs only later ones.
        let now = old_state.time.now();
        new_state.time.raise(now);
        if is_watched {
            old_state.index.reap(now);
            new_state.index.reap(now);
            new_state.index.start_expiry_log();
        }
        let expiries_before = old_state.expiries_before() + old_state.index.expiry_log_end();
        new_state.followed.get_or_init(|| Followed { generations: self.this.clone(), expiries_before });

        // 3. Switch. A failed reload may have suspended the old state. `suspend(None)` ends that suspension,
        // so that the snapshots of the old state can read again.
        self.current.store(Arc::new(new));
        old.stop(&mut old_replayer);
        drop(old_replayer);
        old.store.retire();
        old_state.lifecycle.suspend(None);
        old_state.lifecycle.is_replaced.store(true, Ordering::Release);
        earlier.retain(|state| state.strong_count() > 0);
        earlier.push(Arc::downgrade(old_state));
        if let Some(stand_in) = stand_in {
            self.stand_ins.keep(old_state, stand_in);
        }
    }

    /// Makes this process the writer. The current generation keeps its indexes if its replayer can finish the
    /// log. Otherwise, as after a compaction, the store is opened anew.
    pub(super) fn promote(&self, lock: WriterLock) -> Result<()> {
        let mut guard = self.earlier();
        let old = self.generation();
        let earlier = guard.as_mut().ok_or_else(|| old.store.state.lifecycle.closed_error())?;
        let mut replayer = old.replayer();
        self.catch_up(&old, &mut replayer);
        // In a folder that a host shares with a container, only a new open takes the store from a writer on
        // the other side.
        let is_local = ownership::is_local(&*self.options.environment.disk, &self.dir)?;
        let finished = if is_local { replayer.as_mut().map(Replayer::finish) } else { None };
        match finished {
            // The replayer has read the whole log.
            Some(Ok(Some(recovered))) => {
                old.stop(&mut replayer);
                let store = old.store.promote(recovered, lock)?;
                self.current.store(Arc::new(Generation::of_writer(store)));
                drop(replayer);
            }
            // There is no replayer, or it has declined or failed.
            unfinished => {
                if matches!(unfinished, Some(Err(_))) {
                    // The open finds and reports any lasting error.
                    old.stop(&mut replayer);
                }
                drop(replayer);
                let store = OpenStore::open_writer(&self.dir, &self.options, lock)?;
                self.replace(earlier, &old, Generation::of_writer(store));
            }
        }
        drop(guard);
        old.store.state.wakeups.wake_all();
        Ok(())
    }

    /// Closes all generations.
    pub(crate) fn close(&self) -> Result<()> {
        if let Some(tasks) = self.tasks.get() {
            tasks.stop();
        }
        let earlier = self.earlier().take();
        for state in earlier.iter().flatten().filter_map(Weak::upgrade) {
            state.close_reader();
            state.release_files();
        }
        let generation = self.generation();
        generation.stop(&mut generation.replayer());
        self.flags.directory.lower_all();
        generation.store.close()
    }
}

impl Generations for Follower {
    fn newest(&self) -> Arc<StoreState> {
        Arc::clone(&self.current().store.state)
    }

    fn expects_commits(&self) -> bool {
        self.has_seen_writer.load(Ordering::Relaxed)
    }

    fn note_ended_watch(&self) {
        self.stand_ins.remove_unneeded();
    }
}
