//! `Service`: the state that all ports of a server share, and the authentication of its clients.
//!
//! A port calls `Service::access` with a client's token and certificate, and gets the client's rights:
//!
//! 1. If the port needs no token, the client has full access.
//! 2. A token counts before a certificate. Without a token, the certificate of another node gives full
//!    access, and the certificate of a client acts like a token.
//! 3. The store must have a valid record for the token or the certificate. That record limits the access.
//!
//! Invariant: before the service refuses an unknown token, it looks for the token in the newest commit,
//! because another member may have created it a moment ago.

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

/// How long the server may wait for the newest commit, in which it looks for an unknown token.
const CATCH_UP_TIME_MAX: Duration = Duration::from_secs(3);

/// The reason for refusing a client without a token, in the log.
pub(crate) const NO_TOKEN: &str = "it sent no token";

/// The state that all ports of a server share.
pub(crate) struct Service {
    /// The limits, the runtime, the connections and the telemetry of the server.
    pub(crate) host: Arc<Host>,
    /// The store that the server serves.
    pub(crate) backend: Arc<dyn Backend>,
    /// The threads for long reads. `Opaque` is a box that hides a large type from the compiler, which
    /// shortens the build.
    pub(crate) scan_threads: Opaque<ReadThreads>,
    /// The threads for watches. Watches work in short steps, which must not wait behind long scans.
    pub(crate) watch_threads: Opaque<Arc<ReadThreads>>,
    /// The turns of the transactions that run in this process.
    pub(crate) own_turns: Opaque<OwnTurns>,
    /// The unsent bytes of the streams that this process writes.
    pub(crate) spool: Arc<pentad_protocol::Spool>,
    /// The newest commit that the embedding program has written. A replica shows all writes of that program
    /// once it has applied this commit.
    pub(crate) own_sequence: AtomicU64,
    /// The number of namespaces that the running calls of limited tokens are adding. It counts against their
    /// quota.
    pub(crate) pending_namespaces: AtomicU64,
    /// The bytes that the running calls of limited tokens are adding to uploads. They count against their
    /// quota.
    pub(crate) pending_upload_bytes: AtomicU64,
    /// The limit on the calls per second of each token.
    rates: Opaque<Rates>,
}

impl Service {
    pub(crate) fn new(host: Arc<Host>, backend: Arc<dyn Backend>) -> Arc<Self> {
        Arc::new(Self {
            rates: Opaque::new(Rates::new(host.limits.calls_per_token)),
            scan_threads: Opaque::default(),
            watch_threads: Opaque::default(),
            own_turns: Opaque::default(),
            spool: Arc::default(),
            own_sequence: AtomicU64::new(0),
            pending_namespaces: AtomicU64::new(0),
            pending_upload_bytes: AtomicU64::new(0),
            host,
            backend,
        })
    }

    /// Whether a client has to show a token. Only encrypted connections are asked for one.
    pub(crate) fn needs_token(&self, is_encrypted: bool) -> bool {
        is_encrypted && self.host.limits.asks_for_tokens
    }

    /// The rights of the client at `peer`. `identity` comes from the client's certificate, which counts only
    /// if the client sends no token.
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
        let records = TokenRecords { service: Arc::clone(self), peer };
        let bearer = match (token, identity) {
            (Some(token_text), _) => {
                let Some(token) = Token::parse(token_text) else {
                    records.refused(Reason::InvalidToken, "its token is malformed");
                    let text = "the token is malformed: it must have the form pentad_ID_SECRET, as `pentad \
                                token create` prints it";
                    return Err(refuse(Code::Unauthenticated, Failure::invalid(text)));
                };
                Bearer::new(&token, Arc::new(records))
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
            self.backend.refresh(CATCH_UP_TIME_MAX).await?;
        }
        // Only a valid token gets a rate limit, so that made-up tokens cannot fill the table of rates.
        Access::Limited(bearer.clone())
            .check_valid()
            .map_err(|failure| refuse(Code::Unauthenticated, failure))?;
        Ok(Access::Limited(bearer.limited_by(&self.rates)))
    }
}

/// The token records of the backend. Refusals are reported with the address `peer` of the client.
struct TokenRecords {
    service: Arc<Service>,
    peer: Option<SocketAddr>,
}

impl TokenStore for TokenRecords {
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
