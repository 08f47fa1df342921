//! Builds replacements for the damaged pages of a checkpoint.
//!
//! Invariant: each entry lands in the page where the table of the checkpoint looks for it.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::encoding::{TableHeader, Words, encode};
use super::page::{LINE_SLOTS, LINES, after, first_free, home};
use super::secret::Secret;
use super::slot::{Fingerprint, Slot};
use super::state::State;
use crate::format::address::Address;

/// Some pages of a table that does not grow.
#[derive(Debug)]
pub(crate) struct PageBuilder {
    secret: Secret,
    state: State,
    pages: BTreeMap<u64, Words>,
}

impl PageBuilder {
    /// Begins with these pages, all empty. The header must be valid.
    pub(crate) fn new(secret: u64, header: TableHeader, pages: impl Iterator<Item = u64>) -> Self {
        let state = State::of_stored(header.state).expect("the header is valid");
        let empty = |page| (page, [[Slot::EMPTY; LINE_SLOTS]; LINES]);
        Self { secret: Secret::new(secret), state, pages: pages.map(empty).collect() }
    }

    /// Adds an entry, unless it belongs to another page. Returns `false` if its page is full.
    pub(crate) fn insert(&mut self, hash: u64, address: Address) -> bool {
        let mixed = self.secret.mix(hash);
        let choice = self.state.choose_page(mixed);
        let Some(page) = self.pages.get_mut(&choice.page) else { return true };
        for distance in 0..LINES {
            let line = &mut page[after(home(mixed), distance)];
            if let Some(free) = first_free(line) {
                line[free] = Slot::new(Fingerprint::new(mixed, choice.consumed), distance, address);
                return true;
            }
        }
        false
    }

    /// The encoded pages, by number.
    pub(crate) fn finish(self) -> BTreeMap<u64, Bytes> {
        let encoded = |(number, page): (u64, Words)| {
            let mut bytes = Vec::new();
            encode(&page, &mut bytes);
            (number, bytes.into())
        };
        self.pages.into_iter().map(encoded).collect()
    }
}
