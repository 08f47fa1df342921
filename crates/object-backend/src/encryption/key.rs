//! `EncryptionKey`: the key of the user, and its file.
//!
//! A key has 32 random bytes. Its file is one line: `pentad_key_` and 64 hexadecimal digits.
//!
//! An `EncryptionKey` remembers the data keys that it has unlocked. Buffers with key bytes are zeroed when
//! they are dropped.
//!
//! Invariant: no message and no `Debug` shows a key, even if it was given in place of a path.

use std::collections::HashMap;
use std::fmt;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read as _, Write as _};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use zeroize::Zeroizing;

use super::cipher::fill_random;
use super::data_key::Unlocked;
use crate::error::{Error, ErrorKind, Result};

pub(super) const KEY_BYTES: usize = 32;
/// Precedes the hexadecimal digits in a key file.
const LABEL: &str = "pentad_key_";
/// At most this many bytes of a key file are read.
const FILE_BYTES_MAX: usize = 1024;
/// A path with this many hexadecimal digits in a row, half of a key, may be a key that was given as a path.
const KEY_LIKE_DIGITS_MIN: usize = KEY_BYTES;

/// The secret that encrypts backups, and stores in buckets. **If you lose it, you lose the data.**
///
/// ```
/// use pentad_object_backend::{EncryptionKey, ObjectOptions};
/// # let directory = tempfile::tempdir()?;
/// # let path = directory.path().join("orders.key");
///
/// EncryptionKey::create_file(&path)?; // once; `pentad key new` does the same
/// let key = EncryptionKey::from_file(&path)?;
/// let backend = ObjectOptions::new().encryption_key(key).open("memory:///")?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// This value and its clones remember the places that they have opened. So a running program goes on after
/// [a change of the key](crate::ObjectOptions::change_encryption_key), and needs the new one at its next
/// start.
#[derive(Clone)]
pub struct EncryptionKey(Arc<Secrets>);

struct Secrets {
    bytes: Zeroizing<[u8; KEY_BYTES]>,
    /// The data keys that this key has unlocked, by the ids of their locations.
    opened: Mutex<HashMap<String, Unlocked>>,
}

impl EncryptionKey {
    /// A key from 32 random bytes, such as those of a secret manager. A password is not random enough.
    pub fn from_bytes(bytes: &[u8; 32]) -> Self {
        Self(Arc::new(Secrets { bytes: Zeroizing::new(*bytes), opened: Mutex::default() }))
    }

    /// Reads a key file.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::InvalidInput`] if the file cannot be read, or is no key file.
    pub fn from_file(path: impl AsRef<Path>) -> Result<Self> {
        let path = path.as_ref();
        // With spare capacity the buffer never moves, so it leaves no copy behind.
        let mut text = Zeroizing::new(Vec::with_capacity(2 * FILE_BYTES_MAX));
        let read = File::open(path).and_then(|file| file.take(FILE_BYTES_MAX as u64).read_to_end(&mut text));
        read.map_err(|error| failure("read", path, error))?;
        // These are the byte order marks of UTF-16.
        if text.starts_with(b"\xff\xfe") || text.starts_with(b"\xfe\xff") {
            return Err(failure("read", path, "it is saved as UTF-16; save it as UTF-8"));
        }
        let expected_form =
            "it must be one line with `pentad_key_` and 64 hexadecimal digits, as `pentad key new` writes it";
        Self::parse(&text).ok_or_else(|| failure("read", path, expected_form))
    }

    /// Parses the contents of a key file. It ignores a byte order mark, and white space around the line.
    fn parse(text: &[u8]) -> Option<Self> {
        let line = str::from_utf8(text).ok()?.trim_start_matches('\u{feff}').trim();
        let digits = line.strip_prefix(LABEL)?;
        let mut bytes = Zeroizing::new([0; KEY_BYTES]);
        hex::decode_to_slice(digits, &mut *bytes).ok()?;
        Some(Self::from_bytes(&bytes))
    }

    /// Draws a key, and writes it durably to a new file. On Unix only its owner can read that file. On
    /// Windows it gets the permissions of its folder.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::InvalidInput`] if the file exists, or cannot be written.
    pub fn create_file(path: impl AsRef<Path>) -> Result<Self> {
        let path = path.as_ref();
        let mut bytes = Zeroizing::new([0; KEY_BYTES]);
        fill_random(&mut *bytes)?;
        let mut digits = Zeroizing::new([0; 2 * KEY_BYTES]);
        hex::encode_to_slice(bytes.as_slice(), &mut *digits).expect("each byte has room for two digits");
        let text = Zeroizing::new([LABEL.as_bytes(), &*digits, b"\n"].concat());
        write_private(path, &text).map_err(|error| match error.kind() {
            io::ErrorKind::AlreadyExists => {
                failure("create", path, "it exists, and a key is never overwritten")
            }
            _ => failure("create", path, error),
        })?;
        Ok(Self::from_bytes(&bytes))
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &*self.0.bytes
    }

    /// Locks the map of the data keys that this key has unlocked.
    pub(super) fn opened(&self) -> MutexGuard<'_, HashMap<String, Unlocked>> {
        self.0.opened.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for EncryptionKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EncryptionKey").finish_non_exhaustive()
    }
}

/// Creates a file that on Unix only its owner can read, and makes it durable. Fails if the file exists.
fn write_private(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut options = OpenOptions::new();
    options.write(true).create_new(true);
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    let mut file = options.open(path)?;
    let written = file.write_all(bytes).and_then(|()| file.sync_all()).and_then(|()| sync_parent(path));
    if written.is_err() {
        // The file may not be durable. Nobody may use a key that a power cut can take away.
        fs::remove_file(path)?;
    }
    written
}

/// On Unix, makes the directory entry of `path` durable.
fn sync_parent(path: &Path) -> io::Result<()> {
    match std::path::absolute(path)?.parent() {
        Some(parent) if cfg!(unix) => File::open(parent)?.sync_all(),
        _ => Ok(()),
    }
}

/// The error for a key file. It hides a path that looks like a key, unless such a file exists.
fn failure(verb: &str, path: &Path, cause: impl fmt::Display) -> Error {
    let path_text = path.to_string_lossy();
    let mut digit_runs = path_text.split(|character: char| !character.is_ascii_hexdigit());
    let looks_like_key = digit_runs.any(|digits| digits.len() >= KEY_LIKE_DIGITS_MIN);
    let shown = if looks_like_key && !path.exists() {
        "(its path looks like a key, and is not shown)"
    } else {
        &*path_text
    };
    Error::new(ErrorKind::InvalidInput, format!("cannot {verb} the encryption key file {shown}: {cause}"))
}
