//! `Credentials`: the TLS configurations made from the certificate files, and their replacement.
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

/// The maximum age of the files' contents when a client connects.
const FILES_AGE_MAX: Duration = Duration::from_secs(1);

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
    certs: PathBuf,
    security: Security,
    role: Role,
    state: Mutex<State>,
}

struct State {
    /// The number of replacements.
    generation: u64,
    current: Arc<TlsConfigs>,
    files: Files,
    refused: Option<RefusedFiles>,
    last_read: Instant,
}

/// The files that were invalid at the last read.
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
    /// Only in a node.
    issuers: Option<Arc<Issuers>>,
    /// The path of the CA that verifies the other side.
    pub(super) ca: String,
    /// The path of the certificate that is presented to the other side.
    pub(super) shown: Option<String>,
    pub(super) bearer: Option<MetadataValue<Ascii>>,
    /// The certificates for clients and for nodes; only in a node.
    presented: Option<[PresentedCertificate; 2]>,
    /// The certificate files, each with the expiry of its first certificate.
    expires: Vec<(PathBuf, u64)>,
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
        match TlsConfigs::of(&files, self.role).and_then(|new| new.in_place_of(&state.current)) {
            Ok(current) => {
                state.current = Arc::new(current);
                state.generation += 1;
                state.files = files;
                state.refused = None;
                Some(News::Replaced)
            }
            Err(why) => {
                // The first read of bad files reports nothing, the second one reports them, and later ones stay silent.
                let earlier = state.refused.as_ref().filter(|refused| refused.files == files);
                let is_repeated = earlier.is_some();
                let is_news = earlier.is_some_and(|refused| !refused.was_reported);
                state.refused = Some(RefusedFiles { files, was_reported: is_repeated });
                is_news.then_some(News::Refused(why))
            }
        }
    }

    /// The configuration for a new connection.
    pub(super) fn current(&self) -> Arc<TlsConfigs> {
        let state = self.state();
        // Nodes refresh the files themselves and report errors.
        if self.role == Role::Node || state.last_read.elapsed() < FILES_AGE_MAX {
            return Arc::clone(&state.current);
        }
        drop(state);
        // Errors in new files concern their operator; the old files may still work.
        let _not_for_a_client_to_say = self.refresh();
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
        let (own, chain) = connection.peer_certificates()?.split_first()?;
        Some(self.current().issuers.as_ref()?.identify(own, chain))
    }

    /// The token in the form of a request header.
    #[doc(hidden)]
    pub fn bearer(&self) -> Option<MetadataValue<Ascii>> {
        self.current().bearer.clone()
    }

    /// The number of replacements. A stream opened before the last one uses a token that may have been
    /// revoked.
    #[doc(hidden)]
    pub fn generation(&self) -> u64 {
        let _looks_at_the_files = self.current();
        self.state().generation
    }

    /// The certificate files in use, each with its expiry in seconds since 1970-01-01 UTC.
    pub fn expiries(&self) -> Vec<(PathBuf, u64)> {
        self.state().current.expires.clone()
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
    fn of(files: &Files, role: Role) -> Result<Self, String> {
        let passes_for_node = role == Role::Node || (files.token.is_none() && files.node.is_there());
        let bearer = match (&files.token, role) {
            (Some(token), Role::Client) => Some(bearer(token)?),
            _ => None,
        };
        let mut expires = Vec::new();
        let mut from_clients = None;
        let mut from_nodes = None;
        let mut issuers = None;
        if role == Role::Node {
            for ca in [&files.ca, &files.client_ca] {
                if ca.is_there() {
                    note_expiry(&mut expires, ca)?;
                }
            }
            note_expiry(&mut expires, &files.server)?;
            let verifier = Arc::new(Issuers::of(files)?);
            let protocols = [CLIENT_PROTOCOL, b"http/1.1"];
            from_clients =
                Some(server_config(&files.server, &files.server_key, verifier.clone(), &protocols)?);
            from_nodes =
                Some(server_config(&files.node, &files.node_key, verifier.nodes.clone(), &[NODE_PROTOCOL])?);
            issuers = Some(verifier);
        }

        let trusted = if passes_for_node { &files.node_ca } else { &files.ca };
        note_expiry(&mut expires, trusted)?;
        let builder = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(VERSIONS)
            .map_err(|error| error.to_string())?
            .with_root_certificates(roots(trusted)?);
        let shown = if passes_for_node {
            Some((&files.node, &files.node_key))
        } else if files.token.is_none() && files.client.is_there() {
            Some((&files.client, &files.client_key))
        } else {
            None
        };
        let mut outgoing = match shown {
            Some((certificate, its_key)) => {
                note_expiry(&mut expires, certificate)?;
                let own = builder.with_client_auth_cert(certificates(certificate)?, key(its_key)?);
                own.map_err(|error| unfit(certificate, its_key, &error))?
            }
            None => builder.with_no_client_auth(),
        };
        outgoing.alpn_protocols = match passes_for_node {
            true => vec![NODE_PROTOCOL.to_vec(), CLIENT_PROTOCOL.to_vec()],
            false => vec![CLIENT_PROTOCOL.to_vec()],
        };
        // A resumed session would skip the check of the certificate.
        outgoing.resumption = Resumption::disabled();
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
            ca: trusted.path.display().to_string(),
            shown: passes_for_node.then(|| files.node.path.display().to_string()),
            bearer,
            presented,
            expires,
        })
    }

    /// Refuses to replace a certificate that others accept by one that they would refuse.
    fn in_place_of(self, old: &Self) -> Result<Self, String> {
        let now = UnixTime::now();
        for (new, old) in self.presented.iter().flatten().zip(old.presented.iter().flatten()) {
            if let Some(fault) = new.fault(now)
                && old.fault(now).is_none()
            {
                return Err(fault);
            }
        }
        Ok(self)
    }
}

/// Adds the expiry of the first certificate in `file` to `expires`.
fn note_expiry(expires: &mut Vec<(PathBuf, u64)>, file: &CertFile) -> Result<(), String> {
    if let Some(first) = certificates(file)?.first()
        && let Some(end) = not_after(first)
    {
        expires.push((file.path.clone(), end));
    }
    Ok(())
}

/// The only TLS version in use; all TLS libraries have supported it for years.
const VERSIONS: &[&rustls::SupportedProtocolVersion] = &[&rustls::version::TLS13];

/// The cryptography provider for TLS.
#[expect(deprecated, reason = "the one with algorithms against quantum computers takes minutes to build")]
pub(super) fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

/// The configuration for incoming connections.
fn server_config(
    certificate: &CertFile,
    its_key: &CertFile,
    verifier: Arc<dyn ClientCertVerifier>,
    protocols: &[&[u8]],
) -> Result<Arc<ServerConfig>, String> {
    let builder = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(VERSIONS)
        .map_err(|error| error.to_string())?
        .with_client_cert_verifier(verifier);
    let config = builder.with_single_cert(certificates(certificate)?, key(its_key)?);
    let mut config = config.map_err(|error| unfit(certificate, its_key, &error))?;
    config.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
    config.send_tls13_tickets = 0;
    Ok(Arc::new(config))
}

fn bearer(token: &str) -> Result<MetadataValue<Ascii>, String> {
    let value = MetadataValue::try_from(format!("Bearer {token}"));
    let mut value = value.map_err(|_| "the token contains invalid characters".to_owned())?;
    // Keeps the token out of HPACK compression and debug output.
    value.set_sensitive(true);
    Ok(value)
}

/// The certificates in a PEM file: a single one, or a chain that starts with the node's own.
pub(super) fn certificates(file: &CertFile) -> Result<Vec<CertificateDer<'static>>, String> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(file.bytes()?).collect();
    let found = found.map_err(|error| format!("{} is not a PEM file: {error}", file.path.display()))?;
    match found.is_empty() {
        true => Err(format!("there is no certificate in {}; it must be in PEM form", file.path.display())),
        false => Ok(found),
    }
}

fn key(file: &CertFile) -> Result<PrivateKeyDer<'static>, String> {
    let key = PrivateKeyDer::from_pem_slice(file.bytes()?);
    key.map_err(|error| {
        format!(
            "there is no key in {}; it must be in PEM form, without a password ({error})",
            file.path.display()
        )
    })
}

pub(super) fn roots(file: &CertFile) -> Result<RootCertStore, String> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(file)? {
        roots.add(certificate).map_err(|error| {
            format!("{} holds a certificate that cannot be used as a CA: {error}", file.path.display())
        })?;
    }
    Ok(roots)
}

fn unfit(certificate: &CertFile, key: &CertFile, error: &rustls::Error) -> String {
    let certificate = certificate.path.display();
    let key = key.path.display();
    match error {
        rustls::Error::InconsistentKeys(_) => format!("{key} is not the key of {certificate}"),
        error => format!("{certificate} and {key} cannot be used: {error}"),
    }
}

/// The ALPN protocol of nodes, which then have to present a certificate.
pub const NODE_PROTOCOL: &[u8] = b"pentad-node";

/// The ALPN protocol of clients: plain HTTP/2.
pub const CLIENT_PROTOCOL: &[u8] = b"h2";
