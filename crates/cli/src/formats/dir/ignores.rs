//! `Ignores`: tells an export which of its files an import would skip, before those files exist.

use ignore::gitignore::{Gitignore, GitignoreBuilder};
use pentad_keyspace::Bytes;

use super::paths::{check, directories, path_of};
use crate::error::Result;

/// The rules of the directories around the previous key. Keys ascend, so each `.gitignore` is read once.
#[derive(Default)]
pub(crate) struct Ignores {
    /// Each directory with its final slash, outermost first.
    around: Vec<(Vec<u8>, Gitignore)>,
}

impl Ignores {
    /// Whether the walk of an import skips the file of `key`. `get` reads the value of another key.
    pub(crate) fn hides(&mut self, key: &[u8], get: &dyn Fn(&[u8]) -> Result<Option<Bytes>>) -> Result<bool> {
        // The export refuses such a key for a better reason.
        if check(key).is_err() {
            return Ok(false);
        }
        self.around.retain(|(directory, _)| key.starts_with(directory));
        let mut parent_bytes = 0;
        for (depth, path) in directories(key).chain([key]).enumerate() {
            if depth == self.around.len() {
                let directory = key[..parent_bytes].to_vec();
                let text = get(&[&directory[..], b".gitignore"].concat())?.unwrap_or_default();
                self.around.push((directory, rules_of(&text)));
            }
            // The innermost file with a matching rule decides.
            let is_directory = path.len() < key.len();
            let mut verdicts = self.around[..=depth]
                .iter()
                .rev()
                .map(|(directory, rules)| rules.matched(path_of(&path[directory.len()..]), is_directory));
            let is_ignored =
                verdicts.find(|verdict| !verdict.is_none()).is_some_and(|verdict| verdict.is_ignore());
            if is_ignored || path[parent_bytes..] == *b".git" {
                return Ok(true);
            }
            parent_bytes = path.len() + 1;
        }
        Ok(false)
    }
}

fn rules_of(text: &[u8]) -> Gitignore {
    let mut rules = GitignoreBuilder::new(".");
    for line in String::from_utf8_lossy(text).trim_start_matches('\u{feff}').lines() {
        // The import skips an invalid line too.
        let _invalid = rules.add_line(None, line);
    }
    rules.build().unwrap_or_else(|_too_many| Gitignore::empty())
}
