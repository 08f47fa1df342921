//! Maps hashes to keys, given a file with one key per line.

use std::collections::HashMap;
use std::io::{BufRead, Read as _};
use std::path::Path;

use pentad_engine::{KEY_BYTES_MAX, key_hash};

use crate::error::{Failure, Result};
use crate::text::escape::{escape, unescape};
use crate::text::human::count;

/// The longest key, with the escape `\xNN` for each byte.
const LINE_BYTES_MAX: u64 = 4 * KEY_BYTES_MAX as u64;

/// Keys by their hashes.
#[derive(Debug, Default)]
pub(crate) struct Names(HashMap<u64, Vec<u8>>);

impl Names {
    /// Parses the keys in the lines of the file at `path`, whose contents are `text`. With `raw` a backslash
    /// stands for itself.
    ///
    /// # Errors
    ///
    /// [`Failure::Input`] for a line that is too long for a key, for a backslash that begins no escape, and
    /// for two keys with one hash.
    pub(crate) fn read(path: &Path, mut text: impl BufRead, raw: bool) -> Result<Self> {
        let mut names = HashMap::new();
        for number in 1.. {
            let refused =
                |what: String| Failure::Input(format!("{} line {}: {what}", path.display(), count(number)));
            let mut line = Vec::new();
            let read = text.by_ref().take(LINE_BYTES_MAX + 1).read_until(b'\n', &mut line);
            if read.map_err(|error| Failure::io("read", path, error))? == 0 {
                break;
            }
            line.pop_if(|last| *last == b'\n');
            if line.len() as u64 > LINE_BYTES_MAX {
                return Err(refused(format!("the key is longer than the limit of {KEY_BYTES_MAX} bytes")));
            }
            let key = if raw { line } else { unescape(&line).map_err(refused)? };
            let hash = key_hash(&key);
            let replaced = names.insert(hash, key);
            if let Some(other) = replaced
                && other != names[&hash]
            {
                let what = format!("{} and {} have the same hash", escape(&other), escape(&names[&hash]));
                return Err(refused(what));
            }
        }
        Ok(Self(names))
    }

    pub(crate) fn get(&self, hash: u64) -> Option<&[u8]> {
        self.0.get(&hash).map(Vec::as_slice)
    }

    /// The name of the key with this hash in messages.
    pub(crate) fn shown(&self, hash: u64) -> String {
        self.get(hash).map_or_else(
            || format!("the key with the hash {hash:016x}"),
            |key| format!("key {}", escape(key)),
        )
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }
}
