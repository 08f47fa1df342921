//! The operator `?` for hot paths.
//!
//! The compiler gives both outcomes of a `?` similar odds. After a dozen of them it takes the rest of a function for
//! rare: it stops inlining there, and keeps the values in memory. These macros tell it which outcome is the rare one.

/// `?` for an option that is nearly always `Some`.
macro_rules! likely_some {
    ($option:expr) => {
        match $option {
            Some(value) => value,
            None => {
                std::hint::cold_path();
                return None;
            }
        }
    };
}

/// `?` for a result that is nearly always `Ok`.
macro_rules! likely_ok {
    ($result:expr) => {
        match $result {
            Ok(value) => value,
            Err(error) => {
                std::hint::cold_path();
                return Err(error);
            }
        }
    };
}

/// Returns `None` unless a condition holds, which it nearly always does.
macro_rules! require {
    ($condition:expr) => {
        if !$condition {
            std::hint::cold_path();
            return None;
        }
    };
}

pub(crate) use {likely_ok, likely_some, require};
