//! An indexer for the posts that a program writes through `StoreEngine`.
//!
//!     cargo run -p pentad-local-backend --example indexer
//!
//! `get_batch` returns only the pairs that a commit has written. An indexer on it misses deletes, renames and
//! expiries, and keeps their words for ever. So this one follows a watch of the engine, which reports them all.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;

use pentad_engine::{Watch, WatchEvent, WatchFilter};
use pentad_local_backend::{Bytes, ErrorKind, LocalBackend, StoreEngine};

struct Index {
    changes: Watch,
    /// The keys of the posts with each word.
    posts: BTreeMap<String, BTreeSet<Bytes>>,
    /// The words of each post, which its next change removes.
    words: BTreeMap<Bytes, BTreeSet<String>>,
}

impl Index {
    fn build(backend: &LocalBackend) -> Result<Self, Box<dyn Error>> {
        // The watch comes first, so each change is in the list or in an event. One that is in both does no harm.
        let changes = backend.store().watch(WatchFilter::prefix("post:"), None)?;
        let mut index = Self { changes, posts: BTreeMap::new(), words: BTreeMap::new() };
        for row in backend.store().prefix("post:") {
            let (key, text) = row?;
            index.replace(Bytes::copy_from_slice(&key), Some(&text));
        }
        Ok(index)
    }

    fn replace(&mut self, key: Bytes, text: Option<&[u8]>) {
        for word in self.words.remove(&key).unwrap_or_default() {
            if self.posts.get_mut(&word).is_some_and(|posts| posts.remove(&key) && posts.is_empty()) {
                self.posts.remove(&word);
            }
        }
        let Some(text) = text else { return };
        let words = BTreeSet::from_iter(String::from_utf8_lossy(text).split_whitespace().map(str::to_owned));
        for word in &words {
            self.posts.entry(word.clone()).or_default().insert(key.clone());
        }
        self.words.insert(key, words);
    }

    /// Catches up with the store, and returns the posts with `word`.
    fn search(&mut self, backend: &LocalBackend, word: &str) -> Result<Vec<Bytes>, Box<dyn Error>> {
        loop {
            match self.changes.try_next() {
                Ok(None) => return Ok(self.posts.get(word).into_iter().flatten().cloned().collect()),
                Ok(Some(WatchEvent::Commit(commit))) => {
                    for change in commit.changes {
                        self.replace(change.key, change.value.as_deref());
                    }
                }
                Ok(Some(WatchEvent::Expired { key, .. })) => self.replace(key, None),
                Ok(Some(_)) => {}
                // The store has dropped commits that the index has not seen.
                Err(error) if error.kind() == ErrorKind::NotRetained => *self = Self::build(backend)?,
                Err(error) => return Err(error.into()),
            }
        }
    }
}

fn main() -> Result<(), Box<dyn Error>> {
    let backend = LocalBackend::in_memory()?;
    backend.put_batch(&[("post:1".into(), "green tea".into()), ("post:2".into(), "black tea".into())])?;
    let mut index = Index::build(&backend)?;
    assert_eq!(index.search(&backend, "tea")?, ["post:1", "post:2"]);

    let delete = backend.delete_batch(&[b"post:1"])?;
    assert_eq!(backend.get_batch(delete)?, Some(Vec::new()), "the batch log does not name the key");
    assert_eq!(index.search(&backend, "tea")?, ["post:2"]);

    backend.put_batch(&[("post:2".into(), "black coffee".into())])?;
    assert!(index.search(&backend, "tea")?.is_empty());

    let last = backend.put_batch(&[("post:3".into(), "white coffee".into())])?;
    backend.prune_batch_log(last + 1)?;
    assert_eq!(index.search(&backend, "coffee")?, ["post:2", "post:3"]);
    println!("the index has followed a delete, an edit and a prune");
    Ok(())
}
