//! Reads system entries: data about a store, kept outside every keyspace.
//!
//! The store writes such entries for itself, for example its settings and its receipts, which record the
//! results of requests so that a repeated request is not applied twice. Programs that are built on a store
//! add their own. This file lists the entries by prefix, and reads them by key.
//!
//! Invariant: a read returns a value whose commit is as durable as it asked to be. There are no views of
//! system entries, only the newest version of each, which can become visible a moment before the rest of its
//! commit.

use bytes::Bytes;

use super::lookup::Hit;
use crate::error::{Error, Result};
use crate::format::address::Address;
use crate::format::keyspace::prefix_bounds;
use crate::format::space::Space;
use crate::log::frame_entry::OwnedSubject;
use crate::log::frame_lookup::sequence_around;
use crate::log::payload::PayloadRef;
use crate::options::VerifyReads;
use crate::state::store_state::StoreState;
use crate::value::Value;

/// The keys of all settings begin with this.
pub(crate) const SETTINGS: &[u8] = b"pentad/settings/";
/// The keys of all receipts begin with this.
pub(crate) const RECEIPTS: &[u8] = b"pentad/receipts/";

/// The system entries with a prefix.
#[derive(Debug, Default)]
pub(crate) struct SystemKeys {
    /// The readable keys, sorted.
    pub(crate) known: Vec<Bytes>,
    /// The error of the first entry whose key is damaged, and so might have the prefix.
    pub(crate) lost: Option<Error>,
}

impl StoreState {
    /// The keys and values of the system entries with `prefix`, without settings and receipts. Fails if a
    /// damaged entry might have the prefix.
    pub(crate) fn system_pairs(&self, prefix: &[u8]) -> Result<Vec<(Bytes, Bytes)>> {
        let keys = self.system_keys(prefix);
        // Checked last, because a close may have released the index meanwhile.
        self.lifecycle.check_open()?;
        if let Some(lost) = keys.lost {
            return Err(lost);
        }
        let mut pairs = Vec::new();
        for key in keys.known {
            if is_unlisted(&key) {
                continue;
            }
            // A commit may have deleted the entry since it was listed.
            if let Some(value) = self.system_value(&key)? {
                pairs.push((key, Bytes::copy_from_slice(&value)));
            }
        }
        Ok(pairs)
    }

    /// The keys of all system entries with `prefix`, including settings and receipts.
    pub(crate) fn system_keys(&self, prefix: &[u8]) -> SystemKeys {
        let (lower, upper) = prefix_bounds(prefix);
        let bounds = (lower.as_ref().map(Vec::as_slice), upper.as_ref().map(Vec::as_slice));
        let mut keys = SystemKeys::default();
        self.index.each_system(bounds, |entry| match entry {
            Ok(key) => keys.known.push(Bytes::copy_from_slice(key)),
            Err(address) => {
                keys.lost.get_or_insert_with(|| self.lost_system_entry(address));
            }
        });
        keys
    }

    /// The error for an unreadable system entry. It names the file and the commit, as far as they are known.
    fn lost_system_entry(&self, address: Address) -> Error {
        let segment = self.log.segments.now().in_slot(address.segment_slot()).cloned();
        let path = segment.as_ref().map_or(&self.dir, |segment| &segment.path);
        let sequence = segment.as_ref().and_then(|segment| {
            sequence_around(segment, self.log.identity.alignment.bytes(), address.offset())
        });
        let sequence = sequence.map_or_else(|| "unknown".to_owned(), |sequence| sequence.to_string());
        let text = format!("a system entry (sequence {sequence}) cannot be read any more");
        Error::damaged(path, address.offset(), text)
    }

    /// The newest value of the system entry `key`.
    pub(crate) fn system_value(&self, key: &[u8]) -> Result<Option<Value>> {
        self.read_with_retry(|| Ok(self.look_up_system(key)), |hit| self.value_of(hit))
    }

    /// The value of a system entry that the store itself relies on. It is always verified, whatever the
    /// options say.
    pub(crate) fn verified_system_value(&self, key: &[u8]) -> Result<Option<Value>> {
        let read = |hit: &Hit| PayloadRef { policy: VerifyReads::Always, ..self.payload_of(hit)? }.value();
        self.read_with_retry(|| Ok(self.look_up_system(key)), read)
    }

    fn look_up_system(&self, key: &[u8]) -> Option<Hit> {
        let hash = Space::System.hash(key);
        let version = self.index.get_system(key, hash)?;
        Some(Hit { version, subject: OwnedSubject::System(Bytes::copy_from_slice(key)), hash })
    }
}

/// Whether a system entry holds a setting or a receipt. Listings and reports leave these entries out.
pub(crate) fn is_unlisted(key: &[u8]) -> bool {
    key.starts_with(SETTINGS) || key.starts_with(RECEIPTS)
}
