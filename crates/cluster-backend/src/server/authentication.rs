//! Authenticates requests and checks their scope before the body is read.
//!
//! Invariants: a request passes only with an [`Access`] among its extensions. Before the guard refuses an
//! unknown token, it looks for it in the newest commit, because the token may have been created a moment ago
//! on another node.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use http::{HeaderMap, Request, Response};
use pentad_client::Failure;
use pentad_client::security::{Identity, Scope, TOKENS, Token, TokenRecord};
use prost::Message as _;
use tokio::time::{Duration, Instant};
use tonic::body::Body;
use tonic::server::NamedService;
use tonic::{Code, Status};
use tower_service::Service;

use crate::access::{Access, Bearer, Rates, TokenStore, denied, refuse, unnamed};
use crate::error::{Error, ErrorKind, status_of};
use crate::state::Shared;
use crate::telemetry::Reason;
use crate::transport::{ConnectionInfo, Side};

/// How long the lookup in the newest commit may take.
const LOOKUP_MAX: Duration = Duration::from_secs(3);

/// The reason for refusing a client without a token, in the log.
pub(crate) const NO_TOKEN: &str = "it sent no token";

/// Checks requests.
#[derive(Clone)]
pub(crate) struct Guard {
    shared: Arc<Shared>,
    /// Whether clients need a token.
    asks_for_tokens: bool,
    rates: Arc<Rates>,
}

impl Guard {
    pub(crate) fn new(shared: &Arc<Shared>) -> Self {
        let limits = shared.service_limits();
        let rates = Arc::new(Rates::new(limits.calls_per_token));
        Self { shared: Arc::clone(shared), asks_for_tokens: limits.asks_for_tokens, rates }
    }

    /// Puts this guard in front of `service`.
    pub(super) fn before<S>(&self, service: S) -> Guarded<S> {
        Guarded { service, guard: self.clone() }
    }

    async fn admit(
        &self,
        info: Option<ConnectionInfo>,
        path: &str,
        headers: &HeaderMap,
    ) -> Result<Access, Status> {
        let header = headers.get(http::header::AUTHORIZATION);
        let text = header.map(|header| header.to_str().ok().and_then(|text| text.split_once(' ')));
        // Any other scheme has no token that could be read.
        let token = text.map(|text| match text {
            Some((scheme, token)) if scheme.eq_ignore_ascii_case("bearer") => token.trim(),
            _ => "",
        });
        let is_client = info.as_ref().is_some_and(|info| info.side() == Side::Client);
        let identity = info.as_ref().and_then(ConnectionInfo::identity);
        let access = self.access(token, identity, is_client, info.as_ref().map(ConnectionInfo::peer)).await?;
        access.check_scope(scope_of(path)).map_err(|failure| refuse(Code::PermissionDenied, failure))?;
        Ok(access)
    }

    /// Whether a client has to show a token.
    pub(crate) fn needs_token(&self, is_encrypted: bool) -> bool {
        is_encrypted && self.asks_for_tokens
    }

    /// The permissions of the client at `peer`. Its certificate counts only if it sends no token.
    pub(crate) async fn access(
        &self,
        token: Option<&str>,
        identity: Option<&Identity>,
        is_encrypted: bool,
        peer: Option<SocketAddr>,
    ) -> Result<Access, Status> {
        if !self.needs_token(is_encrypted) {
            return Ok(Access::Full);
        }
        let records = Records { shared: Arc::clone(&self.shared), peer };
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
                return Err(unnamed());
            }
        };
        if !bearer.is_known()? {
            let deadline = Instant::now() + LOOKUP_MAX;
            self.shared.refresh(deadline).await.map_err(status_of)?;
        }
        Access::Limited(bearer.clone())
            .check_scope(None)
            .map_err(|failure| refuse(Code::Unauthenticated, failure))?;
        Ok(Access::Limited(bearer.limited_by(&self.rates)))
    }
}

/// The scope that a method always requires; `None` if any valid token may call it.
fn scope_of(path: &str) -> Option<Scope> {
    let (service, method) = path.trim_start_matches('/').split_once('/').unwrap_or_default();
    match (service, method) {
        ("pentad.v1.Keys", "Get" | "GetMulti" | "Range" | "Describe" | "Watch" | "WatchWithin") => {
            Some(Scope::Read)
        }
        ("pentad.v1.Keys", "Batch" | "NewestFirst") => Some(Scope::Read),
        ("pentad.v1.Keys", "Put" | "Delete" | "CompareAndSwap" | "Increment" | "Transact") => {
            Some(Scope::Write)
        }
        ("pentad.v1.Keys", _) | ("pentad.v1.Cluster", "Status" | "Members") => None,
        _ => Some(Scope::Admin),
    }
}

/// The token records in the store of this node, for the client at `peer`.
struct Records {
    shared: Arc<Shared>,
    peer: Option<SocketAddr>,
}

impl TokenStore for Records {
    fn find(&self, id: &str) -> Result<Option<TokenRecord>, Failure> {
        let record = match self.shared.bucket() {
            Some(server) => server.token(id),
            None => {
                let store = self.shared.group()?.view().store();
                let Some(tokens) = store.find_namespace(TOKENS).map_err(Error::from)? else {
                    return Ok(None);
                };
                tokens.get(id).map_err(Error::from)?.map(Into::into)
            }
        };
        let Some(record) = record else { return Ok(None) };
        let record = TokenRecord::decode(&record[..]).map_err(|_| {
            Error::new(ErrorKind::Damaged, format!("the record of the token {id} cannot be read; revoke it"))
        })?;
        Ok(Some(record))
    }

    fn now_ns(&self) -> u64 {
        if let Some(server) = self.shared.bucket() {
            return server.time().unwrap_or_else(|_| crate::clock::Reading::now().wall_ns);
        }
        self.shared.group().map_or(u64::MAX, |group| group.time_now())
    }

    fn refused(&self, reason: Reason, why: &str) {
        self.shared.telemetry.refusals.record(reason, self.peer, why);
    }
}

/// A service with the guard in front of it.
#[derive(Clone)]
pub(super) struct Guarded<S> {
    service: S,
    guard: Guard,
}

impl<S> Service<Request<Body>> for Guarded<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible> + Clone + Send + 'static,
    S::Future: Send,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, Infallible>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.service.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let info = request.extensions().get::<ConnectionInfo>().cloned();
        // Only the present service was polled ready, not its clone, so the request must go to the present
        // one.
        let next = self.service.clone();
        let mut service = std::mem::replace(&mut self.service, next);
        let guard = self.guard.clone();
        Box::pin(async move {
            match guard.admit(info, request.uri().path(), request.headers()).await {
                Ok(access) => {
                    request.extensions_mut().insert(access);
                    service.call(request).await
                }
                Err(status) => Ok(status.into_http()),
            }
        })
    }
}

impl<S: NamedService> NamedService for Guarded<S> {
    const NAME: &'static str = S::NAME;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_not_known_is_for_administrators() {
        let cases = [
            ("/pentad.v1.Keys/Get", Some(Scope::Read)),
            ("/pentad.v1.Keys/Put", Some(Scope::Write)),
            ("/pentad.v1.Keys/Exchange", None),
            ("/pentad.v1.Cluster/Members", None),
            ("/pentad.v1.Cluster/Remove", Some(Scope::Admin)),
            ("/pentad.v1.Cluster/SomethingNew", Some(Scope::Admin)),
            ("/pentad.v1.Peer/Vote", Some(Scope::Admin)),
            ("", Some(Scope::Admin)),
        ];
        for (path, scope) in cases {
            assert_eq!(scope_of(path), scope, "{path}");
        }
    }
}
