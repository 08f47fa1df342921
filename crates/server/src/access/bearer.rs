//! `Access`: what the client of a request may do. Every protocol checks its calls through it.
//!
//! Authentication gives each request an `Access`, which is either full or limited by a `Bearer`. A bearer
//! names a token or a client certificate, but holds no rights itself. Each check takes these steps anew:
//!
//! 1. It reads the token's record from this node's store. The record has the hash of the secret, the expiry,
//!    the scopes, and optionally a namespace and a prefix of keys.
//! 2. It refuses the call if the record is missing, has another secret, or has expired.
//! 3. It compares the record with the call's effects.
//!
//! A *scope* is `read`, `write` or `admin`. A token is *restricted* if it has a namespace or a prefix, and
//! lacks the scope `admin`. `Access` has these kinds of methods:
//!
//! | methods | purpose | reported to the operator |
//! | --- | --- | --- |
//! | `check_valid`, `check`, `narrow_and_check` | refuse a call that the token does not permit | every refusal |
//! | `count` | applies the rate limit, which the checks do not | every refusal |
//! | `restriction`, `readable_prefix` and others | tell what the token covers | an invalid token |
//! | `restrict_status`, `restrict_failure`, `hide_namespaces` | cut an answer down to what the token covers | an invalid token |
//!
//! Invariant: a revoked or expired token stops working immediately, even on a stream that was opened long
//! before.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use pentad_keyspace::effects::{Action, Effect, Effects, Target};
use pentad_keyspace::files::SIZE_REFUSAL;
use pentad_protocol::security::{Token, TokenRecord, certificate_id, date};
use pentad_protocol::wire::StatusResponse;
use pentad_protocol::{ErrorCode, Failure, FailureKind};
use tonic::{Code, Status};

use super::rate::{Rate, Rates};
use super::rights::Rights;
use crate::telemetry::Reason;

const SECOND_NS: u64 = 1_000_000_000;

/// The source of token records, and the receiver of refusals.
pub(crate) trait TokenStore: Send + Sync {
    /// The record of a token, as stored on this node.
    ///
    /// # Errors
    ///
    /// If the store is unavailable, or the record cannot be read.
    fn find(&self, id: &str) -> Result<Option<TokenRecord>, Failure>;

    /// The time for checking expiries, in nanoseconds since 1970-01-01 UTC.
    fn now_ns(&self) -> Result<u64, Failure>;

    /// Reports a refusal to the operator.
    fn refused(&self, reason: Reason, why: &str);
}

/// The token or the client certificate of a request.
#[derive(Clone)]
pub(crate) struct Bearer {
    /// The key of the record in the store.
    id: String,
    /// The hash of the secret that the client has sent. `None` for a certificate, which the handshake has
    /// checked.
    secret_hash: Option<Bytes>,
    store: Arc<dyn TokenStore>,
    /// The limit on the token's calls per second; `None` without a limit.
    rate: Option<Arc<Rate>>,
    /// Whether the scope `write` suffices to learn if a key exists, and its version. A protocol needs that to
    /// prepare a write, such as a delete that counts its keys.
    prepares_writes: bool,
}

/// The rights of a request.
#[derive(Clone, Debug, Default)]
pub(crate) enum Access {
    /// The request may do everything.
    #[default]
    Full,
    /// The token of the request limits it.
    Limited(Bearer),
}

impl fmt::Debug for Bearer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Bearer").field("id", &self.id).finish_non_exhaustive()
    }
}

impl Bearer {
    pub(crate) fn new(token: &Token, store: Arc<dyn TokenStore>) -> Self {
        Self {
            id: token.id(),
            secret_hash: Some(token.secret_hash()),
            store,
            rate: None,
            prepares_writes: false,
        }
    }

    /// The owner of a valid certificate with this common name.
    pub(crate) fn certified(name: &str, store: Arc<dyn TokenStore>) -> Self {
        Self { id: certificate_id(name), secret_hash: None, store, rate: None, prepares_writes: false }
    }

    /// The record of this token, if the record exists and the secret matches it.
    fn matching_record(&self) -> Result<Option<TokenRecord>, Failure> {
        let Some(record) = self.store.find(&self.id)? else { return Ok(None) };
        let is_match = self.secret_hash.as_ref().is_none_or(|hash| record.fits(hash));
        Ok(is_match.then_some(record))
    }

    /// Attaches the rate limit that the token has on this node. Call this only for a valid token.
    pub(crate) fn limited_by(mut self, rates: &Rates) -> Self {
        self.rate = rates.of(&self.id);
        self
    }

    /// Whether this node has a record that matches the token, even an expired one. This reports no refusal.
    pub(crate) fn is_known(&self) -> Result<bool, Failure> {
        Ok(self.matching_record()?.is_some())
    }

    /// The rights of the token, if the token is valid now.
    fn rights(&self) -> Result<Rights, Failure> {
        let Some(record) = self.matching_record()? else {
            let id = &self.id;
            let why = match self.secret_hash {
                Some(_) => {
                    format!("the token {id} is not known: it was revoked, or it belongs to another cluster")
                }
                None => format!("{id:?} has no rights; `pentad token create --certificate` grants them"),
            };
            return Err(self.deny(Reason::InvalidToken, why));
        };
        if let Some(expires_ns) = record.expires_ns
            && expires_ns <= self.store.now_ns()?
        {
            let why = format!(
                "the token {} expired on {}",
                self.display_name(&record),
                date(expires_ns / SECOND_NS)
            );
            return Err(self.deny(Reason::InvalidToken, why));
        }
        Ok(Rights { record, prepares_writes: self.prepares_writes })
    }

    /// Reports a refusal to the operator, and returns the failure for the client.
    fn deny(&self, reason: Reason, why: String) -> Failure {
        self.store.refused(reason, &why);
        denied(why)
    }

    /// The id and name of the token, as its operator knows them.
    fn display_name(&self, record: &TokenRecord) -> String {
        match record.name.as_str() {
            "" => self.id.clone(),
            name => format!("{} {}", self.id, pentad_keyspace::escape_key(name.as_bytes())),
        }
    }

    /// Refuses a call that `rights` do not permit. The failure names the token and the missing right.
    fn check(&self, rights: &Rights, call: &dyn Effects) -> Result<(), Failure> {
        rights.check(call).map_err(|missing| {
            self.deny(
                Reason::NotPermitted,
                format!("the token {} {missing}", self.display_name(&rights.record)),
            )
        })
    }
}

impl Access {
    /// The id of the token; empty for full access.
    pub(crate) fn id(&self) -> &str {
        if let Self::Limited(bearer) = self { &bearer.id } else { "" }
    }

    /// Refuses a request whose token has expired or was revoked.
    pub(crate) fn check_valid(&self) -> Result<(), Failure> {
        let Self::Limited(bearer) = self else { return Ok(()) };
        bearer.rights().map(drop)
    }

    /// Counts a call against the token's rate limit, and refuses the call if it exceeds that limit.
    pub(crate) fn count(&self) -> Result<(), Failure> {
        let Self::Limited(Bearer { id, rate: Some(rate), store, .. }) = self else { return Ok(()) };
        rate.take().map_err(|limit| {
            let text =
                format!("the token {id} makes more than {limit} calls per second, the limit of this node");
            store.refused(Reason::RateLimit, &text);
            Failure::new(FailureKind::Overloaded, text)
        })
    }

    /// Refuses a call that the token does not permit.
    #[inline]
    pub(crate) fn check(&self, call: &dyn Effects) -> Result<(), Failure> {
        let Self::Limited(bearer) = self else { return Ok(()) };
        bearer.check(&bearer.rights()?, call)
    }

    /// Refuses a call that may write, unless the token permits it.
    ///
    /// A store can hold entries under the hash of a key, without the key itself. A write may concern both a
    /// key and such an entry, but a prefix never covers an entry without a key. So for a token with a prefix,
    /// this first changes `call` to write the keys alone. The caller must execute the changed call.
    #[inline]
    pub(crate) fn narrow_and_check(&self, call: &mut dyn Effects) -> Result<(), Failure> {
        let Self::Limited(bearer) = self else { return Ok(()) };
        let rights = bearer.rights()?;
        if !rights.record.prefix.is_empty() && rights.is_restricted() {
            call.narrow_to_keys();
        }
        bearer.check(&rights, call)
    }

    /// Extends these rights to the metadata of the keys that the token may write: their existence and
    /// version.
    pub(crate) fn preparing_writes(&self) -> Self {
        match self {
            Self::Full => Self::Full,
            Self::Limited(bearer) => Self::Limited(Bearer { prepares_writes: true, ..bearer.clone() }),
        }
    }

    /// A copy of these rights without the rate limit, for the parts of a call that has already been counted.
    pub(crate) fn uncounted(&self) -> Self {
        match self {
            Self::Full => Self::Full,
            Self::Limited(bearer) => Self::Limited(Bearer { rate: None, ..bearer.clone() }),
        }
    }

    /// The prefix of a restricted token, which is empty if only a namespace limits the token. `None` means no
    /// restriction, whereas the `None` of `readable_prefix` means no access.
    pub(crate) fn restriction(&self) -> Result<Option<Bytes>, Failure> {
        let Self::Limited(bearer) = self else { return Ok(None) };
        let rights = bearer.rights()?;
        Ok(rights.is_restricted().then_some(rights.record.prefix))
    }

    /// Whether the record of the token names a namespace. Unlike `restriction`, this ignores the scope
    /// `admin`.
    pub(crate) fn has_one_namespace(&self) -> Result<bool, Failure> {
        let Self::Limited(bearer) = self else { return Ok(false) };
        Ok(bearer.rights()?.record.namespace.is_some())
    }

    /// The prefix of the keys of a namespace that the token may read; `None` if it may read none.
    pub(crate) fn readable_prefix(&self, namespace: &str) -> Result<Option<Bytes>, Failure> {
        let Self::Limited(bearer) = self else { return Ok(Some(Bytes::new())) };
        let rights = bearer.rights()?;
        let prefix = if rights.is_restricted() { rights.record.prefix.clone() } else { Bytes::new() };
        let verdict = rights.check(&Effect::new(Action::Read, namespace, Target::Prefix(&prefix)));
        Ok(verdict.is_ok().then_some(prefix))
    }

    /// Whether the token covers the keys of all namespaces. Only then may its client see figures of the whole
    /// store, such as its size.
    pub(crate) fn covers_all_keys(&self) -> bool {
        let Self::Limited(bearer) = self else { return true };
        // `Action::Name` needs no scope, so this check tests only whether the token is restricted.
        let whole_store = Effect::new(Action::Name, "", Target::AllNamespaces);
        bearer.rights().is_ok_and(|rights| rights.check(&whole_store).is_ok())
    }

    /// Removes the figures of the whole store, unless the token covers all keys.
    pub(crate) fn restrict_status(&self, status: StatusResponse) -> StatusResponse {
        if self.covers_all_keys() {
            status
        } else {
            StatusResponse { live_keys: 0, disk_free_bytes: None, ..status }
        }
    }

    /// A store with a size bound quotes its sizes when it refuses a write. This removes them from the
    /// message, unless the token covers all keys.
    pub(crate) fn restrict_failure(&self, failure: Failure) -> Failure {
        let is_size_refusal =
            failure.kind() == FailureKind::DiskFull && failure.message.contains(SIZE_REFUSAL);
        if !is_size_refusal || self.covers_all_keys() {
            return failure;
        }
        let message = format!("the store {SIZE_REFUSAL}; nothing was written. Reads and deletes continue");
        Failure { message, ..failure }
    }

    /// Removes the namespaces that the token does not cover.
    pub(crate) fn hide_namespaces(&self, names: &mut Vec<String>) -> Result<(), Failure> {
        let Self::Limited(bearer) = self else { return Ok(()) };
        let rights = bearer.rights()?;
        names.retain(|name| rights.reaches(name));
        Ok(())
    }
}

/// The advice for a client without a valid token.
const REMEDY: &str = "pass a token with --token-file or PENTAD_TOKEN; `pentad token create` makes one";

/// The failure of a call that the client may not make. The code identifies it for programs.
pub(crate) fn denied(why: String) -> Failure {
    Failure::new(FailureKind::Unspecified, format!("{why}; {REMEDY}"))
        .with_code(ErrorCode::StoragePermissionDenied)
}

/// The refusal of a request without a token.
pub(crate) fn missing_token() -> Status {
    refuse(Code::Unauthenticated, denied("this node serves no client without a token".to_owned()))
}

/// Turns a failure into a gRPC status with the given `code`. The message and the details stay as they are.
pub(crate) fn refuse(code: Code, failure: Failure) -> Status {
    let status = Status::from(failure);
    Status::with_details(code, status.message(), status.details().to_vec().into())
}
