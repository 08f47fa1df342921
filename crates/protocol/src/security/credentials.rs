//! `Credentials`: the TLS configurations made from the certificate files, and their replacement.
//!
//! A client has one configuration, for its outgoing connections. A node has two more, for incoming
//! connections from clients and from other nodes. Two CAs are in use: `ca.crt` verifies the certificate that
//! a node presents to clients, and `node-ca.crt` verifies the certificates among nodes.
//!
//! For its outgoing connections, a program takes the first line that applies:
//!
//! | program | trusts | authenticates with |
//! | --- | --- | --- |
//! | a node | `node-ca.crt` | `node.crt` |
//! | a client with a token | `ca.crt` | the token |
//! | a client with `node.crt` | `node-ca.crt` | `node.crt`, as a node |
//! | a client with `client.crt` | `ca.crt` | `client.crt` |
//! | any other client | `ca.crt` | nothing |
//!
//! For incoming connections, a node presents `server.crt` to clients, and `node.crt` to nodes.
//!
//! 1. [`Credentials::load`] reads the files and builds the configurations.
//! 2. Each new connection takes the current configuration.
//! 3. [`Credentials::refresh`] reads the files again, and replaces all configurations if the files have
//!    changed and are valid. A node calls it itself. A client refreshes when it needs its credentials and the
//!    last read is older than a second.
//!
//! Invariant: there is a complete configuration at any time. New files replace it only when all of them
//! match, so a half-finished rotation or a bad file changes nothing. A certificate that others would refuse
//! never replaces one that they accept.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use rustls::client::Resumption;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use tonic::metadata::{Ascii, MetadataValue};

use super::files::{CertFile, Files, open_to_all};
use super::identity::{Identity, Issuers};
use super::presented::PresentedCertificate;
use super::secrets::redact;
use super::settings::Security;
use super::validity::not_after;

/// A client reads the files again if its last read is this old.
const FILES_AGE_MAX: Duration = Duration::from_secs(1);

/// The only TLS version in use; all TLS libraries have supported it for years.
const TLS_VERSIONS: &[&rustls::SupportedProtocolVersion] = &[&rustls::version::TLS13];

/// The ALPN protocol of nodes. A connection that asks for it in its handshake has to present the certificate
/// of a node.
pub const NODE_PROTOCOL: &[u8] = b"pentad-node";

/// The ALPN protocol of clients: plain HTTP/2.
pub const CLIENT_PROTOCOL: &[u8] = b"h2";

/// The role of the program that uses the files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// A client: it has a token, a certificate, or neither.
    Client,
    /// A node: it needs both of its certificates.
    Node,
}

/// The TLS configurations of a program, replaced when their files change.
pub struct Credentials {
    /// The directory with the certificates.
    certs: PathBuf,
    security: Security,
    role: Role,
    state: Mutex<State>,
}

struct State {
    /// How often `current` has been replaced.
    generation: u64,
    current: Arc<TlsConfigs>,
    /// The contents of the files from which `current` was made.
    files: Files,
    /// The changed files that were refused at the last read; see `note_refusal`.
    refused: Option<RefusedFiles>,
    /// When the files were last read, with any result.
    last_read: Instant,
}

impl State {
    /// Remembers that `files` are invalid, and returns whether that should be reported. The first read of the
    /// same invalid files reports nothing, the second read reports them, and later reads stay silent.
    fn note_refusal(&mut self, files: Files) -> bool {
        let earlier = self.refused.as_ref().filter(|refused| refused.files == files);
        let is_repeated = earlier.is_some();
        let should_report = earlier.is_some_and(|refused| !refused.was_reported);
        self.refused = Some(RefusedFiles { files, was_reported: is_repeated });
        should_report
    }
}

/// Invalid files, and whether `refresh` has returned their error.
struct RefusedFiles {
    files: Files,
    was_reported: bool,
}

/// The configurations made from one reading of the files.
pub(super) struct TlsConfigs {
    /// For outgoing connections.
    pub(super) outgoing: Arc<ClientConfig>,
    /// For connections from clients; only in a node.
    pub(super) from_clients: Option<Arc<ServerConfig>>,
    /// For connections from nodes; only in a node.
    pub(super) from_nodes: Option<Arc<ServerConfig>>,
    /// The CAs that identify a client by its certificate; only in a node.
    issuers: Option<Arc<Issuers>>,
    /// The path of the CA that verifies the other side of an outgoing connection, for error messages.
    pub(super) ca_path: String,
    /// The path of `node.crt` if outgoing connections present it, for error messages.
    pub(super) node_certificate_path: Option<String>,
    /// The token as a request header; only in a client.
    pub(super) bearer: Option<MetadataValue<Ascii>>,
    /// The certificates that this node presents to clients and to nodes, in that order; only in a node.
    presented: Option<[PresentedCertificate; 2]>,
    /// The certificate files, each with the expiry of its first certificate in seconds since 1970.
    expiries: Vec<(PathBuf, u64)>,
}

/// The result of reading changed files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum News {
    /// The new files are in use.
    Replaced,
    /// The new files are invalid, for this reason. The previous ones stay in use.
    Refused(String),
}

impl Credentials {
    /// Reads the files that `security` names. `None` if it names no certificates.
    ///
    /// # Errors
    ///
    /// The missing or invalid file, and the remedy.
    pub fn load(security: &Security, role: Role) -> Result<Option<Arc<Self>>, String> {
        let Some(certs) = security.certs_directory() else {
            return match (security.token_source(), role) {
                (Some(_), Role::Client) => Err("a token is sent over encrypted connections only: name the directory with ca.crt as well, with \
                                                --certs or PENTAD_CERTS"
                    .to_owned()),
                _ => Ok(None),
            };
        };
        // The errors name paths, and a user may have given a secret in place of a path.
        let files = Files::read(certs, security).map_err(|why| redact(&why))?;
        let current = Arc::new(TlsConfigs::of(&files, role).map_err(|why| redact(&why))?);
        let state = State { generation: 0, current, files, refused: None, last_read: Instant::now() };
        let certs = certs.to_owned();
        let security = security.clone();
        Ok(Some(Arc::new(Self { certs, security, role, state: Mutex::new(state) })))
    }

    /// The directory with the certificates.
    pub fn directory(&self) -> &Path {
        &self.certs
    }

    /// Checks whether the files have changed, and loads them if they are valid. An error is reported once,
    /// and only after a second read has confirmed it, because a certificate and its key cannot be replaced at
    /// the same moment.
    ///
    /// `None` means that there is nothing to report: the files are unchanged, or the token cannot be read, or
    /// the files are invalid and this is not the second read of them.
    pub fn refresh(&self) -> Option<News> {
        let read = Files::read(&self.certs, &self.security);
        let mut state = self.state();
        state.last_read = Instant::now();
        // A token file that is missing for a moment does not invalidate the token.
        let files = read.ok()?;
        if files == state.files {
            state.refused = None;
            return None;
        }
        let replacement =
            TlsConfigs::of(&files, self.role).and_then(|new| new.check_may_replace(&state.current));
        match replacement {
            Ok(current) => {
                state.current = Arc::new(current);
                state.generation += 1;
                state.files = files;
                state.refused = None;
                Some(News::Replaced)
            }
            Err(why) => {
                let should_report = state.note_refusal(files);
                should_report.then_some(News::Refused(why))
            }
        }
    }

    /// The configurations for a new connection. A client first refreshes them if its last read is too old.
    pub(super) fn current(&self) -> Arc<TlsConfigs> {
        let state = self.state();
        // Nodes refresh the files themselves and report errors.
        if self.role == Role::Node || state.last_read.elapsed() < FILES_AGE_MAX {
            return Arc::clone(&state.current);
        }
        drop(state);
        // A client does not report invalid new files, because the old files may still work.
        let _unreported_news = self.refresh();
        Arc::clone(&self.state().current)
    }

    /// The configuration for an incoming connection from a client or a node. `None` in a client, which
    /// accepts no connections.
    pub fn incoming(&self, is_node: bool) -> Option<Arc<ServerConfig>> {
        let current = self.current();
        if is_node { current.from_nodes.clone() } else { current.from_clients.clone() }
    }

    /// The owner of the certificate that a client has presented in a completed handshake; `None` without one.
    pub fn identify(&self, connection: &rustls::ServerConnection) -> Option<Identity> {
        if connection.is_handshaking() {
            return None;
        }
        let (certificate, intermediates) = connection.peer_certificates()?.split_first()?;
        let configs = self.current();
        let issuers = configs.issuers.as_ref()?;
        Some(issuers.identify(certificate, intermediates))
    }

    /// The token in the form of a request header.
    #[doc(hidden)]
    pub fn bearer(&self) -> Option<MetadataValue<Ascii>> {
        self.current().bearer.clone()
    }

    /// How often the configurations have been replaced. A stream that was opened before the last replacement
    /// uses a token that may have been revoked.
    #[doc(hidden)]
    pub fn generation(&self) -> u64 {
        // In a client, `current` refreshes the files if that is due.
        let _refreshed = self.current();
        self.state().generation
    }

    /// The certificate files in use, each with its expiry in seconds since 1970-01-01 UTC.
    pub fn expiries(&self) -> Vec<(PathBuf, u64)> {
        self.state().current.expiries.clone()
    }

    /// Why clients refuse the certificate of this node now: it has expired, or the CA in `ca.crt` has not
    /// signed it. `None` if they accept it, and in a client.
    pub fn refused_by_clients(&self) -> Option<String> {
        let current = Arc::clone(&self.state().current);
        let [for_clients, _] = current.presented.as_ref()?;
        for_clients.fault(UnixTime::now())
    }

    /// The secret files that every user of this machine can read.
    pub fn open_to_all(&self) -> Vec<PathBuf> {
        open_to_all(&self.certs, &self.security)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // No change of the state can panic halfway.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for Credentials {
    /// Omits the key and the token.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials")
            .field("certs", &self.certs)
            .field("role", &self.role)
            .finish_non_exhaustive()
    }
}

impl TlsConfigs {
    /// Builds all configurations of `role`, or returns the first fault in the files.
    fn of(files: &Files, role: Role) -> Result<Self, String> {
        // A client without a token that has `node.crt` authenticates as a node.
        let connects_as_node = role == Role::Node || (files.token.is_none() && files.node.exists());
        let bearer = match (&files.token, role) {
            (Some(token), Role::Client) => Some(bearer_header(token)?),
            _ => None,
        };

        let mut expiries = Vec::new();
        let mut from_clients = None;
        let mut from_nodes = None;
        let mut issuers = None;
        if role == Role::Node {
            for ca in [&files.ca, &files.client_ca] {
                if ca.exists() {
                    note_expiry(&mut expiries, ca)?;
                }
            }
            note_expiry(&mut expiries, &files.server)?;
            // A client may connect without a certificate. A node needs one from the CA of nodes.
            let verifier = Arc::new(Issuers::of(files)?);
            let protocols = [CLIENT_PROTOCOL, b"http/1.1"];
            from_clients =
                Some(server_config(&files.server, &files.server_key, verifier.clone(), &protocols)?);
            from_nodes =
                Some(server_config(&files.node, &files.node_key, verifier.nodes.clone(), &[NODE_PROTOCOL])?);
            issuers = Some(verifier);
        }

        let trusted_ca = if connects_as_node { &files.node_ca } else { &files.ca };
        let outgoing = outgoing_config(files, trusted_ca, connects_as_node, &mut expiries)?;
        let presented = match role {
            Role::Client => None,
            Role::Node => Some([
                PresentedCertificate::of(&files.server, &files.ca)?,
                PresentedCertificate::of(&files.node, &files.node_ca)?,
            ]),
        };
        Ok(Self {
            outgoing: Arc::new(outgoing),
            from_clients,
            from_nodes,
            issuers,
            ca_path: trusted_ca.path.display().to_string(),
            node_certificate_path: connects_as_node.then(|| files.node.path.display().to_string()),
            bearer,
            presented,
            expiries,
        })
    }

    /// Returns `self`, unless it would replace a certificate that others accept by one that they refuse.
    fn check_may_replace(self, old: &Self) -> Result<Self, String> {
        let now = UnixTime::now();
        let new_certificates = self.presented.iter().flatten();
        let old_certificates = old.presented.iter().flatten();
        for (new_certificate, old_certificate) in new_certificates.zip(old_certificates) {
            if let Some(fault) = new_certificate.fault(now)
                && old_certificate.fault(now).is_none()
            {
                return Err(fault);
            }
        }
        Ok(self)
    }
}

/// The configuration for outgoing connections, which verifies the other side with `trusted_ca`. Adds the
/// expiries of the certificates that it uses to `expiries`.
fn outgoing_config(
    files: &Files,
    trusted_ca: &CertFile,
    connects_as_node: bool,
    expiries: &mut Vec<(PathBuf, u64)>,
) -> Result<ClientConfig, String> {
    note_expiry(expiries, trusted_ca)?;
    let builder = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(TLS_VERSIONS)
        .map_err(|error| error.to_string())?
        .with_root_certificates(roots(trusted_ca)?);
    // A client with a token presents no certificate.
    let own_files = if connects_as_node {
        Some((&files.node, &files.node_key))
    } else if files.token.is_none() && files.client.exists() {
        Some((&files.client, &files.client_key))
    } else {
        None
    };
    let mut config = match own_files {
        Some((certificate, key)) => {
            note_expiry(expiries, certificate)?;
            let built = builder.with_client_auth_cert(certificates(certificate)?, private_key(key)?);
            built.map_err(|error| unusable_pair(certificate, key, &error))?
        }
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = if connects_as_node {
        vec![NODE_PROTOCOL.to_vec(), CLIENT_PROTOCOL.to_vec()]
    } else {
        vec![CLIENT_PROTOCOL.to_vec()]
    };
    // A resumed session would skip the check of the certificate.
    config.resumption = Resumption::disabled();
    Ok(config)
}

/// Adds the expiry of the first certificate in `file` to `expiries`.
fn note_expiry(expiries: &mut Vec<(PathBuf, u64)>, file: &CertFile) -> Result<(), String> {
    if let Some(first) = certificates(file)?.first()
        && let Some(end) = not_after(first)
    {
        expiries.push((file.path.clone(), end));
    }
    Ok(())
}

/// The cryptography provider for TLS.
#[expect(deprecated, reason = "the one with algorithms against quantum computers takes minutes to build")]
pub(super) fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

/// A configuration for incoming connections. It presents `certificate`, checks the other side with
/// `verifier`, and offers the ALPN `protocols`.
fn server_config(
    certificate: &CertFile,
    key: &CertFile,
    verifier: Arc<dyn ClientCertVerifier>,
    protocols: &[&[u8]],
) -> Result<Arc<ServerConfig>, String> {
    let builder = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(TLS_VERSIONS)
        .map_err(|error| error.to_string())?
        .with_client_cert_verifier(verifier);
    let config = builder.with_single_cert(certificates(certificate)?, private_key(key)?);
    let mut config = config.map_err(|error| unusable_pair(certificate, key, &error))?;
    config.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
    // Without tickets no session is resumed, so each connection has its certificate checked.
    config.send_tls13_tickets = 0;
    Ok(Arc::new(config))
}

/// The value of the authorization header for `token`.
fn bearer_header(token: &str) -> Result<MetadataValue<Ascii>, String> {
    let value = MetadataValue::try_from(format!("Bearer {token}"));
    let mut value = value.map_err(|_| "the token contains invalid characters".to_owned())?;
    // Keeps the token out of HPACK compression and debug output.
    value.set_sensitive(true);
    Ok(value)
}

/// The certificates in a PEM file: a single one, or a chain that starts with the node's own.
pub(super) fn certificates(file: &CertFile) -> Result<Vec<CertificateDer<'static>>, String> {
    let parsed: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(file.bytes()?).collect();
    let chain = parsed.map_err(|error| format!("{} is not a PEM file: {error}", file.path.display()))?;
    if chain.is_empty() {
        return Err(format!("there is no certificate in {}; it must be in PEM form", file.path.display()));
    }
    Ok(chain)
}

fn private_key(file: &CertFile) -> Result<PrivateKeyDer<'static>, String> {
    let key = PrivateKeyDer::from_pem_slice(file.bytes()?);
    key.map_err(|error| {
        format!(
            "there is no key in {}; it must be in PEM form, without a password ({error})",
            file.path.display()
        )
    })
}

/// The certificates in a PEM file, as the CAs that a verifier trusts.
pub(super) fn roots(file: &CertFile) -> Result<RootCertStore, String> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(file)? {
        roots.add(certificate).map_err(|error| {
            format!("{} holds a certificate that cannot be used as a CA: {error}", file.path.display())
        })?;
    }
    Ok(roots)
}

/// The message for a certificate and a key that the TLS library refuses.
fn unusable_pair(certificate: &CertFile, key: &CertFile, error: &rustls::Error) -> String {
    let certificate = certificate.path.display();
    let key = key.path.display();
    match error {
        rustls::Error::InconsistentKeys(_) => format!("{key} is not the key of {certificate}"),
        error => format!("{certificate} and {key} cannot be used: {error}"),
    }
}
