//! F01, F07, F11, F20: values that a store has in the segments of a record log survive the failures of both.

use super::seeds::each_seed;
use crate::harness::scenarios::linked::cuts;

#[test]
fn f01_f07_f20_values_in_linked_segments_survive_cuts_and_failures() {
    each_seed("f20_linked::f01_f07_f20_values_in_linked_segments_survive_cuts_and_failures", 60, cuts);
}
