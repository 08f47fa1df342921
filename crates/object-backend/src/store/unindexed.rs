//! Reads by hash and by age in a store without complete [`Indexes`](super::layout::Indexes).
//!
//! Invariants: the results are those of the indexes. Memory is bounded; beyond the bounds, reads repeat their scans.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::fmt;
use std::ops::Bound;

use bytes::Bytes;
use slatedb::IterationOrder;
use tokio::sync::{Mutex, mpsc, oneshot};

use super::layout::{self, Entry, EntryKey, Position, Space, key_hash};
use super::log::LogReader;
use super::queue::Job;
use super::reading::{self, RowBounds, beginning_with};
use super::view::View;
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
    /// `None` in a reader.
    committer: Option<mpsc::WeakUnboundedSender<Job>>,
    keys: Mutex<HashMap<Space, Keys>>,
}

/// Every key before `unread` that a namespace had after one of the commits `first` to `last`, by hash.
struct Keys {
    first: u64,
    last: u64,
    /// The rows that a cancelled scan has not reached, or that exceed the memory.
    unread: Option<RowBounds>,
    by_hash: BTreeSet<(u64, Box<[u8]>)>,
    bytes: usize,
}

impl fmt::Debug for Unindexed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Unindexed").finish_non_exhaustive()
    }
}

impl Unindexed {
    pub(super) fn new(committer: Option<mpsc::WeakUnboundedSender<Job>>) -> Self {
        Self { committer, keys: Mutex::default() }
    }

    /// Starts the build of the indexes, if this is the writer.
    fn request_indexes(&self) {
        if let Some(committer) = self.committer.as_ref().and_then(mpsc::WeakUnboundedSender::upgrade) {
            let _closed = committer.send(Job::Index(oneshot::channel().0));
        }
    }

    /// Frees the keys, unless an older view is using them.
    pub(super) fn forget_keys(&self) {
        if let Ok(mut keys) = self.keys.try_lock() {
            keys.clear();
        }
    }

    /// The entry keys that can have one of `hashes` in `view`, by hash. This takes one scan at most.
    pub(super) async fn candidates(&self, view: &View, hashes: &[u64]) -> Result<Candidates> {
        let mut spaces = self.keys.lock().await;
        let others = spaces.iter().filter(|(space, _)| **space != view.space).map(|(_, keys)| keys.bytes);
        let room = KEYS_BYTES_MAX.saturating_sub(others.sum());
        let keys = spaces.entry(view.space).or_insert_with(|| Keys::new(view));
        if !keys.advance(view, room).await? {
            *keys = Keys::new(view);
        }
        let mut candidates = Candidates::new();
        for &hash in hashes {
            let known = keys.by_hash.range((hash, Box::default())..).take_while(|(other, _)| *other == hash);
            let known = known.map(|(_, key)| EntryKey::Key(view.space, Bytes::copy_from_slice(key)));
            candidates.insert(hash, known.chain([EntryKey::Hash(view.space, hash)]).collect());
        }
        // The rest of the room is for the keys of later commits.
        keys.scan(view, room / 4 * 3, &mut candidates).await?;
        Ok(candidates)
    }
}

impl Keys {
    fn new(view: &View) -> Self {
        let sequence = view.state.sequence;
        let unread = Some(beginning_with(view.space.row(layout::ENTRY, &[])));
        Self { first: sequence, last: sequence, unread, by_hash: BTreeSet::new(), bytes: 0 }
    }

    /// Reads the unread keys, and keeps them while they fit into `room`. It also adds each key whose hash is in
    /// `candidates` to that map.
    async fn scan(&mut self, view: &View, room: usize, candidates: &mut Candidates) -> Result<()> {
        let Some(bounds) = self.unread.clone() else { return Ok(()) };
        view.unindexed.request_indexes();
        self.first = view.state.sequence;
        let mut found = reading::scan(&view.rows, bounds, IterationOrder::Ascending).await?;
        while let Some((key, _)) = reading::next(&mut found).await? {
            let key = view.space.parts(key);
            if let Some(with_hash) = candidates.get_mut(&key_hash(&key)) {
                with_hash.push(EntryKey::Key(view.space, Bytes::copy_from_slice(&key)));
            }
            if self.bytes < room
                && let Some((start, _)) = &mut self.unread
            {
                *start = Bound::Excluded(view.space.row(layout::ENTRY, &[&key]));
                self.add(&key);
            }
        }
        if self.bytes < room {
            self.unread = None;
        } else {
            warning!("each lookup by hash scans the keys, until the writer has built the indexes");
        }
        Ok(())
    }

    /// Adds the keys of the commits up to `view`, while they fit into `room`. Returns whether it serves that view then.
    async fn advance(&mut self, view: &View, room: usize) -> Result<bool> {
        let mut log = LogReader::default();
        while self.bytes < room
            && let Some(logged) = view.commit_from(&mut log, self.last + 1).await?
        {
            for change in &logged.changes {
                if change.space == view.space {
                    self.add(&change.key);
                }
            }
            self.last += 1;
        }
        Ok((self.first..=self.last).contains(&view.state.sequence))
    }

    fn add(&mut self, key: &[u8]) {
        if self.by_hash.insert((key_hash(key), key.into())) {
            self.bytes += KEY_OVERHEAD + key.len();
        }
    }
}

/// Entries by age. The newest ones come from the batch log, and each further page from a scan of all entries.
pub(crate) struct ByAge {
    /// The entry keys that come next, the newest one last, with the commits that wrote them.
    page: Vec<(u64, EntryKey)>,
    /// The entries of later pages are before this position. `None` after the last page.
    end: Option<Position>,
    /// Whether there are entries without a key, which the batch log lacks.
    has_prehashed: bool,
    has_found_any: bool,
    scans: u32,
}

impl ByAge {
    pub(super) async fn new(view: &View) -> Result<Self> {
        let mut has_prehashed = false;
        if view.may_have_prehashed() {
            let bounds = beginning_with(view.space.row(layout::BARE, &[]));
            let (_, first_row) = reading::some_entries(&view.rows, bounds, 1).await?;
            has_prehashed = first_row.is_some();
        }
        let end = Position { sequence: view.state.sequence + 1, ordinal: 0 };
        Ok(Self { page: Vec::new(), end: Some(end), has_prehashed, has_found_any: false, scans: 0 })
    }

    /// Up to `count` older entries; none at the end.
    pub(super) async fn next(&mut self, view: &View, count: usize) -> Result<Vec<(EntryKey, Entry)>> {
        loop {
            while !self.page.is_empty() {
                // The entry keys stay in the page if a lookup fails.
                let start = self.page.len().saturating_sub(count);
                let lookups = self.page[start..].iter().map(|(_, entry_key)| view.entry(entry_key)).collect();
                let entries = reading::concurrently(lookups).await?;
                // An entry that a later commit has written again was listed at that commit.
                let found = self.page.drain(start..).zip(entries).rev();
                let found = Vec::from_iter(found.filter_map(|((sequence, entry_key), entry)| {
                    Some((entry_key, entry.filter(|entry| entry.position.sequence == sequence)?))
                }));
                if !found.is_empty() {
                    self.has_found_any = true;
                    return Ok(found);
                }
            }
            let Some(end) = self.end else { return Ok(Vec::new()) };
            if !self.read_commit(view, end).await? {
                self.scan(view, end).await?;
            }
        }
    }

    /// Takes the keys of the commit before `end`. Returns false if the batch log does not help.
    async fn read_commit(&mut self, view: &View, end: Position) -> Result<bool> {
        let sequence = end.sequence - 1;
        if self.has_prehashed || end.ordinal > 0 || view.state.sequence - sequence >= COMMITS_MAX {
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

    /// Scans all entries, and fills the page with the newest entries before `end` that fit into [`PAGE_BYTES_MAX`].
    async fn scan(&mut self, view: &View, end: Position) -> Result<()> {
        let mut newest = BTreeMap::new();
        let mut bytes = 0;
        // The newest position that did not fit into the page.
        let mut left_out = None;
        for kind in [layout::ENTRY, layout::BARE] {
            let bounds = beginning_with(view.space.row(kind, &[]));
            let mut found = reading::scan(&view.rows, bounds, IterationOrder::Ascending).await?;
            while let Some((key, entry)) = reading::next(&mut found).await? {
                let position = Entry::from_bytes(entry)?.position;
                if position < end && Some(position) > left_out {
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
        // A long listing is worth a few scans. A read of the last entry is not worth one.
        if self.scans == SCANS_MAX || (!self.has_found_any && !newest.is_empty()) {
            view.unindexed.request_indexes();
        }
        self.end = if left_out.is_some() { newest.keys().next().copied() } else { None };
        for (position, row) in newest {
            self.page.push((position.sequence, EntryKey::from_bytes(&row.into())?));
        }
        Ok(())
    }
}
