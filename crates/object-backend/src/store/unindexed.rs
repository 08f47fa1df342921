//! Reads by hash and by age in a store without complete [`Indexes`](super::layout::Indexes). Views and
//! listings call this in place of the indexes.
//!
//! - By hash: [`Unindexed`] scans the keys of a namespace once, and caches them by hash. It adds the keys of
//!   later commits from the batch log. The cache never drops a deleted key, so it gives only *candidates*,
//!   which the view then looks up.
//! - By age: [`ByAge`] reads the batch log backwards. Beyond that, it scans all entries for each page of
//!   results.
//!
//! These scans are slow, so in a writer they also start the build of the indexes. A scan by hash always
//! starts it. A listing by age starts it at its `SCANS_MAX`th scan, or if it needs a scan for its first
//! entry.
//!
//! The cache of keys takes up to 256 MiB, which is 2.7 million short keys, and each call scans the rest
//! again. Other reads by hash wait for a running scan. A listing by age reads the last 256 commits, and then
//! scans once for each 900,000 short keys. A write by hash starts the build too.
//!
//! Invariants: the results are those of the indexes. Memory is bounded; beyond the bounds, reads repeat their
//! scans.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::fmt;
use std::ops::Bound;

use bytes::Bytes;
use pentad_keyspace::key_hash;
use slatedb::IterationOrder;
use tokio::sync::{Mutex, mpsc, oneshot};

use super::layout::{self, Entry, EntryKey, Position, Space};
use super::log::LogReader;
use super::queue::Job;
use super::reading::{self, RowBounds, beginning_with};
use super::view::RowView;
use crate::error::Result;
use crate::warning::warning;

/// The memory for the keys of all namespaces. Unit tests reach this bound with a few keys.
const KEYS_BYTES_MAX: usize = if cfg!(test) { 8 << 10 } else { 256 << 20 };
/// The memory for one page of a listing by age.
const PAGE_BYTES_MAX: usize = KEYS_BYTES_MAX / 4;
/// The approximate memory of a key, without its bytes.
const KEY_OVERHEAD: usize = 64;
/// The most commits that a listing by age reads before it scans.
const COMMITS_MAX: u64 = 256;

/// A listing by age that needs this many scans starts the build of the indexes.
const SCANS_MAX: u32 = 8;

/// For each hash, the entries that may have it.
pub(super) type Candidates = HashMap<u64, Vec<EntryKey>>;

/// The state that the views of one store share.
pub(super) struct Unindexed {
    /// The queue of the task that builds the indexes. `None` in a reader.
    committer: Option<mpsc::WeakUnboundedSender<Job>>,
    caches: Mutex<HashMap<Space, KeyCache>>,
}

/// The keys of one namespace, by hash.
///
/// The cache serves the views of the commits `first_sequence` to `last_sequence`: it has each of their keys
/// that lies outside `uncached`.
///
/// Two methods fill it. `scan` adds the keys of one view in key order, and moves the start of `uncached` past
/// them. `advance` adds the keys that later commits have changed, and raises `last_sequence`.
struct KeyCache {
    first_sequence: u64,
    last_sequence: u64,
    /// The rows that no scan has cached yet, because it was cancelled or the memory was full. `None` if the
    /// cache is complete.
    uncached: Option<RowBounds>,
    /// Pairs of a hash and a key.
    by_hash: BTreeSet<(u64, Box<[u8]>)>,
    /// The approximate memory of `by_hash`.
    bytes: usize,
}

impl fmt::Debug for Unindexed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Unindexed").finish_non_exhaustive()
    }
}

impl Unindexed {
    pub(super) fn new(committer: Option<mpsc::WeakUnboundedSender<Job>>) -> Self {
        Self { committer, caches: Mutex::default() }
    }

    /// Starts the build of the indexes, if this is the writer.
    fn request_indexes(&self) {
        if let Some(committer) = self.committer.as_ref().and_then(mpsc::WeakUnboundedSender::upgrade) {
            // The read does not wait for the build, so the receiver of the answer is dropped.
            let (answer, _) = oneshot::channel();
            let _closed = committer.send(Job::Index(answer));
        }
    }

    /// Frees the caches once the indexes are complete, unless an older view is using them right now.
    pub(super) fn forget_keys(&self) {
        if let Ok(mut caches) = self.caches.try_lock() {
            caches.clear();
        }
    }

    /// The entry keys that can have one of `hashes` in `view`, by hash. This takes one scan at most.
    pub(super) async fn candidates(&self, view: &RowView, hashes: &[u64]) -> Result<Candidates> {
        let mut caches = self.caches.lock().await;
        let bytes_of_other_spaces: usize =
            caches.iter().filter(|(space, _)| **space != view.space).map(|(_, cache)| cache.bytes).sum();
        let bytes_max = KEYS_BYTES_MAX.saturating_sub(bytes_of_other_spaces);

        let cache = caches.entry(view.space).or_insert_with(|| KeyCache::new(view));
        let serves_view = cache.advance(view, bytes_max).await?;
        // Each namespace has only one cache, so a view that it cannot serve starts it over.
        if !serves_view {
            *cache = KeyCache::new(view);
        }

        let mut candidates = Candidates::new();
        for &hash in hashes {
            candidates.insert(hash, cache.candidates_for(view.space, hash));
        }
        // The scan leaves a quarter of the memory for the keys of later commits.
        cache.scan(view, bytes_max / 4 * 3, &mut candidates).await?;
        Ok(candidates)
    }
}

impl KeyCache {
    /// An empty cache at the commit of `view`.
    fn new(view: &RowView) -> Self {
        let sequence = view.state.sequence;
        let uncached = Some(beginning_with(view.space.row(layout::ENTRY, &[])));
        Self {
            first_sequence: sequence,
            last_sequence: sequence,
            uncached,
            by_hash: BTreeSet::new(),
            bytes: 0,
        }
    }

    /// The cached keys with `hash`, and the entry that may be stored under that hash alone.
    fn candidates_for(&self, space: Space, hash: u64) -> Vec<EntryKey> {
        let from_hash_on = self.by_hash.range((hash, Box::default())..);
        let with_hash = from_hash_on.take_while(|(cached_hash, _)| *cached_hash == hash);
        let keyed = with_hash.map(|(_, key)| EntryKey::Key(space, Bytes::copy_from_slice(key)));
        keyed.chain([EntryKey::Hash(space, hash)]).collect()
    }

    /// Scans the uncached keys, and caches them until the cache has `bytes_max` bytes. The scan goes on to
    /// the end even then, because it also completes `candidates`: that map has an element for each wanted
    /// hash, and the scan adds the uncached keys with that hash.
    async fn scan(&mut self, view: &RowView, bytes_max: usize, candidates: &mut Candidates) -> Result<()> {
        let Some(bounds) = self.uncached.clone() else { return Ok(()) };
        view.unindexed.request_indexes();
        // The scan misses the keys that were deleted before this view, so the cache cannot serve older views.
        self.first_sequence = view.state.sequence;
        let mut found = reading::scan(&view.rows, bounds, IterationOrder::Ascending).await?;
        while let Some((key, _)) = reading::next(&mut found).await? {
            let key = view.space.parts(key);
            if let Some(with_hash) = candidates.get_mut(&key_hash(&key)) {
                with_hash.push(EntryKey::Key(view.space, Bytes::copy_from_slice(&key)));
            }
            if self.bytes < bytes_max
                && let Some((start, _)) = &mut self.uncached
            {
                *start = Bound::Excluded(view.space.row(layout::ENTRY, &[&key]));
                self.add(&key);
            }
        }
        if self.bytes < bytes_max {
            self.uncached = None;
        } else {
            warning!("each lookup by hash scans the keys, until the writer has built the indexes");
        }
        Ok(())
    }

    /// Adds the keys of the commits up to `view`, until the cache has `bytes_max` bytes. Returns whether the
    /// cache then serves that view. It does not if the view is before `first_sequence`, or if a commit was
    /// pruned or did not fit.
    async fn advance(&mut self, view: &RowView, bytes_max: usize) -> Result<bool> {
        let mut log = LogReader::default();
        while self.bytes < bytes_max
            && let Some(logged) = view.commit_from(&mut log, self.last_sequence + 1).await?
        {
            for change in &logged.changes {
                if change.space == view.space {
                    self.add(&change.key);
                }
            }
            self.last_sequence += 1;
        }
        Ok((self.first_sequence..=self.last_sequence).contains(&view.state.sequence))
    }

    fn add(&mut self, key: &[u8]) {
        let is_new = self.by_hash.insert((key_hash(key), key.into()));
        if is_new {
            self.bytes += KEY_OVERHEAD + key.len();
        }
    }
}

/// Lists entries by age, one *page* of entry keys at a time. Each of the first pages is a commit of the batch
/// log, and each further page comes from a scan of all entries.
pub(crate) struct ByAge {
    /// The entry keys that come next, the newest one last, with the commits that wrote them.
    page: Vec<(u64, EntryKey)>,
    /// The entries of later pages are before this position. `None` after the last page.
    end: Option<Position>,
    /// Whether there are entries without a key, which the batch log lacks.
    has_keyless_entries: bool,
    /// Whether the listing has returned an entry.
    has_found_any: bool,
    /// The number of scans so far.
    scans: u32,
}

impl ByAge {
    pub(super) async fn new(view: &RowView) -> Result<Self> {
        let mut has_keyless_entries = false;
        if view.may_have_prehashed() {
            let bounds = beginning_with(view.space.row(layout::BARE, &[]));
            let (_, first_row) = reading::some_entries(&view.rows, bounds, 1).await?;
            has_keyless_entries = first_row.is_some();
        }
        let end = Position { sequence: view.state.sequence + 1, ordinal: 0 };
        Ok(Self { page: Vec::new(), end: Some(end), has_keyless_entries, has_found_any: false, scans: 0 })
    }

    /// Up to `count` older entries; none at the end.
    pub(super) async fn next(&mut self, view: &RowView, count: usize) -> Result<Vec<(EntryKey, Entry)>> {
        loop {
            while !self.page.is_empty() {
                let found = self.take_from_page(view, count).await?;
                if !found.is_empty() {
                    self.has_found_any = true;
                    return Ok(found);
                }
            }
            let Some(end) = self.end else { return Ok(Vec::new()) };
            let has_read_commit = self.read_commit(view, end).await?;
            if !has_read_commit {
                self.scan(view, end).await?;
            }
        }
    }

    /// Takes the newest `count` entry keys from the page, and returns their live entries, the newest first.
    async fn take_from_page(&mut self, view: &RowView, count: usize) -> Result<Vec<(EntryKey, Entry)>> {
        let start = self.page.len().saturating_sub(count);
        let lookups = self.page[start..].iter().map(|(_, entry_key)| view.entry(entry_key)).collect();
        // The entry keys stay in the page if a lookup fails.
        let entries = reading::concurrently(lookups).await?;
        let mut found = Vec::new();
        for ((sequence, entry_key), entry) in self.page.drain(start..).zip(entries).rev() {
            // An entry that a later commit has written again was listed at that commit.
            if let Some(entry) = entry
                && entry.position.sequence == sequence
            {
                found.push((entry_key, entry));
            }
        }
        Ok(found)
    }

    /// Fills the page with the keys that the commit before `end` has put. The page may stay empty. Returns
    /// false if the batch log cannot supply the next page, so that the caller has to scan.
    async fn read_commit(&mut self, view: &RowView, end: Position) -> Result<bool> {
        let sequence = end.sequence - 1;
        // Only a scan ends a page inside a commit, and only a scan can continue there.
        let is_inside_commit = end.ordinal > 0;
        let commits_behind = view.state.sequence - sequence;
        if self.has_keyless_entries || is_inside_commit || commits_behind >= COMMITS_MAX {
            return Ok(false);
        }
        let Some(logged) = view.commit(sequence).await? else { return Ok(false) };
        let mut seen = HashSet::new();
        for change in logged.changes.into_iter().rev() {
            if change.space != view.space {
                continue;
            }
            let is_last_change = seen.insert(change.key.clone());
            if is_last_change && change.put.is_some() {
                self.page.push((sequence, EntryKey::Key(view.space, change.key)));
            }
        }
        self.page.reverse();
        self.end = Some(Position { sequence, ordinal: 0 });
        Ok(true)
    }

    /// Scans all entries, and fills the page with the newest entries before `end` that fit into
    /// [`PAGE_BYTES_MAX`].
    ///
    /// The scan meets the entries in key order, so it drops the oldest one whenever the page is too full.
    /// With room for two entries, and the positions 5, 9, 7, 3 before `end`: 7 pushes 5 out, and 3 is skipped
    /// because it is older than 5. The page has 7 and 9, and the next page ends before 7.
    async fn scan(&mut self, view: &RowView, end: Position) -> Result<()> {
        // The row keys of the newest entries so far, by position.
        let mut newest = BTreeMap::new();
        let mut bytes = 0;
        // The newest position that did not fit into the page.
        let mut left_out: Option<Position> = None;
        for kind in [layout::ENTRY, layout::BARE] {
            let bounds = beginning_with(view.space.row(kind, &[]));
            let mut found = reading::scan(&view.rows, bounds, IterationOrder::Ascending).await?;
            while let Some((key, entry)) = reading::next(&mut found).await? {
                let position = Entry::from_bytes(entry)?.position;
                let may_fit = left_out.is_none_or(|left_out| position > left_out);
                if position < end && may_fit {
                    let row = view.space.row(kind, &[&view.space.parts(key)]);
                    bytes += KEY_OVERHEAD + row.len();
                    newest.insert(position, row);
                }
                while bytes > PAGE_BYTES_MAX
                    && let Some((oldest, row)) = newest.pop_first()
                {
                    bytes -= KEY_OVERHEAD + row.len();
                    left_out = Some(oldest);
                }
            }
        }
        self.scans += 1;
        // A long listing may take a few scans without indexes. But if even the first entry needs a scan, each
        // read of the last entry would repeat that scan.
        let needed_scan_for_first_entry = !self.has_found_any && !newest.is_empty();
        if self.scans == SCANS_MAX || needed_scan_for_first_entry {
            view.unindexed.request_indexes();
        }
        // If older entries were left out, the next page ends at the oldest entry of this page.
        self.end = if left_out.is_some() { newest.keys().next().copied() } else { None };
        for (position, row) in newest {
            self.page.push((position.sequence, EntryKey::from_bytes(&row.into())?));
        }
        Ok(())
    }
}
