//! Starts the servers for the tests of the clients and for the comparison of speeds.

mod servers;
mod speed;

pub use servers::{Servers, output};
pub use speed::{KEYS, Rates, VALUE_BYTES, compare};
