//! Ports that stay free until a server binds them, and while it restarts.
//!
//! The ports lie below those that the system assigns to port 0 and to outgoing connections. A process locks a
//! block of them by binding the first one for UDP. That lock works across users, and ends with the process.

use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::ops::Range;
use std::sync::Mutex;

/// `bindings/python/tests/conftest.py` locks the same blocks.
const PORTS: Range<u16> = 20_000..32_768;
const BLOCK_PORTS: u16 = 32;

/// A port of the loopback interface that no other test gets while this process lives.
pub fn free_port() -> u16 {
    static RESERVED: Mutex<(Range<u16>, Vec<UdpSocket>)> = Mutex::new((0..0, Vec::new()));
    let (unused, locks) = &mut *RESERVED.lock().unwrap();
    loop {
        if let Some(port) = unused.find(|port| TcpListener::bind((Ipv4Addr::LOCALHOST, *port)).is_ok()) {
            return port;
        }
        // Each process begins elsewhere, because the servers of a killed test may still dial their old peers.
        let mut blocks = Vec::from_iter(PORTS.step_by(BLOCK_PORTS.into()));
        let start = std::process::id() as usize % blocks.len();
        blocks.rotate_left(start);
        let lock = |first| Some((first, UdpSocket::bind((Ipv4Addr::LOCALHOST, first)).ok()?));
        let (first, socket) = blocks.into_iter().find_map(lock).expect("a block of ports is free");
        *unused = first..first + BLOCK_PORTS;
        locks.push(socket);
    }
}

/// `127.0.0.1` with a [`free_port`].
pub fn free_address() -> String {
    format!("127.0.0.1:{}", free_port())
}

#[cfg(test)]
mod tests {
    #[test]
    fn no_port_comes_twice() {
        assert_eq!(std::collections::BTreeSet::from_iter((0..100).map(|_| super::free_port())).len(), 100);
    }
}
