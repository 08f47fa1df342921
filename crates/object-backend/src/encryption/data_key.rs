//! `DataKey`: the random key that encrypts the objects of one location. `KeyObject` holds it under the user's key.
//!
//! A key object has a checksum, which tells damage from a wrong key. It also has an HMAC under the data key, so that a
//! running program can check an object that was made for a later key of the user.

use std::sync::Arc;

use bytes::Bytes;
use ring::hmac;
use zeroize::Zeroizing;

use super::cipher::{self, Sealer, fill_random};
use super::key::{EncryptionKey, KEY_BYTES};
use crate::error::Result;

pub(super) const FOLDER: &str = "keys";
const HEAD: &[u8] = b"Pentad key, format 1\n";
const MAC_BYTES: usize = 32;

/// The random key of a location. Its first half encrypts, and its second half is the key of HMACs.
#[derive(Clone)]
pub(super) struct DataKey(Arc<Zeroizing<Vec<u8>>>);

impl DataKey {
    pub(super) fn draw() -> Result<Self> {
        let mut bytes = Zeroizing::new(vec![0; 2 * KEY_BYTES]);
        fill_random(&mut bytes)?;
        Ok(Self(Arc::new(bytes)))
    }

    pub(super) fn for_objects(&self) -> &[u8] {
        &self.0[..KEY_BYTES]
    }

    /// Each message must begin with the folder of its object.
    pub(super) fn for_macs(&self) -> hmac::Key {
        hmac::Key::new(hmac::HMAC_SHA256, &self.0[KEY_BYTES..])
    }
}

/// A data key, and the last object that was seen to hold it.
#[derive(Clone)]
pub(super) struct Unlocked {
    pub(super) data_key: DataKey,
    pub(super) object: KeyObject,
}

#[derive(Clone)]
pub(super) struct KeyObject {
    pub(super) number: u64,
    pub(super) bytes: Bytes,
}

/// The name of a key object below the prefix.
pub(super) fn name_of(number: u64) -> String {
    format!("{FOLDER}/{number:012}")
}

fn checksum_of(number: u64, bytes: &[u8]) -> [u8; 4] {
    crc32fast::hash(&[name_of(number).as_bytes(), bytes].concat()).to_le_bytes()
}

impl KeyObject {
    pub(super) fn new(number: u64, data_key: &DataKey, key: &EncryptionKey) -> Result<Self> {
        let name = name_of(number);
        let sealer = Sealer::new(key.bytes(), &name)?;
        // The buffer does not move while it holds the plain key.
        let mut plain = Vec::with_capacity(cipher::SEGMENT_BYTES);
        plain.extend_from_slice(&data_key.0);
        let mut bytes = [HEAD, &sealer.finish(plain)].concat();
        let mac = hmac::sign(&data_key.for_macs(), &[name.as_bytes(), &bytes].concat());
        bytes.extend_from_slice(mac.as_ref());
        bytes.extend(checksum_of(number, &bytes));
        Ok(Self { number, bytes: bytes.into() })
    }

    /// The signed bytes and their HMAC; `None` if the checksum fails.
    fn parts(&self) -> Option<(&[u8], &[u8; MAC_BYTES])> {
        let (rest, checksum) = self.bytes.split_last_chunk()?;
        if checksum_of(self.number, rest) != *checksum {
            return None;
        }
        rest.split_last_chunk()
    }

    pub(super) fn is_intact(&self) -> bool {
        self.parts().is_some()
    }

    pub(super) fn has_known_format(&self) -> bool {
        self.bytes.starts_with(HEAD)
    }

    /// Decrypts the data key. Returns `None` for a wrong `key`.
    pub(super) fn unwrap_with(&self, key: &EncryptionKey) -> Option<DataKey> {
        let (signed, _) = self.parts()?;
        let wrapped = signed.strip_prefix(HEAD)?;
        let bytes = Zeroizing::new(cipher::open_whole(key.bytes(), &name_of(self.number), wrapped.to_vec())?);
        (bytes.len() == 2 * KEY_BYTES).then(|| DataKey(Arc::new(bytes)))
    }

    /// Whether the object is intact, and its HMAC was made with `data_key`.
    pub(super) fn holds(&self, data_key: &DataKey) -> bool {
        let Some((signed, mac)) = self.parts() else { return false };
        hmac::verify(&data_key.for_macs(), &[name_of(self.number).as_bytes(), signed].concat(), mac).is_ok()
    }
}
