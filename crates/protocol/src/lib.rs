//! The wire protocol that the clients and servers of Pentad share.
//!
//! Programs need not name this crate. Start with `pentad-any`, or take `pentad-client`, which re-exports these items.
//!
//! | item | purpose |
//! | --- | --- |
//! | [`wire`] | the messages and services, generated from the files in `proto` |
//! | [`Failure`] | the error of a call, and its conversions |
//! | [`security`] | certificates, tokens and encrypted connections |
//! | [`MESSAGE_BYTES_MAX`] and the other constants | the limits that both sides check |

#![forbid(unsafe_code)]

mod call;
mod effects;
mod failure;
#[doc(hidden)]
pub mod keyspace;
mod limits;
mod opaque;
pub mod security;
mod spool;
mod staging;
mod transport;
pub mod wire;

pub use limits::{
    InterfaceLimits, KEY_BYTES_MAX, MESSAGE_BYTES_MAX, OPERATIONS_MAX, PAGE_BYTES_MAX, PROTOCOL_VERSION,
    VALUE_BYTES_MAX, WRITE_BYTES_MAX,
};
pub use pentad_traits::{ClientApiError, ErrorCode};
pub use security::Security;
pub use wire::{Consistency, Failure, FailureKind};

// For the other crates of Pentad.
#[doc(hidden)]
pub use {
    call::LEVEL_5,
    failure::{failure_of_request, never_left},
    limits::CALL_BYTES_MAX,
    opaque::Opaque,
    spool::Spool,
    staging::{decode_pack, decode_part, not_alone},
    transport::Transport,
};
