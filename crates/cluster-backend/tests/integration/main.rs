//! Integration tests with nodes in one process: single ones, and several on the loopback interface.

mod alone;
mod belonging;
mod client;
mod comparing;
mod conformance;
mod crowds;
mod data_store;
mod directory;
mod http;
mod keyspace;
mod limits;
mod links;
mod memory;
mod one_copy;
mod partition;
mod set_back;
mod snapshots;
mod support;
mod three;
mod turns;
mod views;
mod writes;
