//! Integration tests with nodes in one process: single ones, and several on the loopback interface.

mod alone;
mod client;
mod compression;
mod conformance;
mod connection_limit;
mod data_store;
mod directory;
mod grow;
mod http;
mod keyspace;
mod limits;
mod links;
mod memory;
mod misplaced_nodes;
mod older_image;
mod one_copy;
mod partition;
mod replica_check;
mod shared_client;
mod snapshots;
mod stores;
mod support;
mod three;
mod turns;
mod views;
mod writes;
