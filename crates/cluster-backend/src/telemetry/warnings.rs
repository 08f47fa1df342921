//! `Warnings`: logs each problem once instead of every time it occurs.
//!
//! Invariant: a problem is logged when it begins and when its cause changes. After it has ended, it can be
//! logged again.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};

/// The number of remembered problems. If there are more, some are logged again.
const TROUBLES_MAX: usize = 1_000;

/// The logged problems, by their subject.
#[derive(Debug, Default)]
pub(crate) struct Troubles {
    said: Mutex<HashMap<String, String>>,
}

impl Troubles {
    /// Whether to log this problem. False if the same one was the last about this subject.
    pub(crate) fn is_news(&self, about: &str, what: &str) -> bool {
        let mut said = self.said.lock().unwrap_or_else(PoisonError::into_inner);
        if said.get(about).is_some_and(|said| said == what) {
            return false;
        }
        if said.len() >= TROUBLES_MAX {
            said.clear();
        }
        said.insert(about.to_owned(), what.to_owned());
        true
    }

    /// Forgets the problem of a subject that has recovered. Returns whether there was one.
    pub(crate) fn is_over(&self, about: &str) -> bool {
        self.said.lock().unwrap_or_else(PoisonError::into_inner).remove(about).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: the leader logged two lines a second about a follower that was away.
    #[test]
    fn f21_a_trouble_is_said_when_it_begins_and_when_it_changes() {
        let troubles = Troubles::default();
        let said = |about, what| troubles.is_news(about, what);
        assert!(said("node 2", "gone") && !said("node 2", "gone") && said("node 3", "gone"));
        assert!(said("node 2", "refuses") && !said("node 2", "refuses"));
        assert!(troubles.is_over("node 2") && !troubles.is_over("node 2"));
        assert!(said("node 2", "refuses"));
    }

    #[test]
    fn f24_what_is_remembered_is_bounded() {
        let troubles = Troubles::default();
        for number in 0..3 * TROUBLES_MAX {
            assert!(troubles.is_news(&number.to_string(), "gone"));
        }
        assert!(troubles.said.lock().unwrap().len() <= TROUBLES_MAX);
    }
}
