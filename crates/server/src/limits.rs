//! Limits on clients that an operator can configure.
//!
//! All other limits are fixed, because both sides of the protocol rely on them or because changing them gains
//! nothing. They are constants next to the code that enforces them, and `docs/reference/limits.md` lists all of
//! them.

use std::num::NonZeroU32;

use pentad_protocol::InterfaceLimits;

/// The configurable limits of the services.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Maximum number of connections. Other nodes have some more.
    pub(crate) connections: usize,
    /// Whether clients need a token on encrypted connections.
    pub(crate) asks_for_tokens: bool,
    /// Maximum number of concurrent streams and requests on one connection.
    pub(crate) streams: u32,
    /// Maximum bytes of requests and replies on all ports.
    pub(crate) call_bytes: usize,
    /// Maximum number of change streams. Each keeps a part of the log from being dropped.
    pub(crate) watches: usize,
    /// Maximum calls of one token per second; `None` without a limit.
    pub(crate) calls_per_token: Option<NonZeroU32>,
    pub interface: InterfaceLimits,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            connections: 4_096,
            asks_for_tokens: true,
            streams: 1_024,
            call_bytes: 256 << 20,
            watches: 1_024,
            calls_per_token: None,
            interface: InterfaceLimits::default(),
        }
    }
}
