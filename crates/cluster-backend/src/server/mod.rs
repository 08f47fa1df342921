//! The network services of a node: those of `pentad.v1`, health and reflection.

mod admitted;
mod answering;
mod answers;
mod asked;
mod backing_up;
mod certificates;
mod cluster;
mod exchange;
mod guard;
mod handshake;
mod incoming;
mod keys;
mod limits;
mod listener;
mod long_changes;
mod maintenance;
mod peer;
mod room;
mod serve;
#[cfg(test)]
pub(crate) mod simulated;
mod status;
mod summaries;
#[cfg(test)]
mod tests;
mod transport;

pub(crate) use admitted::Admitted;
pub(crate) use answers::{Answers, reply, unknown_kind};
pub(crate) use guard::{Guard, NO_TOKEN};
pub(crate) use handshake::Handshakes;
pub(crate) use keys::keys_server;
pub(crate) use limits::ServiceLimits;
pub(crate) use listener::{Accepted, Listener, Purpose};
pub(crate) use serve::start;
pub(crate) use status::error_of;
pub(crate) use transport::Transport;
