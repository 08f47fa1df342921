//! Keys as the index names them, and the change that brings one a new version.
//!
//! Invariant: which hash belongs to a key is the caller's business, but it must always be the same one. The
//! index keeps copies only of keys whose hash very many keys share.

use super::entries::Rank;
use super::version::Version;
use crate::format::entry::Subject;
use crate::format::space::Space;
use crate::log::frame_writer::OwnedSubject;

/// A key as it is looked up.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Name<'a> {
    pub(crate) space: Space,
    pub(crate) key: &'a [u8],
    /// The hash by which it is found: see [`Space::hash`].
    pub(crate) hash: u64,
}

/// Room for the spelling of a hash.
pub(crate) type Spelled = [u8; 12];

impl<'a> Name<'a> {
    /// The name of an entry in the index. `spelled` is the buffer for an encoded hash.
    pub(crate) fn of(subject: Subject<'a>, spelled: &'a mut Spelled) -> Self {
        let (space, key) = Self::spell(subject, spelled);
        Self { space, key, hash: space.hash(key) }
    }

    /// The same without the hash.
    pub(crate) fn spell(subject: Subject<'a>, spelled: &'a mut Spelled) -> (Space, &'a [u8]) {
        match subject {
            Subject::Key(key) => (Space::Keys, key),
            Subject::Hash(hash) => {
                spelled[..8].copy_from_slice(&hash.to_be_bytes());
                (Space::Hashes, &spelled[..8])
            }
            Subject::System(key) => (Space::System, key),
            Subject::Named(full) => (Space::Named, full),
            Subject::NamedHash(namespace, hash) => {
                spelled[..4].copy_from_slice(&namespace.number().to_be_bytes());
                spelled[4..].copy_from_slice(&hash.to_be_bytes());
                (Space::NamedHashes, spelled)
            }
        }
    }
}

/// A new version of a key.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Change<'a> {
    pub(crate) space: Space,
    pub(crate) key: &'a [u8],
    /// The hash by which it is found: see [`Space::hash`].
    pub(crate) hash: u64,
    pub(crate) version: Version,
    /// When it is written: its commit, and its number in there; in [`Space::System`] its frame instead of the
    /// commit.
    pub(crate) rank: Rank,
    /// The version before, as [`Index::resolve`](super::Index::resolve) found it. One that is missing, or out
    /// of date, costs another lookup and changes nothing.
    pub(crate) before: Option<&'a Version>,
}

impl Space {
    /// The same, owned.
    pub(crate) fn owned_subject(self, key: &[u8]) -> OwnedSubject {
        OwnedSubject::from(self.subject(key))
    }
}
