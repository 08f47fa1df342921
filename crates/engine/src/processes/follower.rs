//! A store that follows the log of another process.
//!
//! A *generation* is one open of the store. When a compaction has replaced segments, the follower opens the
//! next generation, so that their space returns. Snapshots and ranges keep the generation in which they began.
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
use crate::env::SystemClock;
use crate::env::lock::{Mutex, MutexGuard, OnceLock};
use crate::error::Result;
use crate::format::names;
use crate::log::catalog_file;
use crate::log::directory::ownership;
use crate::log::head::{Flag, Flags, Head, Word};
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
    pub(super) dir: PathBuf,
    pub(super) options: Options,
    pub(super) flags: Flags,
    pub(super) tasks: OnceLock<Tasks>,
    pub(super) clock: SystemClock,
    current: ArcSwap<Generation>,
    /// The earlier generations; `None` after the close. Held while the next generation is opened.
    earlier: Mutex<Option<Vec<Weak<StoreState>>>>,
    // Relaxed: `catch_up` sets it before it releases the applied version, and a watch catches up first.
    has_seen_writer: AtomicBool,
    this: Weak<Self>,
}

/// One open of the store.
#[derive(Debug)]
pub(crate) struct Generation {
    pub(super) store: OpenStore,
    source: Source,
    /// The epoch of the last writer whose commits this generation has.
    // Relaxed: a writer never changes it, and a reader holds the lock of `replayer`.
    epoch: AtomicU64,
    /// In a writer, the last commit before its own.
    led_since: Option<Sequence>,
    /// `None` in a writer, and once the generation has stopped following.
    replayer: Mutex<Option<Replayer>>,
}

/// How a generation learns of commits.
#[derive(Debug)]
enum Source {
    /// This generation is the writer, until the head has another epoch.
    Own(Arc<Head>),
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

    pub(super) fn of_reader(pinned: PinnedStore) -> Result<Self> {
        let replayer = Mutex::new(Some(pinned.replayer()?));
        let epoch = u64::from(pinned.store.state.log.catalog.current().epoch).into();
        let source = Source::Other(HeadReader::new(pinned.head, pinned.version, pinned.may_become_stale));
        Ok(Self { store: pinned.store, source, epoch, led_since: None, replayer })
    }

    pub(super) fn is_writer(&self) -> bool {
        matches!(self.source, Source::Own(_))
    }

    /// Whether `snapshot` belongs to this generation, which has itself made every later commit.
    pub(super) fn can_validate(&self, snapshot: &Snapshot) -> bool {
        Arc::ptr_eq(&self.store.state, &snapshot.pinned.state)
            && self.led_since.is_some_and(|since| since <= snapshot.sequence())
    }

    /// `None` unless this generation leads the store.
    pub(super) fn permit(&self) -> Result<Option<Permit>> {
        if self.is_writer() { self.store.state.permit() } else { Ok(None) }
    }

    /// After an error, the leader has either its lock file or a directory that it cannot read.
    pub(super) fn is_leader(&self) -> bool {
        !matches!(self.permit(), Ok(None))
    }

    /// A word of the head; 0 without one.
    pub(super) fn word(&self, word: Word) -> u64 {
        if let Source::Other(reader) = &self.source { reader.word(word) } else { 0 }
    }

    fn replayer(&self) -> MutexGuard<'_, Option<Replayer>> {
        self.replayer.lock().unwrap_or_else(|poisoned| {
            let mut replayer = poisoned.into_inner();
            self.stop(&mut replayer);
            replayer
        })
    }

    pub(super) fn is_outdated(&self) -> bool {
        self.replayer().as_ref().is_some_and(Replayer::is_outdated)
    }

    /// Stops following, and sends all later reads to the slow path.
    fn stop(&self, replayer: &mut Option<Replayer>) {
        let stopped = replayer.take();
        if let Source::Other(reader) = &self.source {
            reader.invalidate();
            if let Some(stopped) = stopped
                && reader.head().is_none()
            {
                // The flags only delay writers, and end with the generation if this fails.
                drop(stopped.end_leases());
            }
        }
    }
}

impl Follower {
    pub(super) fn new(dir: PathBuf, options: Options, flags: Flags, first: Generation) -> Result<Arc<Self>> {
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
                has_seen_writer,
                this: this.clone(),
            }
        }))
    }

    /// The newest generation, which may lag.
    pub(super) fn generation(&self) -> Arc<Generation> {
        self.current.load_full()
    }

    /// A generation with all acknowledged commits. If there is none, the reads of the result fail.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn current(&self) -> Guard<Arc<Generation>> {
        let generation = self.current.load();
        if self.is_current(&generation) { generation } else { self.refresh(generation) }
    }

    /// The newest generation, if it has all acknowledged commits already. This never waits.
    pub(super) fn try_current(&self) -> Option<Guard<Arc<Generation>>> {
        Some(self.current.load()).filter(|generation| self.is_current(generation))
    }

    #[cfg_attr(optimized, inline(always))]
    fn is_current(&self, generation: &Generation) -> bool {
        match &generation.source {
            Source::Other(reader) => reader.is_current(&self.clock),
            Source::Own(head) => head.load(Word::Epoch) == generation.epoch.load(Ordering::Relaxed),
        }
    }

    /// The slow path of [`Self::current`]: catches up with the log, or opens new generations until one can.
    #[cold]
    fn refresh(&self, mut generation: Guard<Arc<Generation>>) -> Guard<Arc<Generation>> {
        loop {
            let state = &generation.store.state;
            let reloaded = if let Err(forked) = state.lifecycle.check_process() {
                // Other threads may have held locks at the fork, so a child reads only an unchanged store.
                let has_no_head =
                    || matches!(self.options.environment.disk.kind(&self.dir.join(names::HEAD)), Ok(None));
                if matches!(&generation.source, Source::Other(reader) if reader.awaits_writer(has_no_head)) {
                    return generation;
                }
                Err(forked)
            } else if generation.is_leader() || self.catch_up(&generation, &mut generation.replayer()) {
                break;
            } else {
                self.reload(&generation)
            };
            if let Err(error) = reloaded {
                state.lifecycle.suspend(Some(error));
                if state.lifecycle.process.is_current() {
                    state.wakeups.notify();
                }
                return generation;
            }
            generation = self.current.load();
        }
        if !matches!(&generation.source, Source::Other(reader) if reader.head().is_none()) {
            generation.store.state.wakeups.notify();
        }
        if self.tasks.get().is_none() && !self.options.environment.background && generation.is_outdated() {
            self.reload_outdated();
        }
        generation
    }

    /// Applies the published frames. Returns `false` if only a new generation can go on. Its open then finds
    /// and reports any lasting error.
    fn catch_up(&self, generation: &Generation, replayer: &mut Option<Replayer>) -> bool {
        let Some(following) = replayer else { return false };
        match &generation.source {
            // A deposed leader catches up only for its watches, while the next generation takes its place.
            Source::Own(head) => {
                if following.catch_up(head).is_ok() {
                    return false;
                }
            }
            Source::Other(reader) => {
                if reader.renew_lease(&self.flags, &self.clock, following) {
                    return true;
                }
                let epoch = reader.word(Word::Epoch);
                let version = reader.word(Word::Version);
                if reader.head().is_some() && version == reader.applied_version() {
                    return true;
                }
                self.has_seen_writer.store(true, Ordering::Relaxed);
                if reader.head().is_some_and(|head| following.catch_up(head).is_ok()) {
                    generation.epoch.store(epoch, Ordering::Relaxed);
                    reader.set_applied_version(version);
                    return true;
                }
            }
        }
        generation.stop(replayer);
        false
    }

    /// Finds the changes that the head does not show: compactions, and writers that do not use this head.
    pub(super) fn check_catalog(&self, generation: &Generation) -> Result<()> {
        let Some(catalog) = catalog_file::load(&*self.options.environment.disk, &self.dir)?.catalog else {
            return Ok(());
        };
        if self.is_writer_starting()? {
            return Ok(());
        }
        let mut replayer = generation.replayer();
        let is_known = catalog.generation <= generation.store.state.log.catalog.current().generation;
        let Some(following) = replayer.as_mut() else { return Ok(()) };
        if let Source::Other(reader) = &generation.source {
            // A stale map lacks the epoch of a new writer.
            reader.renew_lease(&self.flags, &self.clock, following);
        }
        let epoch = generation.epoch.load(Ordering::Relaxed).max(generation.word(Word::Epoch));
        if u64::from(catalog.epoch) > epoch || (!is_known && following.read_catalog().is_err()) {
            generation.stop(&mut replayer);
        }
        Ok(())
    }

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

    /// Replaces the generation `old`, unless another thread has done that.
    pub(super) fn reload(&self, old: &Arc<Generation>) -> Result<()> {
        if old.is_leader() {
            return Ok(());
        }
        if old.is_writer() {
            // Before the lock, because the watch task runs wakers that may read.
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

    /// Makes `new` the current generation. Watches finish the old one, and go on in the new one without a gap.
    fn replace(&self, earlier: &mut Vec<Weak<StoreState>>, old: &Generation, new: Generation) {
        let before = &old.store.state;
        let after = &new.store.state;
        let is_watched = before.wakeups.has_watches();
        if is_watched {
            // This registration stands for the watches that will come.
            after.wakeups.add_watch(|| ());
        }
        self.catch_up(&new, &mut new.replayer());
        let mut replayer = old.replayer();
        if let Source::Own(head) = &old.source {
            *replayer = old.store.demote(head);
            if !is_watched {
                // Only watches need the old generation to catch up.
                *replayer = None;
            }
        }
        self.catch_up(old, &mut replayer);
        self.catch_up(&new, &mut new.replayer());
        let now = before.time.now();
        after.time.raise(now);
        if is_watched {
            before.index.reap(now);
            after.index.reap(now);
            after.index.log_expiries(true);
        }
        let expiries_before = before.expiries_before() + before.index.expiry_log_end();
        after.followed.get_or_init(|| Followed { generations: self.this.clone(), expiries_before });
        self.current.store(Arc::new(new));
        old.stop(&mut replayer);
        drop(replayer);
        old.store.retire();
        before.lifecycle.suspend(None);
        before.lifecycle.is_replaced.store(true, Ordering::Release);
        earlier.retain(|state| state.strong_count() > 0);
        earlier.push(Arc::downgrade(before));
    }

    /// Makes this process the writer. Keeps the indexes, unless a compaction has just outdated them.
    pub(super) fn promote(&self, lock: WriterLock) -> Result<()> {
        let mut guard = self.earlier();
        let old = self.generation();
        let earlier = guard.as_mut().ok_or_else(|| old.store.state.lifecycle.closed_error())?;
        let mut replayer = old.replayer();
        self.catch_up(&old, &mut replayer);
        // In a shared folder, only a new open takes the store from a writer on the other side.
        let may_go_on = ownership::is_local(&*self.options.environment.disk, &self.dir)?;
        let finished = if may_go_on { replayer.as_mut().map(Replayer::finish) } else { None };
        match finished {
            Some(Ok(Some(recovered))) => {
                old.stop(&mut replayer);
                let store = old.store.promote(recovered, lock)?;
                self.current.store(Arc::new(Generation::of_writer(store)));
                drop(replayer);
            }
            finished => {
                if matches!(finished, Some(Err(_))) {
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
    pub(super) fn close(&self) -> Result<()> {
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
}
