//! `Service`: a backend, and the authentication of its clients.
//!
//! Invariant: before the service refuses an unknown token, it looks for it in the newest commit, because another
//! member may have created it a moment ago.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use pentad_protocol::Opaque;
use pentad_protocol::keyspace::turn::OwnTurns;
use pentad_protocol::security::{Identity, Token, TokenRecord};
use prost::Message as _;
use tonic::{Code, Status};

use super::bearer::{Access, Bearer, TokenStore, denied, missing_token, refuse};
use super::rate::Rates;
use crate::backend::Backend;
use crate::error::{Failure, FailureKind, Result};
use crate::host::Host;
use crate::reads::ReadThreads;
use crate::telemetry::Reason;

/// How long the lookup in the newest commit may take.
const LOOKUP_MAX: Duration = Duration::from_secs(3);

/// The reason for refusing a client without a token, in the log.
pub(crate) const NO_TOKEN: &str = "it sent no token";

/// The state that all ports of a server share.
pub(crate) struct Service {
    pub(crate) host: Arc<Host>,
    pub(crate) backend: Arc<dyn Backend>,
    pub(crate) scan_threads: Opaque<ReadThreads>,
    /// Watches work in short steps, which must not wait behind long scans.
    pub(crate) watch_threads: Opaque<Arc<ReadThreads>>,
    /// For the transactions that run in this process.
    pub(crate) own_turns: Opaque<OwnTurns>,
    /// The commit that a replica needs to show all writes of the embedding program.
    pub(crate) own_sequence: AtomicU64,
    /// The namespaces and the bytes of uploads that the running calls of limited tokens add.
    pub(crate) pending_namespaces: AtomicU64,
    pub(crate) pending_upload_bytes: AtomicU64,
    rates: Opaque<Rates>,
}

impl Service {
    pub(crate) fn new(host: Arc<Host>, backend: Arc<dyn Backend>) -> Arc<Self> {
        Arc::new(Self {
            rates: Opaque::new(Rates::new(host.limits.calls_per_token)),
            scan_threads: Opaque::default(),
            watch_threads: Opaque::default(),
            own_turns: Opaque::default(),
            own_sequence: AtomicU64::new(0),
            pending_namespaces: AtomicU64::new(0),
            pending_upload_bytes: AtomicU64::new(0),
            host,
            backend,
        })
    }

    /// Whether a client has to show a token.
    pub(crate) fn needs_token(&self, is_encrypted: bool) -> bool {
        is_encrypted && self.host.limits.asks_for_tokens
    }

    /// The permissions of the client at `peer`. Its certificate counts only if it sends no token.
    pub(crate) async fn access(
        self: &Arc<Self>,
        token: Option<&str>,
        identity: Option<&Identity>,
        is_encrypted: bool,
        peer: Option<SocketAddr>,
    ) -> Result<Access, Status> {
        if !self.needs_token(is_encrypted) {
            return Ok(Access::Full);
        }
        let records = Records { service: Arc::clone(self), peer };
        let bearer = match (token.map(Token::parse), identity) {
            (Some(Some(token)), _) => Bearer::new(&token, Arc::new(records)),
            (Some(None), _) => {
                records.refused(Reason::InvalidToken, "its token is malformed");
                let text = "the token is malformed: it must have the form pentad_ID_SECRET, as `pentad token \
                            create` prints it";
                return Err(refuse(Code::Unauthenticated, Failure::invalid(text)));
            }
            (None, Some(Identity::Node)) => return Ok(Access::Full),
            (None, Some(Identity::Client(name))) => Bearer::certified(name, Arc::new(records)),
            (None, Some(Identity::Refused(why))) => {
                let text = format!("the client certificate is refused: {why}");
                records.refused(Reason::InvalidToken, &text);
                return Err(refuse(Code::Unauthenticated, denied(text)));
            }
            (None, None) => {
                records.refused(Reason::NoToken, NO_TOKEN);
                return Err(missing_token());
            }
        };
        if !bearer.is_known()? {
            self.backend.refresh(LOOKUP_MAX).await?;
        }
        Access::Limited(bearer.clone())
            .check_valid()
            .map_err(|failure| refuse(Code::Unauthenticated, failure))?;
        Ok(Access::Limited(bearer.limited_by(&self.rates)))
    }
}

/// The token records of the backend, for the client at `peer`.
struct Records {
    service: Arc<Service>,
    peer: Option<SocketAddr>,
}

impl TokenStore for Records {
    fn find(&self, id: &str) -> Result<Option<TokenRecord>> {
        let Some(record) = self.service.backend.token(id)? else { return Ok(None) };
        let record = TokenRecord::decode(&record[..]).map_err(|_| {
            let text = format!("the record of the token {id} cannot be read; revoke it");
            Failure::new(FailureKind::Damaged, text)
        })?;
        Ok(Some(record))
    }

    fn now_ns(&self) -> Result<u64> {
        self.service.backend.token_time()
    }

    fn refused(&self, reason: Reason, why: &str) {
        self.service.host.telemetry.refusals.record(reason, self.peer, why);
    }
}
