//! Encryption: one layer over the object store. `docs/internals/encryption.md` has the format.
//!
//! A random *data key* encrypts all objects of a location. A *key object*, `keys/NUMBER`, holds the data key,
//! *wrapped* (encrypted) with the user's key. An encrypted object is a header and a row of *segments* of 4 KiB,
//! each of which can be decrypted alone; they are not the engine's segments. *Plain* offsets and lengths count
//! the caller's bytes, and *stored* ones count the bytes of the object.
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

pub(crate) use cipher::{fill_random, stored_length};
pub use key::EncryptionKey;
pub(crate) use key_folder::{refuse_ciphertext, refuse_encrypted, refuse_key_object};
pub(crate) use objects::{EncryptedObjects, Salvage, UNAUTHENTIC};
