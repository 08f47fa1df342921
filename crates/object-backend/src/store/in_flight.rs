//! `InFlight`: the write that the writer has sent, but not yet published.
//!
//! A reader can find a write in the object store before the writer gets the answer to its put.
//!
//! `get`, `get_many` and `info` of the keyspace do not wait for it if the commit names only other keys. If
//! the outcome of the put stays unknown, the reads that would wait fail. Eventual reads never wait.
//!
//! Invariant: a linearizable read of the writer waits for that write, unless it reads only keys that the write leaves
//! alone. So the writer never returns an older value than a reader has returned.

use std::collections::HashSet;
use std::sync::Arc;

use pentad_keyspace::{Lookup, Step, key_hash};

use crate::error::Error;

/// Every read waits for a write of more keys than this.
const KEYS_MAX: usize = 65_536;

/// The keys that a running write can change. The default stands for a write that can change every key and namespace.
#[derive(Clone, Default)]
pub(super) struct InFlight {
    /// The hashes of the only keys that the write can change, in any namespace.
    hashes: Option<Arc<HashSet<u64>>>,
    /// The error of the write, if its outcome stays unknown.
    pub(super) failure: Option<Error>,
}

impl InFlight {
    pub(super) fn of<'s>(steps: impl Iterator<Item = &'s Step>) -> Self {
        let mut hashes = HashSet::new();
        for step in steps {
            match step {
                _ if hashes.len() > KEYS_MAX => return Self::default(),
                Step::DeleteRange { .. } | Step::DropNamespace(_) => return Self::default(),
                Step::InNamespace(_) | Step::When { .. } | Step::WhenRange { .. } => {}
                Step::Put { key, .. }
                | Step::Delete { key }
                | Step::DeleteWithHashed { key }
                | Step::Increment { key, .. }
                | Step::SaturatingIncrement { key, .. }
                | Step::SetExpiry { key, .. } => {
                    hashes.insert(key_hash(key));
                }
                Step::PutHashed { hash, .. } | Step::DeleteHashed { hash } => {
                    hashes.insert(*hash);
                }
                Step::Rename { from, to } => hashes.extend([key_hash(from), key_hash(to)]),
            }
        }
        Self { hashes: Some(Arc::new(hashes)), failure: None }
    }

    /// Whether the write can change a namespace, or the result of one of `lookups`.
    pub(super) fn affects(&self, lookups: &[Lookup<'_>]) -> bool {
        let Some(hashes) = &self.hashes else { return true };
        lookups.iter().any(|lookup| match lookup {
            Lookup::Key(key) | Lookup::KeyOrHash(key) => hashes.contains(&key_hash(key)),
            Lookup::Hash(hash) => hashes.contains(hash),
        })
    }
}
