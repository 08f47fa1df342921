//! Access control: the tokens of clients.
//!
//! A namespace stores the record of each token, so every node decides by its own replica.
//!
//! | file | contents |
//! | --- | --- |
//! | `bearer` | looks up the token of a client for each call, and builds the refusals |
//! | `scope` | decides which calls a record permits |
//! | `rate` | limits the calls per second of a token |

mod bearer;
mod rate;
mod scope;

pub(crate) use bearer::{Access, Bearer, TokenStore};
pub(crate) use bearer::{denied, refuse, unnamed};
pub(crate) use rate::Rates;
