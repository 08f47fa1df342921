//! The hash table of the index, with its lookups and writes. It maps the hash of a key to the address of the
//! key's newest entry in the log. It stores no keys, so its callers read the entries and compare the keys.
//!
//! Each operation finds a hash in the same steps:
//!
//! 1. It mixes the hash with the secret of the store.
//! 2. The [`State`] chooses a page from the leading bits, and so *consumes* them (`choice.consumed`). The
//!    next bits are the fingerprint. The lowest bits choose the home line.
//! 3. It reads the lines from the home line on, and continues past each closed line. Each entry whose
//!    fingerprint matches is a *candidate*.
//!
//! A slot that is marked as deleted is free for an insertion, but keeps its line closed.
//!
//! The table grows by splitting one page at a time. A split removes the first bit of each fingerprint in the
//! page, so an old entry has a short fingerprint and matches more hashes. While the split runs
//! (`choice.is_rewritten`), a reader cannot tell which fingerprints have lost that bit already.
//!
//! `find` then tries both fingerprints, and starts again if a split has moved its page. [`probe`] has faster lookups
//! that give up instead, and [`hint`] has those of a commit.
//!
//! Invariants: one thread at a time, the *writer*, changes the table. A split stores in this order: new page,
//! state, old page, state. The parent module proves that no reader then misses an entry.

mod checkpoint;
mod hint;
mod probe;

pub(crate) use self::hint::SlotHint;
pub(crate) use self::probe::{PendingProbe, Probe};
use super::changes::ChangeLog;
use super::directory::{Directory, PAGES_MAX};
use super::freeze::Freeze;
use super::page::{
    LAST, LINE_SLOTS, LINES, Lines, PAGE_SLOTS, Page, SlotPosition, after, first_free, home, is_closed,
};
use super::secret::{Mixed, Secret};
use super::slot::{Fingerprint, Slot};
use super::split::Split;
use super::state::{NextSplit, PageChoice, State};
use crate::env::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use crate::format::address::Address;

/// The table holds at most this many keys of one hash. That bounds the entries that a lookup reads.
pub(crate) const COLLISIONS_MAX: usize = 16;

/// An insertion into a full page *forces* splits before they are due. It forces at most this many, which take
/// about half a millisecond.
const FORCED_SPLITS_MAX: u32 = 256;
/// A table of up to this many pages always allows a forced split.
const FORCED_PAGES_MAX: u64 = 64;
/// A larger table allows a forced split only if at least one in this many slots is used. So keys crafted for
/// one page cannot inflate the table.
const FORCED_SPARSENESS_MAX: u64 = 8;

/// The result of setting a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Set {
    /// The key was at this address.
    Replaced(Address),
    /// The key is new.
    Inserted,
    /// The key was not inserted: too many keys have its hash, or its page is full and the table may not grow.
    /// The caller must move all keys of this hash to a collision bucket.
    Overflow,
}

/// Maps the hash of a key to the address of its newest entry.
#[derive(Debug)]
pub(crate) struct SlotTable {
    secret: Secret,
    state: AtomicU64,
    /// The pages by number. A page is in memory, or still only in the mapped checkpoint.
    directory: Directory,
    len: Len,
    /// While a checkpoint is written, this saves the old contents of each page before the page changes.
    freeze: Freeze,
    changes: ChangeLog,
    /// Set while `freeze` or `changes` must hear of each change. The writer tests it before each store.
    // Relaxed: the writer lock of the index orders all accesses.
    is_observed: AtomicBool,
}

/// The number of entries, on a cache line that readers do not load.
// Relaxed: the writer lock of the index orders its changes, and lookups do not use it.
#[derive(Debug)]
#[repr(align(64))]
struct Len(AtomicU64);

/// The page of a hash in memory, and the home line and the fingerprint of the hash in that page.
struct Target<'t> {
    page_number: u64,
    page: &'t Page,
    home: usize,
    fingerprint: Fingerprint,
}

impl SlotTable {
    pub(crate) fn new(secret: u64) -> Self {
        let directory = Directory::new();
        directory.page(0);
        Self {
            secret: Secret::new(secret),
            state: AtomicU64::new(State::FIRST.0),
            directory,
            len: Len(AtomicU64::new(0)),
            freeze: Freeze::new(),
            changes: ChangeLog::default(),
            is_observed: AtomicBool::new(false),
        }
    }

    /// The address of the first entry that `is_match` accepts. `is_match` is called for the entries whose
    /// fingerprints match the hash, usually none or the right one. It may be called twice for one address.
    #[inline]
    pub(crate) fn find(&self, hash: u64, mut is_match: impl FnMut(Address) -> bool) -> Option<Address> {
        let mixed = self.secret.mix(hash);
        let mut state = self.state();
        loop {
            let choice = state.choose_page(mixed);
            let found = self.search_page(mixed, choice, &mut is_match);
            if found.is_some() {
                return found;
            }
            // A split may have moved the entry meanwhile. The miss counts only if the choice of page still
            // holds.
            let latest = self.state();
            if latest == state || latest.choose_page(mixed) == choice {
                return None;
            }
            state = latest;
        }
    }

    /// Calls `each` with every address whose fingerprint matches the hash. During a split, some may come
    /// twice.
    pub(crate) fn candidates(&self, hash: u64, mut each: impl FnMut(Address)) {
        let accepted = self.find(hash, |address| {
            each(address);
            false
        });
        debug_assert!(accepted.is_none(), "none is accepted");
    }

    /// Sets the address of the key that the hash and `is_match` identify. `is_match` may be called twice for
    /// one address. `hash_of` reads the hash of an entry from the log, if it is readable.
    pub(crate) fn set<H: Into<Option<u64>>>(
        &self,
        hash: u64,
        address: Address,
        mut is_match: impl FnMut(Address) -> bool,
        mut hash_of: impl FnMut(Address) -> H,
    ) -> Set {
        let mixed = self.secret.mix(hash);
        let mut state = self.state();
        if self.len() >= state.split_due_at() {
            state = self.split(state, &mut hash_of).unwrap_or(state);
        }
        let mut forced_splits_left = FORCED_SPLITS_MAX;
        loop {
            let choice = state.choose_page(mixed);
            let page = self.directory.page(choice.page);
            let fingerprint = Fingerprint::new(mixed, choice.consumed);
            let (other_keys, free) = match search(page, home(mixed), fingerprint, &mut is_match) {
                Search::Found { position, distance, address: old } => {
                    self.store(choice.page, page, position, Slot::new(fingerprint, distance, address));
                    return Set::Replaced(old);
                }
                Search::Absent { other_keys, free } => (other_keys, free),
            };
            // Short fingerprints also match other hashes, so only the log can confirm the collisions.
            if other_keys >= COLLISIONS_MAX {
                let collisions = self.count_collisions_and_refill(page, hash, choice, &mut hash_of);
                if collisions >= COLLISIONS_MAX {
                    return Set::Overflow;
                }
            }
            if let Some((position, distance)) = free {
                page.admit(home(mixed), fingerprint);
                self.store(choice.page, page, position, Slot::new(fingerprint, distance, address));
                self.set_len(self.len() + 1);
                return Set::Inserted;
            }
            // The page is full. Pages split in a fixed order, so split until this page has had its turn.
            while state.choose_page(mixed) == choice {
                if forced_splits_left == 0 || !self.may_force_split(state) {
                    return Set::Overflow;
                }
                let Some(next) = self.split(state, &mut hash_of) else { return Set::Overflow };
                state = next;
                forced_splits_left -= 1;
            }
        }
    }

    /// Changes the address of an entry. Returns whether it was found. Does not read the log.
    #[inline]
    pub(crate) fn replace(&self, hash: u64, from: Address, to: Address) -> bool {
        let Target { page_number, page, home, fingerprint } = self.page_to_write(hash);
        let result = search(page, home, fingerprint, &mut |address| address == from);
        let Search::Found { position, distance, .. } = result else { return false };
        self.store(page_number, page, position, Slot::new(fingerprint, distance, to));
        true
    }

    /// Removes the entry at an address. Returns whether it was found. Does not read the log.
    pub(crate) fn remove(&self, hash: u64, address: Address) -> bool {
        let Target { page_number, page, home, fingerprint } = self.page_to_write(hash);
        let result = search(page, home, fingerprint, &mut |candidate| candidate == address);
        let Search::Found { position, .. } = result else { return false };
        self.change_page(page_number, page, || page.erase(position, home));
        self.set_len(self.len() - 1);
        true
    }

    /// Finds a candidate for this hash whose key was corrupted: the hash that `hash_of` reads from the log
    /// does not fit its slot. A lookup calls this if it found only entries of other keys.
    pub(crate) fn misplaced(
        &self,
        hash: u64,
        mut hash_of: impl FnMut(Address) -> Option<u64>,
    ) -> Option<Address> {
        let mixed = self.secret.mix(hash);
        let choice = self.state().choose_page(mixed);
        let fingerprint = Fingerprint::new(mixed, choice.consumed);
        let mut is_misplaced = |slot: Slot| {
            hash_of(slot.address()).is_some_and(|entry_hash| !self.fits_slot(mixed, choice, slot, entry_hash))
        };
        let misplaced = self.directory.with_page(choice.page, |page| {
            let slots = page.probe(home(mixed)).flat_map(|(_, slots)| slots);
            slots.filter(|slot| fingerprint.matches(*slot)).find(|slot| is_misplaced(*slot))
        })?;
        // While a split rewrites the page, the bits of a fingerprint are ambiguous.
        let is_settled = !choice.is_rewritten && self.state().choose_page(mixed) == choice;
        is_settled.then(|| misplaced.address())
    }

    /// Whether an entry with `entry_hash` belongs in `slot`, which is a candidate for `mixed`. Both hashes
    /// must agree in the bits that chose the page, and in the bits that the slot stores.
    fn fits_slot(&self, mixed: Mixed, choice: PageChoice, slot: Slot, entry_hash: u64) -> bool {
        let known_bits = choice.consumed + slot.hash_bits();
        let differing = mixed.0 ^ self.secret.mix(entry_hash).0;
        differing >> (u64::BITS - known_bits) == 0
    }

    pub(crate) fn len(&self) -> u64 {
        self.len.0.load(Ordering::Relaxed)
    }

    /// The size in memory: 10 to 25 bytes for each entry, and up to 1 MiB more in a small table.
    pub(crate) fn memory_bytes(&self) -> u64 {
        self.directory.memory_bytes()
    }

    #[inline]
    pub(super) fn state(&self) -> State {
        State(self.state.load(Ordering::Acquire))
    }

    fn set_len(&self, len: u64) {
        self.len.0.store(len, Ordering::Relaxed);
    }

    /// One attempt of [`Self::find`], in the chosen page.
    #[inline]
    fn search_page(
        &self,
        mixed: Mixed,
        choice: PageChoice,
        mut is_match: impl FnMut(Address) -> bool,
    ) -> Option<Address> {
        let fingerprint = Fingerprint::new(mixed, choice.consumed);
        match self.directory.in_memory(choice.page) {
            Some(page) if !choice.is_rewritten => {
                page.find(home(mixed), |slots| fingerprint.among(slots), is_match)
            }
            _ => self.search_any_page(mixed, choice, &mut is_match),
        }
    }

    /// Searches a page in a split or in the checkpoint. A separate function keeps a normal lookup small.
    #[inline(never)]
    fn search_any_page(
        &self,
        mixed: Mixed,
        choice: PageChoice,
        is_match: &mut dyn FnMut(Address) -> bool,
    ) -> Option<Address> {
        // While a split rewrites the page, a fingerprint may or may not have lost its first bit.
        let old = Fingerprint::new(mixed, choice.consumed);
        let new = Fingerprint::new(mixed, choice.consumed + u32::from(choice.is_rewritten));
        self.directory.with_page(choice.page, |page| {
            page.find(home(mixed), |slots| old.among(slots).or(new.among(slots)), is_match)
        })
    }

    /// Finds the page of a hash, and copies it into memory if it is only in the checkpoint. Only the writer
    /// may call this, because it never sees a split in progress.
    #[cfg_attr(optimized, inline(always))]
    fn page_to_write(&self, hash: u64) -> Target<'_> {
        let mixed = self.secret.mix(hash);
        let choice = self.state().choose_page(mixed);
        let page = self.directory.page(choice.page);
        let fingerprint = Fingerprint::new(mixed, choice.consumed);
        Target { page_number: choice.page, page, home: home(mixed), fingerprint }
    }

    #[inline]
    fn store(&self, page_number: u64, page: &Page, position: SlotPosition, slot: Slot) {
        if self.is_observed.load(Ordering::Relaxed) {
            self.before_store(page_number, page, position);
        }
        page.store(position, slot);
    }

    /// Whether the table may grow because one page is full.
    fn may_force_split(&self, state: State) -> bool {
        let slots = state.pages() * PAGE_SLOTS;
        state.pages() <= FORCED_PAGES_MAX || self.len() * FORCED_SPARSENESS_MAX >= slots
    }

    /// Splits the next page, and returns the new state. Returns `None` if the table has its largest size, or
    /// if the split needs the hash of an unreadable entry.
    pub(super) fn split<H: Into<Option<u64>>>(
        &self,
        state: State,
        mut hash_of: impl FnMut(Address) -> H,
    ) -> Option<State> {
        let NextSplit { old_page, consumed, new_page } = state.next_split();
        if new_page >= PAGES_MAX {
            return None;
        }
        let old = self.directory.page(old_page);
        let new = self.directory.page(new_page);
        let mixed_hash_of = |address| hash_of(address).into().map(|hash| self.secret.mix(hash));
        let split = Split::plan(old, consumed, mixed_hash_of)?;
        self.change_page(new_page, new, || split.fill(new));
        self.state.store(state.splitting().0, Ordering::Release);
        self.change_page(old_page, old, || split.rewrite(old));
        self.state.store(state.after_split().0, Ordering::Release);
        Some(state.after_split())
    }

    /// Reads the hashes of all candidates, and counts the entries that really have `hash`. Each other
    /// readable candidate gets its full fingerprint back, so that a short fingerprint does not match again.
    fn count_collisions_and_refill<H: Into<Option<u64>>>(
        &self,
        page: &Page,
        hash: u64,
        choice: PageChoice,
        mut hash_of: impl FnMut(Address) -> H,
    ) -> usize {
        let mixed = self.secret.mix(hash);
        let fingerprint = Fingerprint::new(mixed, choice.consumed);
        let mut collisions = 0;
        for (distance, slots) in page.probe(home(mixed)) {
            let line = after(home(mixed), distance);
            for slot in fingerprint.among(&slots) {
                let candidate = slots[slot];
                let Some(entry_hash) = hash_of(candidate.address()).into() else { continue };
                if entry_hash == hash {
                    collisions += 1;
                } else {
                    let full = Fingerprint::new(self.secret.mix(entry_hash), choice.consumed);
                    let position = SlotPosition { line, slot };
                    self.store(choice.page, page, position, candidate.with_fingerprint(full));
                }
            }
        }
        collisions
    }
}

#[cfg(all(test, not(loom)))]
impl SlotTable {
    /// The number of pages that the freeze has copied whole.
    pub(super) fn frozen_copies(&self) -> usize {
        self.freeze.copies()
    }

    /// All pages, for tests.
    pub(super) fn pages(&self) -> impl Iterator<Item = (u64, &Page)> {
        (0..self.state().pages()).map(|number| (number, self.directory.page(number)))
    }

    pub(super) fn mixed(&self, hash: u64) -> Mixed {
        self.secret.mix(hash)
    }
}

/// The result of the writer's search.
enum Search {
    Found {
        position: SlotPosition,
        /// The number of lines from the home line to the entry.
        distance: usize,
        address: Address,
    },
    Absent {
        /// The number of candidates that belonged to other keys.
        other_keys: usize,
        /// The first free slot, and how far it is from home.
        free: Option<(SlotPosition, usize)>,
    },
}

/// The writer's search in a page: finds the entry that `is_match` accepts, or else the first free slot.
#[cfg_attr(optimized, inline(always))]
fn search(
    page: &Page,
    home: usize,
    fingerprint: Fingerprint,
    is_match: &mut impl FnMut(Address) -> bool,
) -> Search {
    let mut other_keys = 0;
    let mut free = None;
    for distance in 0..LINES {
        let line = after(home, distance);
        let slots = page.line(line);
        for slot in fingerprint.among(&slots) {
            // The remainder changes nothing, but saves a bounds check.
            let address = slots[slot % LINE_SLOTS].address();
            if is_match(address) {
                return Search::Found { position: SlotPosition { line, slot }, distance, address };
            }
            other_keys += 1;
        }
        // The last slot is filled last and emptied first, so the line has room if that slot is empty or
        // deleted. A deleted slot also keeps the line closed, so the search for the key then goes on.
        if !slots[LAST].is_entry() && free.is_none() {
            free = first_free(&slots).map(|slot| (SlotPosition { line, slot }, distance));
        }
        if !is_closed(&slots) {
            break;
        }
    }
    Search::Absent { other_keys, free }
}
