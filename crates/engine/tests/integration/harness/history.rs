//! Records which commits were issued and acknowledged, and so which prefixes of them may exist after a crash.
//!
//! Invariant: `on_disk <= on_os <= commits.len()`, and `doubtful` is the next commit, if its call has failed.

use super::model::State;
use super::request::Bytes;

/// A commit with a sequence.
#[derive(Clone, Debug)]
pub(crate) struct Commit {
    /// Its puts in the batch log.
    pub(crate) pairs: Vec<(Vec<u8>, Bytes)>,
    /// The contents of the store after it.
    pub(crate) state: State,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct History {
    /// Commit n has the index n - 1.
    pub(crate) commits: Vec<Commit>,
    empty: State,
    /// Commits acknowledged at any level. They must survive the end of the process.
    pub(crate) on_os: u64,
    /// Commits acknowledged at `Disk` or synced later. They must survive a power cut.
    pub(crate) on_disk: u64,
    /// A commit whose call has failed, so that its outcome is unknown until the next open.
    pub(crate) doubtful: Option<Commit>,
    /// Batches below this one were certainly pruned.
    pub(crate) retention_watermark: u64,
    /// A failed prune up to this commit. The retention watermark may be anywhere up to it.
    pub(crate) doubtful_prune: u64,
    /// The highest sequence that ever existed. Batches that left the window then do not return when a power
    /// cut removes the newest commits.
    highest: u64,
    /// The latest store time that the program has seen.
    pub(crate) latest_ns: u64,
}

impl History {
    /// An empty history that begins at store time `ns`.
    pub(crate) fn starting_at(ns: u64) -> Self {
        Self { latest_ns: ns, ..Self::default() }
    }

    pub(crate) fn sequence(&self) -> u64 {
        self.commits.len() as u64
    }

    /// The state after the last commit.
    pub(crate) fn state(&self) -> &State {
        self.commits.last().map_or(&self.empty, |commit| &commit.state)
    }

    /// The state after the commit `sequence`; 0 stands for the empty store.
    pub(crate) fn state_at(&self, sequence: u64) -> &State {
        let at = usize::try_from(sequence).expect("few commits");
        at.checked_sub(1).map_or(&self.empty, |at| &self.commits[at].state)
    }

    /// The state after the last commit, for corrections.
    pub(crate) fn state_mut(&mut self) -> &mut State {
        match self.commits.last_mut() {
            Some(commit) => &mut commit.state,
            None => &mut self.empty,
        }
    }

    pub(crate) fn acknowledge(&mut self, commit: Commit, on_disk: bool) {
        self.commits.push(commit);
        self.highest = self.highest.max(self.sequence());
        self.on_os = self.sequence();
        if on_disk {
            self.on_disk = self.on_os;
        }
    }

    /// Notes that all commits so far are durable.
    pub(crate) fn raise(&mut self) {
        self.on_disk = self.sequence();
        self.on_os = self.on_disk;
    }

    /// Notes a power cut: only durable commits must survive.
    pub(crate) fn lose_power(&mut self) {
        self.on_os = self.on_disk;
    }

    /// The possible sequences of the store at the next open.
    pub(crate) fn bounds(&self) -> std::ops::RangeInclusive<u64> {
        self.on_os..=self.sequence() + u64::from(self.doubtful.is_some())
    }

    /// Notes that the store was opened at `sequence`, which must be possible. All its commits are durable
    /// now.
    pub(crate) fn settle(&mut self, sequence: u64) {
        if let Some(commit) = self.doubtful.take()
            && sequence > self.sequence()
        {
            self.commits.push(commit);
            self.highest = self.highest.max(sequence);
        }
        self.commits.truncate(usize::try_from(sequence).expect("few commits"));
        self.raise();
    }

    /// The oldest batch that must exist if the newest `window` are retained.
    pub(crate) fn oldest_owed(&self, window: u64) -> u64 {
        self.retention_watermark.max((self.highest + 1).saturating_sub(window)).max(1)
    }
}
