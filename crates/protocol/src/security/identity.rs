//! Identifies a client by its certificate.
//!
//! Invariant: the handshake proves only that the client owns the key of its certificate. [`Issuers::identify`]
//! checks the rest afterwards. So a client with an unrelated certificate can still send a token.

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
    /// The nodes' CA has signed it, so its owner is an administrator.
    Node,
    /// The clients' CA has signed it, for this common name.
    Client(String),
    /// It proves nothing, for this reason.
    Refused(String),
}

/// The CAs whose certificates identify a client.
#[derive(Debug)]
pub(super) struct Issuers {
    pub(super) nodes: Arc<dyn ClientCertVerifier>,
    /// The verifier for the certificates of clients, and the name of its CA's file.
    clients: Option<(Arc<dyn ClientCertVerifier>, &'static str)>,
}

impl Issuers {
    pub(super) fn of(files: &Files) -> Result<Self, String> {
        let verifier = |ca: &CertFile| {
            let built = WebPkiClientVerifier::builder_with_provider(Arc::new(roots(ca)?), provider()).build();
            built.map_err(|error| format!("{}: {error}", ca.path.display()))
        };
        let found =
            [(&files.client_ca, CLIENT_CA), (&files.ca, CA)].into_iter().find(|(ca, _)| ca.is_there());
        let clients = found.map(|(ca, name)| verifier(ca).map(|verifier| (verifier, name))).transpose()?;
        Ok(Self { nodes: verifier(&files.node_ca)?, clients })
    }

    pub(super) fn identify(&self, own: &CertificateDer<'_>, chain: &[CertificateDer<'_>]) -> Identity {
        let now = UnixTime::now();
        if self.nodes.verify_client_cert(own, chain, now).is_ok() {
            return Identity::Node;
        }
        let Some((clients, file)) = &self.clients else {
            return Identity::Refused(format!("the node has neither {CLIENT_CA} nor {CA}"));
        };
        match (clients.verify_client_cert(own, chain, now), common_name(own)) {
            (Ok(_), Some(name)) => Identity::Client(name),
            (Ok(_), None) => Identity::Refused("it must have exactly one common name".to_owned()),
            (Err(error), _) => {
                Identity::Refused(format!("its check against the node's {file} failed: {error}"))
            }
        }
    }
}

impl ClientCertVerifier for Issuers {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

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
        // `identify` begins with the same parser, so it refuses such a certificate, for example one of X.509 v1.
        if ParsedCertificate::try_from(certificate).is_err() {
            return Ok(HandshakeSignatureValid::assertion());
        }
        self.nodes.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.nodes.supported_verify_schemes()
    }
}
