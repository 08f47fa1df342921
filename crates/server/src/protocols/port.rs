//! The port of another protocol, such as Redis or etcd. `Server::serve_protocol` calls `serve` to open it.
//!
//! One task accepts connections up to the server's limit. Each connection then gets a task of its own, which:
//!
//! 1. makes the TLS handshake, if the server has certificates;
//! 2. starts the time limit for a client that still has to show a token;
//! 3. hands the connection to the protocol, until it ends or the server closes its account.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};

use super::{Connection, Gateway, Protocol};
use crate::access::Service;
use crate::error::{Result, io_failure};
use crate::host::spawn;
use crate::transport::{Accepted, Handshakes, Listener, Purpose, Socket, Transport, is_certified, listen_on};

/// How long a client may take for the TLS handshake.
const HANDSHAKE_MAX: Duration = Duration::from_secs(5);

/// Listens on `address`, and starts two tasks: one accepts connections, and one does the background work of
/// the protocol. Returns the bound address.
pub(crate) fn serve(service: Arc<Service>, address: &str, protocol: impl Protocol) -> Result<SocketAddr> {
    let listener = listen_on(address, service.host.peers.credentials.is_some())?;
    let failed = |error: std::io::Error| io_failure(format!("listen on {address}"), &error);
    let bound = listener.local_addr().map_err(failed)?;
    let listener = TcpListener::from_std(listener).map_err(failed)?;
    let address = address_for_clients(&service, address, bound).into();
    let account = Arc::clone(&service.host.own_account);
    let protocol = Arc::new(protocol);
    let gateway = Gateway { service, account, identity: None, address };
    spawn(accept(listener, Arc::clone(&protocol), gateway.clone()));
    spawn(async move { protocol.work(gateway).await });
    Ok(bound)
}

/// The host and port at which clients reach a listener that was `requested` and is `bound`. A listener on all
/// interfaces has no host of its own, so it takes the host that the server advertises.
fn address_for_clients(service: &Service, requested: &str, bound: SocketAddr) -> String {
    let advertised = service.backend.identity().address;
    let address = if bound.ip().is_unspecified() { advertised.as_str() } else { requested };
    let host = address.rsplit_once(':').map_or("localhost", |(host, _)| host);
    format!("{host}:{}", bound.port())
}

/// Accepts connections until the runtime of the node ends.
async fn accept<P: Protocol>(listener: TcpListener, protocol: Arc<P>, gateway: Gateway) {
    let refusals = &gateway.service.host.telemetry.refusals;
    let handshakes = gateway.service.host.peers.credentials.as_ref().map(|credentials| {
        let handshakes = Handshakes::new(Arc::clone(credentials), Arc::clone(refusals));
        Arc::new(handshakes.refusing_with(P::PLAIN_REFUSAL))
    });
    let limits = [(Purpose::Clients, gateway.service.host.limits.connections)];
    let mut listener = Listener::new(listener, &limits, Arc::clone(refusals));
    loop {
        let Accepted { stream, peer, local, permit, .. } = listener.accept().await;
        let registration = gateway.service.host.accounts.register(P::NAME, peer, local);
        let account = Arc::clone(&registration.account);
        let protocol = Arc::clone(&protocol);
        let handshakes = handshakes.clone();
        let mut gateway = Gateway { account: Arc::clone(&account), ..gateway.clone() };
        spawn(async move {
            let Some(socket) = encrypt(stream, handshakes, &mut gateway).await else { return };
            if gateway.needs_token() && !is_certified(gateway.identity.as_deref()) {
                account.require_authentication();
            }
            let connection = Connection { stream: Transport { socket, registration }, peer };
            tokio::select! {
                biased;
                () = protocol.serve(connection, gateway) => {}
                () = account.closed() => {}
            }
            // The connection has counted against the limit up to here.
            drop(permit);
        });
    }
}

/// Makes the TLS handshake, and notes the owner of the client's certificate in `gateway`. Without
/// `handshakes` the socket stays plain. `None` if the handshake fails or takes too long.
async fn encrypt(
    stream: TcpStream,
    handshakes: Option<Arc<Handshakes>>,
    gateway: &mut Gateway,
) -> Option<Socket> {
    let Some(handshakes) = handshakes else { return Some(Socket::Plain(stream)) };
    let greeted = tokio::time::timeout(HANDSHAKE_MAX, handshakes.greet(stream)).await.ok()?;
    let (stream, _side) = greeted?;
    gateway.identity = handshakes.identify(&stream);
    Some(Socket::Encrypted(Box::new(stream)))
}
