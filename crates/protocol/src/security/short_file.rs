//! Reads a file of certificates, keys or settings. A wrong path may name a huge file or an endless device.

use std::fs::File;
use std::io::{self, ErrorKind, Read as _};
use std::path::Path;

/// Far more than a bundle of all public CAs takes.
const FILE_BYTES_MAX: u64 = 16 << 20;

/// Like [`std::fs::read`], but refuses a file of more than 16 MiB.
pub fn read_short_file(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    // One byte more than the limit reveals an excess.
    File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        let text = format!("it is longer than the limit of {FILE_BYTES_MAX} bytes for such a file");
        return Err(io::Error::new(ErrorKind::InvalidData, text));
    }
    Ok(bytes)
}

/// Like [`read_short_file`], for text in UTF-8.
pub fn read_short_text(path: &Path) -> io::Result<String> {
    io::read_to_string(&read_short_file(path)?[..])
}
