//! Starts the servers for the tests of the clients and for the comparison of speeds.

mod servers;

pub use servers::{Servers, output};
