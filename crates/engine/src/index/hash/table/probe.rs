//! The fast lookups of the hash table. Each returns one candidate, and leaves the rare cases to `find`.
//!
//! | lookup | what it examines |
//! | --- | --- |
//! | `first`, `first_in_memory` | the first candidate, without a read of the log |
//! | `only_in_memory` | whether there is exactly one candidate |
//! | `first_after_others` | the candidates, until one may have the sought key |
//!
//! A batch divides `first` in two halves, so that its cache misses overlap. The first half is `start`, or
//! `start_ahead`, which also prefetches. The second is `first_from`.
//!
//! Invariant: a lookup that a split may have disturbed never answers [`Probe::Absent`].

use super::{SlotTable, Target};
use crate::format::address::Address;
use crate::index::hash::page::{LINE_SLOTS, Lines, Page, home};
use crate::index::hash::secret::Mixed;
use crate::index::hash::slot::Fingerprint;
use crate::index::hash::state::{PageChoice, State};
use crate::likely::likely_some;

/// A lookup reads the filter if at most this many bits choose its page: up to 1 MiB of filters, or 1.5 million keys.
const FILTERED_BITS_MAX: u32 = 12;

/// The result of a probe on the fast path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Probe {
    /// The first candidate. It may belong to another key.
    At(Address),
    /// The table has no entry with this hash.
    Absent,
    /// The caller must use [`SlotTable::find`].
    Unsure,
}

/// A probe whose page is known but not read yet.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PendingProbe<'t> {
    mixed: Mixed,
    state: State,
    choice: PageChoice,
    /// `None` if the page is only in the checkpoint.
    in_memory: Option<&'t Page>,
}

impl SlotTable {
    /// The first candidate that may have the sought key. `hash_of_another` reads a candidate, and answers:
    /// - `None` to take it, because it has the sought key or its key could not be read.
    /// - `Some` with its hash to pass over it, because it has another key.
    pub(crate) fn first_after_others(
        &self,
        hash: u64,
        mut hash_of_another: impl FnMut(Address) -> Option<u64>,
    ) -> Probe {
        let PendingProbe { mixed, state, choice, .. } = self.start(hash);
        if choice.is_rewritten {
            return Probe::Unsure;
        }
        let fingerprint = Fingerprint::new(mixed, choice.consumed);
        self.directory.with_page(choice.page, |page| {
            for (_, slots) in page.probe(home(mixed)) {
                for slot in fingerprint.among(&slots).map(|number| slots[number % LINE_SLOTS]) {
                    match hash_of_another(slot.address()) {
                        None => return Probe::At(slot.address()),
                        Some(entry_hash) if self.fits_slot(mixed, choice, slot, entry_hash) => {}
                        // The key does not fit its slot, so it may be the sought key, corrupted.
                        Some(_) => return Probe::Unsure,
                    }
                }
            }
            if self.state() == state { Probe::Absent } else { Probe::Unsure }
        })
    }

    /// The fast path: the first candidate for a hash.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn first(&self, hash: u64) -> Probe {
        self.first_from(&self.start(hash))
    }

    /// [`Self::first`], but a miss is unsure during any split, and so is any lookup in a page that is only in the checkpoint.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn first_in_memory(&self, hash: u64) -> Probe {
        if let Some((state, choice, Target { page, home, fingerprint, .. })) = self.target_in_memory(hash) {
            // The sooner this miss begins, the likelier it overlaps with the last one of the previous get.
            page.prefetch(home);
            if may_match(choice, page, home, fingerprint)
                && let Some(address) = page.first(home, fingerprint)
            {
                return Probe::At(address);
            }
            // A miss counts only if no split happened meanwhile.
            if state.has_lasted_until(self.state()) {
                return Probe::Absent;
            }
        }
        std::hint::cold_path();
        Probe::Unsure
    }

    /// [`Self::first_in_memory`], but also unsure if there are several candidates, or may be.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn only_in_memory(&self, hash: u64) -> Probe {
        if let Some((state, choice, Target { page, home, fingerprint, .. })) = self.target_in_memory(hash)
            && let only = if may_match(choice, page, home, fingerprint) {
                page.only(home, fingerprint)
            } else {
                Probe::Absent
            }
            && state.has_lasted_until(self.state())
        {
            return only;
        }
        std::hint::cold_path();
        Probe::Unsure
    }

    /// The state, and the target of a hash unless its page is only in the checkpoint. A lookup during a split gets the
    /// same target as one that began just before it.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn target_in_memory(&self, hash: u64) -> Option<(State, PageChoice, Target<'_>)> {
        let mixed = self.secret.mix(hash);
        let state = self.state();
        let choice = state.choose_page_before_split(mixed);
        let page = likely_some!(self.directory.in_memory(choice.page));
        let fingerprint = Fingerprint::new(mixed, choice.consumed);
        Some((state, choice, Target { page_number: choice.page, page, home: home(mixed), fingerprint }))
    }

    /// Starts [`Self::first`], and prefetches the home line.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn start_ahead(&self, hash: u64) -> PendingProbe<'_> {
        let started = self.start(hash);
        if let Some(page) = started.in_memory {
            if started.choice.consumed <= FILTERED_BITS_MAX {
                page.prefetch_filter(home(started.mixed));
            }
            page.prefetch(home(started.mixed));
        } else {
            self.prefetch_mapped(started.choice.page, home(started.mixed));
        }
        started
    }

    /// Starts [`Self::first`]: chooses the page, but does not read or prefetch it.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn start(&self, hash: u64) -> PendingProbe<'_> {
        let mixed = self.secret.mix(hash);
        let state = self.state();
        let choice = state.choose_page(mixed);
        PendingProbe { mixed, state, choice, in_memory: self.directory.in_memory(choice.page) }
    }

    /// Finishes a started [`Self::first`].
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn first_from(&self, started: &PendingProbe<'_>) -> Probe {
        let PendingProbe { mixed, state, choice, in_memory } = *started;
        if choice.is_rewritten {
            std::hint::cold_path();
            return Probe::Unsure;
        }
        let fingerprint = Fingerprint::new(mixed, choice.consumed);
        let first = match in_memory {
            Some(page) if !may_match(choice, page, home(mixed), fingerprint) => None,
            Some(page) => page.first(home(mixed), fingerprint),
            None => self.first_mapped(choice.page, home(mixed), fingerprint),
        };
        match first {
            Some(address) => Probe::At(address),
            // A miss counts only if no split happened meanwhile.
            None if self.state() == state => Probe::Absent,
            None => Probe::Unsure,
        }
    }
}

/// False only if no entry matches. A large table skips its filters, because each would be one more cache miss.
#[cfg_attr(optimized, inline(always))]
fn may_match(choice: PageChoice, page: &Page, home: usize, fingerprint: Fingerprint) -> bool {
    choice.consumed > FILTERED_BITS_MAX || page.filter(home).admits(fingerprint)
}
