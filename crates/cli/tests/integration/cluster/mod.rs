//! Three real processes of `pentad serve` on one machine, with clients that use the network.

#[path = "../../support/replica.rs"]
mod replica;

mod getting_back;
mod maintenance;
mod processes;
mod scenarios;
mod secure;
mod views;
