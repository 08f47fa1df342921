//! Encryption of backups and buckets. `pentad-object-backend` does the work.
//!
//! Invariant: no call ignores a key. Without the feature `object` there is no way to give one.

#[cfg(feature = "object")]
use std::ffi::OsStr;
use std::path::Path;

#[cfg(feature = "object")]
use pentad_keyspace::Address;
use pentad_keyspace::{Error, ErrorKind, Result};

#[cfg(feature = "object")]
use crate::{AsyncStore, EncryptionKey, Options};

#[cfg(feature = "object")]
impl Options {
    /// Replaces the [key](Self::encryption_key) of the backups or the bucket at `address` with `new`. It blocks, but
    /// rewrites no data. [`ObjectOptions::change_encryption_key`](crate::ObjectOptions::change_encryption_key) has the rules.
    pub fn change_encryption_key(&self, address: impl AsRef<OsStr>, new: &EncryptionKey) -> Result<()> {
        let url = crate::backup::url_of(&Address::resolve(address)?)?;
        self.bucket.change_encryption_key(url, new)
    }

    /// Refuses a key for a store that cannot be encrypted.
    pub(crate) fn check_encryptable(&self, address: &Address) -> Result<()> {
        if self.bucket.key().is_none() || matches!(address, Address::Bucket(_)) {
            return Ok(());
        }
        let text = "an encryption key is for backups, and for a store in a bucket. The files of a directory or a \
                    cluster need an encrypted file system; give the key for their backups to `BackupOptions::target`";
        Err(Error::new(ErrorKind::Unsupported, text))
    }
}

#[cfg(feature = "object")]
impl AsyncStore {
    /// The key of a store in a bucket.
    #[doc(hidden)]
    pub fn encryption_key(&self) -> Option<EncryptionKey> {
        if let crate::backup::Origin::Bucket(bucket) = &self.origin { bucket.options.key() } else { None }
    }
}

/// Refuses a directory of encrypted backups, for a caller without a key. The engine reports any other fault.
pub(crate) fn check_plain(backups: &Path) -> Result<()> {
    let mut keys = std::fs::read_dir(backups.join("keys")).into_iter().flatten().flatten();
    let is_number = |name: &[u8]| name.len() == 12 && name.iter().all(u8::is_ascii_digit);
    if keys.any(|key| is_number(key.file_name().as_encoded_bytes())) {
        let text = format!(
            "{} is encrypted, but no encryption key was given; the command takes it with --encryption-key-file",
            backups.display()
        );
        return Err(Error::new(ErrorKind::InvalidInput, text));
    }
    Ok(())
}
