//! Runs the unit, integration and doc tests of the main workspace.
//!
//! `cargo test` runs one test program after the other, but the tests of a cluster mostly wait for elections,
//! time-outs and other processes. So this task runs several programs at once.

use std::env;

use clap::Args;

use crate::commands::build::{self, APART, Scope};
use crate::error::{Error, Result};
use crate::programs::{Kind, Program};
use crate::run::{Task, Tests, side_by_side};
use crate::workspace::Workspace;

/// How many test programs run at the same time.
const PROGRAMS_AT_ONCE: usize = 4;

/// Parts of the names of the tests that `ci --all` leaves to `ci --slow`. These few take half of the processor time.
const LONG: &[&str] = &[
    // Suites that also run in other places.
    "_conforms_on_a_follower",
    "_conforms_over_the_network",
    "kv_backend_conforms_on_three_nodes",
    "all_five_interfaces_conform_in_a_bucket",
    "a_client_of_three_nodes_behaves_like_every_place",
    "a_served_bucket_behaves_like_every_place",
    "applications_run_on_a_client",
    "applications_run_on_a_served_bucket",
    "tables_migrate_in_a_bucket",
    "tables_migrate_in_a_cluster",
    // Large inputs.
    "short_streams::f14_",
    "f14_short_streams_of_a_bucket",
    "f24_an_answer_that_is_too_long",
    "f24_short_values_that_no_message_holds",
    "a_million_lines_go_in",
    "an_endless_row_is_refused",
    // Long programs and scenarios.
    "_suite_catches_every_defect",
    "answers_are_those_of_etcd",
    "three_nodes_agree_through_outages",
    "three_nodes_reply_like_one_redis",
    "store::tests::model::reads_",
    "scripted_tests::catch_up::",
    "scripted_tests::slow::",
    "f25_entries_and_backups_come_back",
    "f30_servers_of_a_bucket_lose",
    "f37_the_recipes_undo",
    "f47_an_export_and_its_import",
];

/// Parts of the names of the tests that [`Scope::Quick`] leaves out, by the directory of their crate. They take
/// too long with an unoptimised engine.
const SLOW: &[(&str, &str)] = &[
    (
        "engine",
        "crash:: over_time:: planted:: replay:: busy_recovery:: index_files:: page_cache:: processes:: index:: \
         sort::tests:: segment_table:: api::by_hash:: api::concurrency:: api::key_revisions:: api::listing:: \
         api::ranges::f12 an_ordered_map with_a_model more_keys_than three_hundred_idle \
         api::dictionaries:: api::undo:: twenty_times backup_faults:: continuous_backup:: linked_segments:: \
         rewrite::tests:: api::system_entries:: f35_a_served_watch golden::backups:: the_first_commit_raises \
         api::overlapping_ranges:: f09_an_evicting_store counted_overhead_evicts a_later_backup_of_a_small",
    ),
    ("local-backend", "conforms_ collisions:: more_operations"),
    (
        "cli",
        "cluster:: endpoints_namespaces:: follow:: a_released_node f22_ process:: spreadsheets:: a_million \
         restorable:: undo:: transfer::evictions::",
    ),
];
/// Test programs that [`Scope::Quick`] leaves out.
const SLOW_PROGRAMS: [&str; 2] = ["allocations", "fuzz"];
/// The quick tests of `pentad-any`: those on a directory, and the combinations.
const QUICK_PLACES: [&str; 6] =
    ["a_directory_behaves", "on_a_directory_without", "of_one_directory", "codecs::", "ports::", "f41_"];
/// [`Scope::Quick`] runs one seed of this test of the engine.
const POWER_CUTS: &str = "f01_random_programs_with_power_cuts_keep_a_prefix";

/// The selection of tests.
#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// Use the build of `ci --all`, and not that of `ci`
    #[arg(long)]
    pub(crate) all: bool,
    /// Only the tests whose names contain one of these
    #[arg(value_name = "NAME")]
    names: Vec<String>,
}

/// Runs the tests of [`Scope::Quick`].
pub(crate) fn check_quickly(workspace: &Workspace) -> Result<String> {
    run_selected(workspace, Scope::Quick, &[], &[])
}

/// Runs all tests except the [`LONG`] ones.
pub(crate) fn check(workspace: &Workspace) -> Result<String> {
    run_selected(workspace, Scope::All, &[], LONG)
}

/// Runs the [`LONG`] tests.
pub(crate) fn check_long(workspace: &Workspace) -> Result<String> {
    run_selected(workspace, Scope::All, LONG, &[])
}

/// Builds and runs the selected tests.
pub(crate) fn perform(workspace: &Workspace, Arguments { all, names }: &Arguments) -> Result<String> {
    let scope = if *all { Scope::All } else { Scope::Quick };
    run_selected(workspace, scope, &Vec::from_iter(names.iter().map(String::as_str)), &[])
}

/// Runs the tests whose names contain one of `names`, or all if that is empty, but none with one of `left_out`.
fn run_selected(workspace: &Workspace, scope: Scope, names: &[&str], left_out: &[&str]) -> Result<String> {
    let all = scope == Scope::All;
    let mut built = scope.programs(workspace)?;
    built.retain(|program| program.kind == Kind::Test && !APART.contains(&&*program.name));
    let is_quick = !all && names.is_empty();
    built.retain(|program| !is_quick || !SLOW_PROGRAMS.contains(&&*program.name));
    // The longest ones first.
    built.sort_by_key(|it| (!matches!(&*it.name, "integration" | "places"), it.directory.clone()));
    let task = |program: &Program| {
        let mut arguments = names.to_vec();
        if is_quick {
            let slow = SLOW.iter().filter(|(directory, _)| program.directory.ends_with(directory));
            arguments.extend(slow.flat_map(|(_, names)| names.split(' ')).flat_map(|name| ["--skip", name]));
            if program.name == "places" {
                arguments.extend(QUICK_PLACES);
            }
        }
        arguments.extend(left_out.iter().flat_map(|name| ["--skip", name]));
        program
            .test(&arguments)
            .variable("PENTAD_WITHOUT_BUCKETS", &build::without_buckets(workspace).to_string_lossy())
            // A different snapshot fails its test, but is not written beside the old one, because a check changes
            // nothing.
            .variable("INSTA_UPDATE", env::var("INSTA_UPDATE").as_deref().unwrap_or("no"))
    };
    let doc = (all && names.is_empty()).then(|| scope.cargo(workspace, &["test", "--doc", "--no-fail-fast"]));
    let power_cuts = built
        .iter()
        .find(|program| is_quick && program.name == "integration" && program.directory.ends_with("engine"))
        .map(|engine| engine.test(&[POWER_CUTS]).variable("PENTAD_SIM_SEED", "1"));
    run(doc.into_iter().chain(built.iter().map(task)).chain(power_cuts).collect())
}

/// Runs all test programs, even after a failure, so that one run shows all failures. Repeats their reports at
/// the end, where the output of later programs cannot bury them.
pub(super) fn run(tasks: Vec<Task>) -> Result<String> {
    let outcomes = side_by_side(PROGRAMS_AT_ONCE, tasks, |task| {
        let (output, tests) = task.run_tests_apart();
        println!("{output}");
        (output, tests)
    });
    let mut all = Tests::default();
    let mut failed = Vec::new();
    for (output, outcome) in outcomes {
        match outcome {
            Ok(tests) => all.add(tests),
            // A program without tests, such as that of a binary with all its code in a library, is not an
            // error.
            Err(Error::NoTest { .. }) => {}
            Err(error) => {
                println!("{}", report_of_failures(&output));
                failed.push(error);
            }
        }
    }
    if let Some(first) = failed.pop() {
        for error in failed {
            println!("{error}");
        }
        return Err(first);
    }
    if all.passed == 0 {
        return Err(Error::NoTest { command: "cargo xtask test".to_owned() });
    }
    Ok(all.note())
}

/// The part of a test program's output that explains its failed tests. It is empty if the program has crashed.
fn report_of_failures(output: &str) -> &str {
    output.find("\nfailures:\n").map_or("", |start| &output[start..])
}

#[cfg(test)]
mod tests {
    use super::report_of_failures;

    #[test]
    fn the_report_of_failures_leaves_out_the_list_of_all_tests() {
        let list = "running 2 tests\ntest good ... ok\ntest bad ... FAILED\n";
        let report = "\nfailures:\n\n---- bad stdout ----\nno disk\n\nfailures:\n    bad\n";
        assert_eq!(report_of_failures(&format!("{list}{report}")), report);
        assert_eq!(report_of_failures(list), "");
    }
}
