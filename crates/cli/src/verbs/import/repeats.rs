//! Finds the rows of an input that repeat a key, in bounded memory.
//!
//! Invariant: a row is compared with the row before it, and with the hashes of the first [`KEYS_MAX`] keys. If
//! a repeat could have escaped that, the note says so.

use std::collections::HashSet;

use pentad_engine::key_hash;

use crate::formats::Row;
use crate::text::human::count;
use crate::verbs::import::remarks::Occurrences;

/// This many hashes take 38 MB.
const KEYS_MAX: usize = 3_500_000;
/// The values of this many rows are examined for swapped columns.
const VALUES_MAX: usize = 1_000;

/// The keys seen so far.
#[derive(Debug)]
pub(crate) struct Repeats {
    /// The hashes of the first keys, each combined with the hash of its namespace.
    keys: HashSet<u64>,
    keys_max: usize,
    repeated: Occurrences,
    /// The namespace and the key of the previous row.
    previous: Option<(Option<String>, Vec<u8>)>,
    /// In sorted rows, equal keys are neighbours.
    is_sorted: bool,
    /// Keys that did not fit into `keys`.
    forgotten: u64,
    /// The hashes of the first values.
    values: HashSet<u64>,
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

    /// Examines a row.
    pub(crate) fn see(&mut self, row: &Row) {
        let order =
            self.previous.as_ref().map(|(namespace, key)| (namespace, key).cmp(&(&row.namespace, &row.key)));
        self.is_sorted &= order.is_none_or(|order| order.is_le());
        let (namespace, key) = self.previous.get_or_insert_default();
        namespace.clone_from(&row.namespace);
        key.clone_from(&row.key);
        let namespace = row.namespace.as_ref().map_or(0, |name| key_hash(name.as_bytes()).rotate_left(1));
        let hash = key_hash(&row.key) ^ namespace;
        let has_room = self.keys.len() < self.keys_max;
        let is_known = if has_room { !self.keys.insert(hash) } else { self.keys.contains(&hash) };
        if is_known || order.is_some_and(|order| order.is_eq()) {
            self.repeated.note(row.line, &row.key);
        } else if !has_room {
            self.forgotten += 1;
        }
        if !self.has_equal_values && self.values.len() < VALUES_MAX {
            self.has_equal_values = !self.values.insert(key_hash(&row.value));
        }
    }

    /// The notes to print. `may_be_swapped` says that nothing named the columns.
    pub(crate) fn notes(&self, may_be_swapped: bool) -> Vec<String> {
        let mut notes = Vec::new();
        if let Some(rows) = self.repeated.summary("row", "rows") {
            let mut note = format!("{rows} repeated a key; the last value of each key is in the store");
            if may_be_swapped && !self.has_equal_values {
                note.push_str("; if the columns are swapped, use --key 2 --value 1");
            }
            notes.push(note);
        }
        if self.forgotten > 1 && !self.is_sorted {
            notes.push(format!(
                "the search for repeated keys covered the first {} keys; a later key may have been repeated without a note",
                count(self.keys_max as u64)
            ));
        }
        notes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The notes on these keys, with a capacity of two.
    fn notes(keys: &str) -> String {
        let mut repeats = Repeats { keys_max: 2, ..Repeats::new() };
        for (key, line) in keys.bytes().zip(1..) {
            repeats.see(&Row::new(vec![key], Vec::new(), line));
        }
        assert!(repeats.keys.len() <= 2);
        repeats.notes(false).join("\n")
    }

    #[test]
    fn beyond_its_memory_the_search_is_exact_or_says_that_it_is_not() {
        assert_eq!(notes("abcdef"), "");
        let sorted = notes("abcdde");
        assert!(sorted.starts_with("1 row, the first on line 5") && !sorted.contains("covered"), "{sorted}");
        let early = notes("abcda");
        assert!(early.starts_with("1 row, the first on line 5") && early.contains("covered"), "{early}");
        assert!(notes("abcdc").starts_with("the search for repeated keys covered the first 2 keys"));
    }
}
