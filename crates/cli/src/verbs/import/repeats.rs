//! Finds the rows of an import that repeat a key, in bounded memory.
//!
//! Such a row replaces the value of an earlier row, so the user gets a note after the import. The search
//! compares each row in two ways:
//!
//! - with the hashes of the first [`KEYS_MAX`] keys, which finds every repeat of those keys;
//! - with the row before it, which finds every repeat in a sorted input of any length.
//!
//! Invariant: if a repeat could have escaped both comparisons, a note says so.

use std::collections::HashSet;

use pentad_engine::key_hash;

use crate::formats::Row;
use crate::text::human::count;
use crate::verbs::import::remarks::Occurrences;

/// This many hashes take 38 MB.
const KEYS_MAX: usize = 3_500_000;
/// The values of this many rows are examined for swapped columns.
const VALUES_MAX: usize = 1_000;

#[derive(Debug)]
pub(crate) struct Repeats {
    /// The hashes of the first keys, each combined with the hash of its namespace.
    keys: HashSet<u64>,
    /// The most hashes in `keys`. Only tests lower it from [`KEYS_MAX`].
    keys_max: usize,
    /// The rows that have repeated a key.
    repeated: Occurrences,
    /// The namespace and the key of the previous row.
    previous: Option<(Option<String>, Vec<u8>)>,
    /// Whether the rows so far ascend by namespace and key. Equal keys are then neighbours.
    is_sorted: bool,
    /// How many keys did not fit into `keys`.
    forgotten: u64,
    /// The hashes of the first values. If keys repeat and values do not, the two columns may be swapped.
    values: HashSet<u64>,
    /// Whether two of the first values are equal.
    has_equal_values: bool,
}

impl Repeats {
    pub(crate) fn new() -> Self {
        Self {
            keys: HashSet::new(),
            keys_max: KEYS_MAX,
            repeated: Occurrences::default(),
            previous: None,
            is_sorted: true,
            forgotten: 0,
            values: HashSet::new(),
            has_equal_values: false,
        }
    }

    pub(crate) fn see(&mut self, row: &Row) {
        let repeats_previous_key = self.compare_with_previous(row);
        let hash = hash_with_namespace(row);
        let has_room = self.keys.len() < self.keys_max;
        // `insert` returns false if the set has the hash already.
        let repeats_early_key = if has_room { !self.keys.insert(hash) } else { self.keys.contains(&hash) };
        if repeats_early_key || repeats_previous_key {
            self.repeated.note(row.line, &row.key);
        } else if !has_room {
            self.forgotten += 1;
        }

        if !self.has_equal_values && self.values.len() < VALUES_MAX {
            let is_new_value = self.values.insert(key_hash(&row.value));
            self.has_equal_values = !is_new_value;
        }
    }

    /// Returns whether `row` has the namespace and the key of the previous row. Also updates `is_sorted`, and
    /// makes `row` the previous row.
    fn compare_with_previous(&mut self, row: &Row) -> bool {
        let Some((namespace, key)) = &mut self.previous else {
            self.previous = Some((row.namespace.clone(), row.key.clone()));
            return false;
        };
        let order = (&*namespace, &*key).cmp(&(&row.namespace, &row.key));
        self.is_sorted &= order.is_le();
        namespace.clone_from(&row.namespace);
        key.clone_from(&row.key);
        order.is_eq()
    }

    /// The notes to print after the last row. `may_be_swapped` says that the input is a table whose key and
    /// value columns the user has not chosen.
    pub(crate) fn notes(&self, may_be_swapped: bool) -> Vec<String> {
        let mut notes = Vec::new();
        if let Some(rows) = self.repeated.summary("row", "rows") {
            let mut note = format!("{rows} repeated a key; the last value of each key is in the store");
            if may_be_swapped && !self.has_equal_values {
                note.push_str("; if the columns are swapped, use --key 2 --value 1");
            }
            notes.push(note);
        }
        // An unnoticed repeat needs two forgotten keys. In a sorted input they would have been neighbours.
        if self.forgotten > 1 && !self.is_sorted {
            notes.push(format!(
                "the search for repeated keys covered the first {} keys; a later key may have been repeated \
                 without a note",
                count(self.keys_max as u64)
            ));
        }
        notes
    }
}

/// Hashes the key of a row together with its namespace.
fn hash_with_namespace(row: &Row) -> u64 {
    // Without the rotation, a namespace and a key could trade places and give the same result.
    let namespace_hash = row.namespace.as_ref().map_or(0, |name| key_hash(name.as_bytes()).rotate_left(1));
    key_hash(&row.key) ^ namespace_hash
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The notes on an input with one row for each letter of `keys`. The search remembers only two keys.
    fn notes(keys: &str) -> String {
        let mut repeats = Repeats { keys_max: 2, ..Repeats::new() };
        for (key, line) in keys.bytes().zip(1..) {
            repeats.see(&Row::new(vec![key], Vec::new(), line));
        }
        assert!(repeats.keys.len() <= 2);
        let may_be_swapped = false;
        repeats.notes(may_be_swapped).join("\n")
    }

    #[test]
    fn beyond_its_memory_the_search_is_exact_or_says_that_it_is_not() {
        // In a sorted input, the search is exact, with or without a repeat.
        assert_eq!(notes("abcdef"), "");
        let sorted = notes("abcdde");
        assert!(sorted.starts_with("1 row, the first on line 5") && !sorted.contains("covered"), "{sorted}");

        // The search remembers `a`, so it finds that repeat, but it admits that it may have missed others.
        let early = notes("abcda");
        assert!(early.starts_with("1 row, the first on line 5") && early.contains("covered"), "{early}");

        // The search has forgotten `c`, so it misses that repeat, and only warns.
        assert!(notes("abcdc").starts_with("the search for repeated keys covered the first 2 keys"));
    }
}
