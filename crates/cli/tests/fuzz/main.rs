//! Runs the fuzz target of the command without a fuzzer: on every input of the committed corpus, and on some
//! random mutations. `cargo xtask fuzz command` runs the same function under libFuzzer.

#[path = "../../../engine/tests/fuzz/corpus.rs"]
mod corpus;

#[test]
fn the_parsers_survive_the_corpus_and_random_changes_of_it() {
    corpus::replay("command", pentad::fuzzing::command, 3_000);
}
