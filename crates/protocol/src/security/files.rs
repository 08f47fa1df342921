//! The names and the contents of the files in a directory of certificates.
//!
//! `Files::read` takes a snapshot of the directory. The credentials build their TLS configurations from a
//! snapshot, and compare two snapshots to notice replaced files.
//!
//! Most programs need only some of the files. So a certificate or key that cannot be read is no error at
//! first: its `CertFile` keeps the error, and reports it only if the contents are needed.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use super::secrets::redact;
use super::settings::{Security, TokenSource};
use super::short_file::read_short_file;

/// The CA for the certificates that nodes present to clients.
pub const CA: &str = "ca.crt";
/// The key of that CA. It stays on the machine that creates certificates.
pub const CA_KEY: &str = "ca.key";
/// The certificate that a node presents to clients.
pub const SERVER: &str = "server.crt";
/// The key of that certificate.
pub const SERVER_KEY: &str = "server.key";
/// The CA for the certificates that nodes present to each other.
pub const NODE_CA: &str = "node-ca.crt";
/// The key of that CA. It stays on the machine that creates certificates.
pub const NODE_CA_KEY: &str = "node-ca.key";
/// The certificate that a node presents to other nodes.
pub const NODE: &str = "node.crt";
/// The key of that certificate.
pub const NODE_KEY: &str = "node.key";
/// The CA of client certificates, in a node. Without this file, [`CA`] takes its place.
pub const CLIENT_CA: &str = "client-ca.crt";
/// The certificate with which a client authenticates if it has no token.
pub const CLIENT: &str = "client.crt";
/// The key of that certificate.
pub const CLIENT_KEY: &str = "client.key";
/// The token of a client, if no other is given.
pub const TOKEN: &str = "token";

/// The contents of the files at one time. Equal contents produce the same configuration.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Files {
    /// The directory. Each of the next fields holds the file that the constant of the same name names.
    certs: PathBuf,
    pub(super) ca: CertFile,
    pub(super) server: CertFile,
    pub(super) server_key: CertFile,
    pub(super) node_ca: CertFile,
    pub(super) node: CertFile,
    pub(super) node_key: CertFile,
    pub(super) client_ca: CertFile,
    pub(super) client: CertFile,
    pub(super) client_key: CertFile,
    /// The token from the settings, from the token file that they name, or else from the file `token`.
    pub(super) token: Option<String>,
}

/// The contents of a file with certificates or with a key, or the error of reading it.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct CertFile {
    pub(super) path: PathBuf,
    bytes: Result<Vec<u8>, ReadError>,
}

/// Why a file cannot be read. Unlike an `io::Error`, it can be cloned and compared.
#[derive(Clone, Debug, PartialEq, Eq)]
struct ReadError {
    kind: ErrorKind,
    message: String,
}

impl ReadError {
    fn invalid_data(message: &str) -> Self {
        Self { kind: ErrorKind::InvalidData, message: message.to_owned() }
    }
}

fn read_file(path: &Path) -> Result<Vec<u8>, ReadError> {
    read_short_file(path).map_err(|error| ReadError { kind: error.kind(), message: error.to_string() })
}

impl Default for CertFile {
    fn default() -> Self {
        Self {
            path: PathBuf::new(),
            bytes: Err(ReadError { kind: ErrorKind::NotFound, message: String::new() }),
        }
    }
}

impl Files {
    /// Reads all files that `security` names.
    ///
    /// # Errors
    ///
    /// If the token file cannot be read. The file `token` may be missing if `security` does not name it.
    pub(super) fn read(certs: &Path, security: &Security) -> Result<Self, String> {
        let read = |name: &str| CertFile::of(certs.join(name));
        let token = match security.token_source() {
            Some(TokenSource::Given(token)) => Some(token.trim().to_owned()),
            Some(TokenSource::File(path)) => {
                Some(first_line(path).map_err(|error| cannot_read_token(path, &error.message))?)
            }
            None => match first_line(&certs.join(TOKEN)) {
                Ok(token) => Some(token),
                Err(ReadError { kind: ErrorKind::NotFound, .. }) => None,
                Err(error) => return Err(cannot_read(&certs.join(TOKEN), &error.message)),
            },
        };
        Ok(Self {
            certs: certs.to_owned(),
            ca: read(CA),
            server: read(SERVER),
            server_key: read(SERVER_KEY),
            node_ca: read(NODE_CA),
            node: read(NODE),
            node_key: read(NODE_KEY),
            client_ca: read(CLIENT_CA),
            client: read(CLIENT),
            client_key: read(CLIENT_KEY),
            token,
        })
    }
}

impl CertFile {
    /// Reads the file at `path`, and keeps the contents or the error.
    pub(super) fn of(path: PathBuf) -> Self {
        let bytes = read_file(&path);
        Self { path, bytes }
    }

    /// Whether the file exists, readable or not.
    pub(super) fn exists(&self) -> bool {
        !matches!(self.bytes, Err(ReadError { kind: ErrorKind::NotFound, .. }))
    }

    /// The contents of the file.
    ///
    /// # Errors
    ///
    /// The reason why the file cannot be read, and the remedy.
    pub(super) fn bytes(&self) -> Result<&[u8], String> {
        match &self.bytes {
            Ok(bytes) => Ok(bytes),
            Err(ReadError { kind: ErrorKind::NotFound, .. }) => Err(format!(
                "there is no {}; `pentad certs node` makes the files of a node, and a client needs a copy of {CA}",
                self.path.display()
            )),
            Err(ReadError { kind: ErrorKind::PermissionDenied, .. }) => Err(format!(
                "this user may not read {}; use a token and a directory with {CA} alone, or run as the user of the node",
                self.path.display()
            )),
            Err(error) => Err(cannot_read(&self.path, &error.message)),
        }
    }
}

fn cannot_read(path: &Path, why: &str) -> String {
    format!("cannot read {}: {why}", path.display())
}

/// The message for a token file that cannot be read. A bare word that names no file is more likely the secret
/// itself, so the message does not repeat it.
fn cannot_read_token(path: &Path, why: &str) -> String {
    let name = path.to_string_lossy();
    let looks_like_path = name.contains(['/', '.']);
    let has_no_secret = redact(&name) == name;
    if path.exists() || (looks_like_path && has_no_secret) {
        return cannot_read(path, why);
    }
    format!(
        "cannot read the token file: {why}. Its name is not shown, because it may be a secret; --token-file and \
         PENTAD_TOKEN_FILE take a path, and PENTAD_TOKEN takes the token itself"
    )
}

/// The first line of a file that is not blank, trimmed.
fn first_line(path: &Path) -> Result<String, ReadError> {
    const BYTE_ORDER_MARK: char = '\u{feff}';
    let Some(text) = decode_text(read_file(path)?) else {
        return Err(ReadError::invalid_data("the file is neither UTF-8 nor UTF-16"));
    };
    let text = text.trim_start_matches(BYTE_ORDER_MARK).trim_start();
    let line = text.lines().next().unwrap_or_default().trim();
    if line.is_empty() {
        return Err(ReadError::invalid_data("the file is empty"));
    }
    Ok(line.to_owned())
}

/// Decodes UTF-8, or the little-endian UTF-16 that the `>` of Windows PowerShell writes.
fn decode_text(bytes: Vec<u8>) -> Option<String> {
    // Such UTF-16 has an even length, and begins with the byte order mark 0xff 0xfe.
    let (pairs, odd_byte) = bytes.as_chunks::<2>();
    if pairs.first() == Some(&[0xff, 0xfe]) && odd_byte.is_empty() {
        let units = Vec::from_iter(pairs.iter().map(|pair| u16::from_le_bytes(*pair)));
        return String::from_utf16(&units).ok();
    }
    String::from_utf8(bytes).ok()
}

/// The secret files that every user of this machine can read.
pub(super) fn open_to_all(certs: &Path, security: &Security) -> Vec<PathBuf> {
    let mut secrets: Vec<PathBuf> =
        [SERVER_KEY, NODE_KEY, CLIENT_KEY, CA_KEY, NODE_CA_KEY, TOKEN].map(|name| certs.join(name)).into();
    if let Some(TokenSource::File(path)) = security.token_source() {
        secrets.push(path.clone());
    }
    secrets.retain(|path| is_open_to_all(path));
    secrets
}

#[cfg(unix)]
fn is_open_to_all(path: &Path) -> bool {
    use std::os::unix::fs::PermissionsExt as _;
    const READABLE_BY_OTHERS: u32 = 0o004;
    std::fs::metadata(path).is_ok_and(|metadata| metadata.permissions().mode() & READABLE_BY_OTHERS != 0)
}

#[cfg(not(unix))]
fn is_open_to_all(_: &Path) -> bool {
    false
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_token_file_of_windows_is_read() {
        let file = tempfile::NamedTempFile::new().unwrap();
        // A byte order mark and a Windows line end, first in UTF-8 and then in UTF-16.
        let text = "\u{feff}token\r\n";
        for bytes in [text.as_bytes().to_vec(), text.encode_utf16().flat_map(u16::to_le_bytes).collect()] {
            std::fs::write(&file, bytes).unwrap();
            assert_eq!(super::first_line(file.path()).unwrap(), "token");
        }
    }
}
