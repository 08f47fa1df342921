//! The port of a protocol: accepts and encrypts its connections.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;

use super::{Connection, Gateway, Protocol};
use crate::env;
use crate::error::{Error, Result};
use crate::node::Node;
use crate::server::Guard;
use crate::transport::{Accepted, Handshakes, Listener, Purpose, Transport, listen_on};

/// How long a client may take for the TLS handshake.
const HANDSHAKE_MAX: Duration = Duration::from_secs(5);

impl Node {
    /// Serves clients of another protocol on `address` until the node ends. Returns the address that it listens on.
    ///
    /// Without certificates a node listens on addresses of its own machine only.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::InvalidInput`](crate::ErrorKind::InvalidInput) for an address that other machines reach,
    /// on a node without certificates; [`ErrorKind::Io`](crate::ErrorKind::Io) when the address cannot be
    /// listened on.
    pub async fn serve_protocol(&self, address: &str, protocol: impl Protocol) -> Result<SocketAddr> {
        let (shared, limits, address) =
            (Arc::clone(self.shared()), self.interface_limits(), address.to_owned());
        self.run(async move {
            let listener = listen_on(&address, shared.me.credentials().is_some())?;
            let failed = |error: std::io::Error| Error::io(format!("listen on {address}"), &error);
            let bound = listener.local_addr().map_err(failed)?;
            let listener = TcpListener::from_std(listener).map_err(failed)?;
            let guard = Guard::new(&shared);
            let own = shared.me.now().to_wire().address;
            let named = if bound.ip().is_unspecified() { &own } else { &address };
            let host = named.rsplit_once(':').map_or("localhost", |(host, _)| host);
            let address = format!("{host}:{}", bound.port()).into();
            let (protocol, gateway) = (
                Arc::new(protocol),
                Gateway {
                    shared,
                    guard,
                    peer: None,
                    identity: None,
                    address,
                    limits,
                    runtime: Handle::current(),
                },
            );
            let (working, own_gateway) = (Arc::clone(&protocol), gateway.clone());
            env::spawn(async move { working.work(own_gateway).await });
            env::spawn(accept(listener, protocol, gateway));
            Ok(bound)
        })
        .await
    }
}

/// Accepts connections until the runtime of the node ends.
async fn accept<P: Protocol>(listener: TcpListener, protocol: Arc<P>, gateway: Gateway) {
    let refusals = &gateway.shared.telemetry.refusals;
    let handshakes = gateway.shared.me.credentials().map(|credentials| {
        Arc::new(
            Handshakes::new(Arc::clone(credentials), Arc::clone(refusals)).refusing_with(P::PLAIN_REFUSAL),
        )
    });
    let permits = [(Purpose::Clients, gateway.shared.service_limits().connections)];
    let mut listener = Listener::new(listener, &permits, Arc::clone(refusals));
    loop {
        let Accepted { stream, peer, permit, .. } = listener.accept().await;
        let open = gateway.shared.telemetry.connections.one();
        let (protocol, handshakes) = (Arc::clone(&protocol), handshakes.clone());
        let mut gateway = Gateway { peer: Some(peer), ..gateway.clone() };
        env::spawn(async move {
            if let Some(stream) = encrypted(stream, handshakes, &mut gateway).await {
                protocol.serve(Connection { stream, peer }, gateway).await;
            }
            drop((permit, open));
        });
    }
}

async fn encrypted(
    stream: TcpStream,
    handshakes: Option<Arc<Handshakes>>,
    gateway: &mut Gateway,
) -> Option<Transport> {
    let Some(handshakes) = handshakes else { return Some(Transport::Plain(stream)) };
    let (stream, _) = tokio::time::timeout(HANDSHAKE_MAX, handshakes.greet(stream)).await.ok()??;
    gateway.identity = handshakes.identify(&stream);
    Some(Transport::Encrypted(Box::new(stream)))
}
