//! Encryption: one layer over the object store. `docs/internals/encryption.md` has the format.
//!
//! | module | contents |
//! | --- | --- |
//! | `key` | the key of the user, and its file |
//! | `data_key` | the random key of one location, and the object that wraps it |
//! | `key_folder` | finds, creates and changes that object |
//! | `cipher` | the format of an encrypted object |
//! | `objects`, `upload` | the object store that encrypts and decrypts |

mod cipher;
mod data_key;
mod key;
mod key_folder;
mod objects;
#[cfg(test)]
mod tests;
mod upload;

pub use key::EncryptionKey;
pub(crate) use key_folder::refuse_encrypted;
pub(crate) use objects::{EncryptedObjects, Salvage};

/// Ends the message for a changed object. SlateDB keeps only the text of some errors, so this text marks the damage.
pub(crate) const UNAUTHENTIC: &str = "fails its authentication: it was changed, cut or swapped";

/// Fills `bytes` from the random source of the operating system.
fn fill_random(bytes: &mut [u8]) -> crate::Result<()> {
    ring::rand::SecureRandom::fill(&ring::rand::SystemRandom::new(), bytes).map_err(|_| {
        crate::Error::new(crate::ErrorKind::Internal, "the operating system gives no random bytes")
    })
}
