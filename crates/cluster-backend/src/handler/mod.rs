//! The interface through which gRPC, the gateway and the keyspace send calls to a node.
//!
//! | file | contents |
//! | --- | --- |
//! | `call_handler` | the trait [`CallHandler`] |
//! | `node` | its implementation for a node |
//! | `authorized` | a handler that checks each call against the token of its client |
//! | `summaries` | counts and estimates that reveal no keys outside the rights of a token |

mod authorized;
mod call_handler;
mod node;
mod summaries;

pub(crate) use authorized::{Authorized, access_of};
pub(crate) use call_handler::CallHandler;
