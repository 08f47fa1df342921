//! Checks a certificate against a CA and a host name, as a client would, but without a connection.

use std::io;
use std::path::Path;
use std::sync::Arc;

use rustls::client::danger::ServerCertVerifier as _;
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::pki_types::{ServerName, UnixTime};
use rustls::server::ParsedCertificate;

use super::credentials::{certificates, provider, roots};
use super::fault::explain;
use super::files::CertFile;

/// Checks that the certificate in the file `certificate` is signed by the CA in the file `ca`, and valid
/// today for `host`.
///
/// # Errors
///
/// The invalid file and the cause.
pub fn check_chain(ca: &Path, certificate: &Path, host: &str) -> Result<(), String> {
    let roots = Arc::new(roots(&CertFile::of(ca.to_owned()))?);
    let verifier = WebPkiServerVerifier::builder_with_provider(roots, provider()).build();
    let verifier = verifier.map_err(|error| format!("{}: {error}", ca.display()))?;
    let chain = certificates(&CertFile::of(certificate.to_owned()))?;
    let name =
        ServerName::try_from(host.to_owned()).map_err(|_| format!("{host:?} is not the name of a host"))?;
    let verified = verifier.verify_server_cert(&chain[0], &chain[1..], &name, &[], UnixTime::now());
    verified.map(drop).map_err(|error| {
        let why = explain(&io::Error::other(error), &ca.display().to_string(), None);
        format!("{}: {why}", certificate.display())
    })
}

/// Checks that the certificate in the file `certificate` names the host of `address`, which has the form
/// `host:port`.
///
/// # Errors
///
/// The names in the certificate, or the reason why it cannot be read.
pub fn check_address(certificate: &Path, address: &str) -> Result<(), String> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
    let name = ServerName::try_from(host).map_err(|_| format!("{host:?} is not the name of a host"))?;
    let chain = certificates(&CertFile::of(certificate.to_owned()))?;
    let named = ParsedCertificate::try_from(&chain[0]).and_then(|parsed| verify_server_name(&parsed, &name));
    named.map_err(|error| {
        format!("{}: {}", certificate.display(), explain(&io::Error::other(error), "", None))
    })
}
