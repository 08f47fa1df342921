//! F13: after a power cut, a commit is complete, also with several namespaces, a range tombstone or only
//! system entries. Dropped namespaces and deleted ranges do not return.

use super::seeds::each_seed;
use crate::harness::scenarios::namespaces::namespaces;
use crate::harness::scenarios::ranges::ranges;
use crate::harness::scenarios::system_entries::system_entries;

#[test]
fn f13_commits_over_namespaces_and_drops_are_whole_after_a_cut() {
    let test = "f13_special_commits::f13_commits_over_namespaces_and_drops_are_whole_after_a_cut";
    each_seed(test, 200, namespaces);
}

#[test]
fn f13_deleted_ranges_are_gone_whole_after_a_cut() {
    let test = "f13_special_commits::f13_deleted_ranges_are_gone_whole_after_a_cut";
    each_seed(test, 200, ranges);
}

#[test]
fn f13_system_entries_and_the_keys_of_their_commit_survive_together_or_not_at_all() {
    let test =
        "f13_special_commits::f13_system_entries_and_the_keys_of_their_commit_survive_together_or_not_at_all";
    each_seed(test, 150, system_entries);
}
