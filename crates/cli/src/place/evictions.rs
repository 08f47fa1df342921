//! Tells the user how many entries a store has evicted while a verb filled it.
//!
//! A store with a size bound may evict old entries to make room, so a verb that writes many entries can
//! succeed and still lose some. The verb reads the store's counter with `Capacity::of` or `Evictions::of`
//! before it writes. Afterwards `Evictions::report` reads the counter again, and warns of the difference.
//!
//! Only the process that writes the log counts evictions. In a cluster that is the leader, so two readings
//! can be compared only within one Raft term. If they cannot be compared, the warning has no number.
//!
//! Invariant: a failure to count never fails the verb, because its entries are written.

use pentad_client::wire::{Role, StatusResponse};
use pentad_engine::{SizeBound, Store};

use crate::place::Place;
use crate::terminal::output::warn;
use crate::text::human::counted;

/// The size bound and the eviction counter of a store, as a verb reads them before it fills the store.
#[derive(Clone, Debug)]
pub(crate) struct Capacity {
    /// The size bound in bytes, if the store has a bound and reports it.
    pub(crate) size_max: Option<u64>,
    pub(crate) evictions: Evictions,
}

impl Capacity {
    /// Asks the open directory or the server. Any other place, such as a bucket, has no bound.
    pub(crate) fn of(place: &Place) -> Self {
        if let Some(store) = &place.store {
            let size_max = store.size_bound().map(SizeBound::bytes);
            return Self { size_max, evictions: Evictions::of_directory(store) };
        }
        match place.server_status() {
            Ok(Some(status)) => Self { size_max: status.size_max, evictions: Evictions::of_server(&status) },
            Ok(None) => Self { size_max: None, evictions: Evictions::Never },
            Err(failure) => Self { size_max: None, evictions: Evictions::Unknown(failure.to_string()) },
        }
    }
}

/// The eviction counter of a store at one moment.
#[derive(Clone, Debug)]
pub(crate) enum Evictions {
    /// The store does not evict.
    Never,
    /// The number of entries that the leader of `term` has evicted. A directory has the term 0.
    Counted { term: u64, entries: u64 },
    /// The store evicts, but the command cannot get the count of the process that does so.
    Uncounted,
    /// The server has not answered, for this reason.
    Unknown(String),
}

impl Evictions {
    pub(crate) fn of(place: &Place) -> Self {
        Capacity::of(place).evictions
    }

    fn of_directory(store: &Store) -> Self {
        if !store.size_bound().is_some_and(SizeBound::evicts) {
            return Self::Never;
        }
        match store.own_evictions() {
            Some(entries) => Self::Counted { term: 0, entries },
            // Another process writes the log of this directory.
            None => Self::Uncounted,
        }
    }

    fn of_server(status: &StatusResponse) -> Self {
        let Some(entries) = status.evicted_entries else { return Self::Never };
        // A server hides its figures of the whole store, such as the free disk space, from a token that
        // covers only some keys.
        let has_store_figures = status.disk_free_bytes.is_some();
        if status.role() == Role::Leader && has_store_figures {
            Self::Counted { term: status.term, entries }
        } else {
            Self::Uncounted
        }
    }

    /// Warns of the evictions since this counter was read. Returns whether the store may have evicted
    /// entries.
    pub(crate) fn report(&self, place: &Place) -> bool {
        if matches!(self, Self::Never) {
            return false;
        }
        let current = Self::of(place);
        if let Some(entries) = self.entries_evicted_until(&current) {
            if entries == 0 {
                return false;
            }
            let evicted = counted(entries, "entry", "entries");
            warn(&format!("the store has evicted {evicted} to stay within its bound"));
            return true;
        }
        match current {
            Self::Never => return false,
            Self::Unknown(why) => warn(&format!("cannot tell whether the store has evicted entries: {why}")),
            Self::Counted { .. } | Self::Uncounted => warn(
                "the store may have evicted entries to stay within its bound; only its leader counts them",
            ),
        }
        true
    }

    /// The evictions between this reading and a `later` one. `None` if a reading has no count, the term has
    /// changed, or the counter has gone back.
    fn entries_evicted_until(&self, later: &Self) -> Option<u64> {
        let Self::Counted { term, entries } = self else { return None };
        let Self::Counted { term: later_term, entries: later_entries } = later else { return None };
        if term != later_term {
            return None;
        }
        later_entries.checked_sub(*entries)
    }
}
