//! Checks the reads of a guest before they run.
//!
//! The keyspace and the views of a guest call an `admit_` method before each read. To *admit* a read means:
//!
//! 1. List its effects: the action, the namespace, and each key or range.
//! 2. Have the token checked against these effects.
//! 3. Count the read against the token's rate limit.
//!
//! An entry can be stored under a hash alone, without a key. Such an entry lies outside of every prefix. So a
//! token with a prefix may not look up a hash, and its lookups "by key or hash" are *narrowed* to the key.
//!
//! In all methods, `name` is the name of the namespace.

use std::borrow::Cow;

use futures_util::{StreamExt as _, stream};
use pentad_keyspace::effects::{Action, Effect, Target, Visitor};
use pentad_keyspace::is_registry;
use pentad_keyspace::{Items, KeyRange, Lookup};
use pentad_protocol::Failure;

use super::handle::Guest;
use crate::access::{Access, LEASES};

impl Guest {
    /// Refuses unless the token reaches the namespace, and permits `action` on all `targets`.
    fn check_read<'t>(
        &self,
        action: Action,
        name: &str,
        targets: &[impl Into<Target<'t>> + Copy],
    ) -> Result<(), Failure> {
        self.access.check(&|visitor: Visitor<'_>| {
            visitor(Effect::on_namespace(name));
            for &target in targets {
                visitor(Effect::new(action, name, target.into()));
            }
        })
    }

    /// Refuses unless the token reaches the namespace, as a view of it requires. This does not count against
    /// the rate limit, because each read on the view does.
    pub(super) fn admit_namespace(&self, name: &str) -> Result<(), Failure> {
        self.access.check(&Effect::on_namespace(name))
    }

    /// Admits a read of the keys and values in `range`.
    pub(super) fn admit_range(&self, name: &str, range: &KeyRange) -> Result<(), Failure> {
        self.check_read(Action::Read, name, &[range])?;
        self.access.count()
    }

    /// Admits a read of values. The caller must read the returned lookups, which may be narrowed.
    pub(super) fn admit_values<'l, 'k>(
        &self,
        name: &str,
        lookups: &'l [Lookup<'k>],
    ) -> Result<Cow<'l, [Lookup<'k>]>, Failure> {
        let lookups = self.narrow(name, lookups)?;
        self.check_read(Action::Read, name, &lookups[..])?;
        self.access.count()?;
        Ok(lookups)
    }

    /// Admits a read of one value. The caller must read the returned lookup, which may be narrowed.
    pub(super) fn admit_value<'k>(&self, name: &str, lookup: Lookup<'k>) -> Result<Lookup<'k>, Failure> {
        Ok(self.admit_values(name, &[lookup])?[0])
    }

    /// Admits a read of the metadata of an entry. The caller must read the returned lookup, which may be
    /// narrowed.
    pub(super) fn admit_info<'k>(&self, name: &str, lookup: Lookup<'k>) -> Result<Lookup<'k>, Failure> {
        let lookup = self.narrow(name, &[lookup])?[0];
        self.check_info(name, lookup)?;
        self.access.count()?;
        Ok(lookup)
    }

    /// Refuses a read of metadata unless the token permits it, and does not count it.
    pub(super) fn check_info(&self, name: &str, lookup: Lookup<'_>) -> Result<(), Failure> {
        // A token that may only write gets `Inspect` while it prepares a write. No write needs a lookup by
        // hash for that, so such a lookup requires the right to read.
        let action = if matches!(lookup, Lookup::Hash(_)) { Action::Read } else { Action::Inspect };
        self.check_read(action, name, &[lookup])
    }

    /// Turns each `KeyOrHash` into a `Key` if the token covers only a prefix of the namespace.
    fn narrow<'l, 'k>(
        &self,
        name: &str,
        lookups: &'l [Lookup<'k>],
    ) -> Result<Cow<'l, [Lookup<'k>]>, Failure> {
        let has_hashes = lookups.iter().any(|lookup| matches!(lookup, Lookup::KeyOrHash(_)));
        if !has_hashes || !self.is_limited_to_prefix(name)? {
            return Ok(Cow::Borrowed(lookups));
        }
        let by_key = |lookup: &Lookup<'k>| {
            if let Lookup::KeyOrHash(key) = *lookup { Lookup::Key(key) } else { *lookup }
        };
        Ok(lookups.iter().map(by_key).collect())
    }

    /// Whether the token covers only a prefix of the namespace.
    fn is_limited_to_prefix(&self, name: &str) -> Result<bool, Failure> {
        let Some(prefix) = self.access.restriction()? else { return Ok(false) };
        // The catalog lists the tables of all namespaces, under keys that begin with the namespace. So a
        // token for one namespace has a prefix there too, as it has among the leases.
        Ok(!prefix.is_empty() || is_registry(name) || name == LEASES)
    }

    /// Passes `items` on, and checks the token again before every `items_per_check`-th item. If the token has
    /// expired or was revoked, the stream ends with that error.
    pub(super) fn while_token_is_valid<T: Send + 'static>(
        &self,
        items: Items<T>,
        items_per_check: u64,
    ) -> Items<T> {
        if matches!(self.access, Access::Full) {
            return items;
        }
        // The state has the number of the next item, counted from 1. It is `None` after a failed check.
        let first_state = Some((items, self.access.clone(), 1));
        let checked = stream::unfold(first_state, move |state| async move {
            let (mut items, access, number) = state?;
            let item = items.next().await?;
            if number % items_per_check == 0
                && let Err(failure) = access.check_valid()
            {
                return Some((Err(failure.into()), None));
            }
            Some((item, Some((items, access, number + 1))))
        });
        checked.fuse().boxed()
    }
}
