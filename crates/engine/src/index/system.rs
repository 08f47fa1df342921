//! Reads system entries, and finds the namespaces that have entries.
//!
//! The name of a namespace and a range tombstone are system entries. The key of such an entry lies in a space
//! of its own, apart from the keys of users.
//!
//! System entries have no older versions, because every commit of a replica replaces some.
//!
//! Invariant: reads see only the newest version of a system entry, regardless of views. That version is in
//! the log, but may not be published yet.

use std::ops::{Bound, ControlFlow};

use super::entries::Entries;
use super::ordered::Direction;
use super::state::Index;
use super::version::Version;
use crate::format::address::Address;
use crate::format::keyspace::Keyspace;
use crate::format::space::Space;

/// The result of a search among the versions of one system key.
struct NewestReadable {
    /// The newest readable version.
    version: Option<Version>,
    /// The first unreadable version that the search has passed.
    unreadable: Option<Address>,
}

impl NewestReadable {
    /// Searches `versions`, which come newest first.
    fn among(versions: &mut dyn Iterator<Item = Version>) -> Self {
        let mut unreadable = None;
        for version in versions {
            if version.is_readable() {
                return Self { version: Some(version), unreadable };
            }
            // The unreadable version may belong to another key, so the older versions count too.
            unreadable = unreadable.or(Some(version.address));
        }
        Self { version: None, unreadable }
    }
}

impl<E: Entries> Index<E> {
    /// The newest version of a system entry, unless that is a tombstone.
    pub(crate) fn get_system(&self, key: &[u8], hash: u64) -> Option<Version> {
        self.newest(Space::System, key, hash).filter(|newest| !newest.is_tombstone())
    }

    /// Calls `visit` with the keys of the system entries between the bounds, in order. It passes the address
    /// of each unreadable entry that may lie in the range as an error.
    pub(crate) fn each_system(
        &self,
        bounds: (Bound<&[u8]>, Bound<&[u8]>),
        mut visit: impl FnMut(Result<&[u8], Address>),
    ) {
        self.try_each_system(bounds, |entry| {
            visit(entry);
            ControlFlow::Continue(())
        });
    }

    /// Calls `visit` with the keys of the system entries between the bounds, in order, until it breaks. It
    /// passes the address of each unreadable entry that may lie in the range as an error.
    pub(crate) fn try_each_system(
        &self,
        bounds: (Bound<&[u8]>, Bound<&[u8]>),
        mut visit: impl FnMut(Result<&[u8], Address>) -> ControlFlow<()>,
    ) {
        self.each(Space::System, None, bounds, Direction::Forward, &mut |key, addresses| {
            let newest = self.with_versions(Space::System, key, addresses, NewestReadable::among);
            if let Some(address) = newest.unreadable {
                visit(Err(address))?;
            }
            if newest.version.is_some_and(|version| !version.is_tombstone()) {
                visit(Ok(key))?;
            }
            ControlFlow::Continue(())
        });
    }

    /// The lowest namespace at or above `from` that has an entry.
    pub(crate) fn first_named(&self, from: Keyspace) -> Option<Keyspace> {
        let (lower, _) = from.bounds((Bound::Unbounded, Bound::Unbounded));
        let first =
            |space| self.first_namespace_in(space, lower.as_ref().map(Vec::as_slice), Direction::Forward);
        [Space::Named, Space::NamedHashes].into_iter().filter_map(first).min()
    }

    /// The highest namespace id that has an entry, regardless of views.
    pub(crate) fn last_named(&self) -> Option<Keyspace> {
        let last = |space| self.first_namespace_in(space, Bound::Unbounded, Direction::Backward);
        [Space::Named, Space::NamedHashes].into_iter().filter_map(last).max()
    }

    /// The namespace of the first readable key that a scan of a space meets in this direction. A key of a
    /// namespace begins with the number of that namespace.
    fn first_namespace_in(
        &self,
        space: Space,
        lower: Bound<&[u8]>,
        direction: Direction,
    ) -> Option<Keyspace> {
        let mut found = None;
        self.each(space, None, (lower, Bound::Unbounded), direction, &mut |key, _| {
            // An unreadable key appears as "". It has no number, so the scan continues.
            found = Keyspace::numbered(Keyspace::of_full(key).number());
            if found.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        found
    }
}
