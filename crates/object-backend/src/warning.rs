//! Sends the warnings of this crate into the channel that all crates of Pentad share.

/// Formats a warning, and reports it in the name of the calling module.
macro_rules! warning {
    ($($text:tt)+) => {
        pentad_keyspace::warnings::warn(module_path!(), &format!($($text)+))
    };
}

pub(crate) use warning;
