//! The rights of a request, checked when the request arrives and again for each call on its stream.
//!
//! Invariant: a revoked or expired token stops working immediately, even on a stream that was opened long
//! before.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use pentad_keyspace::direct::Drafts;
use pentad_keyspace::{Batch, KeyRange, Step};
use pentad_protocol::ErrorCode;
use pentad_protocol::security::{Scope, TOKENS, Token, TokenRecord, certificate_id, date};
use pentad_protocol::wire::complete::{NamespacesResponse, StatusResponse, WriteRequest, call};
use pentad_protocol::{Failure, FailureKind};
use tonic::{Code, Status};

use super::rate::{Rate, Rates};
use super::scope;
use crate::telemetry::Reason;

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

/// The token of a request.
#[derive(Clone)]
pub(crate) struct Bearer {
    id: String,
    /// `None` for a certificate, which the handshake has checked.
    secret_hash: Option<Bytes>,
    store: Arc<dyn TokenStore>,
    /// `None` without a limit.
    rate: Option<Arc<Rate>>,
    /// See [`Access::preparing_writes`].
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

    fn find(&self) -> Result<Option<TokenRecord>, Failure> {
        Ok(self
            .store
            .find(&self.id)?
            .filter(|record| self.secret_hash.as_ref().is_none_or(|hash| record.fits(hash))))
    }

    /// The same token with the rate that it has on this node. Only for a valid token.
    pub(crate) fn limited_by(mut self, rates: &Rates) -> Self {
        self.rate = rates.of(&self.id);
        self
    }

    /// Whether this node knows the token.
    pub(crate) fn is_known(&self) -> Result<bool, Failure> {
        Ok(self.find()?.is_some())
    }

    /// The record of the token, if the token is valid now.
    fn record(&self) -> Result<TokenRecord, Failure> {
        let record = self.find()?.ok_or_else(|| {
            let id = &self.id;
            let why = match self.secret_hash {
                Some(_) => {
                    format!("the token {id} is not known: it was revoked, or it belongs to another cluster")
                }
                None => format!("{id:?} has no rights; `pentad token create --certificate` grants them"),
            };
            self.deny(Reason::InvalidToken, why)
        })?;
        match record.expires_ns {
            Some(end) if end <= self.store.now_ns()? => Err(self.deny(
                Reason::InvalidToken,
                format!("the token {} expired on {}", self.named(&record), date(end / 1_000_000_000)),
            )),
            _ => Ok(record),
        }
    }

    fn deny(&self, reason: Reason, why: String) -> Failure {
        self.store.refused(reason, &why);
        denied(why)
    }

    /// The id and name of the token, as its operator knows them.
    fn named(&self, record: &TokenRecord) -> String {
        match record.name.as_str() {
            "" => self.id.clone(),
            name => format!("{} {}", self.id, pentad_keyspace::escape_key(name.as_bytes())),
        }
    }

    fn authorize(&self, allows: impl FnOnce(&TokenRecord) -> scope::Verdict) -> Result<(), Failure> {
        let record = self.record()?;
        allows(&record).map_err(|missing| {
            self.deny(Reason::NotPermitted, format!("the token {} {missing}", self.named(&record)))
        })
    }
}

impl Access {
    /// The id of the token; empty for full access.
    pub(crate) fn id(&self) -> &str {
        if let Self::Limited(bearer) = self { &bearer.id } else { "" }
    }

    /// Refuses a request whose token is invalid or lacks `scope`.
    pub(crate) fn check_scope(&self, wanted: Option<Scope>) -> Result<(), Failure> {
        self.authorize(|record| wanted.map_or(Ok(()), |wanted| scope::has(record, wanted)))
    }

    /// Counts a call, and refuses it if its token makes too many.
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
    pub(crate) fn check(&self, call: &call::Kind) -> Result<(), Failure> {
        match self {
            Self::Limited(bearer) if bearer.prepares_writes => {
                bearer.authorize(|record| scope::allows_for_write(record, call))
            }
            _ => self.authorize(|record| scope::allows(record, call)),
        }
    }

    /// Refuses a batch of the main keyspace that the token does not permit.
    pub(crate) fn check_batch(&self, batch: &Batch) -> Result<(), Failure> {
        self.authorize(|record| scope::allows_batch(record, batch, self.prepares_writes()))
    }

    /// The same for the drafts of a transaction in these namespaces.
    pub(crate) fn check_drafts(&self, namespaces: &[&str], drafts: &Drafts<'_>) -> Result<(), Failure> {
        self.authorize(|record| scope::allows_drafts(record, namespaces, drafts, self.prepares_writes()))
    }

    fn prepares_writes(&self) -> bool {
        matches!(self, Self::Limited(bearer) if bearer.prepares_writes)
    }

    /// The same rights, and access to the metadata of the keys that the token may write.
    pub(crate) fn preparing_writes(&self) -> Self {
        match self {
            Self::Full => Self::Full,
            Self::Limited(bearer) => Self::Limited(Bearer { prepares_writes: true, ..bearer.clone() }),
        }
    }

    /// The same rights without the rate, for the parts of a call that was counted.
    pub(crate) fn uncounted(&self) -> Self {
        match self {
            Self::Full => Self::Full,
            Self::Limited(bearer) => Self::Limited(Bearer { rate: None, ..bearer.clone() }),
        }
    }

    /// The prefix, possibly empty, of a token that is limited to a namespace or to a prefix; `None` for
    /// other tokens.
    pub(crate) fn restriction(&self) -> Result<Option<Bytes>, Failure> {
        let Self::Limited(bearer) = self else { return Ok(None) };
        let record = bearer.record()?;
        Ok(scope::is_restricted(&record).then_some(record.prefix))
    }

    /// The prefix of the keys of a namespace that the token may read; `None` if it may read none.
    pub(crate) fn readable_prefix(&self, namespace: &str) -> Result<Option<Bytes>, Failure> {
        let Self::Limited(bearer) = self else { return Ok(Some(Bytes::new())) };
        let record = bearer.record()?;
        let prefix = if scope::is_restricted(&record) { record.prefix.clone() } else { Bytes::new() };
        Ok(scope::allows_stream(&record, namespace, &prefix).is_ok().then_some(prefix))
    }

    /// Turns the deletes of a token with a prefix into deletes by key alone. An entry without a key lies outside of
    /// every prefix, and a client can choose a key with any hash.
    pub(crate) fn narrow_deletes(&self, call: &mut call::Kind) -> Result<(), Failure> {
        if let (Self::Limited(_), call::Kind::Write(WriteRequest { write: Some(write), .. })) = (self, call)
            && write.level() > 0
            && self.restriction()?.is_some_and(|prefix| !prefix.is_empty())
        {
            write.delete_by_key_alone();
        }
        Ok(())
    }

    /// The same for a batch.
    pub(crate) fn narrow_batch(&self, batch: &mut Batch) -> Result<(), Failure> {
        if matches!(self, Self::Limited(_))
            && batch.steps.iter().any(|step| matches!(step, Step::DeleteWithHashed { .. }))
            && self.restriction()?.is_some_and(|prefix| !prefix.is_empty())
        {
            for step in &mut batch.steps {
                if let Step::DeleteWithHashed { key } = step {
                    *step = Step::Delete { key: std::mem::take(key) };
                }
            }
        }
        Ok(())
    }

    /// Whether figures of the whole store describe only keys that the token covers.
    pub(crate) fn covers_all_keys(&self) -> bool {
        matches!(self.restriction(), Ok(None))
    }

    /// Removes the figures of the whole store, unless the token covers all keys.
    pub(crate) fn restrict_status(&self, status: StatusResponse) -> StatusResponse {
        match self.covers_all_keys() {
            true => status,
            false => StatusResponse { live_keys: 0, disk_free_bytes: None, ..status },
        }
    }

    /// Refuses a stream of the keys with `prefix` in a namespace, unless the token permits reading all of
    /// them.
    pub(crate) fn check_stream_rights(&self, namespace: &str, prefix: &[u8]) -> Result<(), Failure> {
        self.authorize(|record| scope::allows_stream(record, namespace, prefix))
    }

    /// Refuses a request unless the token has all `scopes` for all `ranges` of a namespace.
    pub(crate) fn check_ranges(
        &self,
        scopes: &[Scope],
        namespace: &str,
        ranges: impl IntoIterator<Item = KeyRange>,
    ) -> Result<(), Failure> {
        let bounds = ranges.into_iter().map(Into::into);
        self.authorize(|record| scope::allows_ranges(record, scopes, namespace, &Vec::from_iter(bounds)))
    }

    /// Removes the namespaces that the token does not cover.
    pub(crate) fn hide(&self, answer: &mut NamespacesResponse) -> Result<(), Failure> {
        let Self::Limited(bearer) = self else { return Ok(()) };
        let record = bearer.record()?;
        answer.names.retain(|name| scope::reaches(&record, name));
        Ok(())
    }

    fn authorize(&self, allows: impl FnOnce(&TokenRecord) -> scope::Verdict) -> Result<(), Failure> {
        match self {
            Self::Full => Ok(()),
            Self::Limited(bearer) => bearer.authorize(allows),
        }
    }
}

/// Only administrators have access to the namespace with the token records.
pub(super) fn is_closed(namespace: &str) -> bool {
    namespace == TOKENS
}

/// The advice for a client without a valid token.
const REMEDY: &str = "pass a token with --token-file or PENTAD_TOKEN; `pentad token create` makes one";

/// The failure of a call that the client may not make. The code identifies it for programs.
pub(crate) fn denied(why: String) -> Failure {
    Failure::new(FailureKind::Unspecified, format!("{why}; {REMEDY}"))
        .with_code(ErrorCode::StoragePermissionDenied)
}

/// The refusal of a request without a token.
pub(crate) fn unnamed() -> Status {
    refuse(Code::Unauthenticated, denied("this node serves no client without a token".to_owned()))
}

/// Sends a failure with the status `code`, and leaves the rest unchanged.
pub(crate) fn refuse(code: Code, failure: Failure) -> Status {
    let status = Status::from(failure);
    Status::with_details(code, status.message(), status.details().to_vec().into())
}
