//! `Etcd`: the protocol as a node sees it.

use pentad_server::{Connection, Gateway, Protocol};

use crate::member::Member;
use crate::session::Session;
use crate::{http, leases};

/// The protocol of etcd v3, for [`Server::serve_protocol`](pentad_server::Server::serve_protocol).
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Etcd {}

impl Protocol for Etcd {
    const NAME: &'static str = "etcd";
    /// Two HTTP/2 frames: empty SETTINGS, and GOAWAY with INADEQUATE_SECURITY.
    const PLAIN_REFUSAL: &'static [u8] =
        b"\0\0\0\x04\0\0\0\0\0\0\0\x32\x07\0\0\0\0\0\0\0\0\0\0\0\0\x0cthis node takes encrypted connections only";

    async fn serve(&self, connection: Connection, gateway: Gateway) {
        http::serve(connection, Session::new(gateway)).await;
    }

    async fn work(&self, gateway: Gateway) {
        let member = Member::of(&gateway);
        tokio::join!(member.monitor_leader(), leases::run(&member));
    }
}
