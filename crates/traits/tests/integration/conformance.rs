//! Tests of the conformance suites: a reference store must pass them, and the same store with one defect must
//! fail.
//!
//! A test also fails if some rule has no defect that breaks it.

mod defect;
mod reference;

use std::collections::BTreeSet;

use defect::{DEFECTS, Defect, Suite};
use pentad_traits::conformance::{
    Factory, Report, Verdict, block_on, client_api, data_store_reader, data_store_writer, kv_backend,
    one_keyspace, store_engine,
};
use pentad_traits::{ClientApi, ErrorCode};
use reference::ReferenceFactory;

fn run(suite: Suite, defect: Option<Defect>) -> Report {
    let factory = ReferenceFactory::new(defect);
    match suite {
        Suite::Reader => block_on(data_store_reader::run(&factory)),
        Suite::Writer => block_on(data_store_writer::run(&factory)),
        Suite::Engine => store_engine::run(&factory),
        Suite::Kv => block_on(kv_backend::run(&factory)),
        Suite::Client => block_on(client_api::run(&factory)),
        Suite::Keyspace => block_on(one_keyspace::run(&factory)),
    }
}

/// All rules hold for the reference store, and none is skipped. Each rule has at least one defect in the
/// table, and is broken by every defect that the table lists for it.
fn suite_finds_every_defect(suite: Suite) {
    let sound = run(suite, None);
    sound.assert_conforms();
    for outcome in sound.outcomes() {
        assert_eq!(outcome.verdict, Verdict::Held, "{} was not checked", outcome.rule);
    }

    let mut missed = Vec::new();
    let listed = || DEFECTS.iter().filter(|(_, of, _)| *of == suite);
    let defects: BTreeSet<String> = listed().map(|(defect, ..)| format!("{defect:?}")).collect();
    for name in &defects {
        let of_defect = || listed().filter(|(defect, ..)| format!("{defect:?}") == *name);
        let defect = of_defect().next().map(|(defect, ..)| *defect);
        let broken = BTreeSet::from_iter(run(suite, defect).broken().map(|outcome| outcome.rule));
        for (_, _, rule) in of_defect().filter(|(_, _, rule)| !broken.contains(rule)) {
            missed.push(format!("{name} does not break {rule}; it breaks {broken:?}"));
        }
    }
    let proven: BTreeSet<&str> = listed().map(|(_, _, rule)| *rule).collect();
    let rules: BTreeSet<&str> = sound.outcomes().iter().map(|outcome| outcome.rule).collect();
    missed.extend(rules.difference(&proven).map(|rule| format!("no defect is listed for the rule {rule}")));
    missed.extend(proven.difference(&rules).map(|rule| format!("the listed rule {rule} does not exist")));
    assert!(missed.is_empty(), "{suite:?}:\n{}", missed.join("\n"));
}

#[test]
fn the_reader_suite_catches_every_defect() {
    suite_finds_every_defect(Suite::Reader);
}

#[test]
fn the_writer_suite_catches_every_defect() {
    suite_finds_every_defect(Suite::Writer);
}

#[test]
fn the_store_engine_suite_catches_every_defect() {
    suite_finds_every_defect(Suite::Engine);
}

#[test]
fn the_kv_backend_suite_catches_every_defect() {
    suite_finds_every_defect(Suite::Kv);
}

#[test]
fn the_client_api_suite_catches_every_defect() {
    suite_finds_every_defect(Suite::Client);
}

#[test]
fn the_suite_of_one_keyspace_catches_every_defect() {
    suite_finds_every_defect(Suite::Keyspace);
}

#[test]
#[should_panic(expected = "broken [compare_and_swap] it_compares_the_value: compare_and_swap(\"k\", Some(")]
fn run_all_panics_with_row_rule_and_finding() {
    block_on(kv_backend::run_all(&ReferenceFactory::new(Some(Defect::SwapIgnoresExpected))));
}

#[test]
fn run_all_passes_the_reference_store() {
    let factory = ReferenceFactory::new(None);
    block_on(async {
        data_store_reader::run_all(&factory).await;
        data_store_writer::run_all(&factory).await;
        kv_backend::run_all(&factory).await;
        client_api::run_all(&factory).await;
        one_keyspace::run_all(&factory).await;
    });
    store_engine::run_all(&factory);
}

#[test]
fn an_implementation_without_scans_refuses_them_by_name() {
    let store = block_on(ReferenceFactory::new(None).create());
    let error = block_on(store.scan_prefix("a")).unwrap_err();
    assert_eq!(error.code(), ErrorCode::InvalidRequest);
    assert!(error.message().ends_with("Store does not implement scan_prefix"), "{error}");
}
