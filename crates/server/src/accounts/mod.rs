//! The connections of all ports, and the one memory budget that they share.
//!
//! | file | contents |
//! | --- | --- |
//! | `account` | one connection: its client, its figures, and its end |
//! | `registry` | lists the connections, and closes those that stall with much memory |
//! | `budget` | the budget, and reservations of it |
//! | `requests`, `replies` | count the messages of gRPC, on every port |
//! | `calls` | counts the messages of the stream `Exchange`, and refuses single calls |
//! | `reader`, `cost` | read a message, and estimate its memory once it is decoded |
//! | `long_work` | keeps large calls off the workers of the runtime |

mod account;
mod budget;
mod calls;
mod cost;
mod long_work;
mod reader;
mod registry;
mod replies;
mod requests;
#[cfg(test)]
mod tests;

pub use account::{Account, Activity};
pub(crate) use budget::Priority;
pub use budget::Reservation;
pub(crate) use calls::{Arrival, Arrivals};
pub use long_work::off_workers;
pub use registry::Accounts;
pub(crate) use registry::Registration;
pub(crate) use replies::Extension;
pub use requests::{CONNECTION_WINDOW_BYTES, STREAM_WINDOW_BYTES};
