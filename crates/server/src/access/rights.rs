//! Decides whether a token may do something. [`Rights::check`] is the only place that does.
//!
//! Every call lists its [effects](pentad_keyspace::effects), whatever protocol it came by. The token needs the scope
//! for the action of each effect, and its namespace and prefix must cover the target.
//!
//! | call | lists its effects in |
//! | --- | --- |
//! | a message of the wire protocol | `protocol/src/effects.rs` |
//! | a batch, or the drafts of a transaction | `keyspace/src/effects.rs` |
//! | a read of Redis, of etcd or of a held view | `server/src/guest/reads.rs` |
//! | a command of Redis or etcd, before it runs | `permission.rs` of those crates, through `Guest::may_read` and its siblings |
//! | a method of gRPC, before its request is read | `server/src/grpc/authentication.rs` |
//!
//! Admission sizes a write by the same list, and the queue of turns takes the written keys from it. A call
//! passes its effects to a visitor one by one, so the list needs no memory. The engine lies below the
//! keyspace, and lists the keys of its own batches itself.

use std::borrow::Cow;
use std::ops::Bound;

use pentad_keyspace::effects::{Action, Effect, Effects, Target};
use pentad_keyspace::tables::{CATALOG, catalog_key, is_catalog_record, split_catalog_key};
use pentad_keyspace::{KeyRange, escape_key};
use pentad_protocol::security::{Scope, TOKENS, TokenRecord};

/// The namespace of the leases of etcd. The port of etcd writes it on behalf of its clients.
const LEASES: &str = "etcd-leases";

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
            if verdict.is_ok() {
                verdict = self
                    .check_action(effect.action)
                    .and_then(|()| self.check_target(effect))
                    .and_then(|()| self.check_record(effect));
            }
        });
        verdict
    }

    /// Whether the token covers any part of a namespace. Only administrators reach the records of the tokens.
    pub(super) fn reaches(&self, namespace: &str) -> bool {
        let is_named = self.record.namespace.as_ref().is_none_or(|only| only == namespace);
        // The record of a lease does not begin with its key, so a prefix would cover those of other clients.
        let is_closed = namespace == TOKENS || (namespace == LEASES && !self.record.prefix.is_empty());
        (is_named && !is_closed) || self.record.has(Scope::Admin)
    }

    /// Whether the token is limited to a namespace or to a prefix.
    pub(super) fn is_restricted(&self) -> bool {
        !self.record.has(Scope::Admin) && (self.record.namespace.is_some() || !self.record.prefix.is_empty())
    }

    fn check_action(&self, action: Action) -> Verdict {
        let require = |scope| {
            if self.record.has(scope) { Ok(()) } else { Err(format!("lacks the scope {scope}").into()) }
        };
        match action {
            Action::Name => Ok(()),
            Action::Inspect if self.prepares_writes && !self.record.has(Scope::Read) => require(Scope::Write),
            Action::Inspect | Action::Read => require(Scope::Read),
            Action::Write => require(Scope::Write),
            Action::Update => require(Scope::Write).and_then(|()| require(Scope::Read)),
            Action::Administer => require(Scope::Admin),
        }
    }

    fn check_target(&self, Effect { namespace, target, .. }: Effect<'_>) -> Verdict {
        let covers_all = || self.prefix_for(namespace, b"").is_some_and(|prefix| prefix.is_empty());
        let is_covered = match target {
            Target::AllNamespaces if self.is_restricted() => return Err("lacks the scope admin".into()),
            Target::Store | Target::AllNamespaces => true,
            Target::Namespace => namespace == CATALOG || self.reaches(namespace),
            Target::Key(start) | Target::Prefix(start) => {
                self.prefix_for(namespace, start).is_some_and(|prefix| start.starts_with(&prefix))
            }
            Target::Range(start, end) if is_empty(start, end) => {
                namespace == CATALOG || self.reaches(namespace)
            }
            Target::Range(Bound::Included(start) | Bound::Excluded(start), end) => {
                self.prefix_for(namespace, start).is_some_and(|prefix| is_within(start, end, &prefix))
            }
            Target::Range(Bound::Unbounded, _) | Target::All => covers_all(),
            // An entry without a key lies outside of every prefix, and a client can choose a key with any hash.
            Target::KeyAndHash(_) | Target::Keyless => covers_all(),
            // Only a write that adds keys to the namespace learns something about their number.
            Target::KeyCount => !self.reaches(namespace) || covers_all(),
            Target::Part(part) => return self.check(part),
            // Each part was checked when it was staged.
            Target::StagedParts => true,
        };
        if is_covered { Ok(()) } else { Err(self.not_covered(namespace).into()) }
    }

    /// The internal namespaces are never evicted and serve all clients, so a limited token stores no data there.
    fn check_record(&self, effect: Effect<'_>) -> Verdict {
        if !effect.stores || !self.is_restricted() {
            return Ok(());
        }
        match (effect.namespace, effect.target) {
            (CATALOG, Target::Key(key)) if is_catalog_record(key, effect.value) => Ok(()),
            (CATALOG, _) => Err(format!("may put only the key types of tables into {CATALOG:?}").into()),
            (LEASES, _) => Err("may write leases only through the protocol of etcd".into()),
            _ => Ok(()),
        }
    }

    /// The prefix that `key` must have; `None` if the token does not reach the namespace.
    fn prefix_for(&self, namespace: &str, key: &[u8]) -> Option<Cow<'_, [u8]>> {
        let prefix = &self.record.prefix[..];
        if namespace != CATALOG || !self.is_restricted() {
            return self.reaches(namespace).then_some(prefix.into());
        }
        // In the catalog, a token covers the records of the tables that it covers whole.
        let (namespace, _) = split_catalog_key(key)?;
        self.reaches(namespace).then(|| catalog_key(namespace, prefix).into())
    }

    /// Names the keys that the token covers, not those that were requested, which the caller already knows.
    #[cold]
    fn not_covered(&self, namespace: &str) -> String {
        let keys = match self.record.prefix.is_empty() {
            true => "keys".to_owned(),
            false => format!("keys that begin with {}", escape_key(&self.record.prefix)),
        };
        match self.record.namespace.as_deref() {
            None if namespace == TOKENS => "lacks the scope admin, which this namespace needs".to_owned(),
            None if namespace == LEASES => "may use leases only through the protocol of etcd".to_owned(),
            None => format!("is good for {keys} only"),
            Some("") => format!("is good for {keys} outside of namespaces only"),
            Some(name) => format!("is good for {keys} of the namespace {} only", escape_key(name.as_bytes())),
        }
    }
}

/// Whether no key can lie between these bounds. A cursor at the edge of its range asks for such a one.
fn is_empty(start: Bound<&[u8]>, end: Bound<&[u8]>) -> bool {
    match (start, end) {
        (Bound::Included(first), Bound::Included(last)) => first > last,
        (Bound::Included(start) | Bound::Excluded(start), Bound::Included(end) | Bound::Excluded(end)) => {
            start >= end
        }
        (_, end) => matches!(end, Bound::Excluded([])),
    }
}

/// Whether all keys from `start` to `end` begin with `prefix`.
fn is_within(start: &[u8], end: Bound<&[u8]>, prefix: &[u8]) -> bool {
    let ends_within = match end {
        Bound::Unbounded => prefix.iter().all(|byte| *byte == u8::MAX),
        Bound::Included(last) => last.starts_with(prefix),
        Bound::Excluded(next) => next.starts_with(prefix) || end == KeyRange::prefix(prefix).as_slices().1,
    };
    start.starts_with(prefix) && ends_within
}

#[cfg(test)]
mod tests;
