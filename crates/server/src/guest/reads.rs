//! Admits the reads of a guest's keyspace: it has their effects checked, and counts them against the rate.

use std::borrow::Cow;

use futures_util::{StreamExt as _, stream};
use pentad_keyspace::effects::{Action, Effect, Target, Visitor};
use pentad_keyspace::tables::CATALOG;
use pentad_keyspace::{Items, KeyRange, Lookup};
use pentad_protocol::Failure;

use super::handle::Guest;
use crate::access::Access;

impl Guest {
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

    /// Admits a view of a namespace. Only the reads on it count against the rate.
    pub(super) fn admit_namespace(&self, name: &str) -> Result<(), Failure> {
        self.access.check(&Effect::on_namespace(name))
    }

    pub(super) fn admit_range(&self, name: &str, range: &KeyRange) -> Result<(), Failure> {
        self.check_read(Action::Read, name, &[range])?;
        self.access.count()
    }

    /// Admits a read of values, and returns the lookups for it.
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

    /// Admits a read of one value, and returns the lookup for it.
    pub(super) fn admit_value<'k>(&self, name: &str, lookup: Lookup<'k>) -> Result<Lookup<'k>, Failure> {
        Ok(self.admit_values(name, &[lookup])?[0])
    }

    /// Admits a read of the metadata of an entry, and returns the lookup for it.
    pub(super) fn admit_info<'k>(&self, name: &str, lookup: Lookup<'k>) -> Result<Lookup<'k>, Failure> {
        let lookup = self.narrow(name, &[lookup])?[0];
        self.check_info(name, lookup)?;
        self.access.count()?;
        Ok(lookup)
    }

    /// Refuses a read of metadata unless the token permits it, and does not count it.
    pub(super) fn check_info(&self, name: &str, lookup: Lookup<'_>) -> Result<(), Failure> {
        // No write is prepared by a hash.
        let action = if matches!(lookup, Lookup::Hash(_)) { Action::Read } else { Action::Inspect };
        self.check_read(action, name, &[lookup])
    }

    /// Turns each `KeyOrHash` into a `Key` if the token has a prefix, because an entry without a key lies outside of
    /// every prefix. In the catalog, the namespace of a token is a prefix too.
    fn narrow<'l, 'k>(
        &self,
        name: &str,
        lookups: &'l [Lookup<'k>],
    ) -> Result<Cow<'l, [Lookup<'k>]>, Failure> {
        let has_hashes = lookups.iter().any(|lookup| matches!(lookup, Lookup::KeyOrHash(_)));
        if !has_hashes || self.access.restriction()?.is_none_or(|prefix| prefix.is_empty() && name != CATALOG)
        {
            return Ok(Cow::Borrowed(lookups));
        }
        let by_key = |lookup: &Lookup<'k>| {
            if let Lookup::KeyOrHash(key) = *lookup { Lookup::Key(key) } else { *lookup }
        };
        Ok(lookups.iter().map(by_key).collect())
    }

    /// Ends `items` when the token becomes invalid. The token is checked once for `period` items.
    pub(super) fn checked<T: Send + 'static>(&self, items: Items<T>, period: u64) -> Items<T> {
        if matches!(self.access, Access::Full) {
            return items;
        }
        let checked = stream::unfold(Some((items, self.access.clone(), 1)), move |state| async move {
            let (mut items, access, count) = state?;
            let item = items.next().await?;
            if count % period == 0
                && let Err(failure) = access.check_valid()
            {
                return Some((Err(failure.into()), None));
            }
            Some((item, Some((items, access, count + 1))))
        });
        checked.fuse().boxed()
    }
}
