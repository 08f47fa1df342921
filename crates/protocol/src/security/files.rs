//! The files in a directory of certificates.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use super::secrets::redact;
use super::settings::{Security, TokenSource};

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
    pub(super) token: Option<String>,
}

/// The contents of a file with certificates or with a key, or the error of reading it.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct CertFile {
    pub(super) path: PathBuf,
    bytes: Result<Vec<u8>, (ErrorKind, String)>,
}

impl Default for CertFile {
    fn default() -> Self {
        Self { path: PathBuf::new(), bytes: Err((ErrorKind::NotFound, String::new())) }
    }
}

impl Files {
    /// Reads all files that `security` names.
    ///
    /// # Errors
    ///
    /// If the given token file cannot be read.
    pub(super) fn read(certs: &Path, security: &Security) -> Result<Self, String> {
        let read = |name: &str| CertFile::of(certs.join(name));
        let token = match security.token_source() {
            Some(TokenSource::Given(token)) => Some(token.trim().to_owned()),
            Some(TokenSource::File(path)) => {
                Some(first_line(path).map_err(|(_, why)| unread_token(path, &why))?)
            }
            None => match first_line(&certs.join(TOKEN)) {
                Ok(token) => Some(token),
                Err((ErrorKind::NotFound, _)) => None,
                Err((_, why)) => return Err(unread(&certs.join(TOKEN), &why)),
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
    pub(super) fn of(path: PathBuf) -> Self {
        let bytes = fs::read(&path).map_err(|error| (error.kind(), error.to_string()));
        Self { path, bytes }
    }

    /// Whether the file exists, readable or not.
    pub(super) fn is_there(&self) -> bool {
        !matches!(self.bytes, Err((ErrorKind::NotFound, _)))
    }

    /// The contents of the file.
    ///
    /// # Errors
    ///
    /// The reason why the file cannot be read, and the remedy.
    pub(super) fn bytes(&self) -> Result<&[u8], String> {
        match &self.bytes {
            Ok(bytes) => Ok(bytes),
            Err((ErrorKind::NotFound, _)) => Err(format!(
                "there is no {}; `pentad certs node` makes the files of a node, and a client needs a copy of {CA}",
                self.path.display()
            )),
            Err((ErrorKind::PermissionDenied, _)) => Err(format!(
                "this user may not read {}; use a token and a directory with {CA} alone, or run as the user of the node",
                self.path.display()
            )),
            Err((_, why)) => Err(unread(&self.path, why)),
        }
    }
}

fn unread(path: &Path, why: &str) -> String {
    format!("cannot read {}: {why}", path.display())
}

/// The message for a token file that cannot be read. A bare word that names no file is more likely the secret
/// itself, so the message does not repeat it.
fn unread_token(path: &Path, why: &str) -> String {
    let name = path.to_string_lossy();
    if path.exists() || (name.contains(['/', '.']) && redact(&name) == name) {
        return unread(path, why);
    }
    format!(
        "cannot read the token file: {why}. Its name is not shown, because it may be a secret; --token-file and \
         PENTAD_TOKEN_FILE take a path, and PENTAD_TOKEN takes the token itself"
    )
}

/// The first line of a file, trimmed.
fn first_line(path: &Path) -> Result<String, (ErrorKind, String)> {
    let bytes = fs::read(path).map_err(|error| (error.kind(), error.to_string()))?;
    // The `>` of Windows PowerShell writes UTF-16.
    let text = match bytes.as_chunks() {
        (units @ [[0xff, 0xfe], ..], []) => {
            String::from_utf16(&Vec::from_iter(units.iter().map(|unit| u16::from_le_bytes(*unit)))).ok()
        }
        _ => String::from_utf8(bytes).ok(),
    };
    let text = text.ok_or((ErrorKind::InvalidData, "the file is neither UTF-8 nor UTF-16".to_owned()))?;
    let line = text.trim_start_matches('\u{feff}').trim_start().lines().next().unwrap_or_default().trim();
    match line.is_empty() {
        true => Err((ErrorKind::InvalidData, "the file is empty".to_owned())),
        false => Ok(line.to_owned()),
    }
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
    fs::metadata(path).is_ok_and(|found| found.permissions().mode() & 0o004 != 0)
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
        let text = "\u{feff}token\r\n";
        for bytes in [text.as_bytes().to_vec(), text.encode_utf16().flat_map(u16::to_le_bytes).collect()] {
            std::fs::write(&file, bytes).unwrap();
            assert_eq!(super::first_line(file.path()).unwrap(), "token");
        }
    }
}
