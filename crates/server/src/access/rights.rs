//! Decides whether a token may do something. [`Rights::check`] is the only place that does.
//!
//! Every call lists its [effects](pentad_keyspace::effects), whatever protocol it came by. Each is an action,
//! such as a read, on a target, such as a key or a range in a namespace. A token with the scope `admin` may
//! do everything. For any other token, each effect has to pass three checks:
//!
//! 1. The token has the scope for the action.
//! 2. The token's namespace and prefix, if it has any, cover the target.
//! 3. A token with a namespace or a prefix stores no data of its own in an internal namespace.
//!
//! Four namespaces are internal. `TOKENS` has the records of the tokens, and `LEASES` has the leases of etcd. The other
//! two are *registries*: `CATALOG` has the key type of each typed table, and `FEEDS` the position of each feed.
//!
//! | call | lists its effects in |
//! | --- | --- |
//! | a message of the wire protocol | `protocol/src/effects.rs` |
//! | a batch, or the drafts of a transaction | `keyspace/src/effects.rs` |
//! | a read of Redis, of etcd or of a held view | `server/src/guest/reads.rs` |
//! | a command of Redis or etcd, before it runs | `permission.rs` of those crates, through `Guest::may_read` and its siblings |
//! | a method of gRPC, before its request is read | `server/src/grpc/authentication.rs` |
//!
//! The same list of effects gives admission control the size of a write, and gives the queue of turns the
//! written keys. A call passes its effects to a visitor one by one, so the list needs no memory. Only the
//! engine, which lies below the keyspace, lists the keys of its own batches itself.

use std::borrow::Cow;
use std::ops::Bound;

use pentad_keyspace::effects::{Action, Effect, Effects, Target};
use pentad_keyspace::feeds::{FEEDS, is_record_within};
use pentad_keyspace::tables::{CATALOG, catalog_key, is_definition, split_catalog_key};
use pentad_keyspace::{KeyRange, escape_key, is_registry};
use pentad_protocol::security::{Scope, TOKENS, TokenRecord};

/// The namespace of the leases of etcd. The port of etcd writes it on behalf of its clients.
pub(crate) const LEASES: &str = "etcd-leases";

/// `Ok` if permitted. Otherwise the missing right, as the end of a sentence that begins with "the token".
type Verdict = Result<(), Cow<'static, str>>;

/// The rights of a valid token.
pub(super) struct Rights {
    pub(super) record: TokenRecord,
    /// Whether the calls prepare a write. The scope write then suffices for the metadata of a key.
    pub(super) prepares_writes: bool,
}

impl Rights {
    /// Whether the token permits all effects of a call. A refusal names the first missing right.
    pub(super) fn check(&self, call: &dyn Effects) -> Verdict {
        if self.record.has(Scope::Admin) {
            return Ok(());
        }
        let mut verdict = Ok(());
        call.visit(&mut |effect| {
            // The visitor cannot stop early, so it ignores the effects after the first refusal.
            if verdict.is_ok() {
                verdict = self.check_effect(effect);
            }
        });
        verdict
    }

    /// Whether the token covers any part of a namespace. Only administrators reach the records of the tokens.
    pub(super) fn reaches(&self, namespace: &str) -> bool {
        let is_own_namespace = self.record.namespace.as_ref().is_none_or(|only| only == namespace);
        // The key of a lease's record does not begin with the leased key, so a prefix there would cover the
        // leases of other clients.
        let is_closed = namespace == TOKENS || (namespace == LEASES && !self.record.prefix.is_empty());
        (is_own_namespace && !is_closed) || self.record.has(Scope::Admin)
    }

    /// Whether the token is limited to a namespace or to a prefix.
    pub(super) fn is_restricted(&self) -> bool {
        !self.record.has(Scope::Admin) && (self.record.namespace.is_some() || !self.record.prefix.is_empty())
    }

    #[inline]
    fn check_effect(&self, effect: Effect<'_>) -> Verdict {
        if self.reads_own_definition(effect) {
            return Ok(());
        }
        self.check_action(effect.action)?;
        if !self.reads_own_attachments(effect) {
            self.check_target(effect)?;
        }
        self.check_internal_data(effect)
    }

    /// Whether an effect reads the definition of a table whose rows the token may read or write, perhaps only some. The
    /// definition shows a migration, during which no client may use the rows.
    #[inline]
    fn reads_own_definition(&self, Effect { namespace, target, action, .. }: Effect<'_>) -> bool {
        let (CATALOG, Target::Key(key), Action::Inspect | Action::Read) = (namespace, target, action) else {
            return false;
        };
        let Some((of_table, start @ [.., 0])) = split_catalog_key(key) else { return false };
        let prefix = &self.record.prefix[..];
        (self.record.has(Scope::Read) || self.record.has(Scope::Write))
            && self.reaches(of_table)
            && (prefix.starts_with(start) || start.starts_with(prefix))
    }

    /// Whether an effect only learns which of the token's own keys have a lease. A copy must leave those keys out. The
    /// record of such a key is `k` and the key.
    #[inline]
    fn reads_own_attachments(&self, Effect { namespace, target, action, .. }: Effect<'_>) -> bool {
        if namespace != LEASES
            || !matches!(action, Action::Name | Action::Inspect | Action::Read)
            || !self.reaches("")
        {
            return false;
        }
        let own = [b"k", &self.record.prefix[..]].concat();
        match target {
            Target::Namespace => true,
            Target::Key(start) | Target::Prefix(start) => start.starts_with(&own),
            Target::Range(Bound::Included(start) | Bound::Excluded(start), end) => {
                is_within(start, end, &own)
            }
            _ => false,
        }
    }

    /// Checks that the token has the scopes for an action.
    fn check_action(&self, action: Action) -> Verdict {
        let require = |scope| {
            if self.record.has(scope) { Ok(()) } else { Err(format!("lacks the scope {scope}").into()) }
        };
        match action {
            // Naming a target reveals nothing about single keys.
            Action::Name => Ok(()),
            // Inspecting reveals whether keys exist, and their versions.
            Action::Inspect if self.prepares_writes && !self.record.has(Scope::Read) => require(Scope::Write),
            Action::Inspect | Action::Read => require(Scope::Read),
            Action::Write => require(Scope::Write),
            Action::Update => require(Scope::Write).and_then(|()| require(Scope::Read)),
            Action::Administer => require(Scope::Admin),
        }
    }

    /// Checks that the token's namespace and prefix cover the target of an effect.
    fn check_target(&self, Effect { namespace, target, .. }: Effect<'_>) -> Verdict {
        let covers_whole_namespace =
            || self.prefix_for(namespace, b"").is_some_and(|prefix| prefix.is_empty());
        let is_covered = match target {
            Target::AllNamespaces if self.is_restricted() => return Err("lacks the scope admin".into()),
            Target::Store | Target::AllNamespaces => true,
            // Every token may name a registry, because it has the records of the token's own tables or feeds.
            Target::Namespace => is_registry(namespace) || self.reaches(namespace),
            Target::Key(start) | Target::Prefix(start) => {
                self.prefix_for(namespace, start).is_some_and(|prefix| start.starts_with(&prefix))
            }
            // An empty range reveals only that its namespace exists.
            Target::Range(start, end) if is_empty_range(start, end) => {
                is_registry(namespace) || self.reaches(namespace)
            }
            Target::Range(Bound::Included(start) | Bound::Excluded(start), end) => {
                self.prefix_for(namespace, start).is_some_and(|prefix| is_within(start, end, &prefix))
            }
            Target::Range(Bound::Unbounded, _) | Target::All => covers_whole_namespace(),
            // An entry without a key lies outside of every prefix, and a client can choose a key with any
            // hash.
            Target::KeyAndHash(_) | Target::Keyless => covers_whole_namespace(),
            // A write learns something about the number of keys only if it adds keys to the namespace, which
            // a token that does not reach the namespace cannot do.
            Target::KeyCount => !self.reaches(namespace) || covers_whole_namespace(),
            // A long write arrives in parts, and each part lists its own effects.
            Target::Part(part) => return self.check(part),
            // Each part was checked when it was staged.
            Target::StagedParts => true,
        };
        if is_covered { Ok(()) } else { Err(self.describe_coverage(namespace).into()) }
    }

    /// Checks that a restricted token stores nothing in `LEASES`, and only well-formed records in a registry.
    /// These namespaces are never evicted and serve all clients.
    fn check_internal_data(&self, effect: Effect<'_>) -> Verdict {
        if !effect.stores || !self.is_restricted() {
            return Ok(());
        }
        match (effect.namespace, effect.target) {
            (CATALOG, Target::Key(key)) if is_definition(key, effect.value) => Ok(()),
            (CATALOG, _) => Err(format!("may put only the key types of tables into {CATALOG:?}").into()),
            (FEEDS, Target::Key(key)) if is_record_within(key, effect.value, &self.record.prefix) => Ok(()),
            (FEEDS, _) => Err(format!("may put only the positions of its own feeds into {FEEDS:?}").into()),
            (LEASES, _) => Err("may write leases only through the protocol of etcd".into()),
            _ => Ok(()),
        }
    }

    /// The prefix that the token requires of `key`, which may be empty. Returns `None` if the token does not
    /// reach the namespace.
    fn prefix_for(&self, namespace: &str, key: &[u8]) -> Option<Cow<'_, [u8]>> {
        let prefix = &self.record.prefix[..];
        if !is_registry(namespace) || !self.is_restricted() {
            return self.reaches(namespace).then_some(prefix.into());
        }
        // A key of the catalog consists of a table's namespace and the start of the table's keys. So a token
        // covers the records of those tables that it covers whole. The name of a feed takes the place of that start.
        let (table_namespace, _) = split_catalog_key(key)?;
        self.reaches(table_namespace).then(|| catalog_key(table_namespace, prefix).into())
    }

    /// The refusal for a target in `namespace`. It names the keys that the token covers, because the client
    /// already knows which keys it has requested.
    #[cold]
    fn describe_coverage(&self, namespace: &str) -> String {
        let keys = if self.record.prefix.is_empty() {
            "keys".to_owned()
        } else {
            format!("keys that begin with {}", escape_key(&self.record.prefix))
        };
        match self.record.namespace.as_deref() {
            None if namespace == TOKENS => "lacks the scope admin, which this namespace needs".to_owned(),
            None if namespace == LEASES => "may use leases only through the protocol of etcd".to_owned(),
            _ if namespace == FEEDS && !self.record.prefix.is_empty() => {
                format!(
                    "is good only for its own feeds, whose names begin with {}",
                    escape_key(&self.record.prefix)
                )
            }
            None => format!("is good for {keys} only"),
            Some("") => format!("is good for {keys} outside of namespaces only"),
            Some(name) => format!("is good for {keys} of the namespace {} only", escape_key(name.as_bytes())),
        }
    }
}

/// Whether no key can lie between these bounds. A cursor at the edge of its range asks for such an empty
/// range.
fn is_empty_range(start: Bound<&[u8]>, end: Bound<&[u8]>) -> bool {
    match (start, end) {
        (Bound::Included(first), Bound::Included(last)) => first > last,
        (Bound::Included(start) | Bound::Excluded(start), Bound::Included(end) | Bound::Excluded(end)) => {
            start >= end
        }
        // One side is unbounded. No key lies before the empty key.
        (_, end) => matches!(end, Bound::Excluded([])),
    }
}

/// Whether all keys from `start` to `end` begin with `prefix`.
fn is_within(start: &[u8], end: Bound<&[u8]>, prefix: &[u8]) -> bool {
    let ends_within = match end {
        // Only a prefix of 0xff bytes, or an empty prefix, has no key after its own keys.
        Bound::Unbounded => prefix.iter().all(|byte| *byte == u8::MAX),
        Bound::Included(last) => last.starts_with(prefix),
        Bound::Excluded(next) => next.starts_with(prefix) || is_end_of_prefix(end, prefix),
    };
    start.starts_with(prefix) && ends_within
}

/// Whether `end` is the bound just after all keys with `prefix`, as the excluded `ac` is for `ab`.
fn is_end_of_prefix(end: Bound<&[u8]>, prefix: &[u8]) -> bool {
    let range = KeyRange::prefix(prefix);
    let (_, prefix_end) = range.as_slices();
    end == prefix_end
}

#[cfg(test)]
mod tests;
