//! Runs the suites with the network client and nodes on the loopback interface.

use pentad_client::Client;
use pentad_traits::conformance::{client_api, kv_backend};

use super::assert_conforms_skipping;
use crate::stores::Stores;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn f17_f19_client_api_conforms_over_the_network() {
    let skipped = ["a_local_store_is_leader_and_only_member", "an_unknown_outcome_is_a_connection_timeout"];
    assert_conforms_skipping(&client_api::run(&Stores::<Client>::new()).await, &skipped);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn f16_f17_f18_kv_backend_conforms_over_the_network() {
    assert_conforms_skipping(&kv_backend::run(&Stores::<Client>::new()).await, &[]);
}
