//! The released check of rights, as the oracle of `comparison.rs`.

mod batch;

use std::borrow::Cow;

use pentad_keyspace::escape_key;
use pentad_keyspace::tables::{CATALOG, catalog_key, split_catalog_key};
use pentad_protocol::security::{Scope, TokenRecord};
use pentad_protocol::wire::complete::{
    Bounds, Write, call, condition::Expect, operation::Kind as Change, stage::Step,
    within_request::Kind as Read,
};

pub(super) use self::batch::{allows_batch, allows_drafts};
use crate::reads::range_of;
use pentad_keyspace::turns::{Cut, KeySet};
use pentad_protocol::decode_part;

fn is_closed(namespace: &str) -> bool {
    namespace == pentad_protocol::security::TOKENS
}

/// `Ok` if permitted. Otherwise the missing right, as the end of a sentence that begins with "the token".
pub(super) type Verdict = Result<(), String>;

/// Whether the token has a scope.
pub(super) fn has(record: &TokenRecord, scope: Scope) -> Verdict {
    match record.has(scope) {
        true => Ok(()),
        false => Err(format!("lacks the scope {scope}")),
    }
}

/// Whether the token covers any part of a namespace.
pub(super) fn reaches(record: &TokenRecord, namespace: &str) -> bool {
    let is_named = record.namespace.as_ref().is_none_or(|only| only == namespace);
    record.has(Scope::Admin) || (is_named && !is_closed(namespace))
}

/// Whether the token is limited to a namespace or to a prefix.
pub(super) fn is_restricted(record: &TokenRecord) -> bool {
    !record.has(Scope::Admin) && (record.namespace.is_some() || !record.prefix.is_empty())
}

/// Whether the token permits a call.
pub(super) fn allows(record: &TokenRecord, call: &call::Kind) -> Verdict {
    allows_with(record, call, Scope::Read)
}

/// The same for a call that prepares a write. The scope write then suffices for the metadata of a key.
pub(super) fn allows_for_write(record: &TokenRecord, call: &call::Kind) -> Verdict {
    allows_with(record, call, metadata_scope(record, true))
}

/// The scope for reading whether a key exists, and its version.
fn metadata_scope(record: &TokenRecord, prepares_writes: bool) -> Scope {
    if prepares_writes && !record.has(Scope::Read) { Scope::Write } else { Scope::Read }
}

fn allows_with(record: &TokenRecord, call: &call::Kind, metadata: Scope) -> Verdict {
    if record.has(Scope::Admin) {
        return Ok(());
    }
    let own = Space { record, namespace: "" };
    match call {
        call::Kind::Write(request) => {
            has(record, Scope::Write)?;
            request.write.as_ref().map_or(Ok(()), |write| allows_write(record, write, metadata))
        }
        call::Kind::Get(get) => own.read(&get.key),
        call::Kind::GetMulti(get) => get.keys.iter().try_for_each(|key| own.read(key)),
        call::Kind::Range(range) => own.read_bounds(range.bounds.as_ref()),
        call::Kind::Describe(describe) => own.key_with(metadata, &describe.key),
        // The extent of the store is also open to clients that only write, because they need it too. The
        // reply counts only the keys that the token covers.
        call::Kind::Extent(_) => own.reached(),
        call::Kind::Batch(_) => own.read_bounds(None),
        call::Kind::PruneBatches(_) => has(record, Scope::Admin),
        // The view checks each read as the call that asks for the same keys; see `keyspace/host.rs`.
        call::Kind::View(_) => Ok(()),
        // Turns delay other writers.
        call::Kind::Turn(turn) => {
            let allows = |namespace, ranges| allows_ranges(record, &[Scope::Write], namespace, ranges);
            allows(&turn.namespace, &turn.ranges)?;
            turn.others.iter().try_for_each(|other| allows(&other.namespace, &other.ranges))
        }
        // The reply later omits the namespaces that the token does not cover.
        call::Kind::Namespaces(_) => Ok(()),
        call::Kind::Within(within) => {
            let space = Space { record, namespace: &within.namespace };
            // Even a read of no key reveals whether its namespace exists.
            space.reached()?;
            match &within.kind {
                Some(Read::Get(get)) => space.read(&get.key),
                Some(Read::GetMulti(get)) => get.keys.iter().try_for_each(|key| space.read(key)),
                Some(Read::Range(range)) => space.read_bounds(range.bounds.as_ref()),
                Some(Read::Describe(describe)) => space.key_with(metadata, &describe.key),
                Some(Read::Extent(_)) => Ok(()),
                Some(Read::Batch(_)) => space.read_bounds(None),
                // A call of an unknown kind is refused for that reason.
                None => Ok(()),
            }
        }
    }
}

/// Whether the token has all `scopes` for all `ranges` of a namespace.
pub(super) fn allows_ranges(
    record: &TokenRecord,
    scopes: &[Scope],
    namespace: &str,
    ranges: &[Bounds],
) -> Verdict {
    if record.has(Scope::Admin) {
        return Ok(());
    }
    scopes.iter().try_for_each(|scope| has(record, *scope))?;
    ranges.iter().try_for_each(|bounds| Space { record, namespace }.bounds(Some(bounds)))
}

/// Whether the token permits a stream of all keys with `prefix` in a namespace.
pub(super) fn allows_stream(record: &TokenRecord, namespace: &str, prefix: &[u8]) -> Verdict {
    if record.has(Scope::Admin) {
        return Ok(());
    }
    let bounds = Bounds { start: prefix.to_vec().into(), prefix: true, ..Bounds::default() };
    Space { record, namespace }.read_bounds(Some(&bounds))
}

fn allows_write(record: &TokenRecord, write: &Write, metadata: Scope) -> Verdict {
    if write.previous {
        has(record, Scope::Read)?;
    }
    let mut space = Space { record, namespace: "" };
    // The outcome of this limit reveals the number of all keys outside of namespaces.
    if write.keys_max.is_some() && reaches(record, "") {
        space.bounds(None)?;
    }
    for condition in &write.conditions {
        // The outcome of a condition reveals the state of its key.
        match &condition.expect {
            Some(Expect::Within(namespace)) => space.select(&namespace.name)?,
            Some(Expect::Absent(_) | Expect::Present(_) | Expect::UnmodifiedSince(_)) => {
                space.key_with(metadata, &condition.key)?;
            }
            Some(Expect::Value(_) | Expect::StagedValue(_)) | None => space.read(&condition.key)?,
            // The outcome reveals the number of keys in the range.
            Some(Expect::Range(range)) => {
                has(record, metadata)?;
                space.bounds(range.bounds.as_ref())?;
            }
        }
    }
    space.namespace = "";
    for operation in &write.operations {
        match &operation.kind {
            Some(Change::Put(put)) => space.key(&put.key)?,
            Some(Change::PutStaged(put)) => space.key(&put.key)?,
            // A hash may belong to any key.
            Some(Change::PutHashed(_) | Change::DeleteHashed(_) | Change::DeleteWithHashed(_)) => {
                space.bounds(None)?
            }
            Some(Change::Stage(stage)) => {
                // An invalid part is refused for that reason.
                if let Some(Step::Part(part)) = &stage.step
                    && let Ok(part) = decode_part(part)
                {
                    allows_write(record, &part, metadata)?;
                }
            }
            // Each part of the write was checked when it was staged.
            Some(Change::StagedWrite(_) | Change::Tail(_)) => {}
            Some(Change::Delete(delete)) => space.key(&delete.key)?,
            Some(Change::DeleteRange(delete)) => space.bounds(delete.bounds.as_ref())?,
            // The result reveals the value of the key.
            Some(Change::Increment(increment)) => space.read(&increment.key)?,
            Some(Change::SetExpiry(set)) => space.key(&set.key)?,
            Some(Change::Rename(rename)) => {
                space.key(&rename.from)?;
                space.key(&rename.to)?;
            }
            Some(Change::Within(namespace)) => space.select(&namespace.name)?,
            Some(Change::MakeNamespace(namespace)) => {
                Space { record, namespace: &namespace.name }.reached()?;
            }
            Some(Change::DropNamespace(namespace)) => {
                Space { record, namespace: &namespace.name }.bounds(None)?;
            }
            // An operation of an unknown kind is refused for that reason.
            None => {}
        }
    }
    Ok(())
}

/// A namespace, and the token that asks for access to it.
#[derive(Clone, Copy)]
struct Space<'a> {
    record: &'a TokenRecord,
    namespace: &'a str,
}

impl<'a> Space<'a> {
    /// Changes to another namespace. A write fails if that does not exist, which reveals its existence.
    fn select(&mut self, namespace: &'a str) -> Verdict {
        self.namespace = namespace;
        if namespace.is_empty() { Ok(()) } else { self.reached() }
    }

    fn reached(self) -> Verdict {
        match self.namespace == CATALOG || reaches(self.record, self.namespace) {
            true => Ok(()),
            false => Err(self.not_reached()),
        }
    }

    fn read(self, key: &[u8]) -> Verdict {
        self.key_with(Scope::Read, key)
    }

    fn key_with(self, scope: Scope, key: &[u8]) -> Verdict {
        has(self.record, scope)?;
        self.key(key)
    }

    fn read_bounds(self, bounds: Option<&Bounds>) -> Verdict {
        has(self.record, Scope::Read)?;
        self.bounds(bounds)
    }

    /// The prefix that `key` must have. In the catalog, a token covers the records of the tables that it covers whole.
    fn prefix_for(self, key: &[u8]) -> Result<Cow<'a, [u8]>, String> {
        if self.namespace != CATALOG || !is_restricted(self.record) {
            return self.reached().map(|()| self.record.prefix[..].into());
        }
        match split_catalog_key(key) {
            Some((namespace, _)) if reaches(self.record, namespace) => {
                Ok(catalog_key(namespace, &self.record.prefix).into())
            }
            _ => Err(self.not_reached()),
        }
    }

    fn key(self, key: &[u8]) -> Verdict {
        match key.starts_with(&self.prefix_for(key)?) {
            true => Ok(()),
            false => Err(self.not_reached()),
        }
    }

    fn bounds(self, bounds: Option<&Bounds>) -> Verdict {
        let prefix = self.prefix_for(bounds.map_or(&[], |bounds| &bounds.start))?;
        let is_within = match bounds {
            _ if prefix.is_empty() => true,
            None => false,
            Some(bounds) => is_within(bounds, &prefix),
        };
        if is_within { Ok(()) } else { Err(self.not_reached()) }
    }

    /// Names the keys that the token covers, not those that were requested, which the caller already knows.
    fn not_reached(self) -> String {
        let keys = match self.record.prefix.is_empty() {
            true => "keys".to_owned(),
            false => format!("keys that begin with {}", escape_key(&self.record.prefix)),
        };
        match self.record.namespace.as_deref() {
            None if is_closed(self.namespace) => {
                "lacks the scope admin, which this namespace needs".to_owned()
            }
            None => format!("is good for {keys} only"),
            Some("") => format!("is good for {keys} outside of namespaces only"),
            Some(name) => format!("is good for {keys} of the namespace {} only", escape_key(name.as_bytes())),
        }
    }
}

/// Whether all keys in `bounds` start with `prefix`, which is not empty.
fn is_within(bounds: &Bounds, prefix: &[u8]) -> bool {
    if !bounds.start.starts_with(prefix) {
        return false;
    }
    // The first key after all keys with the prefix.
    let behind = prefix.iter().rposition(|byte| *byte != u8::MAX).map(|last| {
        let mut behind = prefix[..=last].to_vec();
        behind[last] += 1;
        behind
    });
    bounds.prefix
        || bounds.end.starts_with(prefix)
        || (!bounds.end_inclusive && behind.is_some_and(|behind| behind == bounds.end))
}

/// The keys that a write may change.
pub(super) fn keys_of(write: &Write) -> KeySet {
    let (mut namespace, mut keys) = ("", KeySet::default());
    for kind in write.kinds() {
        match kind {
            Change::Put(put) => keys.add_key(namespace, &put.key),
            Change::PutStaged(put) => keys.add_key(namespace, &put.key),
            Change::Delete(delete) | Change::DeleteWithHashed(delete) => keys.add_key(namespace, &delete.key),
            Change::Increment(increment) => keys.add_key(namespace, &increment.key),
            Change::SetExpiry(set) => keys.add_key(namespace, &set.key),
            Change::Rename(rename) => {
                [&rename.from, &rename.to].into_iter().for_each(|key| keys.add_key(namespace, key))
            }
            // A write with invalid bounds changes nothing.
            Change::DeleteRange(delete) => {
                range_of(delete.bounds.as_ref())
                    .iter()
                    .for_each(|range| keys.add(namespace, Cut::span(range)));
            }
            Change::DeleteHashed(_) => keys.add_namespace(namespace),
            Change::DropNamespace(dropped) => keys.add_namespace(&dropped.name),
            Change::Within(selected) => namespace = &selected.name,
            Change::StagedWrite(_) => return KeySet::unknown(),
            Change::MakeNamespace(_) | Change::PutHashed(_) | Change::Stage(_) | Change::Tail(_) => {}
        }
    }
    keys
}
