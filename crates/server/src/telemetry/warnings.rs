//! `Warnings`: logs each problem once instead of every time it occurs.
//!
//! Invariant: a problem is logged when it begins and when its cause changes. After it has ended, it can be
//! logged again.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};

/// The number of remembered problems. If there are more, some are logged again.
const SUBJECTS_MAX: usize = 1_000;

/// The logged problems, by their subject.
#[derive(Debug, Default)]
pub struct Warnings {
    logged: Mutex<HashMap<String, String>>,
}

impl Warnings {
    /// Whether to log this problem. False if the same one was the last about this subject.
    pub fn should_log(&self, about: &str, what: &str) -> bool {
        let mut logged = self.logged.lock().unwrap_or_else(PoisonError::into_inner);
        if logged.get(about).is_some_and(|logged| logged == what) {
            return false;
        }
        if logged.len() >= SUBJECTS_MAX {
            logged.clear();
        }
        logged.insert(about.to_owned(), what.to_owned());
        true
    }

    /// Forgets the problem of a subject that has recovered. Returns whether there was one.
    pub fn resolve(&self, about: &str) -> bool {
        self.logged.lock().unwrap_or_else(PoisonError::into_inner).remove(about).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: the leader logged two lines per second about a follower that was away.
    #[test]
    fn f21_a_problem_is_logged_when_it_begins_and_when_it_changes() {
        let warnings = Warnings::default();
        let logged = |about, what| warnings.should_log(about, what);
        assert!(logged("node 2", "gone") && !logged("node 2", "gone") && logged("node 3", "gone"));
        assert!(logged("node 2", "refuses") && !logged("node 2", "refuses"));
        assert!(warnings.resolve("node 2") && !warnings.resolve("node 2"));
        assert!(logged("node 2", "refuses"));
    }

    #[test]
    fn f24_what_is_remembered_is_bounded() {
        let warnings = Warnings::default();
        for number in 0..3 * SUBJECTS_MAX {
            assert!(warnings.should_log(&number.to_string(), "gone"));
        }
        assert!(warnings.logged.lock().unwrap().len() <= SUBJECTS_MAX);
    }
}
