//! Warns of the options that a place ignores.

use pentad_keyspace::warnings;
use pentad_keyspace::{Address, Durability};

use super::Options;

impl Options {
    /// Warns if the store at `address` ignores some of these options. An option that is switched off has its effect in
    /// every place, so it causes no warning.
    pub(super) fn warn_of_ignored(&self, address: &Address) {
        let mut ignored = Vec::new();
        let place = match address {
            Address::Directory(_) => return,
            Address::Bucket(_) => "a bucket",
            Address::Cluster(_) => {
                if self.durability == Durability::Deferred {
                    ignored.push("durability");
                }
                #[cfg(feature = "directory")]
                if self.retention.is_some() {
                    ignored.push("retention");
                }
                #[cfg(feature = "directory")]
                if self.lock_timeout.is_some_and(|timeout| !timeout.is_zero()) {
                    ignored.push("lock_timeout");
                }
                "a cluster"
            }
        };
        #[cfg(feature = "directory")]
        ignored.extend(self.only_for_a_directory());
        warn(place, &ignored);
    }

    /// The names of the options that are switched on, and that only a directory has.
    #[cfg(feature = "directory")]
    fn only_for_a_directory(&self) -> impl Iterator<Item = &'static str> {
        let options = [
            ("shared", self.is_shared == Some(true)),
            ("compression", self.is_compressed == Some(true)),
            ("index_memory_bytes", self.index_memory_bytes.is_some()),
            ("scrub", self.scrub_bytes_per_second.is_some_and(|rate| rate > 0)),
            ("whole_history", self.has_whole_history == Some(true)),
        ];
        options.into_iter().filter(|(_, is_on)| *is_on).map(|(name, _)| name)
    }
}

/// Warns that `place` ignores the options with these names, unless there are none.
pub(super) fn warn(place: &str, names: &[&str]) {
    if !names.is_empty() {
        let text = format!("{place} ignores these options: `{}`", names.join("`, `"));
        warnings::warn(module_path!(), &text);
    }
}
