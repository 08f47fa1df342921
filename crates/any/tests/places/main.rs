//! One suite of behaviour for every backend, in every state.
//!
//! | file | what is in it |
//! | --- | --- |
//! | `site.rs` | the places, and how each is restarted or loses its leader |
//! | `state.rs` | the entries that every store begins with, and the states |
//! | `rules/` | the behaviour beyond the five traits |
//! | `tokens.rs` | the same rules with a token for a prefix |
//! | `applications.rs` | transactions under contention and injected errors |
//! | `turns.rs` | transactions beside clients that are dead, idle or very busy |
//! | `locks.rs` | exclusive transactions beside waiters, evictions and changes of the leader |
//! | `asynchronous.rs` | the asynchronous handle, typed tables and backups |
//! | `backups.rs` | continuous backups, and targets that lose, change and refuse objects |
//! | `erasure.rs` | secrets beside a continuous backup, and the names of dropped namespaces |
//! | `large_commits.rs` | watches of large range deletes, and of commits that are longer than the retention |
//! | `cursors.rs` | random moves of cursors, and what they keep open |
//! | `handles.rs` | options, maintenance and exclusive transactions |
//! | `plain_ranges.rs` | a plain delete that a new table overtakes, and one whose token may only write |
//! | `migrations.rs` | migrations of tables beside interruptions, rivals, readers and writers |
//! | `warnings.rs` | the channel for warnings |
//! | `ports.rs` | the habits of programs that come from redb |
//! | `exports.rs` | the names that each backend exports for the five traits |
//! | `conformance.rs` | the suites of the five traits |
//! | `program.rs` | a random program, whose answers must equal those of a store in memory |
//! | `combinations.rs` | that program between maintenance, kills and copies, with the options of `setup.rs` |
//! | `outages.rs` | ranges, readers and watches of a client whose node stops |
//! | `feeds.rs` | named feeds through restarts, rivals, prunes and copies |
//! | `listings.rs` | a snapshot, and the watch that continues it |
//! | `between.rs` | copies between places, addresses, and the example of the README |
//!
//! `cargo test -p pentad-any` runs one suite on a directory, a served directory, a node and a client of three
//! nodes; `cargo xtask object` runs it on a bucket, and on a client of its servers. Each store is tested new,
//! restarted, pruned and with expired keys, and a cluster also after the loss of its leader. The suite has
//! the conformance suites of the five traits, rules for everything beyond them, and a random program whose
//! answers must equal those of a store in memory.
//!
//! To save time, each conformance suite runs in one state of each place. With `PENTAD_EVERY_STATE=1` it runs
//! in all of them.

mod applications;
mod asynchronous;
mod backups;
mod between;
mod codecs;
mod combinations;
mod conformance;
mod cursors;
mod erasure;
mod exports;
mod feeds;
mod handles;
mod large_commits;
mod listings;
mod locks;
mod migrations;
#[cfg(feature = "object")]
mod object;
mod outages;
mod plain_ranges;
mod ports;
mod program;
mod rules;
mod setup;
mod short_streams;
mod site;
mod state;
mod tokens;
mod turns;
mod warnings;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::thread;

use site::{Place, Site};
use state::State;

/// Runs the suite on a store for each state. The stores mostly wait, so they run side by side.
fn check(place: Place, states: &[State]) {
    let failed: Vec<String> = thread::scope(|scope| {
        let runs: Vec<_> = states
            .iter()
            .map(|&state| {
                let thread = thread::Builder::new().name(format!("{place:?}, {state:?}"));
                thread.spawn_scoped(scope, move || failures(place, state, states)).unwrap()
            })
            .collect();
        runs.into_iter().flat_map(|run| run.join().unwrap()).collect()
    });
    assert!(failed.is_empty(), "{failed:#?}");
}

/// The conformance suites take most of the time. So the states divide them among themselves, unless
/// `PENTAD_EVERY_STATE` is set.
fn failures(place: Place, state: State, states: &[State]) -> Vec<String> {
    let is_whole = std::env::var_os("PENTAD_EVERY_STATE").is_some();
    let turn = states.iter().position(|other| *other == state).unwrap();
    // A single-node cluster has no other leader.
    let place = if (place, state) == (Place::Node, State::NewLeader) { Place::NodeOfThree } else { place };
    let mut site = Site::start(place);
    let mut program = program::Program::begin(&site.database());
    let case = state.enter(&mut site);
    let mut failed = Vec::new();
    let mut run = |name: &str, rule: &mut dyn FnMut()| {
        if catch_unwind(AssertUnwindSafe(rule)).is_err() {
            failed.push(format!("{place:?}, {state:?}: {name}"));
        }
    };
    for (name, rule) in rules::ALL {
        run(name, &mut || rule(&case));
    }
    run("the random program", &mut || program.finish(&case.database));
    for (number, (name, suite)) in conformance::ALL.into_iter().enumerate() {
        if is_whole || number % states.len() == turn {
            run(name, &mut || suite(&case.database, place));
        }
    }
    failed
}

#[test]
fn f16_f17_a_directory_behaves_like_every_place() {
    check(Place::Directory, &State::OF_ONE_COPY);
}

#[test]
fn f16_f17_a_served_directory_behaves_like_every_place() {
    check(Place::ServedDirectory, &State::OF_ONE_COPY);
}

#[test]
fn f16_f17_a_node_behaves_like_every_place() {
    check(Place::Node, &[&State::OF_ONE_COPY[..], &[State::NewLeader]].concat());
}

#[test]
fn f16_f17_a_client_of_three_nodes_behaves_like_every_place() {
    check(Place::ClientOfThree, &[&State::OF_ONE_COPY[..], &[State::NewLeader]].concat());
}
