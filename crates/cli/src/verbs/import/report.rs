//! The final report of an import: its result, and commands to try next.
//!
//! During the import, `Examples` picks a few of the imported keys. Afterwards `lines` formats the report
//! for people, with three example commands that use those keys. With `--json`, `object` formats the counts
//! for programs instead.

use std::time::Duration;

use serde_json::{Map, Value, json};

use crate::place::loader::Loaded;
use crate::terminal::output::{program, shell_key, shell_option, shell_word};
use crate::text::human;
use crate::text::json::insert_bytes;
use crate::verbs::import::feed::Skipped;

/// A longer key is not taken for the name of a readme file.
const README_KEY_BYTES_MAX: usize = 16;

/// The store that got the entries, as the user named it on the command line.
#[derive(Clone, Debug)]
pub(crate) struct Destination {
    /// `--store` or `--endpoints`.
    pub(crate) option: &'static str,
    /// The value of that option.
    pub(crate) name: String,
    /// The option that names the encryption key of the store, with its value.
    pub(crate) key_option: Option<String>,
}

impl Destination {
    /// The options with which another command reaches this store, quoted for a shell.
    fn shell_options(&self) -> String {
        let mut options = vec![format!("{} {}", self.option, shell_word(&self.name))];
        options.extend(self.key_option.clone());
        options.join(" ")
    }
}

/// Keys of this import to use in example commands.
#[derive(Clone, Debug, Default)]
pub(crate) struct Examples {
    first: Option<Vec<u8>>,
    /// The key of a readme file, which people look for first.
    readme: Option<Vec<u8>>,
    /// A key of several parts, such as `crates/cli`, whose first part is a useful prefix.
    with_prefix: Option<Vec<u8>>,
    /// The typed table that got the rows.
    pub(super) table: Option<String>,
}

impl Examples {
    /// Considers an imported key for the examples.
    pub(crate) fn offer(&mut self, key: &[u8]) {
        if self.first.is_none() {
            self.first = Some(key.to_vec());
        }
        if self.readme.is_none() && is_readme(key) {
            self.readme = Some(key.to_vec());
        }
        // A hidden directory such as `.cargo/` is a poor example, so a later key replaces it.
        let needs_prefix = self.with_prefix.as_ref().is_none_or(|chosen| chosen.starts_with(b"."));
        if needs_prefix && prefix_length(key).is_some() {
            self.with_prefix = Some(key.to_vec());
        }
    }

    /// Three example commands. `program` is the name by which this command was called, and `store_options`
    /// name the store.
    fn commands(&self, program: &str, store_options: &str) -> [String; 3] {
        self.verbs().map(|verb| format!("{program} {store_options} {verb}"))
    }

    /// The verbs of the example commands, with their arguments.
    fn verbs(&self) -> [String; 3] {
        if let Some(table) = &self.table {
            let scan = format!("scan {} --limit 10", shell_option("--table", table.as_ref()));
            return [scan, "tables".to_owned(), "stats".to_owned()];
        }
        let Some(first) = &self.first else {
            // The import has offered no key, so the examples begin by storing one.
            return ["put hello world", "get hello", "stats"].map(str::to_owned);
        };
        let get = format!("get {}", shell_key(self.readme.as_ref().unwrap_or(first)));
        let scan = match &self.with_prefix {
            Some(key) => {
                let prefix = &key[..prefix_length(key).unwrap_or(key.len())];
                format!("scan --keys --prefix {}", shell_key(prefix))
            }
            None => format!("scan --from {} --limit 10", shell_key(first)),
        };
        [get, scan, "stats".to_owned()]
    }
}

fn is_readme(key: &[u8]) -> bool {
    key.len() <= README_KEY_BYTES_MAX && key.to_ascii_lowercase().starts_with(b"readme")
}

/// The length of the first part of a key, up to and including its first `/` or `:`. `None` if the key has no
/// such separator, or if that separator is its first or last byte.
fn prefix_length(key: &[u8]) -> Option<usize> {
    let separator_at = key.iter().position(|byte| b"/:".contains(byte))?;
    let length = separator_at + 1;
    (separator_at > 0 && length < key.len()).then_some(length)
}

/// The report for people, as lines. `time` is the duration of the import.
pub(crate) fn lines(
    loaded: &Loaded,
    skipped: Skipped,
    time: Duration,
    destination: &Destination,
    examples: &Examples,
) -> Vec<String> {
    let mut lines = vec![format!(
        "imported {} ({}) into {} in {}: {} entries/s, {}/s",
        human::counted(loaded.entries, "entry", "entries"),
        human::bytes(loaded.bytes),
        destination.name,
        human::duration(time),
        human::count(human::per_second(loaded.entries, time)),
        human::bytes(human::per_second(loaded.bytes, time)),
    )];
    if skipped.links > 0 || skipped.special > 0 {
        let links = human::counted(skipped.links, "link", "links");
        let special = human::counted(skipped.special, "special file", "special files");
        lines.push(format!("skipped {links} and {special}"));
    }
    if skipped.ignored > 0 {
        let ignored = human::counted(skipped.ignored, "ignored file", "ignored files");
        lines.push(format!("left out {ignored} (see .gitignore); --all includes them"));
    }
    if skipped.unnamed > 0 {
        let unnamed = human::counted(skipped.unnamed, "entry is", "entries are");
        lines.push(format!(
            "{unnamed} stored under the hash of the key; repeat the import with --keys FILE to name keys"
        ));
    }
    lines.push(String::new());
    lines.push("try next:".to_owned());
    for command in examples.commands(&program(), &destination.shell_options()) {
        lines.push(format!("  {command}"));
    }
    lines
}

/// The report for programs.
pub(crate) fn object(loaded: &Loaded, skipped: Skipped, time: Duration, destination: &Destination) -> Value {
    let mut object = Map::new();
    object.insert("imported".to_owned(), loaded.entries.into());
    object.insert("bytes".to_owned(), loaded.bytes.into());
    object.insert("seconds".to_owned(), json!(time.as_secs_f64()));
    object.insert("first_sequence".to_owned(), loaded.first.into());
    object.insert("last_sequence".to_owned(), loaded.last.into());
    object.insert("skipped_links".to_owned(), skipped.links.into());
    object.insert("skipped_special".to_owned(), skipped.special.into());
    object.insert("ignored".to_owned(), skipped.ignored.into());
    object.insert("unreadable".to_owned(), skipped.unreadable.into());
    object.insert("damaged".to_owned(), skipped.damaged.into());
    object.insert("unnamed".to_owned(), skipped.unnamed.into());
    insert_bytes(&mut object, "store", destination.name.as_bytes());
    object.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The example commands after an import of `keys` into the store `s`.
    fn commands(keys: &[&str]) -> [String; 3] {
        let mut examples = Examples::default();
        for key in keys {
            examples.offer(key.as_bytes());
        }
        examples.commands("pentad", "--store s")
    }

    #[test]
    fn a_tree_suggests_its_readme_and_a_directory() {
        assert_eq!(
            commands(&[".cargo/config.toml", "README.md", "crates/cli/Cargo.toml"]),
            [
                "pentad --store s get README.md",
                "pentad --store s scan --keys --prefix crates/",
                "pentad --store s stats"
            ]
        );
    }

    #[test]
    fn plain_keys_suggest_the_first_one() {
        assert_eq!(
            commands(&["it's", "b"])[..2],
            ["pentad --store s get 'it'\\''s'", "pentad --store s scan --from 'it'\\''s' --limit 10"]
        );
    }

    #[test]
    fn an_empty_import_suggests_a_first_entry() {
        assert_eq!(commands(&[])[0], "pentad --store s put hello world");
    }
}
