//! `--encryption-key-file`, and the arguments of `key`.
//!
//! A key encrypts backups, and stores in buckets. It does nothing for a directory or a cluster, so a user who
//! passes a key there would wrongly believe that the data is encrypted. Before any verb runs,
//! `check_encryption_key` therefore reads the key, and refuses it if the verb has no use for it.
//!
//! Invariant: a verb uses the key, or refuses it.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use clap::{Args, Subcommand};
#[cfg(feature = "object")]
use pentad_any::EncryptionKey;
use pentad_keyspace::Address;

use super::{Arguments, Global, Verb};
use crate::error::{Failure, Result};

pub(super) const KEY_AFTER_HELP: &str = "\
With a key, backups and stores in buckets are encrypted, and a changed object is reported as damage. If you lose the key,
you lose the data, so keep a copy on another machine. This needs a build with the feature s3, gcs, azure or object.

  pentad key new orders.key
  pentad --store orders backup s3://bucket/backups --encryption-key-file orders.key
  pentad key new next.key
  pentad key change s3://bucket/backups --encryption-key-file orders.key --new-key-file next.key

A change rewrites no data, and running programs go on. If it fails, keep both files and repeat it. It does not help
after a leak: copy the data to a new place then.

With --json, one object: new {\"file\"}; change {\"changed\": ADDRESS}.";

/// Arguments of `key`.
#[derive(Args, Debug)]
pub(crate) struct KeyArgs {
    #[command(subcommand)]
    pub(crate) verb: KeyVerb,
}

#[derive(Debug, Subcommand)]
pub(crate) enum KeyVerb {
    /// Write a random key to a new file that only you can read
    New {
        /// The new file
        file: PathBuf,
    },
    /// Replace the key of --encryption-key-file with another one
    Change {
        /// The backups, or the URL of a store
        address: PathBuf,
        /// The file of the new key
        #[arg(long, value_name = "FILE")]
        new_key_file: KeyFile,
    },
}

/// A key file. It is read only once, because it may be a pipe.
#[derive(Clone, Debug)]
pub(crate) struct KeyFile {
    path: PathBuf,
    /// The key, after the first successful read.
    key: OnceLock<EncryptionKey>,
}

impl From<OsString> for KeyFile {
    fn from(path: OsString) -> Self {
        Self { path: path.into(), key: OnceLock::new() }
    }
}

impl KeyFile {
    /// `--encryption-key-file` with this path, quoted for a shell. Messages use it to suggest a command.
    pub(crate) fn option(&self) -> String {
        crate::terminal::output::shell_option("--encryption-key-file", self.path.as_os_str())
    }

    /// The key in the file. Later calls return the key that the first successful call has read.
    pub(crate) fn read(&self) -> Result<&EncryptionKey> {
        if let Some(key) = self.key.get() {
            return Ok(key);
        }
        let key = read_key(&self.path)?;
        Ok(self.key.get_or_init(|| key))
    }
}

/// A build without object storage has no keys.
#[cfg(not(feature = "object"))]
#[derive(Clone, Debug)]
pub(crate) enum EncryptionKey {}

#[cfg(feature = "object")]
fn read_key(path: &Path) -> Result<EncryptionKey> {
    Ok(EncryptionKey::from_file(path)?)
}

#[cfg(not(feature = "object"))]
fn read_key(_: &Path) -> Result<EncryptionKey> {
    Err(Failure::not_built_in("encryption", "s3"))
}

/// The refusal of a key that would encrypt nothing.
pub(crate) fn unused_key() -> Failure {
    let text = "an encryption key is for backups, and for a store in a bucket; this command names neither. The files of \
                a directory or a cluster need an encrypted file system, and `pentad copy` moves a store into a bucket";
    Failure::Usage(text.to_owned())
}

impl Global {
    /// The key of `--encryption-key-file`, if that option was given.
    pub(crate) fn encryption_key(&self) -> Result<Option<&EncryptionKey>> {
        self.encryption_key_file.as_ref().map(KeyFile::read).transpose()
    }
}

impl Arguments {
    /// Refuses a key that is unreadable, or that the verb would ignore.
    pub(crate) fn check_encryption_key(&self) -> Result<()> {
        if self.global.encryption_key()?.is_none() {
            return Ok(());
        }
        let is_bucket = |path: &Path| matches!(Address::resolve(path), Ok(Address::Bucket(_)));
        let is_used = match &self.verb {
            Verb::Backup(_) | Verb::Backups(_) | Verb::Restore(_) => true,
            Verb::Key(arguments) => matches!(arguments.verb, KeyVerb::Change { .. }),
            Verb::Import(arguments) if is_bucket(&arguments.path) => true,
            Verb::Export(arguments) if is_bucket(&arguments.path) => true,
            // These verbs name their stores in other ways, so they check the use of the key themselves.
            Verb::Copy(_) | Verb::Serve(_) | Verb::Config(_) => true,
            Verb::Completions(_) | Verb::Certs(_) => false,
            // Any other verb uses the key only if `--store` names a bucket.
            _ => self.global.bucket()?.is_some(),
        };
        if is_used { Ok(()) } else { Err(unused_key()) }
    }
}
