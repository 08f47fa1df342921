//! `Security`: the settings for certificates and tokens.
//!
//! A program fills the settings in code or from the environment, and gives them to a client or a node. They
//! only say where the certificates and the token are; `Credentials::load` reads the files.
//!
//! Invariant: the debug output shows no token, even if a user has given the token in place of a path.

use std::env;
use std::ffi::OsString;
use std::fmt;
use std::path::{Path, PathBuf};

use super::secrets::redact;

/// The environment variable with the directory of certificates.
const CERTS_VARIABLE: &str = "PENTAD_CERTS";
/// The environment variable with a token.
const TOKEN_VARIABLE: &str = "PENTAD_TOKEN";
/// The environment variable with the path of a token file.
const TOKEN_FILE_VARIABLE: &str = "PENTAD_TOKEN_FILE";

/// The certificates and the token of a client or node. Without certificates, connections are not encrypted.
///
/// The files are read when a connection is made, so replaced files take effect without a restart.
///
/// Pass the settings to the method `security` of a builder, as in `Client::builder().security(security)`.
///
/// ```
/// # use pentad_protocol::Security;
/// let security = Security::new().certs("/etc/pentad/certs").token_file("/run/secrets/pentad-token");
/// ```
#[derive(Clone, Default, PartialEq, Eq)]
#[must_use = "settings do nothing until a client or a node has them"]
pub struct Security {
    certs: Option<PathBuf>,
    token: Option<TokenSource>,
}

/// The source of a token.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum TokenSource {
    /// The token itself.
    Given(String),
    /// A file that has the token in its first line.
    File(PathBuf),
}

impl Security {
    /// No encryption, and no token.
    pub fn new() -> Self {
        Self::default()
    }

    /// Reads the environment: `PENTAD_CERTS` has the directory of certificates, `PENTAD_TOKEN` a token, and
    /// `PENTAD_TOKEN_FILE` the path of a token file. The token wins over the file.
    pub fn from_env() -> Self {
        Self::from_variables(|name| env::var_os(name))
    }

    /// Reads the settings through `read_variable`, which tests replace. An empty variable counts as unset.
    fn from_variables(read_variable: impl Fn(&str) -> Option<OsString>) -> Self {
        let value_of = |name: &str| read_variable(name).filter(|value| !value.is_empty());
        let token = match value_of(TOKEN_VARIABLE) {
            // A token that is not valid UTF-8 becomes an invalid token, which the node refuses.
            Some(token) => Some(TokenSource::Given(token.to_string_lossy().into_owned())),
            None => value_of(TOKEN_FILE_VARIABLE).map(|path| TokenSource::File(path.into())),
        };
        Self { certs: value_of(CERTS_VARIABLE).map(PathBuf::from), token }
    }

    /// Encrypts connections with the certificates in the directory `certs`. A client needs `ca.crt` there; a
    /// node needs all files that `pentad certs node` creates. A client that has all of them and no token
    /// authenticates as a node, and may do everything.
    pub fn certs(mut self, certs: impl Into<PathBuf>) -> Self {
        self.certs = Some(certs.into());
        self
    }

    /// Authenticates the client with a token, as printed by `pentad token create`.
    pub fn token(mut self, token: impl Into<String>) -> Self {
        self.token = Some(TokenSource::Given(token.into()));
        self
    }

    /// Authenticates the client with the token in the first line of a file.
    pub fn token_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.token = Some(TokenSource::File(path.into()));
        self
    }

    /// The directory of certificates; `None` without encryption.
    pub fn certs_directory(&self) -> Option<&Path> {
        self.certs.as_deref()
    }

    pub(super) fn token_source(&self) -> Option<&TokenSource> {
        self.token.as_ref()
    }
}

impl fmt::Debug for Security {
    /// Omits the token.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let certs = self.certs.as_ref().map(|path| redact(&path.to_string_lossy()));
        f.debug_struct("Security").field("certs", &certs).field("token", &self.token).finish()
    }
}

impl fmt::Debug for TokenSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Given(_) => f.write_str("(not shown)"),
            Self::File(path) => redact(&path.to_string_lossy()).fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_not_shown() {
        let security = Security::new().certs("certs").token("very-secret");
        let shown = format!("{security:?} {security:#?}");
        assert!(shown.contains("certs") && !shown.contains("very-secret"), "{shown}");
    }

    /// A token that is given in place of a path appears neither in the error nor in the debug output.
    #[test]
    fn a_token_in_place_of_a_path_is_not_shown() {
        use crate::security::{Credentials, Role, Token};

        let token = Token::draw().unwrap().reveal();
        for security in [Security::new().certs(&token), Security::new().certs("certs").token_file(&token)] {
            let shown = format!("{security:?} {}", Credentials::load(&security, Role::Client).unwrap_err());
            // The secret begins after the 24 characters of `pentad_ID_`.
            assert!(!shown.contains(&token[24..40]), "{shown}");
        }
    }

    #[test]
    fn the_environment_names_certificates_and_a_token() {
        let read = |variables: &[(&str, &str)]| {
            Security::from_variables(|name| {
                variables.iter().find(|(variable, _)| *variable == name).map(|(_, value)| value.into())
            })
        };
        assert_eq!(read(&[]), Security::new());
        assert_eq!(read(&[("PENTAD_CERTS", "")]), Security::new(), "an empty variable is none");
        let certs_and_file = [("PENTAD_CERTS", "c"), ("PENTAD_TOKEN_FILE", "t")];
        assert_eq!(read(&certs_and_file), Security::new().certs("c").token_file("t"));
        assert_eq!(read(&[("PENTAD_TOKEN", "x"), ("PENTAD_TOKEN_FILE", "t")]), Security::new().token("x"));
    }
}
