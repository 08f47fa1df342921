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
//! | [`Caller`] | anything that answers calls: a client, or a server in this process |
//! | [`Keys`], [`Batch`] | build the messages for a caller |

#![forbid(unsafe_code)]

mod batch;
mod call;
mod caller;
mod client_api;
mod effects;
mod failure;
mod keys;
#[doc(hidden)]
pub mod keyspace;
mod kv_backend;
mod limits;
mod namespace;
mod opaque;
pub mod security;
mod staging;
mod view;
pub mod wire;

pub use batch::{Batch, Expect, Expiry};
pub use caller::{Caller, CompleteCaller, InterfaceLimits};
pub use client_api::Members;
pub use keys::{Keys, Page, PageRequest};
pub use kv_backend::TextKeys;
pub use limits::{
    KEY_BYTES_MAX, MESSAGE_BYTES_MAX, OPERATIONS_MAX, PAGE_BYTES_MAX, PROTOCOL_VERSION, VALUE_BYTES_MAX,
    WRITE_BYTES_MAX,
};
pub use namespace::Within;
pub use pentad_traits::{ClientApiError, ErrorCode};
pub use security::Security;
pub use view::View;
pub use wire::{Consistency, Failure, FailureKind};

// For the other crates of Pentad, and for the macros.
#[doc(hidden)]
pub use {
    failure::{failure_of_request, never_left},
    limits::CALL_BYTES_MAX,
    opaque::Opaque,
    pentad_keyspace::forward,
    staging::{decode_part, not_alone},
};
