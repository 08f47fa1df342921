//! Checks the reads of a guest's keyspace.
//!
//! Invariant: a read passes the checks of the call that asks for the same keys over the wire.

use std::borrow::Cow;

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use pentad_keyspace::{Items, KeyRange, Lookup};
use pentad_protocol::Failure;
use pentad_protocol::wire::complete::{self as wire, call, within_request::Kind as Read};

use super::handle::Guest;
use crate::access::Access;

impl Guest {
    /// Counts a read of the namespace `name`, and refuses it unless the token permits it.
    fn admit(&self, name: &str, read: impl FnOnce() -> Read) -> Result<(), Failure> {
        self.check(name, read)?;
        self.access.count()
    }

    fn check(&self, name: &str, read: impl FnOnce() -> Read) -> Result<(), Failure> {
        if matches!(self.access, Access::Full) {
            return Ok(());
        }
        let request = wire::WithinRequest { namespace: name.to_owned(), kind: Some(read()) };
        self.access.check(&call::Kind::Within(request))
    }

    /// Admits a view of a namespace. Only the reads on it count against the rate.
    pub(super) fn admit_namespace(&self, name: &str) -> Result<(), Failure> {
        self.check(name, || Read::Extent(wire::ExtentRequest::default()))
    }

    pub(super) fn admit_range(&self, name: &str, range: &KeyRange) -> Result<(), Failure> {
        self.admit(name, || {
            Read::Range(wire::RangeRequest { bounds: Some(range.clone().into()), ..Default::default() })
        })
    }

    /// Admits a read of values, and returns the lookups for it.
    pub(super) fn admit_values<'l, 'k>(
        &self,
        name: &str,
        lookups: &'l [Lookup<'k>],
    ) -> Result<Cow<'l, [Lookup<'k>]>, Failure> {
        self.admit(name, || match lookups.iter().map(|lookup| key_of(*lookup)).collect() {
            Some(keys) => Read::GetMulti(wire::GetMultiRequest { keys, ..Default::default() }),
            // A hash may belong to any key.
            None => Read::Range(wire::RangeRequest::default()),
        })?;
        self.narrow(lookups)
    }

    /// The same for one value.
    pub(super) fn admit_value<'k>(&self, name: &str, lookup: Lookup<'k>) -> Result<Lookup<'k>, Failure> {
        Ok(self.admit_values(name, &[lookup])?[0])
    }

    /// The same for the metadata of an entry.
    pub(super) fn admit_info<'k>(&self, name: &str, lookup: Lookup<'k>) -> Result<Lookup<'k>, Failure> {
        self.check_info(name, lookup)?;
        self.access.count()?;
        Ok(self.narrow(&[lookup])?[0])
    }

    /// Refuses a read of metadata unless the token permits it, and does not count it.
    pub(super) fn check_info(&self, name: &str, lookup: Lookup<'_>) -> Result<(), Failure> {
        self.check(name, || match key_of(lookup) {
            Some(key) => Read::Describe(wire::DescribeRequest { key, ..Default::default() }),
            None => Read::Range(wire::RangeRequest::default()),
        })
    }

    /// An entry without a key lies outside of every prefix, so a token with a prefix finds only keys.
    fn narrow<'l, 'k>(&self, lookups: &'l [Lookup<'k>]) -> Result<Cow<'l, [Lookup<'k>]>, Failure> {
        let has_hashes = lookups.iter().any(|lookup| matches!(lookup, Lookup::KeyOrHash(_)));
        if !has_hashes || self.access.restriction()?.is_none_or(|prefix| prefix.is_empty()) {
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
                && let Err(failure) = access.check_scope(None)
            {
                return Some((Err(failure.into()), None));
            }
            Some((item, Some((items, access, count + 1))))
        });
        checked.fuse().boxed()
    }
}

fn key_of(lookup: Lookup<'_>) -> Option<Bytes> {
    match lookup {
        Lookup::Key(key) | Lookup::KeyOrHash(key) => Some(Bytes::copy_from_slice(key)),
        Lookup::Hash(_) => None,
    }
}
