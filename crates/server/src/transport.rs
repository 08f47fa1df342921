//! Accepts and encrypts incoming connections, for gRPC, HTTP and the gateway.
//!
//! | file | contents |
//! | --- | --- |
//! | `listener` | binds a socket, and limits connections and file descriptors |
//! | `handshake` | the TLS handshake, which separates nodes from clients |
//! | `stream` | a plain or encrypted stream |
//! | `incoming` | the connections of the gRPC server, with a reserve for other nodes |

mod handshake;
mod incoming;
mod listener;
mod stream;

pub(crate) use handshake::{Handshakes, Side, is_certified};
pub(crate) use incoming::{ConnectionInfo, incoming};
pub(crate) use listener::{
    Accepted, Listener, Purpose, addresses_of, bind, listen_on, warn_of_few_descriptors,
};
pub(crate) use stream::{Socket, Transport};
