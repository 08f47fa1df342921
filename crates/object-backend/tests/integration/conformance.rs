//! Runs the conformance suite of each of the five traits on `ObjectBackend`, in memory and in a directory.

use pentad_traits::conformance::{
    Report, Verdict, block_on, client_api, data_store_reader, data_store_writer, kv_backend, one_keyspace,
    store_engine,
};

use crate::stores::Stores;

/// Checks that no rule is broken, and that exactly the rules in `skipped` are skipped.
pub(crate) fn assert_conforms_skipping(report: &Report, skipped: &[&str]) {
    report.assert_conforms();
    let found: Vec<&str> = report
        .outcomes()
        .iter()
        .filter(|outcome| matches!(outcome.verdict, Verdict::Skipped(_)))
        .map(|outcome| outcome.rule)
        .collect();
    assert_eq!(found, skipped, "{report}");
}

pub(crate) fn data_store_reader_conforms(stores: &Stores) {
    let skipped = [
        "they_point_into_the_store",
        "payloads_start_on_the_alignment",
        "a_damaged_payload_is_an_error_that_says_where",
        "other_entries_stay_readable",
    ];
    assert_conforms_skipping(&block_on(data_store_reader::run(stores)), &skipped);
}

pub(crate) fn store_engine_conforms(stores: &Stores) {
    assert_conforms_skipping(
        &store_engine::run(stores),
        &["cost_follows_the_rows_answered", "space_comes_back_by_compaction"],
    );
}

pub(crate) fn client_api_conforms(stores: &Stores) {
    let skipped = ["an_unknown_outcome_is_a_connection_timeout"];
    assert_conforms_skipping(&block_on(client_api::run(stores)), &skipped);
}

#[test]
fn data_store_reader_conforms_in_memory() {
    data_store_reader_conforms(&Stores::in_memory());
}

#[test]
fn data_store_writer_conforms_in_memory() {
    assert_conforms_skipping(&block_on(data_store_writer::run(&Stores::in_memory())), &[]);
}

#[test]
fn store_engine_conforms_in_memory() {
    store_engine_conforms(&Stores::in_memory());
}

#[test]
fn kv_backend_conforms_in_memory() {
    assert_conforms_skipping(&block_on(kv_backend::run(&Stores::in_memory())), &[]);
}

#[test]
fn client_api_conforms_in_memory() {
    client_api_conforms(&Stores::in_memory());
}

#[test]
fn data_store_reader_conforms_in_a_directory() {
    data_store_reader_conforms(&Stores::in_a_directory());
}

#[test]
fn data_store_writer_conforms_in_a_directory() {
    assert_conforms_skipping(&block_on(data_store_writer::run(&Stores::in_a_directory())), &[]);
}

#[test]
fn store_engine_conforms_in_a_directory() {
    store_engine_conforms(&Stores::in_a_directory());
}

#[test]
fn kv_backend_conforms_in_a_directory() {
    assert_conforms_skipping(&block_on(kv_backend::run(&Stores::in_a_directory())), &[]);
}

#[test]
fn client_api_conforms_in_a_directory() {
    client_api_conforms(&Stores::in_a_directory());
}

#[test]
fn the_traits_share_one_keyspace_in_memory() {
    block_on(one_keyspace::run_all(&Stores::in_memory()));
}
