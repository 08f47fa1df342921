//! Access control: the tokens of clients.
//!
//! A namespace stores the record of each token, so every node decides by its own replica.
//!
//! | file | contents |
//! | --- | --- |
//! | `service` | authenticates a client by its token or its certificate |
//! | `bearer` | looks up the token of a client for each call, and builds the refusals |
//! | `rights` | decides whether a token permits the effects of a call |
//! | `rate` | limits the calls per second of a token |

mod bearer;
mod rate;
mod rights;
mod service;

pub(crate) use bearer::{Access, refuse};
pub(crate) use rights::LEASES;
pub(crate) use service::{NO_TOKEN, Service};
#[cfg(test)]
pub(crate) use {bearer::Bearer, bearer::TokenStore, rate::Rates};
