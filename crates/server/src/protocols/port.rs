//! The port of a protocol: accepts and encrypts its connections.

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

/// Listens on `address`, and starts the tasks of the protocol.
pub(crate) fn serve(service: Arc<Service>, address: &str, protocol: impl Protocol) -> Result<SocketAddr> {
    let listener = listen_on(address, service.host.peers.credentials.is_some())?;
    let failed = |error: std::io::Error| io_failure(format!("listen on {address}"), &error);
    let bound = listener.local_addr().map_err(failed)?;
    let listener = TcpListener::from_std(listener).map_err(failed)?;
    let own = service.backend.identity().address;
    let named = if bound.ip().is_unspecified() { &own } else { address };
    let host = named.rsplit_once(':').map_or("localhost", |(host, _)| host);
    let address = format!("{host}:{}", bound.port()).into();
    let account = Arc::clone(&service.host.own_account);
    let protocol = Arc::new(protocol);
    let gateway = Gateway { service, account, identity: None, address };
    spawn(accept(listener, Arc::clone(&protocol), gateway.clone()));
    spawn(async move { protocol.work(gateway).await });
    Ok(bound)
}

/// Accepts connections until the runtime of the node ends.
async fn accept<P: Protocol>(listener: TcpListener, protocol: Arc<P>, gateway: Gateway) {
    let refusals = &gateway.service.host.telemetry.refusals;
    let handshakes = gateway.service.host.peers.credentials.as_ref().map(|credentials| {
        Arc::new(
            Handshakes::new(Arc::clone(credentials), Arc::clone(refusals)).refusing_with(P::PLAIN_REFUSAL),
        )
    });
    let permits = [(Purpose::Clients, gateway.service.host.limits.connections)];
    let mut listener = Listener::new(listener, &permits, Arc::clone(refusals));
    loop {
        let Accepted { stream, peer, local, permit, .. } = listener.accept().await;
        let registration = gateway.service.host.accounts.register(P::NAME, peer, local);
        let account = Arc::clone(&registration.account);
        let protocol = Arc::clone(&protocol);
        let handshakes = handshakes.clone();
        let mut gateway = Gateway { account: Arc::clone(&account), ..gateway.clone() };
        spawn(async move {
            let Some(socket) = encrypted(stream, handshakes, &mut gateway).await else { return };
            if gateway.needs_token() && !is_certified(gateway.identity.as_deref()) {
                account.require_authentication();
            }
            let connection = Connection { stream: Transport { socket, registration }, peer };
            tokio::select! {
                biased;
                () = protocol.serve(connection, gateway) => {}
                () = account.closed() => {}
            }
            drop(permit);
        });
    }
}

async fn encrypted(
    stream: TcpStream,
    handshakes: Option<Arc<Handshakes>>,
    gateway: &mut Gateway,
) -> Option<Socket> {
    let Some(handshakes) = handshakes else { return Some(Socket::Plain(stream)) };
    let (stream, _side) = tokio::time::timeout(HANDSHAKE_MAX, handshakes.greet(stream)).await.ok()??;
    gateway.identity = handshakes.identify(&stream);
    Some(Socket::Encrypted(Box::new(stream)))
}
