//! Tells the user how many entries a store has evicted while a verb filled it.
//!
//! Invariant: a failure to count never fails the verb, whose entries are written.

use pentad_client::wire::Role;
use pentad_client::wire::complete::StatusResponse;
use pentad_engine::{SizeBound, Store};

use crate::output::warn;
use crate::place::Place;
use crate::text::human::counted;

/// The size bound and the eviction counter of a store, as a verb reads them before it fills the store.
#[derive(Clone, Debug)]
pub(crate) struct Capacity {
    /// The size bound in bytes, if the store has a bound and reports it.
    pub(crate) size_max: Option<u64>,
    pub(crate) evictions: Evictions,
}

impl Capacity {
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
    /// The store does not evict, or its server is too old to say so.
    Never,
    /// The evictions by the leader of this term.
    Counted { term: u64, entries: u64 },
    /// The store evicts, but the command cannot ask its leader.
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
        store.own_evictions().map_or(Self::Uncounted, |entries| Self::Counted { term: 0, entries })
    }

    fn of_server(status: &StatusResponse) -> Self {
        match status.evicted_entries {
            None => Self::Never,
            // A limited token gets no figures of the whole store.
            Some(_) if status.role() != Role::Leader || status.disk_free_bytes.is_none() => Self::Uncounted,
            Some(entries) => Self::Counted { term: status.term, entries },
        }
    }

    /// Warns of the evictions since this counter was read. Returns whether the store may have evicted entries.
    pub(crate) fn report(&self, place: &Place) -> bool {
        if matches!(self, Self::Never) {
            return false;
        }
        match (self, Self::of(place)) {
            (_, Self::Never) => return false,
            (Self::Counted { term: first_term, entries: before }, Self::Counted { term, entries })
                if term == *first_term && entries >= *before =>
            {
                if entries == *before {
                    return false;
                }
                let evicted = counted(entries - before, "entry", "entries");
                warn(&format!("the store has evicted {evicted} to stay within its bound"));
            }
            (_, Self::Unknown(why)) => {
                warn(&format!("cannot tell whether the store has evicted entries: {why}"))
            }
            _ => warn(
                "the store may have evicted entries to stay within its bound; only its leader counts them",
            ),
        }
        true
    }
}
