//! Serves clients that speak another protocol, such as Redis or etcd.
//!
//! | file | contents |
//! | --- | --- |
//! | `gateway` | the trait [`Protocol`], and the admission of its clients |
//! | `port` | accepts and encrypts its connections |
//! | `relay` | its messages to other members |

mod gateway;
mod port;
mod relay;

pub use gateway::{Connection, Gateway, Protocol};
pub(crate) use port::serve;
