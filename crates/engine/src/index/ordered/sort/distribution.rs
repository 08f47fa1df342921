//! A distribution sort for the first key bytes of a commit group, which are usually spread evenly.
//!
//! The sort distributes the numbers by their upper bits to about as many bins as there are numbers, and
//! finishes with an insertion sort (E. J. Isaac and R. C. Singleton, "Sorting by Address Calculation", 1956).
//! If a bin gets too many numbers, it falls back to a comparison sort.
//!
//! Invariant: the sort is stable.

use crate::env::large_vec;

/// Shorter inputs use a comparison sort.
const LENGTH_MIN: usize = 64;
/// The largest bin. It bounds the cost of the insertion sort.
const BIN_MAX: u32 = 12;

/// Sorts by number. Items with equal numbers keep their order.
pub(crate) fn sort<T: Copy>(items: &mut Vec<(u64, T)>) {
    if items.is_sorted_by_key(|(number, _)| *number) {
        return;
    }
    if items.len() < LENGTH_MIN || !distribute(items) {
        items.sort_by_key(|(number, _)| *number);
    }
}

/// Sorts by distribution. Returns `false` and changes nothing if a bin would be too large.
fn distribute<T: Copy>(items: &mut Vec<(u64, T)>) -> bool {
    let numbers = || items.iter().map(|(number, _)| *number);
    let least = numbers().min().unwrap_or_default();
    let range = numbers().max().unwrap_or_default() - least;
    // Use enough bits for one or two bins for each item.
    let bits = items.len().ilog2() + 1;
    let shift = (u64::BITS - range.leading_zeros()).saturating_sub(bits);
    let bin = |number: u64| usize::try_from((number - least) >> shift).expect("the bins fit into memory");
    let mut starts = large_vec((1 << bits) + 1);
    starts.resize((1 << bits) + 1, 0_u32);
    for number in numbers() {
        starts[bin(number) + 1] += 1;
    }
    if starts.iter().any(|count| *count > BIN_MAX) {
        return false;
    }
    let mut start = 0;
    for count in &mut starts {
        start += *count;
        *count = start;
    }
    let mut sorted = large_vec(items.len());
    sorted.extend_from_slice(items);
    for item in &*items {
        let next = &mut starts[bin(item.0)];
        sorted[usize::try_from(*next).expect("it is below the length")] = *item;
        *next += 1;
    }
    // Each item is now within a few steps of its position.
    for at in 1..sorted.len() {
        let item = sorted[at];
        let mut to = at;
        while to > 0 && sorted[to - 1].0 > item.0 {
            sorted[to] = sorted[to - 1];
            to -= 1;
        }
        sorted[to] = item;
    }
    *items = sorted;
    true
}

#[cfg(all(test, not(loom)))]
mod tests {
    use super::sort;

    fn assert_sorts(numbers: impl Iterator<Item = u64>) {
        let mut items: Vec<(u64, usize)> = numbers.enumerate().map(|(at, number)| (number, at)).collect();
        let mut expected = items.clone();
        expected.sort();
        sort(&mut items);
        assert_eq!(items, expected);
    }

    #[test]
    fn numbers_of_any_distribution_are_sorted_and_equal_ones_keep_their_order() {
        let mut random = pentad_testkit::Random::new(1);
        let mut next = || random.bits();
        for length in [0, 1, 2, 63, 64, 65, 127, 128, 1000, 5000] {
            let spread: Vec<u64> = (0..length).map(|_| next()).collect();
            assert_sorts(spread.iter().copied());
            // Few distinct values, one outlier, all equal, ascending, and descending.
            assert_sorts(spread.iter().map(|number| number % 7));
            assert_sorts(spread.iter().map(|number| number % 300).chain([u64::MAX]));
            assert_sorts(spread.iter().map(|_| 5));
            assert_sorts(0..length);
            assert_sorts((0..length).rev().map(|number| number << 40));
        }
        assert_sorts((0..200).map(|number| if number % 2 == 0 { 0 } else { u64::MAX }));
    }
}
