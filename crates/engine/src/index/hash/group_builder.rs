//! Builds replacements for the damaged groups of a checkpoint.
//!
//! Invariant: each entry lands in the page where the table of the checkpoint looks for it.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::encoding::{TableHeader, Words, encode, pages_of};
use super::page::{GROUP_PAGES, LINE_SLOTS, LINES, after, first_free, home};
use super::secret::Secret;
use super::slot::{Fingerprint, Slot};
use super::state::State;
use crate::format::address::Address;

/// Some groups of a table that does not grow.
#[derive(Debug)]
pub(crate) struct GroupBuilder {
    secret: Secret,
    state: State,
    groups: BTreeMap<u64, Vec<Words>>,
}

impl GroupBuilder {
    /// Begins with these groups, all empty. The header must be valid.
    pub(crate) fn new(secret: u64, header: TableHeader, groups: impl Iterator<Item = u64>) -> Self {
        let state = State::of_stored(header.state).expect("the header is valid");
        let empty = |group| (group, vec![[[Slot::EMPTY; LINE_SLOTS]; LINES]; pages_of(group, state.pages())]);
        Self { secret: Secret::new(secret), state, groups: groups.map(empty).collect() }
    }

    /// Adds an entry, unless it belongs to another group. Returns `false` if its page is full.
    pub(crate) fn insert(&mut self, hash: u64, address: Address) -> bool {
        let mixed = self.secret.mix(hash);
        let choice = self.state.choose_page(mixed);
        let Some(pages) = self.groups.get_mut(&(choice.page / GROUP_PAGES as u64)) else { return true };
        let page =
            &mut pages[usize::try_from(choice.page % GROUP_PAGES as u64).expect("a group has few pages")];
        for distance in 0..LINES {
            let line = &mut page[after(home(mixed), distance)];
            if let Some(free) = first_free(line) {
                line[free] = Slot::new(Fingerprint::new(mixed, choice.consumed), distance, address);
                return true;
            }
        }
        false
    }

    /// The encoded groups, by number.
    pub(crate) fn finish(self) -> BTreeMap<u64, Bytes> {
        let encoded = |(group, pages): (u64, Vec<Words>)| {
            let mut bytes = Vec::new();
            for page in &pages {
                encode(page, &mut bytes);
            }
            (group, bytes.into())
        };
        self.groups.into_iter().map(encoded).collect()
    }
}
