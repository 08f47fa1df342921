//! `DataKey` and `KeyObject`, and the bytes of a key object.
//!
//! The user's key encrypts only the data key. So a change of the user's key writes one new key object, and no
//! data. Key objects are numbered, are named `keys/NUMBER`, and have four parts:
//!
//! | part | purpose |
//! | --- | --- |
//! | `FIRST_LINE` | names the format |
//! | the wrapped data key | gives the data key to the owner of the user's key |
//! | an HMAC under the data key | lets a program recognise its data key without the user's key |
//! | a CRC-32 | tells damage from a wrong key |
//!
//! The HMAC and the CRC-32 each cover the name of the object and all bytes before them. A running program
//! needs the HMAC after the user's key has changed, because it cannot decrypt the new key object.

use std::sync::Arc;

use bytes::Bytes;
use ring::hmac;
use zeroize::Zeroizing;

use super::cipher::{self, Sealer, fill_random};
use super::key::{EncryptionKey, KEY_BYTES};
use crate::error::Result;

/// The folder of the key objects.
pub(super) const FOLDER: &str = "keys";
const FIRST_LINE: &[u8] = b"Pentad key, format 1\n";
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

    /// The key that encrypts objects.
    pub(super) fn for_objects(&self) -> &[u8] {
        &self.0[..KEY_BYTES]
    }

    /// The key of HMACs. Key objects and the names of chunks share it. So each message must begin with the
    /// folder of its object, which keeps the two uses apart.
    pub(super) fn for_macs(&self) -> hmac::Key {
        hmac::Key::new(hmac::HMAC_SHA256, &self.0[KEY_BYTES..])
    }
}

/// A data key, and the last key object that was seen to hold it.
#[derive(Clone)]
pub(super) struct Unlocked {
    pub(super) data_key: DataKey,
    pub(super) object: KeyObject,
}

/// The stored bytes of a key object, and the number in its name. The bytes may be damaged.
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
    /// The key object `number`, which wraps `data_key` with the user's `key`.
    pub(super) fn new(number: u64, data_key: &DataKey, key: &EncryptionKey) -> Result<Self> {
        let name = name_of(number);
        let sealer = Sealer::new(key.bytes(), &name)?;
        // The spare capacity lets the encryption work in place. A reallocation would leave a copy of the
        // plain key in freed memory.
        let mut plain = Vec::with_capacity(cipher::SEGMENT_BYTES);
        plain.extend_from_slice(&data_key.0);
        let mut bytes = [FIRST_LINE, &sealer.finish(plain)].concat();
        let mac = hmac::sign(&data_key.for_macs(), &[name.as_bytes(), &bytes].concat());
        bytes.extend_from_slice(mac.as_ref());
        bytes.extend(checksum_of(number, &bytes));
        Ok(Self { number, bytes: bytes.into() })
    }

    /// The bytes that the HMAC covers, and the HMAC; `None` if the checksum fails.
    fn parts(&self) -> Option<(&[u8], &[u8; MAC_BYTES])> {
        let (checksummed, checksum) = self.bytes.split_last_chunk()?;
        if checksum_of(self.number, checksummed) != *checksum {
            return None;
        }
        checksummed.split_last_chunk()
    }

    /// Whether the checksum is right.
    pub(super) fn is_intact(&self) -> bool {
        self.parts().is_some()
    }

    pub(super) fn has_known_format(&self) -> bool {
        self.bytes.starts_with(FIRST_LINE)
    }

    /// Decrypts the data key. Returns `None` for a wrong `key`, a damaged object or an unknown format.
    pub(super) fn unwrap_with(&self, key: &EncryptionKey) -> Option<DataKey> {
        let (signed, _) = self.parts()?;
        let wrapped = signed.strip_prefix(FIRST_LINE)?;
        let name = name_of(self.number);
        let bytes = Zeroizing::new(cipher::open_whole(key.bytes(), &name, wrapped.to_vec())?);
        (bytes.len() == 2 * KEY_BYTES).then(|| DataKey(Arc::new(bytes)))
    }

    /// Whether the object is intact, and its HMAC was made with `data_key`.
    pub(super) fn holds(&self, data_key: &DataKey) -> bool {
        let Some((signed, mac)) = self.parts() else { return false };
        let message = [name_of(self.number).as_bytes(), signed].concat();
        hmac::verify(&data_key.for_macs(), &message, mac).is_ok()
    }
}
