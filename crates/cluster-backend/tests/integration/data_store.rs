//! Runs the suites of the two data store traits with a node and with its client, and the suite of `StoreEngine` with
//! the client. No test here has a runtime.

use std::time::Duration;

use pentad_client::Client;
use pentad_cluster_backend::Node;
use pentad_keyspace::wait;
use pentad_testkit::PATIENCE;
use pentad_traits::conformance::{Factory as _, data_store_reader, data_store_writer, store_engine};

use crate::stores::Stores;

#[test]
fn the_reader_conforms_on_a_node() {
    wait(data_store_reader::run_all(&Stores::<Node>::new()));
}

#[test]
fn the_writer_conforms_on_a_node() {
    wait(data_store_writer::run_all(&Stores::<Node>::new()));
}

#[test]
fn the_reader_conforms_over_the_network() {
    wait(data_store_reader::run_all(&Stores::<Client>::new()));
}

#[test]
fn the_writer_conforms_over_the_network() {
    wait(data_store_writer::run_all(&Stores::<Client>::new()));
}

#[test]
fn store_engine_conforms_over_the_network() {
    store_engine::run_all(&Stores::<Client>::new());
}

#[test]
fn the_current_sequence_never_falls() {
    use pentad_traits::StoreEngine;
    let stores = Stores::<Client>::new();
    let client = wait(stores.create());
    let (node, client) = (stores.node_of(&client), client.with_deadline(Duration::from_millis(500)));
    let sequence = client.with_deadline(PATIENCE).put_batch(&[]).unwrap();
    wait(node.shutdown());
    assert_eq!((node.current_sequence(), client.current_sequence()), (sequence, sequence));
}
