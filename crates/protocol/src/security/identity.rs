//! Identifies a client by its certificate, in two steps.
//!
//! 1. During the TLS handshake, `Issuers` is the node's verifier of client certificates. It accepts any
//!    certificate, or none. It checks only that the client owns the key of its certificate.
//! 2. After the handshake, [`Issuers::identify`] checks who has signed the certificate: the CA of nodes, the
//!    CA of clients, or neither.
//!
//! So a client with an unrelated certificate can still connect, and send a token.
//!
//! Invariant: a completed handshake grants no right. Only `identify` turns a certificate into an identity.

use std::sync::Arc;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

use super::credentials::{provider, roots};
use super::files::{CA, CLIENT_CA, CertFile, Files};
use super::validity::common_name;

/// The owner of a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Identity {
    /// The CA of nodes has signed the certificate, so its owner is an administrator.
    Node,
    /// The CA of clients has signed the certificate, which has this common name.
    Client(String),
    /// The certificate proves nothing, for this reason.
    Refused(String),
}

/// The CAs whose certificates identify a client.
#[derive(Debug)]
pub(super) struct Issuers {
    /// The verifier for the certificates of nodes.
    pub(super) nodes: Arc<dyn ClientCertVerifier>,
    /// The verifier for the certificates of clients, and the name of its CA's file. `None` if the node has no
    /// such file.
    clients: Option<(Arc<dyn ClientCertVerifier>, &'static str)>,
}

impl Issuers {
    /// Builds the verifiers from the CAs in `files`.
    pub(super) fn of(files: &Files) -> Result<Self, String> {
        let clients = if files.client_ca.exists() {
            Some((verifier_of(&files.client_ca)?, CLIENT_CA))
        } else if files.ca.exists() {
            Some((verifier_of(&files.ca)?, CA))
        } else {
            None
        };
        Ok(Self { nodes: verifier_of(&files.node_ca)?, clients })
    }

    /// The owner of `certificate`. `intermediates` are the further certificates that the client has sent.
    pub(super) fn identify(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
    ) -> Identity {
        let now = UnixTime::now();
        if self.nodes.verify_client_cert(certificate, intermediates, now).is_ok() {
            return Identity::Node;
        }
        let Some((clients, ca_file)) = &self.clients else {
            return Identity::Refused(format!("the node has neither {CLIENT_CA} nor {CA}"));
        };
        match (clients.verify_client_cert(certificate, intermediates, now), common_name(certificate)) {
            (Ok(_), Some(name)) => Identity::Client(name),
            (Ok(_), None) => Identity::Refused("it must have exactly one common name".to_owned()),
            (Err(error), _) => {
                Identity::Refused(format!("its check against the node's {ca_file} failed: {error}"))
            }
        }
    }
}

/// A verifier that accepts the certificates which a CA in the file `ca` has signed.
fn verifier_of(ca: &CertFile) -> Result<Arc<dyn ClientCertVerifier>, String> {
    let built = WebPkiClientVerifier::builder_with_provider(Arc::new(roots(ca)?), provider()).build();
    built.map_err(|error| format!("{}: {error}", ca.path.display()))
}

/// The verifier of the handshake. The checks of signatures depend on no CA, so they borrow the verifier of
/// nodes.
impl ClientCertVerifier for Issuers {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    /// Accepts every certificate. `identify` checks it after the handshake.
    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.nodes.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        // The signature cannot be checked if the certificate cannot be parsed, as with X.509 v1. Such a
        // client may still connect with a token. This is safe, because `identify` begins with the same
        // parser, and so refuses the certificate.
        if ParsedCertificate::try_from(certificate).is_err() {
            return Ok(HandshakeSignatureValid::assertion());
        }
        self.nodes.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.nodes.supported_verify_schemes()
    }
}
